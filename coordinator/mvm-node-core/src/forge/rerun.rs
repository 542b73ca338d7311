//! Answers a request to run a push's job again, once the task for that has ended.

use std::time::Duration;

use mvm_push::{Requested, RerunError, Starter, World, is_of_push, rerun_result};
use mvm_queue_core::{JobId, RequestId};
use tokio::time::{Instant, sleep};

use super::Jobs;
use crate::{repository::Repository, store::Store};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// See [`mvm_push::rerun`].
pub(crate) async fn rerun(
    world: &dyn World,
    repositories: &[Repository],
    id: &JobId,
    request: &RequestId,
    force: bool,
    user: &Starter,
) -> Result<JobId, RerunError> {
    let requested = mvm_push::rerun(world, repositories, id, request, force, user).await?;
    new_job(world, requested).await
}

/// See [`mvm_push::retry`].
pub(crate) async fn retry<S: Store>(
    jobs: &Jobs<'_, S>,
    repositories: &[Repository],
    id: &JobId,
    request: &RequestId,
    user: &Starter,
) -> Result<Option<JobId>, RerunError> {
    // A job's key never changes, so other jobs need no read from the leader.
    let known = jobs.local().world().get(id).await.ok().flatten();
    if known.map_or(repositories.is_empty(), |job| !is_of_push(&job)) {
        return Ok(None);
    }
    match mvm_push::retry(jobs, repositories, id, request, user).await? {
        Some(requested) => new_job(jobs, requested).await.map(Some),
        None => Ok(None),
    }
}

async fn new_job(world: &dyn World, requested: Requested) -> Result<JobId, RerunError> {
    let (task, began) = match requested {
        Requested::Job(job) => return Ok(job),
        Requested::Task(task) => (task, Instant::now()),
    };
    while began.elapsed() < ANSWER_WITHIN {
        if let Some(job) = rerun_result(world, &task).await? {
            return Ok(job);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!("the request is stored as job {task}, which has not ended yet").into())
}
