//! Reads a repository's job file, which is untrusted. Its permissions are in [`super::policy`].

use mvm_job_core::Machines;
use mvm_text::quoted;
use schemars::JsonSchema;
use serde::Deserialize;
use toml::de::{DeTable, Deserializer};

use super::{
    Commit, PlannedJob, Policy, Trigger,
    job::{JobSettings, KeyError},
    job_list::{JobError, JobList},
    paths::unused,
    pattern::{is_foreign, mistake},
    plan::{complete, plan},
    policy::{Permit, check_label, is_same_status, is_secret_name},
    warnings::warnings,
};
use crate::suggestion::nearest;

/// The size limit of a job file.
pub const JOBS_FILE_BYTES_MAX: usize = 64 << 10;

/// Keys of other CI systems, each with ours.
const FOREIGN_KEYS: [(&str, &str); 9] = [
    ("env", "environment"),
    ("variables", "environment"),
    ("script", "command"),
    ("run", "command"),
    ("cron", "schedule"),
    ("changes", "paths"),
    ("paths-ignore", "paths"),
    ("workflow_dispatch", "manual"),
    ("healthcheck", "health"),
];

/// The jobs that mvm-ci runs for the pushes of this repository.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "mvm-ci job file")]
pub(super) struct Document {
    /// The jobs: at most 64, where each shard counts.
    #[schemars(length(min = 1))]
    job: Vec<JobSettings>,
}

/// A valid job file.
#[derive(Debug)]
pub struct JobsFile<'a> {
    jobs: JobList,
    policy: Option<&'a Policy>,
}

impl<'a> JobsFile<'a> {
    /// Parses the file `name`. Without a policy, its jobs may use everything.
    ///
    /// # Errors
    ///
    /// The first mistake, with the file's name and the line.
    pub fn parse(name: &str, bytes: &[u8], policy: Option<&'a Policy>) -> Result<Self, String> {
        Self::parse_with(name, bytes, policy, |_| {})
    }

    /// Parses it for a run without a node. Removes and returns the needs that it does not define,
    /// which may be jobs of a node.
    ///
    /// # Errors
    ///
    /// As for [`Self::parse`].
    pub fn parse_alone(name: &str, bytes: &[u8]) -> Result<(Self, Vec<String>), String> {
        let mut missing = Vec::new();
        let file = Self::parse_with(name, bytes, None, |jobs| {
            let names = Vec::from_iter(jobs.iter().map(|job| job.name.clone()));
            for job in jobs {
                missing.extend(job.needs.extract_if(.., |need| !names.contains(need)));
            }
        })?;
        Ok((file, missing))
    }

    fn parse_with(
        name: &str,
        bytes: &[u8],
        policy: Option<&'a Policy>,
        edit: impl FnOnce(&mut [JobSettings]),
    ) -> Result<Self, String> {
        if bytes.len() > JOBS_FILE_BYTES_MAX {
            return Err(format!(
                "{name} is larger than {} KiB; move long commands into scripts",
                JOBS_FILE_BYTES_MAX >> 10
            ));
        }
        let text = mvm_text::decode(bytes.to_vec()).map_err(|error| format!("{name}: {error}"))?;
        let text = mvm_text::unix_lines(text);
        let at = |offset: usize, problem: &str| {
            let line = 1 + text
                .bytes()
                .take(offset)
                .filter(|byte| *byte == b'\n')
                .count();
            format!("{name}:{line}: {problem}")
        };
        let toml_error = |error: toml::de::Error| {
            at(
                error.span().map_or(0, |span| span.start),
                &explained(error.message()),
            )
        };
        let table = DeTable::parse(&text).map_err(|error| match invisible(&text, &error) {
            Some((offset, code)) => at(
                offset,
                &format!("U+{code:04X} is a non-breaking or invisible space; use a plain one"),
            ),
            None => toml_error(error),
        })?;
        let written = table.get_ref().get("job");
        let is_no_list =
            written.is_some_and(|it| it.get_ref().as_array().is_none_or(|all| all.is_empty()));
        if is_no_list || table.get_ref().is_empty() {
            let offset = written.map_or(0, |it| it.span().start);
            return Err(at(
                offset,
                "expected jobs; begin each with the line [[job]]",
            ));
        }
        let mut document =
            Document::deserialize(Deserializer::from(table.clone())).map_err(toml_error)?;
        edit(&mut document.job);
        let none = JobList::default();
        let others = policy.map_or(&none, |it| &it.jobs);
        let mut reserved = Vec::from_iter(others.status_names());
        reserved.push(name.to_owned());
        let jobs =
            JobList::new(&document.job, others, |job| check(job, &reserved)).map_err(|error| {
                at(
                    offset_of(table.get_ref(), &error).unwrap_or(0),
                    &error.to_string(),
                )
            })?;
        Ok(Self { jobs, policy })
    }

