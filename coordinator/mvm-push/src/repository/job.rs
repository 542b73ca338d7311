//! The definition of one job: `[[repository.job]]` of a node, or `[[job]]` of a job file.
//!
//! The doc comments of its keys become `docs/job-file.schema.json`.

use std::collections::{BTreeMap, BTreeSet};

use mvm_job_core::{
    Checkout, MachineJob, Network, STARTER_VARIABLE, Shard, script_command, service_secret,
    size_label,
};
use mvm_queue_core::JobSpec;
use mvm_text::quoted;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Commit, Ref, Trigger,
    pattern::{self, Match},
    reference::Selector,
    service::ServiceSettings,
};

/// The limit for a repository, where each shard counts.
pub(super) const JOBS_MAX: usize = 64;
pub(super) const NAME_BYTES_MAX: usize = 100;

/// The key that is wrong, and why.
pub(super) type KeyError = (&'static str, String);

/// A command that runs in a fresh VM for each push.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Job")]
pub(super) struct JobSettings {
    /// The commit status is named `mvm-ci/NAME`.
    #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
    pub(super) name: String,
    /// A container image.
    image: String,
    /// A script for `/bin/sh -e`, or an array of a program and its arguments.
    pub(super) command: Command,
    /// Patterns of the branches that it runs for. By default all, unless it has `tags` or
    /// `pull_requests`.
    pub(super) branches: Option<Vec<String>>,
    /// Patterns of the tags that it runs for. By default none.
    pub(super) tags: Option<Vec<String>>,
    /// Patterns of the base branches whose pull requests it runs for. By default none.
    pub(super) pull_requests: Option<Vec<String>>,
    /// Whether it runs for forks. By default with `pull_requests`, or without `branches`, `tags` and
    /// `deployment`.
    pub(super) forks: Option<bool>,
    /// Skip it unless one of these files, directories or patterns has changed. `!` excludes.
    pub(super) paths: Option<Vec<String>>,
    /// A cron line in UTC. It then runs at these times on its `branches`, and not for pushes.
    pub(super) schedule: Option<String>,
    /// It waits until a user starts it.
    #[serde(default)]
    pub(super) manual: bool,
    /// Jobs of the same push that must succeed first. It gets their artifacts, and their needs' too.
    #[serde(default)]
    pub(super) needs: Vec<String>,
    /// Run also after a job of `needs` has failed.
    #[serde(default)]
    pub(super) always: bool,
    /// Newer pushes wait for it instead of cancelling it.
    #[serde(default)]
    pub(super) deployment: bool,
    /// The target of a deployment, which all refs share. By default its branch, or all tags.
    #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
    pub(super) target: Option<String>,
    /// Repeat it as this many jobs, with `MVM_CI_SHARD_INDEX` and `MVM_CI_SHARD_COUNT`.
    #[schemars(range(min = 1, max = JOBS_MAX))]
    shards: Option<u32>,
    /// Additions to the checkout, which otherwise has one commit.
    #[serde(default)]
    pub(super) checkout: Checkout,
    /// Look the image's tag up again for each job.
    #[serde(default)]
    pull: bool,
    /// The VM's network. `public` reaches only the internet.
    #[serde(default)]
    pub(super) network: Network,
    /// Variables and their values.
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    /// Names of secrets that the administrator allows, or a table of `VARIABLE = "NAME"`.
    pub(super) secrets: Option<Secrets>,
    /// Containers that it reaches by these names.
    #[serde(default)]
    pub(super) services: BTreeMap<String, ServiceSettings>,
    /// Directories that are kept between jobs, as `NAME = "PATH"`.
    #[serde(default)]
    pub(super) caches: BTreeMap<String, String>,
    /// Files, directories or patterns in the workspace to keep.
    #[serde(default)]
    pub(super) artifacts: Vec<String>,
    /// More artifacts, which do not stop a deployment if they match nothing.
    #[serde(default)]
    pub(super) optional_artifacts: Vec<String>,
    /// The artifact that the final status links to.
    report: Option<String>,
    /// The VM's size, from the hosts' `machines.sizes`.
    pub(super) size: Option<String>,
    /// Let the VM use KVM itself.
    pub(super) nested_virtualization: Option<bool>,
    /// Labels that its worker must have.
    #[serde(default)]
    labels: BTreeSet<String>,
    /// Replaces `labels` for forks.
    fork_labels: Option<BTreeSet<String>>,
    /// The time limit of the command, such as `"30m"`. By default one hour.
    pub(super) time_limit: Option<String>,
    /// The time between SIGTERM and SIGKILL when it is cancelled. By default `"10s"`.
    grace_period: Option<String>,
    /// The number of failed attempts after which it has failed. By default 1.
    #[schemars(range(min = 1))]
    pub(super) attempts_max: Option<u32>,
    /// The number of lost attempts after which it is dead. By default 3, and 1 for a deployment.
    #[schemars(range(min = 1))]
    pub(super) losses_max: Option<u32>,
}

#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq)]
#[serde(
    untagged,
    expecting = "expected a shell script as a string, or an array of a program and its arguments"
)]
pub(super) enum Command {
    Script(String),
    Words(Vec<String>),
}

