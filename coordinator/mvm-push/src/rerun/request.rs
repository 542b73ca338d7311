//! Answers a client's request to retry a job or to run it again.

use mvm_queue_core::{Job, JobId, JobSpec, JobState, Refusal, RequestId};

use super::{RerunError, perform::Rerun};
use crate::{
    Starter, TASK_KIND, Task, World, is_unknown,
    keys::{Role, is_of_push},
    plan::plan,
    repository::Repository,
    task::{Check, key},
};

/// An accepted request to run a job again.
#[derive(Debug)]
pub enum Requested {
    /// This job already replaces it.
    Job(JobId),
    /// This task creates the new job; see [`rerun_result`].
    Task(JobId),
}

/// Runs a finished job again, and returns the new job. A repeated request returns the same one, and
/// so does any request until that has ended.
pub async fn rerun(
    world: &dyn World,
    repositories: &[Repository],
    id: &JobId,
    request: &RequestId,
    force: bool,
    user: &Starter,
) -> Result<Requested, RerunError> {
    let cause = cause(id, request, force);
    if let Some(task) = world.of_key(key(&[&cause])).await? {
        return Ok(Requested::Task(task.id));
    }
    let unknown = || RerunError::Queue(Refusal::UnknownJob { job: id.clone() });
    let job = world.get(id).await?.ok_or_else(unknown)?;
    if !job.state.is_finished() {
        return Err(RerunError::Refused(match is_unknown(&job) {
            true => format!("its outcome is unknown; once it has stopped: mvm-ci job release {id}"),
            false => format!("job {id} has not ended; wait for it, or cancel it"),
        }));
    }
    let Some(mut check) = world.check_of(id).await? else {
        return Err(RerunError::Refused(match job.spec.kind == TASK_KIND {
            true => format!("job {id} is a task of the nodes; run a job of its push again"),
            false => format!("the push of job {id} is no longer kept; push a new commit"),
        }));
    };
    match world.replacement(&check.push, id).await? {
        Some(latest) if !latest.state.is_finished() => return Ok(Requested::Job(latest.id)),
        Some(latest) => check.job = latest.id,
        None => {}
    }
    if !world.is_upgraded().await? {
        return Err(RerunError::Queue(Refusal::NotUpgraded));
    }
    // The task checks this again. But if the forge is down now, nothing should start hours later.
    let repository = repository_of(repositories, &check)?;
    let rerun = Rerun::read(world, repository, &check).await?;
    let started_by = rerun.starter(user)?;
    rerun.permit(force).await?;
    let task = Task::Rerun {
        check,
        force,
        started_by,
    };
    Ok(Requested::Task(world.submit(task.spec(&cause)).await?.0))
}

/// Runs a push's job again, unless the queue's own retry does the same. Returns `None` if the
/// caller is to propose that retry.
pub async fn retry(
    world: &dyn World,
    repositories: &[Repository],
    id: &JobId,
    request: &RequestId,
    user: &Starter,
) -> Result<Option<Requested>, RerunError> {
    let concerns_us =
        |job: &Job| is_of_push(job) && job.spec.kind != TASK_KIND && job.state.is_finished();
    match world.get(id).await?.filter(concerns_us) {
        Some(job) if !stays_in_place(world, repositories, &job).await? => {
            // The old job stays failed, and a script that retries it must not deploy each time.
            if let Some(check) = world.check_of(id).await?
                && world
                    .replacement(&check.push, id)
                    .await?
                    .unwrap_or(job)
                    .state
                    == JobState::Completed
                && world
                    .of_key(key(&[&cause(id, request, false)]))
                    .await?
                    .is_none()
            {
                return Err(RerunError::Queue(Refusal::IllegalTransition {
                    from: JobState::Completed,
                    to: JobState::Pending,
                }));
            }
            rerun(world, repositories, id, request, false, user)
                .await
                .map(Some)
        }
        _ => Ok(None),
    }
}

async fn stays_in_place(
    world: &dyn World,
    repositories: &[Repository],
    job: &Job,
) -> Result<bool, RerunError> {
    let Some(check) = world.check_of(&job.id).await? else {
        return Ok(false);
    };
    if !matches!(job.state, JobState::Failed | JobState::Dead)
        || Role::of(&job.spec) != Role::Ordinary
        || world.replacement(&check.push, &job.id).await?.is_some()
    {
        return Ok(false);
    }
    // A node of the first release could not perform a rerun.
    if !world.is_upgraded().await? {
        return Ok(true);
    }
    let plan = plan(world, repository_of(repositories, &check)?, &check.push).await?;
    let stored = JobSpec {
        idempotency_key: None,
        concurrency: None,
        ..job.spec.clone()
    };
    Ok(plan.job(&check.name).is_some_and(|today| {
        today.needs.is_empty()
            && !today.needed
            && !today.deployment
            && !today.manual
            && today.shard.is_none()
            && today.spec(check.push_id(), Vec::new(), &|file| world.secret(file)) == Ok(stored)
    }))
}

fn cause(job: &JobId, request: &RequestId, force: bool) -> String {
    format!("rerun {job} {force} {}", request.0)
}

fn repository_of<'a>(
    repositories: &'a [Repository],
    check: &Check,
) -> Result<&'a Repository, RerunError> {
    Repository::find(repositories, &check.push.repository).map_err(RerunError::Refused)
}

/// Returns the job that a [`Requested::Task`] has created, or `None` while it has not ended.
pub async fn rerun_result(world: &dyn World, id: &JobId) -> Result<Option<JobId>, RerunError> {
    match world.get(id).await? {
        Some(task) if !task.state.is_finished() => Ok(None),
        task => {
            let result = task.and_then(|task| serde_json::from_value(task.result?).ok());
            result.unwrap_or_else(|| {
                Err(RerunError::Refused(format!(
                    "job {id}, which was to create the new job, did not complete"
                )))
            })
        }
    }
}
