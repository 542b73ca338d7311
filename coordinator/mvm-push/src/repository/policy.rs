//! The administrator's decisions for a repository: its own jobs, and `[[repository.allow]]`.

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
    Commit, PlannedJob, Ref, RepositorySettings,
    job::{JOBS_MAX, JobSettings, NAME_BYTES_MAX, Secrets, milliseconds},
    job_list::JobList,
    plan::plan,
    reference::{check_branches, check_tags},
    secret,
};
use crate::TASK_KIND;

/// The default limit of `attempts_max` and `losses_max`, each of which multiplies a job's time.
const ATTEMPTS_MAX: u32 = 3;

/// The jobs and permissions of a `[[repository]]`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Policy {
    pub(super) jobs: JobList,
    grants: Vec<Grant>,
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
    sizes: BTreeSet<String>,
    networks: Vec<Network>,
    nested_virtualization: bool,
    submodules: Vec<RepositoryUrl>,
    time_limit: Option<String>,
    attempts_max: Option<u32>,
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
            [only] => Ok((only.jobs_file.clone().unwrap_or_default(), Self::new(only)?)),
            [] if url.is_none() => Err("no [[repository]] has a jobs_file".into()),
            _ => Err(format!(
                "--repo must name one of the repositories with a jobs_file: {}",
                listed(with_file.map(|it| &it.url))
            )),
        }
    }

    pub(super) fn new(settings: &RepositorySettings) -> Result<Self, String> {
        let check = |job: &JobSettings| match job.secrets {
            Some(Secrets::Names(_)) => Err((
                "secrets",
                "write its secrets as { VARIABLE = \"PATH\" }".into(),
            )),
            _ => Ok(()),
        };
        let jobs = JobList::new(&settings.jobs, 0, check).map_err(|error| error.to_string())?;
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
        })
    }

    /// Checks that each secret can be read, and that those of the node's jobs fit into them.
    pub(super) fn check_secrets(&self) -> Result<(), String> {
        for (name, file) in self.grants.iter().flat_map(|grant| &grant.secrets) {
            secret(&format!("allow.secrets.{name}"), file)?;
        }
        let check = |job: &JobSettings| {
            let mut payload = job.payload(&Commit::example(Ref::Branch("main".into())))?;
            payload.secret_environment = read_secrets(&secret_files(job))?;
            job.spec(&payload, job.labels(false))
        };
        for job in self.jobs.iter() {
            check(job).map_err(|problem| format!("job {}: {problem}", quoted(&job.name)))?;
        }
        Ok(())
    }

    /// Returns the node's own jobs for a commit. Their definition is their permission, except for
    /// submodules, whose addresses are in the commit.
    pub fn plan(&self, commit: &Commit) -> Vec<PlannedJob> {
        let reference = &commit.reference;
        plan(&self.jobs, commit, |job| {
            Ok(Permit {
                secrets: match reference.is_fork() {
                    true => BTreeMap::new(),
                    false => secret_files(job),
                },
                submodule_sources: self.submodule_sources(job, reference)?,
                nested_virtualization: job.nested_virtualization,
                has_push_id: !job.suits_older_workers(),
                ..Permit::default()
            })
        })
    }

    /// The error may become public, so it names only what the job asks for.
    pub(super) fn permit_file_job(
        &self,
        job: &JobSettings,
        reference: &Ref,
    ) -> Result<Permit, String> {
        let grants = || self.grants_for(reference);
        let require =
            |what: String, key: &str, allows: &dyn Fn(&Grant) -> bool| match grants().any(allows) {
                true => Ok(()),
                false => Err(denial(reference, &what, key)),
            };
        let required_labels = self.required_labels(reference)?;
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
        let time_limit_ms = grants()
            .filter_map(|it| it.time_limit_ms().ok()?)
            .max()
            .unwrap_or(TIME_LIMIT_MS);
        if milliseconds("time_limit", job.time_limit.as_deref())? > Some(time_limit_ms) {
            let what = format!("more than {}", show(Duration::from_millis(time_limit_ms)));
            return Err(denial(reference, &what, "time_limit"));
        }
        let attempts_max = grants()
            .filter_map(|it| it.attempts_max)
            .max()
            .unwrap_or(ATTEMPTS_MAX);
        if job.attempts_max.max(job.losses_max) > Some(attempts_max) {
            let what = format!("attempts_max or losses_max above {attempts_max}");
            return Err(denial(reference, &what, "attempts_max"));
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
        Ok(Permit {
            secrets: secrets.collect::<Result<_, String>>()?,
            required_labels,
            submodule_sources: self.submodule_sources(job, reference)?,
            time_limit_ms: Some(time_limit_ms),
            attempts_max: Some(attempts_max),
            ..Permit::for_file(job)
        })
    }

    fn grants_for(&self, reference: &Ref) -> impl Iterator<Item = &Grant> {
        self.grants
            .iter()
            .filter(move |it| reference.is_selected(&it.branches, &it.tags, it.forks))
    }

    /// The first table that sets them decides. A user who can push may choose any other ref, so
    /// once a branch or a tag is confined, every ref needs a decision.
    fn required_labels(&self, reference: &Ref) -> Result<BTreeSet<String>, String> {
        let confines_pushes = |it: &Grant| {
            it.required_labels.is_some() && !(it.branches.is_empty() && it.tags.is_empty())
        };
        match self
            .grants_for(reference)
            .find_map(|it| it.required_labels.clone())
        {
            None if self.grants.iter().any(confines_pushes) => Err(format!(
                "the node's [[repository.allow]] sets required_labels, but not for {reference}; [] allows any worker"
            )),
            labels => Ok(labels.unwrap_or_default()),
        }
    }

    fn secret_file(&self, name: &str, reference: &Ref) -> Result<PathBuf, String> {
        let what = format!("the secret {}", quoted(name));
        let mut files = self
            .grants_for(reference)
            .filter_map(|it| it.secrets.get(name));
        let file = files
            .next()
            .ok_or_else(|| denial(reference, &what, "secrets"))?;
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
            true if sources.is_empty() => Err(denial(reference, "submodules", "submodules")),
            true => Ok(Some(sources)),
            false => Ok(None),
        }
    }
}

impl Grant {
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
        check_branches(&self.branches)?;
        check_tags(&self.tags)?;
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
    /// Returns the terms of any job of a file. It gets KVM only if it asks, whatever its host offers.
    pub(super) fn for_file(job: &JobSettings) -> Self {
        Self {
            nested_virtualization: job.nested_virtualization.or(Some(false)),
            has_push_id: true,
            ..Self::default()
        }
    }
}

fn denial(reference: &Ref, what: &str, key: &str) -> String {
    format!("{reference} may not use {what}; see `{key}` in the node's [[repository.allow]]")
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
) -> Result<BTreeMap<String, String>, String> {
    files
        .iter()
        .map(|(name, file)| Ok((name.clone(), secret(&format!("secrets.{name}"), file)?)))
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
