//! The pushes of tags. A release cannot be undone, so the forge's list must confirm each, and each
//! gets its jobs once.

use mvm_queue_core::{Job, JobId, is_deployment};

use crate::{
    Kind, Push, World, awaits_start,
    cancel::cancel_replaced,
    dispatch::{CONFIRMING_ATTEMPTS, abandon, plan, received},
    heads::{self, Head},
    holds,
    keys::job_key,
    repository::{NO_COMMIT, Repository},
    submit::submit_push,
    turns::BEHIND,
};

/// Performs a [`Task::Tag`](crate::Task::Tag), and returns the push's jobs.
pub(crate) async fn dispatch(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    attempt: i64,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    holds::hold_all(world, push).await?;
    let target = heads::listed(world, repository, push).await?;
    if ![&target.commit, &target.object].contains(&&push.revision) {
        if attempt <= CONFIRMING_ATTEMPTS {
            return Err("the forge's list of tags does not show this change yet".into());
        }
        // The tag has moved again, and that webhook may be lost.
        cancel_replaced(world, push, |commit| commit != target.commit, |_| false).await?;
        return abandon(world, repository, id, attempt, push).await;
    }
    let push = &Push {
        revision: target.commit,
        ..push.clone()
    };
    cancel_replaced(world, push, |commit| commit != push.revision, |_| false).await?;
    let recorded = heads::recorded(world, repository, push).await?;
    let record = |commit: String, task: Option<JobId>| {
        let head = Head {
            branch: push.branch.clone(),
            commit,
            task,
            ..Head::default()
        };
        heads::change(repository, Kind::Tag, &push.branch, Some(&head))
    };
    if push.revision == NO_COMMIT {
        // The commit stays on record, so that a poll does not release a tag that is restored.
        if let Some(head) = recorded {
            world.apply(vec![record(head.commit, None)]).await?;
        }
        return Ok(Vec::new());
    }
    let (recorded, received) = (
        recorded.filter(|head| head.commit == push.revision),
        received(world, id).await?,
    );
    if push.before.as_ref() == Some(&target.object)
        || recorded
            .as_ref()
            .is_some_and(|head| head.is_older_than(received))
    {
        tracing::info!(tag = push.branch, "ignored a tag that has not moved");
        return Ok(Vec::new());
    }
    let owner = recorded.and_then(|head| head.task);
    if let Some(owner) = owner.filter(|owner| owner != id) {
        return world.started_by(&owner).await;
    }
    // Without the record, a poll would start the jobs again.
    if let Err(refusal) = world
        .propose(record(push.revision.clone(), Some(id.clone())))
        .await?
        && !repository.poll_interval.is_zero()
    {
        return Err(refusal.to_string());
    }
    let plan = plan(world, repository, id, push).await;
    // A tag of a tree or a blob never gets a jobs file, and must not hold up the later tags.
    if let Err(problem) = &plan
        && attempt > CONFIRMING_ATTEMPTS
        && (push.branch == push.revision || world.is_no_commit(repository, &push.revision).await)
    {
        tracing::warn!(tag = push.branch, problem, "ignored a tag");
        return Ok(Vec::new());
    }
    let plan = plan?;
    if plan.jobs.is_empty() {
        return Ok(Vec::new());
    }
    let push = world.described(repository, push).await;
    submit_push(world, repository, id, &push, &plan, |_| true).await
}

/// Returns a later tag that has a deployment of this name.
pub(crate) async fn later_release(
    world: &dyn World,
    repository: &Repository,
    push_id: &JobId,
    push: &Push,
    name: &str,
) -> Result<Option<String>, String> {
    for (branch, head) in heads::read(world, repository, Kind::Tag).await?.branches {
        // Ids sort by time.
        let Some(task) = head.task.filter(|task| task > push_id) else {
            continue;
        };
        let later = Push {
            branch,
            ..push.clone()
        };
        let runs = world.runs(&later, job_key(&task, &later, name)).await?;
        let counts = |job: &Job| {
            !awaits_start(job) && !job.error.as_ref().is_some_and(|it| it.contains(BEHIND))
        };
        if runs.iter().any(|it| is_deployment(&it.spec) && counts(it)) {
            return Ok(Some(later.branch));
        }
    }
    Ok(None)
}
