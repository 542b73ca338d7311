//! The administrator's decisions for a repository: its own jobs, and `[[repository.allow]]`.

mod workers;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use mvm_job_core::{Network, RepositoryUrl, SIZE_PREFIX, TIME_LIMIT_MS, size_label};
use mvm_queue_core::JobSpec;
use mvm_text::{duration::show, listed, quoted};
use serde::Deserialize;

use super::{
    Commit, PlannedJob, Push, ReadSecret, Ref, RepositorySettings, TASK_KIND,
    job::{JOBS_MAX, JobSettings, NAME_BYTES_MAX, check_target, milliseconds},
    job_list::JobList,
    pattern::{self, Match},
    plan::plan,
    reference::Selector,
    secret,
    trust::Pool,
};

/// The default limit of `attempts_max` and `losses_max`, each of which multiplies a job's time.
const ATTEMPTS_MAX: u32 = 3;

/// The jobs and permissions of a `[[repository]]`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Policy {
    pub(super) jobs: JobList,
    grants: Vec<Grant>,
    /// The workers for untrusted jobs, of all the node's repositories.
    pub(super) untrusted: BTreeSet<Pool>,
}

/// `[[repository.allow]]`
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Grant {
    branches: Vec<String>,
    tags: Vec<String>,
    forks: bool,
    pub(super) secrets: BTreeMap<String, PathBuf>,
    labels: BTreeSet<String>,
    required_labels: Option<BTreeSet<String>>,
    targets: BTreeSet<String>,
    sizes: BTreeSet<String>,
    networks: Vec<Network>,
    nested_virtualization: bool,
    submodules: Vec<RepositoryUrl>,
    time_limit: Option<String>,
    attempts_max: Option<u32>,
    schedules: bool,
    starters: BTreeSet<String>,
}

/// The terms on which one job runs for one ref.
#[derive(Clone, Debug, Default)]
pub(super) struct Permit {
    /// The file of each secret variable.
    pub(super) secrets: BTreeMap<String, PathBuf>,
    pub(super) required_labels: BTreeSet<String>,
    pub(super) submodule_sources: Option<Vec<RepositoryUrl>>,
    pub(super) nested_virtualization: Option<bool>,
    pub(super) time_limit_ms: Option<u64>,
    pub(super) attempts_max: Option<u32>,
    pub(super) has_push_id: bool,
}

impl Policy {
    /// Returns the `jobs_file` and the policy of the repository with this URL, or else of the only
    /// one with a job file. Reads no secrets.
    ///
    /// # Errors
    ///
    /// If there is not exactly one such repository, or its table is invalid.
    pub fn select(
        all: &[RepositorySettings],
        url: Option<&RepositoryUrl>,
    ) -> Result<(String, Self), String> {
        let with_file = all.iter().filter(|it| it.jobs_file.is_some());
        let chosen = with_file
            .clone()
            .filter(|it| url.is_none_or(|url| url.identity() == it.url.identity()));
        match Vec::from_iter(chosen)[..] {
            [only] => Ok((
                only.jobs_file.clone().unwrap_or_default(),
                Self::new(only, all)?,
            )),
            [] if url.is_none() => Err("no [[repository]] has a jobs_file".into()),
            _ => Err(format!(
                "--repo must name one of the repositories with a jobs_file: {}",
                listed(with_file.map(|it| &it.url))
            )),
        }
    }

    /// `all` are the node's repositories, which share their workers.
    pub(super) fn new(
        settings: &RepositorySettings,
        all: &[RepositorySettings],
    ) -> Result<Self, String> {
        let valid = all.iter().filter_map(|it| Self::alone(it).ok());
        let mut pools = valid.clone().flat_map(|it| it.pools());
        let has_secrets = pools.any(|(_, it)| !it.secrets.is_empty());
        Ok(Self {
            untrusted: valid
                .flat_map(|it| it.untrusted_pools(has_secrets))
                .collect(),
            ..Self::alone(settings)?
        })
    }

