//! The tasks of pushes, as jobs of the queue.

use mvm_queue_core::{ATTEMPTS_MAX, Concurrency, DependencyFailure, JobId, JobSpec};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Push;

/// The kind of the nodes' own jobs for pushes, which clients cannot submit. It is their label too, so that no worker of any kind takes them.
pub const TASK_KIND: &str = "mvm-ci.push";

/// Begins the error of a job that is cancelled as it is submitted, and the status of any job that
/// ends before its command runs.
pub(super) const NOT_STARTED: &str = "not started: ";

/// The payload of such a job.
#[derive(Debug, Deserialize, Serialize)]
#[serde(tag = "task", rename_all = "snake_case")]
pub(crate) enum Task {
    /// Submit the jobs of a push.
    Dispatch(Push),
    /// The same for a change that no push's webhook has reported, or a deletion. It does nothing
    /// unless the forge confirms the change, or if the commit has its jobs.
    Reconcile(Push),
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
    pub(super) name: String,
    pub(super) job: JobId,
    /// All jobs of the push, if it has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) siblings: Vec<JobId>,
}

impl Check {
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
            Self::Dispatch(push) | Self::Reconcile(push) => (key(&[push.repository.identity()]), 1),
            Self::Report(check) | Self::Progress(check) => (check.status_key(), 0),
        };
        JobSpec {
            labels: [TASK_KIND.to_owned()].into(),
            priority,
            attempts_max: ATTEMPTS_MAX,
            losses_max: ATTEMPTS_MAX,
            concurrency: Some(Concurrency {
                key: serial,
                limit: 1,
            }),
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
            Self::Dispatch(push) | Self::Reconcile(push) => push,
            Self::Report(check) | Self::Progress(check) => &check.push,
        }
    }

    pub(super) fn into_check(self) -> Option<Check> {
        match self {
            Self::Dispatch(_) | Self::Reconcile(_) => None,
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

/// Returns a key of the queue for strings of any length.
pub(super) fn key(parts: &[&str]) -> String {
    format!(
        "{TASK_KIND}:{}",
        &blake3::hash(parts.join("\0").as_bytes()).to_hex()[..32]
    )
}
