//! Decides which jobs a commit gets.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mvm_job_core::{MachineJob, Shard};
use mvm_queue_core::{JobId, JobSpec};
use mvm_text::quoted;

use super::{
    Commit, ReadSecret,
    job::JobSettings,
    job_list::JobList,
    paths,
    policy::{Permit, read_secrets},
    trigger::Selection,
};

/// A refusal may quote the job file, and must fit into a job's error.
const REFUSAL_BYTES_MAX: usize = 1000;

/// One job of a commit, which has one status.
#[derive(Clone, Debug)]
pub struct PlannedJob {
    /// The status's name without `mvm-ci/`.
    pub name: String,
    /// Set if its definition has `shards`.
    pub shard: Option<Shard>,
    /// The names of the earlier jobs of the plan that it waits for.
    pub needs: Vec<String>,
    /// Whether it runs also after one of those has failed.
    pub always: bool,
    /// Whether newer pushes wait for it.
    pub deployment: bool,
    /// The named target of a deployment, in lower case. All refs of the repository share it.
    pub target: Option<String>,
    /// Whether it waits until a user starts it.
    pub manual: bool,
    /// Whether another job needs it.
    pub needed: bool,
    /// Whether a deployment needs it, directly or not.
    pub needed_by_deployment: bool,
    /// The reason why it must not start.
    pub refusal: Option<String>,
    selection: Selection,
    commit: Commit,
    /// Absent from the entry that reports an unusable job file.
    settings: Option<Arc<JobSettings>>,
    /// Absent if it is refused.
    permit: Option<Permit>,
}

/// Appends the jobs that may run for the commit, each after those that it needs.
pub(super) fn plan(
    mut planned: Vec<PlannedJob>,
    jobs: &JobList,
    commit: &Commit,
    permit: impl Fn(&JobSettings) -> Result<Permit, String>,
) -> Vec<PlannedJob> {
    for job in jobs.iter() {
        let Some(selection) = job.selection(commit) else {
            continue;
        };
        let entry = match permit(job).and_then(|permit| Ok((permit, needs(job, &planned, commit)?)))
        {
            Ok((permit, needs)) => PlannedJob {
                needs,
                always: job.always,
                deployment: job.deployment,
                manual: job.manual,
                target: job.target.as_deref().map(str::to_ascii_lowercase),
                permit: Some(permit),
                ..PlannedJob::new(&job.name, commit)
            },
            Err(reason) => PlannedJob::refused(&job.name, commit, &reason),
        };
        let settings = Arc::new(job.clone());
        planned.extend(job.instances().into_iter().map(|(name, shard)| PlannedJob {
            name,
            shard,
            selection,
            settings: Some(Arc::clone(&settings)),
            ..entry.clone()
        }));
    }
    planned
}

/// Keeps the jobs that are selected or needed, and marks the needed ones.
pub(super) fn complete(mut planned: Vec<PlannedJob>) -> Vec<PlannedJob> {
    let selected = planned
        .iter()
        .filter(|it| it.selection == Selection::Always);
    let needs = BTreeSet::from_iter(selected.flat_map(|it| it.all_needs(&planned)));
    for index in 0..planned.len() {
        let (job, needs) = (&planned[index], planned[index].all_needs(&planned));
        let deployment = (planned.iter()).find(|it| it.deployment && needs.contains(&it.name));
        if let Some(need) = deployment.filter(|_| job.selection == Selection::IfRefused) {
            let reason = format!(
                "it needs {}, and a schedule runs no deployment",
                quoted(&need.name)
            );
            planned[index] = PlannedJob::refused(&job.name, &job.commit, &reason);
        }
    }
    planned.retain(|job| match job.selection {
        Selection::Always => true,
        Selection::IfNeeded => needs.contains(&job.name),
        Selection::IfRefused => job.refusal.is_some(),
    });
    let mut rest = &mut planned[..];
    while let [earlier @ .., job] = rest {
        for needed in earlier.iter_mut().filter(|it| job.needs.contains(&it.name)) {
            needed.needed = true;
            needed.needed_by_deployment |= job.deployment || job.needed_by_deployment;
        }
        rest = earlier;
    }
    planned
}

fn needs(
    job: &JobSettings,
    planned: &[PlannedJob],
    commit: &Commit,
) -> Result<Vec<String>, String> {
    for need in &job.needs {
        if planned.iter().all(|it| it.base_name() != need) {
            return Err(format!(
                "it needs {}, which does not run for {commit}",
                quoted(need)
            ));
        }
    }
    let needed = planned
        .iter()
        .filter(|it| job.needs.iter().any(|need| need == it.base_name()));
    Ok(needed.map(|it| it.name.clone()).collect())
}

impl PlannedJob {
    fn new(name: &str, commit: &Commit) -> Self {
        Self {
            name: name.to_owned(),
            shard: None,
            needs: Vec::new(),
            always: false,
            deployment: false,
            target: None,
            manual: false,
            needed: false,
            needed_by_deployment: false,
            refusal: None,
            selection: Selection::Always,
            commit: commit.clone(),
            settings: None,
            permit: None,
        }
    }