    fn alone(settings: &RepositorySettings) -> Result<Self, String> {
        let check = |job: &JobSettings| match job.has_secret_names() {
            true => Err((
                "secrets",
                "write its secrets as { VARIABLE = \"PATH\" }".into(),
            )),
            false => Ok(()),
        };
        let jobs = JobList::new(&settings.jobs, &JobList::default(), check)
            .map_err(|error| error.to_string())?;
        match &settings.jobs_file {
            Some(path) => check_jobs_file(path, &jobs)?,
            None if settings.jobs.is_empty() => {
                return Err(format!(
                    "it must have a jobs_file, or 1 to {JOBS_MAX} tables [[repository.job]]"
                ));
            }
            None => {}
        }
        for (number, grant) in (1..).zip(&settings.grants) {
            grant
                .check()
                .map_err(|problem| format!("[[repository.allow]] number {number}: {problem}"))?;
        }
        Ok(Self {
            jobs,
            grants: settings.grants.clone(),
            untrusted: BTreeSet::new(),
        })
    }

    /// Checks that each secret can be read, and that those of the node's jobs fit into them.
    pub(super) fn check_secrets(&self, read: ReadSecret<'_>) -> Result<(), String> {
        for (name, file) in self.grants.iter().flat_map(|grant| &grant.secrets) {
            secret(&format!("allow.secrets.{name}"), file, read)?;
        }
        let check = |job: &JobSettings| {
            let mut payload = job.payload(&Commit::example(Ref::Branch("main".into())))?;
            payload.secret_environment = read_secrets(&secret_files(job), read)?;
            job.spec(&payload, job.labels(false))
        };
        for job in self.jobs.iter() {
            check(job).map_err(|problem| format!("job {}: {problem}", quoted(&job.name)))?;
        }
        Ok(())
    }

    /// Says where the tables grant less than they seem to, and what to write.
    pub fn warnings(&self) -> BTreeSet<String> {
        let mut found =
            BTreeSet::from_iter(self.examples().filter_map(|it| pattern::mistake(it.name())));
        let jobs = self.jobs.iter().filter(|job| !job.secrets().is_empty());
        let giving = self
            .grants
            .iter()
            .map(Grant::selector)
            .chain(jobs.map(JobSettings::selector));
        for selector in giving {
            let all = Vec::from_iter(selector.examples());
            for name in all
                .iter()
                .map(Ref::name)
                .filter(|it| pattern::mistake(it).is_none())
            {
                let wide =
                    pattern::widened(name).filter(|wide| all.iter().all(|it| it.name() != wide));
                found.extend(wide.map(|wide| {
                    format!(
                        "{} grants nothing across a /; add {} if the forge protects those refs too",
                        quoted(name),
                        quoted(&wide)
                    )
                }));
            }
        }
        let own = BTreeSet::from_iter(self.untrusted_pools(true));
        for pool in own.intersection(&self.untrusted) {
            found.insert(format!("workers with the labels {} run untrusted jobs, so other jobs need a worker without them (`required_labels` and `fork_labels` decide this)", listed(&pool.labels)));
        }
        for (reference, pool) in self.pools() {
            found.extend(self.check_pool(&pool, &reference).err());
        }
        found
    }

    /// Returns whether the token with this name may start the manual jobs of a push.
    pub(crate) fn may_start(&self, push: &Push, token: &str) -> bool {
        self.grants_for(&Ref::of(push))
            .any(|it| it.starters.contains(token))
    }

    /// Returns whether a branch, or else any, can have scheduled jobs.
    pub(crate) fn may_schedule(&self, branch: Option<&str>) -> bool {
        let jobs = self.jobs.iter().filter(|it| it.schedule.is_some());
        let grants = self.grants.iter().filter(|it| it.schedules);
        let mut selectors = (jobs.map(JobSettings::selector)).chain(grants.map(Grant::selector));
        selectors.any(|it| {
            branch.is_none_or(|name| it.matches(&Ref::Branch(name.into())) >= Match::Wide)
        })
    }

