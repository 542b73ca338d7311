//! The pushes of tags. A release cannot be undone, so the forge's list must confirm each, and each
//! gets its jobs once.

use mvm_queue_core::{Job, JobId, JobSpec};

use super::{
    Jobs, Push, Task,
    cancel::cancel_replaced,
    contents::{described, is_no_commit},
    dispatch::{CONFIRMING_ATTEMPTS, abandon, plan},
    heads::{self, Head},
    keys::{Role, job_key},
    refs::{self, Kind},
    submit::submit_push,
};
use crate::{
    repository::{NO_COMMIT, Repository},
    store::Store,
};

/// Performs a [`Task::Tag`], and returns the push's jobs.
pub(super) async fn dispatch<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &JobId,
    attempt: i64,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    let target = refs::target(jobs, repository, push).await?;
    if ![&target.commit, &target.object].contains(&&push.revision) {
        if attempt <= CONFIRMING_ATTEMPTS {
            return Err("the forge's list of tags does not show this change yet".into());
        }
        return abandon(jobs, repository, id, attempt, push).await;
    }
    let push = &Push {
        revision: target.commit,
        ..push.clone()
    };
    cancel_replaced(jobs, push, |commit| commit != push.revision, |_, _| false).await?;
    let recorded = heads::read(jobs, repository, Kind::Tag)
        .await?
        .branches
        .remove(&push.branch);
    let record = |commit: String, task: Option<JobId>| {
        let head = Head {
            branch: push.branch.clone(),
            commit,
            task,
            early: false,
        };
        heads::change(repository, Kind::Tag, &push.branch, Some(&head))
    };
    if push.revision == NO_COMMIT {
        // The commit stays on record, so that a poll does not release a tag that is restored.
        if let Some(head) = recorded {
            jobs.apply(vec![record(head.commit, None)]).await?;
        }
        return Ok(Vec::new());
    }
    let owner = recorded
        .filter(|head| head.commit == push.revision)
        .and_then(|head| head.task);
    if let Some(owner) = owner.filter(|owner| owner != id) {
        return jobs.started_by(&owner).await;
    }
    // Without the record, a poll would start the jobs again.
    if let Err(refusal) = jobs
        .propose(record(push.revision.clone(), Some(id.clone())))
        .await?
        && !repository.poll_interval.is_zero()
    {
        return Err(refusal.to_string());
    }
    let plan = plan(jobs, repository, id, push).await;
    // A tag of a tree or a blob never gets a jobs file, and must not hold up the later tags.
    if let Err(problem) = &plan
        && attempt > CONFIRMING_ATTEMPTS
        && (push.branch == push.revision || is_no_commit(jobs, repository, &push.revision).await)
    {
        tracing::warn!(tag = push.branch, problem, "ignored a tag");
        return Ok(Vec::new());
    }
    let plan = plan?;
    if plan.jobs.is_empty() {
        return Ok(Vec::new());
    }
    let push = described(jobs, repository, push).await;
    submit_push(jobs, repository, id, &push, &plan, |_| true).await
}

/// Returns the job of a task. That of a tag waits for the previous tag's, which could otherwise be
/// overtaken between two attempts.
pub(crate) async fn in_order<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &Task,
    cause: &str,
) -> Result<JobSpec, String> {
    let Task::Tag(push) = task else {
        return Ok(task.spec(cause));
    };
    let of_tag = |job: Job| {
        matches!(Task::of(&job.spec)?, Task::Tag(other) if other.repository == push.repository)
            .then_some(job.id)
    };
    let mut earlier = jobs.unfinished(of_tag).await?;
    earlier.truncate(mvm_queue_core::DEPENDENCIES_MAX);
    Ok(task.spec_after(cause, earlier))
}

/// Returns a later tag that has a deployment of this name.
pub(super) async fn later_release<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    push_id: &JobId,
    push: &Push,
    name: &str,
) -> Result<Option<String>, String> {
    for (branch, head) in heads::read(jobs, repository, Kind::Tag).await?.branches {
        // Ids sort by time.
        let Some(task) = head.task.filter(|task| task > push_id) else {
            continue;
        };
        let later = Push {
            branch,
            ..push.clone()
        };
        let runs = jobs.runs(&later, job_key(&task, &later, name)).await?;
        if runs
            .iter()
            .any(|job| Role::of(&job.spec, push) == Role::Deployment)
        {
            return Ok(Some(later.branch));
        }
    }
    Ok(None)
}