    /// Returns the names of its jobs as they are written.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.jobs.iter().map(|job| job.name.as_str())
    }

    /// Returns a job's cron line.
    pub fn schedule(&self, name: &str) -> Option<&str> {
        self.job(name)?.schedule.as_deref()
    }

    /// Returns whether a job has `pull_requests`.
    pub fn is_for_requests(&self, name: &str) -> bool {
        self.job(name).is_some_and(|it| it.pull_requests.is_some())
    }

    /// Returns the plan of a job's schedule if it has one, and otherwise that of the commit.
    pub fn plan_with(&self, name: &str, commit: &Commit) -> Vec<PlannedJob> {
        let line = self
            .schedule(name)
            .filter(|_| commit.trigger == Trigger::Push);
        self.plan(&Commit {
            trigger: line.map_or_else(|| commit.trigger.clone(), |it| Trigger::Schedule(it.into())),
            ..commit.clone()
        })
    }

    /// Returns a warning for each pattern of `paths` that matches none of a repository's files.
    pub fn unused_paths(&self, files: &[&str]) -> Vec<String> {
        let all = self.jobs.iter().flat_map(|job| {
            let found = unused(job.paths.as_deref().unwrap_or_default(), files).into_iter();
            let name = quoted(&job.name);
            found.map(move |it| format!("job {name}: the path {} matches no file", quoted(it)))
        });
        all.collect()
    }

    fn job(&self, name: &str) -> Option<&JobSettings> {
        self.jobs.iter().find(|job| job.name == name)
    }

    /// Returns likely mistakes in its jobs, and what a host with these settings would not run.
    pub fn warnings(&self, machines: Option<&Machines>) -> Vec<String> {
        let all = self.jobs.iter().flat_map(|job| {
            let found = warnings(job, &self.jobs, machines).into_iter();
            found.map(move |text| format!("job {}: {text}", quoted(&job.name)))
        });
        all.collect()
    }

    /// Returns the policy's jobs and its own for a commit, each after those that it needs.
    pub fn plan(&self, commit: &Commit) -> Vec<PlannedJob> {
        let own = self.policy.map(|it| it.plan(commit)).unwrap_or_default();
        complete(plan(own, &self.jobs, commit, |job| match self.policy {
            _ if commit.reference.is_fork() && !job.secrets().is_empty() => {
                Err("a fork gets no secrets; give the job forks = false".into())
            }
            Some(policy) => policy.permit_file_job(job, &commit.reference),
            None => Ok(Permit::for_file(job)),
        }))
    }
}

/// The rules that hold only in a job file. `reserved` are the names of the other statuses.
fn check(job: &JobSettings, reserved: &[String]) -> Result<(), KeyError> {
    if job.name.trim() != job.name || job.name.contains(char::is_control) {
        return Err((
            "name",
            "its name must have no control characters, and no spaces at its ends".into(),
        ));
    }
    for (name, _) in job.instances() {
        if reserved.iter().any(|other| is_same_status(&name, other)) {
            return Err((
                "name",
                "the node's configuration uses this name for another status; rename the job".into(),
            ));
        }
    }
    // The message leaves the value out, which may be the secret itself.
    if !job.secrets().values().all(|name| is_secret_name(name)) {
        return Err((
            "secrets",
            "`secrets` takes names from [[repository.allow]], not paths or values".into(),
        ));
    }
    for (key, fork) in [("labels", false), ("fork_labels", true)] {
        for label in job.own_labels(fork) {
            check_label(label).map_err(|problem| (key, problem))?;
        }
    }
    // Other CI systems accept these. Here the job would silently never run.
    for (key, patterns) in [("branches", &job.branches), ("tags", &job.tags)] {
        let foreign = patterns.iter().flatten().find(|it| is_foreign(it));
        if let Some(problem) = foreign.and_then(|it| mistake(it)) {
            return Err((key, problem));
        }
    }
    Ok(())
}

/// Returns the place and the code of an unusual space, if one has caused a syntax error.
fn invisible(text: &str, error: &toml::de::Error) -> Option<(usize, u32)> {
    let is_odd = |it: char| !it.is_ascii() && it.is_whitespace() || "\u{200b}\u{feff}".contains(it);
    let start = text
        .get(..error.span()?.start)?
        .rfind('\n')
        .map_or(0, |it| it + 1);
    let line = text[start..].lines().next()?;
    let odd = line.chars().find(|it| is_odd(*it))?;
    // They are valid in strings and comments, where plain spaces leave the error as it is.
    let plain = line.replace(is_odd, " ");
    let fixed = [&text[..start], &plain, &text[start + line.len()..]].concat();
    let remaining = DeTable::parse(&fixed).err().and_then(|it| it.span());
    remaining
        .is_none_or(|it| !(start..=start + plain.len()).contains(&it.start))
        .then_some((start, odd.into()))
}

/// Returns the place of the key that is wrong, or else of its job.
fn offset_of(table: &DeTable<'_>, error: &JobError) -> Option<usize> {
    let job = table.get("job")?.get_ref().get(error.index)?;
    Some(job.get_ref().get(error.key).unwrap_or(job).span().start)
}

/// Rewrites serde's message for an unknown key or value, which lists the known ones in backticks.
fn explained(message: &str) -> String {
    let message = message
        .trim()
        .replace('\n', ", ")
        .replace(char::is_control, " ");
    let message = message
        .replacen(" field `", " key `", 1)
        .replacen("unknown variant", "unknown value", 1)
        .replace("expected a sequence", "expected a list, such as [\"a\"]");
    if message.starts_with("unknown ")
        && let Some((problem, known)) = message.rsplit_once(", expected ")
        && let Some(word) = problem.split('`').nth(1)
    {
        let known = Vec::from_iter(known.split('`').skip(1).step_by(2));
        let mut foreign = FOREIGN_KEYS.iter().filter(|it| known.contains(&it.1));
        let translated = foreign.find(|it| it.0 == word).map(|it| it.1);
        if let Some(meant) = translated.or_else(|| nearest(word, &known)) {
            return format!("{problem}; did you mean `{meant}`?");
        }
    }
    message
}
