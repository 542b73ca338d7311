//! Pushes with their current jobs, read from the local replica for the pages.

use mvm_queue_core::{Cursor, Filter, Job, JobId, JobState, UnixMillis};

use super::{
    Jobs, Push, TASK_KIND, Task,
    task::{Check, jobs_in_result},
};
use crate::{id, repository::NO_COMMIT, store::Store};

/// Most tasks are reports: about two for each job.
const TASKS_PER_BATCH: u32 = 100;

/// A push with the latest run of each of its jobs.
pub(crate) struct PushJobs {
    /// The push's task.
    pub(crate) id: JobId,
    pub(crate) push: Push,
    pub(crate) created_at_ms: UnixMillis,
    /// Their payloads contain secrets.
    pub(crate) jobs: Vec<Job>,
    /// The reason why it has no jobs yet, or not all.
    pub(crate) problem: Option<String>,
}

/// Returns some pushes, the newest first, and the cursor for older ones. A batch may be empty.
pub(crate) async fn recent_pushes<S: Store>(
    jobs: &Jobs<'_, S>,
    after: Option<Cursor>,
) -> Result<(Vec<PushJobs>, Option<Cursor>), String> {
    let jobs = &jobs.local();
    let filter = Filter {
        label: Some(TASK_KIND.to_owned()),
        ..Filter::default()
    };
    let (tasks, next) = jobs.page(filter, after, TASKS_PER_BATCH).await?;
    let mut pushes = Vec::new();
    for task in tasks {
        let Some(push) = Task::of(&task.spec).and_then(Task::into_event) else {
            continue;
        };
        if task.state != JobState::Completed && push.revision != NO_COMMIT {
            pushes.push(PushJobs {
                id: task.id,
                push,
                created_at_ms: task.created_at_ms,
                jobs: Vec::new(),
                problem: task.error,
            });
        } else if let Some(first) = jobs_in_result(&task).first()
            && let Some(check) = jobs.check_of(first).await?
            // Another event for the same commit names the same jobs.
            && check.push_id() == &task.id
        {
            pushes.push(of_check(jobs, check).await?);
        }
    }
    Ok((pushes, next))
}

/// Returns the push that a job belongs to.
pub(crate) async fn push_of<S: Store>(
    jobs: &Jobs<'_, S>,
    job: &JobId,
) -> Result<Option<PushJobs>, String> {
    let jobs = &jobs.local();
    match jobs.check_of(job).await? {
        Some(check) => of_check(jobs, check).await.map(Some),
        None => Ok(None),
    }
}

async fn of_check<S: Store>(jobs: &Jobs<'_, S>, mut check: Check) -> Result<PushJobs, String> {
    let id = check.push_id().clone();
    if check.push.pull_request.is_none() {
        check.push.pull_request = jobs.pull_request_of(&id).await?;
    }
    let current = jobs.current_jobs(&check).await?;
    let is_partial = current.len() < jobs.started_by(&id).await?.len().max(check.siblings.len());
    Ok(PushJobs {
        created_at_ms: id::made_at(&id).unwrap_or(UnixMillis(0)),
        jobs: current,
        id,
        push: check.push,
        problem: is_partial.then(|| "some of its jobs are no longer kept".into()),
    })
}
