//! The tasks of pushes, as jobs of the queue.

pub(crate) use mvm_queue_core::push_key as key;
use mvm_queue_core::{ATTEMPTS_MAX, Concurrency, DependencyFailure, Job, JobId, JobSpec};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Push, TASK_KIND};

/// Begins the error of a job that is cancelled as it is submitted, and the status of any job that
/// ends before its command runs.
pub const NOT_STARTED: &str = "not started: ";

/// The payload of such a job.
#[derive(Debug, Deserialize, Serialize)]
#[serde(tag = "task", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Task {
    /// Submit the jobs of a push.
    Dispatch(Push),
    /// The same for a change that no push's webhook has reported, or a deletion. It does nothing
    /// unless the forge confirms the change, or if the commit has its jobs.
    Reconcile(Push),
    /// Submit or cancel the jobs of a tag. A node that knows no tags cannot parse this task.
    Tag(Push),
    /// Submit the jobs of a schedule whose time has come.
    Schedule(Push),
    /// Replace a job by a new one. A manual job needs the name of a user who may start it.
    Rerun {
        check: Check,
        force: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        started_by: Option<String>,
    },
    /// Do nothing. Jobs depend on such a task, and other tasks find it by its key.
    Marker {
        push: Push,
        name: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        turn: Option<Turn>,
    },
    /// Ask the forge, until it answers, whether a push has removed these commits from its branch.
    Compare { push: Push, commits: Vec<String> },
    /// Let a held deployment continue, unless it is still in doubt.
    Resume { push: Push, job: JobId },
    /// Post the current state of a job, and again at its end.
    Report(Check),
    /// Post the current state of a job, unless it has ended.
    Progress(Check),
}

/// A job's use of a target. Its marker ends after the job.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Turn {
    pub(crate) job: JobId,
    pub(crate) push_id: JobId,
    /// The job's own name, or that of the deployment that it needs.
    pub(crate) deployment: String,
    pub(crate) target: Option<String>,
    /// Whether a user has asked for this very job with `--force`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) forced: bool,
}

/// A job, and the commit status that shows it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Check {
    /// The commit and its ref.
    #[serde(flatten)]
    pub push: Push,
    /// The push's first task. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub push_id: Option<JobId>,
    /// The status's name without `mvm-ci/`.
    pub name: String,
    /// The job.
    pub job: JobId,
    /// All jobs of the push, if it has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub siblings: Vec<JobId>,
}

impl Check {
    pub(crate) fn push_id(&self) -> &JobId {
        self.push_id.as_ref().unwrap_or(&self.job)
    }
}

/// Identifies a status, which the jobs of several refs may share.
pub(crate) fn status_key(push: &Push, name: &str) -> String {
    key(&[push.repository.identity(), &push.revision, name])
}

impl Task {
    pub(crate) fn marker(push: &Push, name: &str) -> Self {
        Self::Marker {
            push: push.clone(),
            name: name.to_owned(),
            turn: None,
        }
    }

    /// Returns the job. There is only one for each `cause`.
    pub fn spec(&self, cause: &str) -> JobSpec {
        // The pushes of a repository are handled one at a time, and so are the posts of a status.
        let (serial, priority) = match self {
            Self::Dispatch(_)
            | Self::Reconcile(_)
            | Self::Tag(_)
            | Self::Schedule(_)
            | Self::Rerun { .. }
            | Self::Compare { .. } => (Some(key(&[self.push().repository.identity()])), 1),
            Self::Report(it) | Self::Progress(it) => (Some(status_key(&it.push, &it.name)), 0),
            Self::Marker { .. } | Self::Resume { .. } => (None, 1),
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
    pub(crate) fn spec_after(&self, cause: &str, dependencies: Vec<JobId>) -> JobSpec {
        JobSpec {
            dependencies,
            on_dependency_failure: DependencyFailure::Run,
            ..self.spec(cause)
        }
    }

    /// Returns the push that it concerns.
    pub const fn push(&self) -> &Push {
        match self {
            Self::Dispatch(push)
            | Self::Reconcile(push)
            | Self::Tag(push)
            | Self::Schedule(push)
            | Self::Compare { push, .. }
            | Self::Resume { push, .. }
            | Self::Marker { push, .. } => push,
            Self::Report(check) | Self::Progress(check) | Self::Rerun { check, .. } => &check.push,
        }
    }

    /// Returns the push of a task that a webhook, a poll or a schedule has caused.
    pub(crate) fn into_event(self) -> Option<Push> {
        match self {
            Self::Dispatch(push)
            | Self::Reconcile(push)
            | Self::Tag(push)
            | Self::Schedule(push) => Some(push),
            _ => None,
        }
    }

    /// Returns the check of a task that posts a status.
    pub fn into_check(self) -> Option<Check> {
        match self {
            Self::Report(check) | Self::Progress(check) => Some(check),
            _ => None,
        }
    }

    /// Returns the task of a job, if it is one.
    pub fn of(spec: &JobSpec) -> Option<Self> {
        Self::deserialize(&spec.payload)
            .ok()
            .filter(|_| spec.kind == TASK_KIND)
    }
}

/// Returns the cause of the task that takes over from one that ended without doing its work.
pub(crate) fn successor_cause(task: &JobId) -> String {
    format!("successor {task}")
}

/// Returns the cause of the task which reports that a job has no host.
pub fn no_host_cause(job: &JobId) -> String {
    format!("no host {job}")
}

/// Returns the cause of the marker that has the number of a push's pull request.
pub(crate) fn pull_request_cause(push_id: &JobId) -> String {
    format!("pull request {push_id}")
}

/// Returns the jobs that the completed task of a push names.
pub(crate) fn jobs_in_result(task: &Job) -> Vec<JobId> {
    let jobs = task
        .result
        .as_ref()
        .and_then(|result| Vec::deserialize(&result["jobs"]).ok());
    jobs.unwrap_or_default()
}