    /// Returns the node's own jobs for a commit. Their definition is their permission, except for
    /// their workers, and for submodules, whose addresses are in the commit.
    pub(super) fn plan(&self, commit: &Commit) -> Vec<PlannedJob> {
        let reference = &commit.reference;
        plan(Vec::new(), &self.jobs, commit, |job| {
            let secrets = own_secrets(job, reference)?;
            let required_labels = self.own_required_labels(reference)?;
            self.confined(
                job,
                reference,
                Permit {
                    secrets,
                    required_labels,
                    submodule_sources: self.submodule_sources(job, reference)?,
                    nested_virtualization: job.nested_virtualization,
                    has_push_id: !job.suits_older_workers(),
                    ..Permit::default()
                },
            )
        })
    }

    /// The error may become public, so it names only what the job asks for.
    pub(super) fn permit_file_job(
        &self,
        job: &JobSettings,
        reference: &Ref,
    ) -> Result<Permit, String> {
        let require = |what: String, key: &str, allows: &dyn Fn(&Grant) -> bool| match self
            .grants_for(reference)
            .any(allows)
        {
            true => Ok(()),
            false => Err(self.denial(reference, &what, key, allows)),
        };
        let required_labels = self.required_labels(reference)?.ok_or_else(|| {
            let problem = format!("the node's [[repository.allow]] sets required_labels, but not for {reference}; [] allows any worker");
            self.advised(reference, &problem, &|it| it.required_labels.is_some())
        })?;
        if let Some(target) = &job.target {
            require(format!("the target {}", quoted(target)), "targets", &|it| {
                it.targets.iter().any(|it| it.eq_ignore_ascii_case(target))
            })?;
        }
        for label in job
            .own_labels(reference.is_fork())
            .difference(&required_labels)
        {
            require(format!("the label {}", quoted(label)), "labels", &|it| {
                it.labels.contains(label)
            })?;
        }
        if let Some(size) = job.size.as_deref().filter(|it| size_label(it).is_some()) {
            require(format!("the size {}", quoted(size)), "sizes", &|it| {
                it.sizes.contains(size)
            })?;
        }
        if job.schedule.is_some() {
            require("a schedule".into(), "schedules", &|it| it.schedules)?;
        }
        if job.network != Network::None {
            require("this network".into(), "networks", &|it| {
                it.networks.contains(&job.network)
            })?;
        }
        if job.nested_virtualization == Some(true) {
            require("KVM".into(), "nested_virtualization", &|it| {
                it.nested_virtualization
            })?;
        }
        let time_of = |it: &Grant| it.time_limit_ms().ok()?;
        let time_limit_ms = self.limit(reference, TIME_LIMIT_MS, &time_of);
        if milliseconds("time_limit", job.time_limit.as_deref())? > Some(time_limit_ms) {
            let what = format!("more than {}", show(Duration::from_millis(time_limit_ms)));
            return Err(self.denial(reference, &what, "time_limit", &|it| {
                time_of(it) > Some(time_limit_ms)
            }));
        }
        let attempts_max = self.limit(reference, ATTEMPTS_MAX, &|it| it.attempts_max);
        if job.attempts_max.max(job.losses_max) > Some(attempts_max) {
            let what = format!("attempts_max or losses_max above {attempts_max}");
            return Err(self.denial(reference, &what, "attempts_max", &|it| {
                it.attempts_max > Some(attempts_max)
            }));
        }
        // Through a shared cache, the file could change what the node's own job runs.
        let mut caches = self.jobs.iter().flat_map(|own| own.caches.keys());
        if let Some(cache) = caches.find(|name| job.caches.contains_key(*name)) {
            return Err(format!(
                "the cache {} belongs to a [[repository.job]]; choose another name",
                quoted(cache)
            ));
        }
        let secrets = job
            .secrets()
            .into_iter()
            .map(|(variable, name)| Ok((variable, self.secret_file(&name, reference)?)));
        self.confined(
            job,
            reference,
            Permit {
                secrets: secrets.collect::<Result<_, String>>()?,
                required_labels,
                submodule_sources: self.submodule_sources(job, reference)?,
                time_limit_ms: Some(time_limit_ms),
                attempts_max: Some(attempts_max),
                ..Permit::for_file(job)
            },
        )
    }

