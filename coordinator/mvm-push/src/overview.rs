//! Pushes with their current jobs, for the pages.

use mvm_queue_core::{Cursor, Filter, Job, JobId, JobState, Order, Query, UnixMillis};

use crate::{
    Push, TASK_KIND, Task, World,
    keys::name_of,
    repository::NO_COMMIT,
    results::violation,
    task::{Check, jobs_in_result},
};

/// Most tasks are reports: about two for each job.
const TASKS_PER_BATCH: u32 = 100;

/// A push with the latest run of each of its jobs.
pub struct PushJobs {
    /// The push's task.
    pub id: JobId,
    /// The commit and its ref.
    pub push: Push,
    /// The time of its event.
    pub created_at_ms: UnixMillis,
    /// Their payloads contain secrets.
    pub jobs: Vec<Job>,
    /// The reason why it has no jobs yet, or not all, or has not passed although they have.
    pub problem: Option<String>,
}

/// Returns some pushes, the newest first, and the cursor for older ones. A batch may be empty.
pub async fn recent_pushes(
    world: &dyn World,
    after: Option<Cursor>,
) -> Result<(Vec<PushJobs>, Option<Cursor>), String> {
    let filter = Filter {
        label: Some(TASK_KIND.to_owned()),
        ..Filter::default()
    };
    let (tasks, next) = world
        .page(Query::List {
            after,
            limit: TASKS_PER_BATCH,
            order: Order::NewestFirst,
            filter,
        })
        .await?;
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
            && let Some(check) = world.check_of(first).await?
            // Another event for the same commit names the same jobs.
            && check.push_id() == &task.id
        {
            pushes.push(of_check(world, check).await?);
        }
    }
    Ok((pushes, next))
}

/// Returns the push that a job belongs to.
pub async fn push_of(world: &dyn World, job: &JobId) -> Result<Option<PushJobs>, String> {
    match world.check_of(job).await? {
        Some(check) => of_check(world, check).await.map(Some),
        None => Ok(None),
    }
}

async fn of_check(world: &dyn World, mut check: Check) -> Result<PushJobs, String> {
    let id = check.push_id().clone();
    if check.push.pull_request.is_none() {
        check.push.pull_request = world.pull_request_of(&id).await?;
    }
    let current = world.current_jobs(&check).await?;
    let is_partial = current.len() < world.started_by(&id).await?.len().max(check.siblings.len());
    let mut problem = is_partial.then(|| "some of its jobs are no longer kept".into());
    for job in &current {
        if let Some(failed) = violation(world, &check.push, &id, job).await? {
            problem = Some(format!(
                "an earlier run of {} failed: job {}",
                name_of(job),
                failed.id
            ));
        }
    }
    let task = world.get(&id).await?;
    Ok(PushJobs {
        created_at_ms: task
            .as_ref()
            .or(current.first())
            .map_or(UnixMillis(0), |it| it.created_at_ms),
        jobs: current,
        id,
        push: check.push,
        problem,
    })
}
