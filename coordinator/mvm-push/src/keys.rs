//! The queue's keys for the jobs of pushes. Clients cannot submit jobs under them, so a key proves
//! where a job comes from.

use mvm_queue_core::{Job, JobId, JobSpec};

use super::{Push, TASK_KIND, task::key};

const RERUN: &str = ":rerun:";

/// Returns whether an idempotency key is one of the nodes' own.
pub(crate) fn is_reserved_key(key: &str) -> bool {
    key.strip_prefix(TASK_KIND)
        .is_some_and(|rest| rest.starts_with(':'))
}

/// Returns whether a job belongs to a push. Tasks do too.
pub(super) fn is_of_push(job: &Job) -> bool {
    job.spec
        .idempotency_key
        .as_deref()
        .is_some_and(is_reserved_key)
}

/// Returns the start of the idempotency keys of a ref's jobs.
pub(super) fn ref_key(push: &Push) -> String {
    let class = match push.tag {
        true => "tag".to_owned(),
        false => push.fork.to_string(),
    };
    key(&[push.repository.identity(), &push.branch, &class])
}

/// Returns the idempotency key of a job's first run.
pub(super) fn job_key(push_id: &JobId, push: &Push, name: &str) -> String {
    format!("{}:{}", ref_key(push), key(&[&push_id.0, name]))
}

/// Returns the idempotency key of the run that replaces a job. So the runs form a chain.
pub(super) fn rerun_key(push: &Push, job: &JobId) -> String {
    format!("{}{RERUN}{job}", ref_key(push))
}

pub(super) fn is_rerun(job: &Job) -> bool {
    job.spec
        .idempotency_key
        .as_ref()
        .is_some_and(|key| key.contains(RERUN))
}

/// Returns a job's commit, if a push to this ref has started it.
pub(super) fn commit_of<'a>(job: &'a Job, ref_key: &str) -> Option<&'a str> {
    let is_ours = job.spec.idempotency_key.as_ref()?.starts_with(ref_key);
    job.spec.payload["revision"].as_str().filter(|_| is_ours)
}

pub(super) fn name_of(job: &Job) -> &str {
    job.spec.payload["name"].as_str().unwrap_or_default()
}

/// The relation of a job to those of the same name in other pushes.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Role {
    /// A newer push cancels it, and the new job waits until it has stopped.
    Ordinary,
    /// A deployment needs it, so it runs beside the jobs of newer pushes.
    Prerequisite,
    /// Only one runs at a time in the whole repository.
    Deployment,
}

impl Role {
    pub(super) fn concurrency_key(self, push: &Push, name: &str) -> Option<String> {
        match self {
            Self::Ordinary => Some(key(&[&ref_key(push), name])),
            Self::Prerequisite => None,
            Self::Deployment => Some(key(&["deployment", push.repository.identity(), name])),
        }
    }

    /// Returns the role with which a job of this repository was submitted.
    pub(super) fn of(spec: &JobSpec, push: &Push) -> Self {
        let name = spec.payload["name"].as_str().unwrap_or_default();
        match spec.concurrency.as_ref().map(|it| it.key.clone()) {
            None => Self::Prerequisite,
            key if key == Self::Deployment.concurrency_key(push, name) => Self::Deployment,
            Some(_) => Self::Ordinary,
        }
    }
}