#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq)]
#[serde(
    untagged,
    expecting = "expected a table of strings, or in a job file an array of names"
)]
pub(super) enum Secrets {
    Names(Vec<String>),
    Variables(BTreeMap<String, String>),
}

impl Command {
    pub(super) fn words(&self) -> Vec<String> {
        match self.clone() {
            Self::Script(script) if script.trim().is_empty() => Vec::new(),
            Self::Script(script) => script_command(script),
            Self::Words(words) => words,
        }
    }
}

impl Secrets {
    fn sources(&self) -> BTreeMap<String, String> {
        match self.clone() {
            Self::Names(names) => names.into_iter().map(|it| (it.clone(), it)).collect(),
            Self::Variables(variables) => variables,
        }
    }
}

impl JobSettings {
    /// Checks all that depends neither on other jobs nor on permissions.
    pub(super) fn check(&self) -> Result<(), KeyError> {
        if !(1..=NAME_BYTES_MAX).contains(&self.name.len()) {
            return Err((
                "name",
                format!("its name must have 1 to {NAME_BYTES_MAX} bytes"),
            ));
        }
        if !(1..=JOBS_MAX).contains(&(self.shards.unwrap_or(1) as usize)) {
            return Err(("shards", format!("shards must be 1 to {JOBS_MAX}")));
        }
        for (key, is_set) in [
            ("always", self.always),
            ("forks", self.forks == Some(true)),
            ("shards", self.shards.is_some()),
            ("pull_requests", self.pull_requests.is_some()),
            ("schedule", self.schedule.is_some()),
        ] {
            if self.deployment && is_set {
                return Err((key, format!("a deployment cannot have `{key}`")));
            }
        }
        if self.always && self.needs.is_empty() {
            return Err(("always", "`always` has no effect without `needs`".into()));
        }
        if let Some(target) = &self.target {
            if !self.deployment {
                return Err(("target", "`target` needs deployment = true".into()));
            }
            check_target(target).map_err(|problem| ("target", problem))?;
        }
        for variable in self.secrets.iter().flat_map(|it| it.sources().into_keys()) {
            if (variable.split_once('/')).is_some_and(|it| self.services.contains_key(it.0)) {
                return Err((
                    "secrets",
                    "give a service its secrets in its own table".into(),
                ));
            }
        }
        if self.environment.contains_key(STARTER_VARIABLE) {
            let problem = format!("{STARTER_VARIABLE} is set only by a manual start");
            return Err(("environment", problem));
        }
        self.check_triggers()?;
        pattern::check(self.selector().branches, self.selector().tags)?;
        for (key, text) in [
            ("time_limit", &self.time_limit),
            ("grace_period", &self.grace_period),
        ] {
            milliseconds(key, text.as_deref()).map_err(|problem| (key, problem))?;
        }
        self.check_spec().map_err(|problem| ("name", problem))
    }

    fn check_spec(&self) -> Result<(), String> {
        let mut payload = self.payload(&Commit::example(Ref::Branch("main".into())))?;
        payload.secret_environment = self.secrets();
        self.spec(&payload, self.labels(false))?;
        self.spec(&payload, self.labels(true)).map(drop)
    }

    pub(super) fn runs_for(&self, reference: &Ref) -> bool {
        self.is_unfiltered() && matches!(reference, Ref::Branch(_))
            || self.selector().matches(reference) >= Match::Wide
    }