    fn grants_for(&self, reference: &Ref) -> impl Iterator<Item = &Grant> {
        self.grants
            .iter()
            .filter(move |it| it.selector().matches(reference) == Match::Narrow)
    }

    /// Returns the highest limit of the ref's tables. One that nearly matches can only lower it.
    fn limit<T: Copy + Ord>(
        &self,
        reference: &Ref,
        default: T,
        of: &dyn Fn(&Grant) -> Option<T>,
    ) -> T {
        let default = match reference.is_fork() {
            true => default.min(self.limit(&Ref::any_branch(), default, of)),
            false => default,
        };
        let highest = |least| {
            let grants = self
                .grants
                .iter()
                .filter(|it| it.selector().matches(reference) >= least);
            grants.filter_map(of).max().unwrap_or(default)
        };
        highest(Match::Narrow)
            .min(highest(Match::Wide))
            .min(highest(Match::Unknown))
    }

    fn denial(
        &self,
        reference: &Ref,
        what: &str,
        key: &str,
        allows: &dyn Fn(&Grant) -> bool,
    ) -> String {
        let problem = format!(
            "{reference} may not use {what}; see `{key}` in the node's [[repository.allow]]"
        );
        self.advised(reference, &problem, allows)
    }

    /// Adds what to write if a table nearly matches. That comes first, since a status is short.
    fn advised(&self, reference: &Ref, problem: &str, allows: &dyn Fn(&Grant) -> bool) -> String {
        let mut grants = self.grants.iter().filter(|it| allows(it));
        let advice = grants.find_map(|it| it.selector().advice(reference));
        advice.map_or_else(|| problem.into(), |advice| format!("{advice}: {problem}"))
    }

    fn secret_file(&self, name: &str, reference: &Ref) -> Result<PathBuf, String> {
        let what = format!("the secret {}", quoted(name));
        let mut files = self
            .grants_for(reference)
            .filter_map(|it| it.secrets.get(name));
        let file = files.next().ok_or_else(|| {
            self.denial(reference, &what, "secrets", &|it| {
                it.secrets.contains_key(name)
            })
        })?;
        match files.all(|other| other == file) {
            true => Ok(file.clone()),
            false => Err(format!(
                "[[repository.allow]] gives {reference} several files for {what}; give each its own name"
            )),
        }
    }

    fn submodule_sources(
        &self,
        job: &JobSettings,
        reference: &Ref,
    ) -> Result<Option<Vec<RepositoryUrl>>, String> {
        let sources = Vec::from_iter(
            self.grants_for(reference)
                .flat_map(|it| it.submodules.clone()),
        );
        match job.checkout.submodules {
            true if sources.is_empty() => {
                Err(self.denial(reference, "submodules", "submodules", &|it| {
                    !it.submodules.is_empty()
                }))
            }
            true => Ok(Some(sources)),
            false => Ok(None),
        }
    }
}

