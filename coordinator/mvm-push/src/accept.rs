//! Stores the task of a webhook or a poll.

use mvm_queue_core::{DEPENDENCIES_MAX, Job, JobId, Lookup};

use crate::{
    Task, World, drill, holds,
    task::{key, successor_cause},
};

/// Stores a webhook's task once for its cause. Returns its id, and whether it was stored before.
pub async fn accept(world: &dyn World, task: &Task, cause: &str) -> Result<(JobId, bool), String> {
    drill::open(world, task.push()).await?;
    store(world, task, cause).await
}

async fn store(world: &dyn World, task: &Task, cause: &str) -> Result<(JobId, bool), String> {
    let mut spec = task.spec(cause);
    // A tag could otherwise overtake the previous one between two of its attempts.
    if let (Task::Tag(_), Some(serial)) = (task, &spec.concurrency) {
        let mut earlier = world
            .find(Lookup::UnfinishedOfConcurrency(serial.key.clone()))
            .await?;
        earlier.retain(|job| matches!(Task::of(&job.spec), Some(Task::Tag(_))));
        earlier.truncate(DEPENDENCIES_MAX);
        spec = task.spec_after(cause, earlier.into_iter().map(|job| job.id).collect());
    }
    let stored = world.submit(spec).await?;
    // The task does this too, but may have to wait for others.
    if let Task::Dispatch(push) | Task::Reconcile(push) | Task::Tag(push) = task
        && let Err(problem) = holds::hold_all(world, push).await
    {
        tracing::debug!(problem, "could not hold the waiting deployments yet");
    }
    Ok(stored)
}

/// Follows the task of a cause and its successors until one `is_done`. Otherwise returns the one
/// that is under way, which it submits if necessary.
pub(crate) async fn ensure(
    world: &dyn World,
    task: &Task,
    mut cause: String,
    is_done: fn(&Job) -> bool,
) -> Result<Option<JobId>, String> {
    loop {
        match world.of_key(key(&[&cause])).await? {
            Some(job) if is_done(&job) => return Ok(None),
            Some(job) if job.state.is_finished() => cause = successor_cause(&job.id),
            Some(job) => return Ok(Some(job.id)),
            None => return Ok(Some(store(world, task, &cause).await?.0)),
        }
    }
}