    pub(super) fn selector(&self) -> Selector<'_> {
        let forks = self.pull_requests.is_some() || self.is_unfiltered() && !self.deployment;
        Selector {
            branches: self.branches.as_deref().unwrap_or_default(),
            tags: self.tags.as_deref().unwrap_or_default(),
            forks: self.forks.unwrap_or(forks),
        }
    }

    const fn is_unfiltered(&self) -> bool {
        self.branches.is_none() && self.tags.is_none() && self.pull_requests.is_none()
    }

    /// Returns the name of each of its statuses, with the shard.
    pub(super) fn instances(&self) -> Vec<(String, Option<Shard>)> {
        let Some(count) = self.shards else {
            return vec![(self.name.clone(), None)];
        };
        (1..=count)
            .map(|index| {
                (
                    format!("{} ({index}/{count})", self.name),
                    Some(Shard { index, count }),
                )
            })
            .collect()
    }

    /// Returns the source of each secret variable, also of its services: a path for a node's job,
    /// and else a name.
    pub(super) fn secrets(&self) -> BTreeMap<String, String> {
        let mut all = self
            .secrets
            .as_ref()
            .map(Secrets::sources)
            .unwrap_or_default();
        for (name, service) in &self.services {
            let sources = service.secrets.iter().flat_map(Secrets::sources);
            all.extend(sources.map(|(variable, source)| (service_secret(name, &variable), source)));
        }
        all
    }

    /// Returns whether it or a service lists secrets without their variables.
    pub(super) fn has_secret_names(&self) -> bool {
        let mut all = self
            .services
            .values()
            .map(|it| &it.secrets)
            .chain([&self.secrets]);
        all.any(|secrets| matches!(secrets, Some(Secrets::Names(_))))
    }

    /// Returns the labels as they are written.
    pub(super) fn own_labels(&self, fork: bool) -> &BTreeSet<String> {
        self.fork_labels
            .as_ref()
            .filter(|_| fork)
            .unwrap_or(&self.labels)
    }

    /// Returns the labels with that of the size.
    pub(super) fn labels(&self, fork: bool) -> BTreeSet<String> {
        let size = self.size.as_deref().and_then(size_label);
        self.own_labels(fork).iter().cloned().chain(size).collect()
    }

    /// Returns whether it has only keys that workers of earlier releases support. They refuse a
    /// payload with any other field.
    pub(super) fn suits_older_workers(&self) -> bool {
        self.tags.is_none()
            && self.needs.is_empty()
            && !self.deployment
            && self.shards.is_none()
            && self.checkout == Checkout::default()
            && !self.pull
            && self.report.is_none()
            && self.optional_artifacts.is_empty()
            && self.nested_virtualization.is_none()
            && self.grace_period.is_none()
            && self.services.is_empty()
            && self.pull_requests.is_none()
            && self.schedule.is_none()
    }

    pub(super) const fn has_artifacts(&self) -> bool {
        !self.artifacts.is_empty() || !self.optional_artifacts.is_empty() || self.report.is_some()
    }

    /// Returns the payload without secrets, shard and inputs.
    pub(super) fn payload(&self, commit: &Commit) -> Result<MachineJob, String> {
        let mut environment = commit.trigger.variables();
        let secrets = self.secrets();
        environment.retain(|name, _| !secrets.contains_key(name));
        environment.extend(self.environment.clone());
        let has_history = self.checkout.history || self.checkout.tags;
        Ok(MachineJob {
            base: match &commit.trigger {
                Trigger::Request(_, base) if has_history && self.pull_requests.is_some() => {
                    Some(base.branch.clone())
                }
                Trigger::Request(..) | Trigger::Push | Trigger::Schedule(_) => None,
            },
            name: Some(self.name.clone()),
            image: self.image.clone(),
            command: self.command.words(),
            checkout: self.checkout,
            pull: self.pull,
            network: self.network,
            environment,
            services: (self.services.iter())
                .map(|(name, it)| (name.clone(), it.payload()))
                .collect(),
            caches: self.caches.clone(),
            artifacts: [&self.artifacts[..], &self.optional_artifacts].concat(),
            optional_artifacts: self.optional_artifacts.clone(),
            report: self.report.clone(),
            nested_virtualization: self.nested_virtualization,
            grace_period_ms: milliseconds("grace_period", self.grace_period.as_deref())?,
            ..commit.payload()
        })
    }

    /// Returns the validated job for the queue.
    pub(super) fn spec(
        &self,
        payload: &MachineJob,
        labels: BTreeSet<String>,
    ) -> Result<JobSpec, String> {
        payload.validate()?;
        let default = payload.spec();
        let losses_max = self.losses_max.or(self.deployment.then_some(1));
        let spec = JobSpec {
            labels,
            // Any stranger can queue the jobs of a fork, so all others go first.
            priority: -i32::from(payload.fork),
            attempts_max: self.attempts_max.unwrap_or(default.attempts_max),
            losses_max: losses_max.unwrap_or(default.losses_max),
            timeout_ms: milliseconds("time_limit", self.time_limit.as_deref())?
                .or(default.timeout_ms),
            ..default
        };
        spec.validate().map_err(|invalid| invalid.to_string())?;
        Ok(spec)
    }
}

pub(super) fn check_target(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain) {
        true => Ok(()),
        false => Err(format!(
            "the target {} must have 1 to {NAME_BYTES_MAX} letters, digits or any of -_./",
            quoted(name)
        )),
    }
}

/// Parses the duration of a key, if it has one.
pub(super) fn milliseconds(key: &str, text: Option<&str>) -> Result<Option<u64>, String> {
    let duration = text.map(mvm_text::duration::parse).transpose();
    let duration = duration.map_err(|error| format!("{key}: {error}"))?;
    Ok(duration.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)))
}
