//! The tasks of pushes, as jobs of the queue.

use mvm_queue_core::{ATTEMPTS_MAX, Concurrency, DependencyFailure, Job, JobId, JobSpec};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Push, TASK_KIND};

/// Begins the error of a job that is cancelled as it is submitted, and the status of any job that
/// ends before its command runs.
pub(crate) const NOT_STARTED: &str = "not started: ";

/// The payload of such a job.
#[derive(Debug, Deserialize, Serialize)]
#[serde(tag = "task", rename_all = "snake_case")]
pub(crate) enum Task {
    /// Submit the jobs of a push.
    Dispatch(Push),
    /// The same for a change that no push's webhook has reported, or a deletion. It does nothing
    /// unless the forge confirms the change, or if the commit has its jobs.
    Reconcile(Push),
    /// Submit or cancel the jobs of a tag. A node that knows no tags cannot parse this task.
    Tag(Push),
    /// Replace a job by a new one.
    Rerun { check: Check, force: bool },
    /// Do nothing. Jobs depend on such a task, and other tasks find it by its key.
    Marker { push: Push, name: String },
    /// Post the current state of a job, and again at its end.
    Report(Check),
    /// Post the current state of a job, unless it has ended.
    Progress(Check),
}

/// A job, and the commit status that shows it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Check {
    #[serde(flatten)]
    pub(super) push: Push,
    /// The push's first task. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) push_id: Option<JobId>,
    pub(super) name: String,
    pub(super) job: JobId,
    /// All jobs of the push, if it has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) siblings: Vec<JobId>,
}

impl Check {
    pub(super) fn push_id(&self) -> &JobId {
        self.push_id.as_ref().unwrap_or(&self.job)
    }

    /// Identifies the status, which the jobs of several branches may share.
    pub(super) fn status_key(&self) -> String {
        key(&[
            self.push.repository.identity(),
            &self.push.revision,
            &self.name,
        ])
    }
}

impl Task {
    /// Returns the job. There is only one for each `cause`.
    pub(crate) fn spec(&self, cause: &str) -> JobSpec {
        // The pushes of a repository are handled one at a time, and so are the posts of a status.
        let (serial, priority) = match self {
            Self::Dispatch(_) | Self::Reconcile(_) | Self::Tag(_) | Self::Rerun { .. } => {
                (Some(key(&[self.push().repository.identity()])), 1)
            }
            Self::Report(check) | Self::Progress(check) => (Some(check.status_key()), 0),
            Self::Marker { .. } => (None, 1),
        };
        JobSpec {
            labels: [TASK_KIND.to_owned()].into(),
            priority,
            attempts_max: ATTEMPTS_MAX,
            losses_max: ATTEMPTS_MAX,
            concurrency: serial.map(|key| Concurrency { key, limit: 1 }),
            idempotency_key: Some(key(&[cause])),
            ..JobSpec::new(TASK_KIND, json!(self))
        }
    }

    /// Returns a job that waits until others have ended, in any state.
    pub(super) fn spec_after(&self, cause: &str, dependencies: Vec<JobId>) -> JobSpec {
        JobSpec {
            dependencies,
            on_dependency_failure: DependencyFailure::Run,
            ..self.spec(cause)
        }
    }

    pub(super) const fn push(&self) -> &Push {
        match self {
            Self::Dispatch(push)
            | Self::Reconcile(push)
            | Self::Tag(push)
            | Self::Marker { push, .. } => push,
            Self::Report(check) | Self::Progress(check) | Self::Rerun { check, .. } => &check.push,
        }
    }

    /// Returns the push of a task that a webhook or a poll has caused.
    pub(super) fn into_event(self) -> Option<Push> {
        match self {
            Self::Dispatch(push) | Self::Reconcile(push) | Self::Tag(push) => Some(push),
            Self::Report(_) | Self::Progress(_) | Self::Rerun { .. } | Self::Marker { .. } => None,
        }
    }

    pub(super) fn into_check(self) -> Option<Check> {
        match self {
            Self::Dispatch(_)
            | Self::Reconcile(_)
            | Self::Tag(_)
            | Self::Rerun { .. }
            | Self::Marker { .. } => None,
            Self::Report(check) | Self::Progress(check) => Some(check),
        }
    }

    pub(super) fn of(spec: &JobSpec) -> Option<Self> {
        Self::deserialize(&spec.payload)
            .ok()
            .filter(|_| spec.kind == TASK_KIND)
    }
}

/// Returns the cause of the task that takes over from one that ended without doing its work.
pub(super) fn successor_cause(task: &JobId) -> String {
    format!("successor {task}")
}

/// Returns the cause of the task which reports that a job has no host.
pub(super) fn no_host_cause(job: &JobId) -> String {
    format!("no host {job}")
}

/// Returns the cause of the marker that has the number of a push's pull request.
pub(super) fn pull_request_cause(push_id: &JobId) -> String {
    format!("pull request {push_id}")
}

/// Returns the jobs that the completed task of a push names.
pub(super) fn jobs_in_result(task: &Job) -> Vec<JobId> {
    let jobs = task
        .result
        .as_ref()
        .and_then(|result| Vec::deserialize(&result["jobs"]).ok());
    jobs.unwrap_or_default()
}

/// Returns a key of the queue for strings of any length.
pub(super) fn key(parts: &[&str]) -> String {
    format!(
        "{TASK_KIND}:{}",
        &blake3::hash(parts.join("\0").as_bytes()).to_hex()[..32]
    )
}
