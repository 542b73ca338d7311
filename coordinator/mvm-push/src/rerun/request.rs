//! Answers a client's request to retry a job or to run it again.

use std::time::Duration;

use mvm_queue_core::{Job, JobId, JobSpec, JobState, Refusal, RequestId};
use tokio::time::{Instant, sleep};

use super::{RerunError, perform::Rerun};
use crate::{
    forge::{
        Jobs, TASK_KIND, Task,
        contents::plan,
        keys::{Role, is_of_push},
        task::{Check, key},
    },
    repository::Repository,
    store::Store,
};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs a finished job again, and returns the new job. A repeated request returns the same one, and
/// so does any request until that has ended.
pub(crate) async fn rerun<S: Store>(
    jobs: &Jobs<'_, S>,
    repositories: &[Repository],
    id: &JobId,
    request: &RequestId,
    force: bool,
) -> Result<JobId, RerunError> {
    let cause = cause(id, request, force);
    if let Some(task) = jobs.of_key(key(&[&cause])).await? {
        return result_of(jobs, &task.id).await;
    }
    let unknown = || RerunError::Queue(Refusal::UnknownJob { job: id.clone() });
    let job = jobs.get(id).await?.ok_or_else(unknown)?;
    if !job.state.is_finished() {
        return Err(RerunError::Refused(format!(
            "job {id} has not ended; wait for it, or cancel it"
        )));
    }
    let Some(mut check) = jobs.check_of(id).await? else {
        return Err(RerunError::Refused(match job.spec.kind == TASK_KIND {
            true => format!("job {id} is a task of the nodes; run a job of its push again"),
            false => format!("the push of job {id} is no longer kept; push a new commit"),
        }));
    };
    match jobs.replacement(&check.push, id).await? {
        Some(latest) if !latest.state.is_finished() => return Ok(latest.id),
        Some(latest) => check.job = latest.id,
        None => {}
    }
    if !jobs.is_upgraded().await? {
        return Err(RerunError::Queue(Refusal::NotUpgraded));
    }
    // The task checks this again. But if the forge is down now, nothing should start hours later.
    let repository = repository_of(repositories, &check)?;
    Rerun::read(jobs, repository, &check)
        .await?
        .permit(force)
        .await?;
    let task = jobs
        .submit(Task::Rerun { check, force }.spec(&cause))
        .await?
        .0;
    result_of(jobs, &task).await
}

/// Runs a push's job again, unless the queue's own retry does the same. Returns `None` if the
/// caller is to propose that retry.
pub(crate) async fn retry<S: Store>(
    jobs: &Jobs<'_, S>,
    repositories: &[Repository],
    id: &JobId,
    request: &RequestId,
) -> Result<Option<JobId>, RerunError> {
    // A job's key never changes, so other jobs need no read from the leader.
    let known = jobs.local().get(id).await.ok().flatten();
    if known.map_or(repositories.is_empty(), |job| !is_of_push(&job)) {
        return Ok(None);
    }
    let concerns_us =
        |job: &Job| is_of_push(job) && job.spec.kind != TASK_KIND && job.state.is_finished();
    match jobs.get(id).await?.filter(concerns_us) {
        Some(job) if !stays_in_place(jobs, repositories, &job).await? => {
            // The old job stays failed, and a script that retries such jobs must not deploy each time.
            if let Some(check) = jobs.check_of(id).await?
                && jobs
                    .replacement(&check.push, id)
                    .await?
                    .unwrap_or(job)
                    .state
                    == JobState::Completed
                && jobs
                    .of_key(key(&[&cause(id, request, false)]))
                    .await?
                    .is_none()
            {
                return Err(RerunError::Queue(Refusal::IllegalTransition {
                    from: JobState::Completed,
                    to: JobState::Pending,
                }));
            }
            rerun(jobs, repositories, id, request, false)
                .await
                .map(Some)
        }
        _ => Ok(None),
    }
}

async fn stays_in_place<S: Store>(
    jobs: &Jobs<'_, S>,
    repositories: &[Repository],
    job: &Job,
) -> Result<bool, RerunError> {
    let Some(check) = jobs.check_of(&job.id).await? else {
        return Ok(false);
    };
    if !matches!(job.state, JobState::Failed | JobState::Dead)
        || Role::of(&job.spec, &check.push) != Role::Ordinary
        || jobs.replacement(&check.push, &job.id).await?.is_some()
    {
        return Ok(false);
    }
    // A node of the first release could not perform a rerun.
    if !jobs.is_upgraded().await? {
        return Ok(true);
    }
    let plan = plan(jobs, repository_of(repositories, &check)?, &check.push).await?;
    let stored = JobSpec {
        idempotency_key: None,
        concurrency: None,
        ..job.spec.clone()
    };
    Ok(plan.job(&check.name).is_some_and(|today| {
        today.needs.is_empty()
            && !today.needed
            && !today.deployment
            && today.spec(check.push_id(), Vec::new()) == Ok(stored)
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

async fn result_of<S: Store>(jobs: &Jobs<'_, S>, id: &JobId) -> Result<JobId, RerunError> {
    let began = Instant::now();
    loop {
        match jobs.get(id).await? {
            Some(task) if !task.state.is_finished() => {}
            task => {
                let result = task.and_then(|task| serde_json::from_value(task.result?).ok());
                return result.unwrap_or_else(|| {
                    Err(RerunError::Refused(format!(
                        "job {id}, which was to create the new job, did not complete"
                    )))
                });
            }
        }
        if began.elapsed() > ANSWER_WITHIN {
            return Err(
                format!("the request is stored as job {id}, which has not ended yet").into(),
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