impl Grant {
    fn selector(&self) -> Selector<'_> {
        Selector {
            branches: &self.branches,
            tags: &self.tags,
            forks: self.forks,
        }
    }

    fn check(&self) -> Result<(), String> {
        if self.branches.is_empty() && self.tags.is_empty() && !self.forks {
            return Err(
                "it needs branches, tags or forks = true; branches = [\"*\"] is every branch"
                    .into(),
            );
        }
        if self.forks && !self.secrets.is_empty() {
            return Err("forks get no secrets; move them to a table without forks = true".into());
        }
        if let Some(name) = self.secrets.keys().find(|name| !is_secret_name(name)) {
            return Err(format!(
                "the secret's name {} must have only letters, digits, dashes and underscores",
                quoted(name)
            ));
        }
        pattern::check(&self.branches, &self.tags).map_err(|(_, problem)| problem)?;
        self.targets.iter().try_for_each(|it| check_target(it))?;
        let required_labels = self.required_labels.clone().unwrap_or_default();
        self.labels
            .union(&required_labels)
            .try_for_each(|label| check_label(label))?;
        // These become part of jobs that did not ask for them.
        let spec = JobSpec {
            labels: required_labels,
            timeout_ms: self.time_limit_ms()?,
            attempts_max: self.attempts_max.unwrap_or(ATTEMPTS_MAX),
            ..JobSpec::new(mvm_job_core::KIND, serde_json::Value::Null)
        };
        spec.validate().map_err(|invalid| invalid.to_string())
    }

    fn time_limit_ms(&self) -> Result<Option<u64>, String> {
        milliseconds("time_limit", self.time_limit.as_deref())
    }
}

impl Permit {
    /// Returns the terms of a file's job. It gets KVM only if it asks, whatever its host offers.
    pub(super) fn for_file(job: &JobSettings) -> Self {
        Self {
            nested_virtualization: job.nested_virtualization.or(Some(false)),
            has_push_id: true,
            ..Self::default()
        }
    }
}

/// The patterns of a node's own job are also the grant of its secrets. The bases in its
/// `pull_requests` grant nothing.
fn own_secrets(job: &JobSettings, reference: &Ref) -> Result<BTreeMap<String, PathBuf>, String> {
    let files = secret_files(job);
    match job.selector().advice(reference) {
        _ if reference.is_fork()
            || files.is_empty()
            || !job.runs_for(reference) && job.pull_requests.is_some() =>
        {
            Ok(BTreeMap::new())
        }
        Some(advice) => Err(format!(
            "{advice}: {reference} may not use the secrets of this [[repository.job]]"
        )),
        None => Ok(files),
    }
}

/// Only for the node's own jobs, whose secrets are paths.
fn secret_files(job: &JobSettings) -> BTreeMap<String, PathBuf> {
    job.secrets()
        .into_iter()
        .map(|(variable, path)| (variable, path.into()))
        .collect()
}

pub(super) fn read_secrets(
    files: &BTreeMap<String, PathBuf>,
    read: ReadSecret<'_>,
) -> Result<BTreeMap<String, String>, String> {
    files
        .iter()
        .map(|(name, file)| {
            Ok((
                name.clone(),
                secret(&format!("secrets.{name}"), file, read)?,
            ))
        })
        .collect()
}

fn check_jobs_file(path: &str, jobs: &JobList) -> Result<(), String> {
    if path.len() > NAME_BYTES_MAX
        || path.contains(|it: char| it.is_control() || it == '\\')
        || path.split('/').any(|part| matches!(part, "" | "." | ".."))
    {
        return Err(format!(
            "jobs_file must be a path from the repository's root such as \".mvm-ci.toml\", without ./ or ../, of at most {NAME_BYTES_MAX} bytes"
        ));
    }
    match jobs.status_names().any(|name| is_same_status(&name, path)) {
        true => Err("no job may have the name of the jobs_file, which has its own status".into()),
        false => Ok(()),
    }
}

/// Forges may ignore case, and spaces at the ends.
pub(super) fn is_same_status(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

pub(super) fn is_secret_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

pub(super) fn check_label(label: &str) -> Result<(), String> {
    let reason = match label {
        TASK_KIND => "the nodes' own tasks",
        _ if label.starts_with(SIZE_PREFIX) => "sizes, which have their own key",
        _ => return Ok(()),
    };
    Err(format!(
        "the label {} is reserved for {reason}",
        quoted(label)
    ))
}