    pub(super) fn refused(name: &str, commit: &Commit, reason: &str) -> Self {
        let reason = &reason[..reason.floor_char_boundary(REFUSAL_BYTES_MAX)];
        Self {
            refusal: Some(reason.replace(char::is_control, " ")),
            ..Self::new(name, commit)
        }
    }

    /// Returns its name without the shard.
    pub fn base_name(&self) -> &str {
        self.settings.as_ref().map_or(&self.name, |job| &job.name)
    }

    /// Returns the jobs of its plan that it needs, directly or not.
    pub fn all_needs(&self, plan: &[Self]) -> BTreeSet<String> {
        self.needs_through(plan, |_| true)
    }

    /// Returns its needs, and those of each needed job for which `follows` is true.
    pub(crate) fn needs_through(
        &self,
        plan: &[Self],
        follows: impl Fn(&Self) -> bool,
    ) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(self.needs.iter().cloned());
        for earlier in plan.iter().rev() {
            if names.contains(&earlier.name) && follows(earlier) {
                names.extend(earlier.needs.iter().cloned());
            }
        }
        names
    }

    /// Returns whether it or a job that it needs is manual.
    pub(crate) fn needs_start(&self, plan: &[Self]) -> bool {
        let needs = self.all_needs(plan);
        self.manual || plan.iter().any(|it| it.manual && needs.contains(&it.name))
    }

    /// Returns whether it may be skipped.
    pub fn has_paths(&self) -> bool {
        self.paths().is_some()
    }

    /// Returns whether one of the changed paths makes it run.
    pub(crate) fn is_concerned(&self, changed: &[String]) -> bool {
        self.paths()
            .is_none_or(|patterns| changed.iter().any(|it| paths::includes(patterns, it)))
    }

    fn paths(&self) -> Option<&[String]> {
        self.admitted().ok()?.0.paths.as_deref()
    }

    /// Returns whether it may keep files for the jobs that need it.
    pub fn has_artifacts(&self) -> bool {
        self.settings
            .as_deref()
            .is_some_and(JobSettings::has_artifacts)
    }

    /// Returns each secret variable with its source as it is written.
    pub fn secrets(&self) -> BTreeMap<String, String> {
        self.settings
            .as_deref()
            .map(JobSettings::secrets)
            .unwrap_or_default()
    }

    /// Returns the job with the current content of its secrets. `inputs` are the jobs of `needs`.
    /// The caller adds the dependencies and the keys of the queue.
    ///
    /// # Errors
    ///
    /// If it is refused, or a secret cannot be read or does not fit into it.
    pub fn spec(
        &self,
        push_id: &JobId,
        inputs: Vec<JobId>,
        read: ReadSecret<'_>,
    ) -> Result<JobSpec, String> {
        let (_, permit) = self.admitted()?;
        self.spec_with(push_id, inputs, read_secrets(&permit.secrets, read)?)
    }

    /// Returns the job with these secret variables.
    ///
    /// # Errors
    ///
    /// If it is refused, or the secrets do not fit into it.
    pub fn spec_with(
        &self,
        push_id: &JobId,
        inputs: Vec<JobId>,
        secret_environment: BTreeMap<String, String>,
    ) -> Result<JobSpec, String> {
        let (job, permit) = self.admitted()?;
        let payload = MachineJob {
            name: Some(self.name.clone()),
            push: permit.has_push_id.then(|| push_id.to_string()),
            shard: self.shard,
            inputs,
            secret_environment,
            submodule_sources: permit.submodule_sources.clone(),
            nested_virtualization: permit.nested_virtualization,
            ..job.payload(&self.commit)?
        };
        let mut spec = job.spec(
            &payload,
            &job.labels(payload.fork) | &permit.required_labels,
        )?;
        // The administrator's limits may be below the defaults.
        spec.timeout_ms = spec
            .timeout_ms
            .into_iter()
            .chain(permit.time_limit_ms)
            .min();
        spec.losses_max = spec.losses_max.min(permit.attempts_max.unwrap_or(u32::MAX));
        Ok(spec)
    }

    /// Returns a job to store as cancelled in its place. It has only the definition's name, and
    /// cannot succeed.
    pub fn placeholder(&self, push_id: &JobId) -> JobSpec {
        let has_push_id = self.permit.as_ref().is_none_or(|it| it.has_push_id);
        let payload = MachineJob {
            name: Some(self.name.clone()),
            image: "scratch".into(),
            command: vec!["false".into()],
            push: has_push_id.then(|| push_id.to_string()),
            shard: self.shard,
            ..self.commit.payload()
        };
        payload.spec()
    }

    fn admitted(&self) -> Result<(&JobSettings, &Permit), String> {
        let both = self.settings.as_deref().zip(self.permit.as_ref());
        both.ok_or_else(|| self.refusal.clone().unwrap_or_default())
    }
}
