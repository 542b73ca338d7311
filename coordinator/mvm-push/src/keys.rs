//! The queue's keys for the jobs of pushes. Clients cannot submit jobs under them, so a key proves
//! where a job comes from.

use mvm_queue_core::{Job, JobId, JobSpec, deployment_key, is_reserved_key};

use crate::{Push, task::key};

const RERUN: &str = ":rerun:";

/// Returns whether a job belongs to a push. Tasks do too.
pub fn is_of_push(job: &Job) -> bool {
    job.spec
        .idempotency_key
        .as_deref()
        .is_some_and(is_reserved_key)
}

/// Returns the start of the idempotency keys of a ref's jobs. The runs of a request or a schedule
/// count as a ref of their own.
pub(crate) fn ref_key(push: &Push) -> String {
    let class = match (&push.schedule, push.pull_request) {
        (Some(line), _) => format!("schedule {line}"),
        (None, Some(number)) if push.is_beside_branch() => format!("request {number}"),
        _ if push.tag => "tag".to_owned(),
        _ => push.fork.to_string(),
    };
    key(&[push.repository.identity(), &push.branch, &class])
}

/// Identifies a target. Without a name, each branch is one, and all tags together are one.
pub(crate) fn target_key(push: &Push, name: Option<&str>) -> String {
    let repository = push.repository.identity();
    match name {
        Some(name) => key(&["target", repository, name]),
        None if push.tag => key(&["target of tags", repository]),
        None => key(&["target of a branch", &ref_key(push)]),
    }
}

/// Returns the idempotency key of a job's first run.
pub(crate) fn job_key(push_id: &JobId, push: &Push, name: &str) -> String {
    format!("{}:{}", ref_key(push), key(&[&push_id.0, name]))
}

/// Returns the idempotency key of the run that replaces a job. So the runs form a chain.
pub(crate) fn rerun_key(push: &Push, job: &JobId) -> String {
    format!("{}{RERUN}{job}", ref_key(push))
}

pub(crate) fn is_rerun(job: &Job) -> bool {
    job.spec
        .idempotency_key
        .as_ref()
        .is_some_and(|key| key.contains(RERUN))
}

/// Returns a key by which a look-up of the group finds a task.
pub(crate) fn key_in(group: &str, cause: &str) -> Option<String> {
    Some(format!("{group}:{}", key(&[cause])))
}

pub(crate) fn revision_of(job: &Job) -> &str {
    job.spec.payload["revision"].as_str().unwrap_or_default()
}

pub(crate) fn name_of(job: &Job) -> &str {
    job.spec.payload["name"].as_str().unwrap_or_default()
}

/// The relation of a job to those of the same name in other pushes.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Role {
    /// A newer push cancels it, and the new job waits until it has stopped.
    Ordinary,
    /// A deployment needs it, so it runs beside the jobs of newer pushes.
    Prerequisite,
    /// Only one runs at a time in the whole repository.
    Deployment,
}

impl Role {
    pub(crate) fn concurrency_key(self, push: &Push, name: &str) -> Option<String> {
        match self {
            Self::Ordinary => Some(key(&[&ref_key(push), name])),
            Self::Prerequisite => None,
            Self::Deployment => Some(deployment_key(push.repository.identity(), name)),
        }
    }

    /// Returns the role with which a job of this repository was submitted.
    pub(crate) fn of(spec: &JobSpec) -> Self {
        match spec.concurrency {
            None => Self::Prerequisite,
            Some(_) if mvm_queue_core::is_deployment(spec) => Self::Deployment,
            Some(_) => Self::Ordinary,
        }
    }
}
