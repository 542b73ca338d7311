//! Keeps a commit's status in step with its job. A report posts the state that the job has now, so a late one is never out of date.

use mvm_queue_core::{Filter, Job, JobId, JobSpec, JobState, UnixMillis};

use super::{
    Jobs, TASK_KIND, Task, status,
    task::{Check, key},
};
use crate::{
    id,
    repository::{Forge, Repository},
    store::{GIVE_UP_AFTER, Store},
};

/// Posts a job's state, and arranges another report for its end. `task` is the job that does this.
pub(super) async fn report<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    check: &Check,
) -> Result<(), String> {
    let Some(job) = jobs.get(&check.job).await? else {
        tracing::warn!(
            job = check.job.0,
            "a job was removed before its status was posted; see retain_jobs"
        );
        return Ok(());
    };
    if !job.state.is_finished() {
        let next = Task::Report(check.clone()).spec_after(&task.0, &job.id);
        jobs.submit(next).await?;
    }
    let job = match repository.forge {
        // It keeps the statuses of branches apart.
        Forge::GitLab => job,
        Forge::GitHub | Forge::Gitea => substitute(jobs, check, job.state).await?.unwrap_or(job),
    };
    status::post(repository, check, &job).await
}

/// Returns a recent job of the same commit that says more about it. Neither a branch that starts at a tested commit and moves on, nor a
/// fork that names that commit, must replace its result.
async fn substitute<S: Store>(
    jobs: &Jobs<'_, S>,
    check: &Check,
    state: JobState,
) -> Result<Option<Job>, String> {
    if state != JobState::Cancelled && !check.push.fork {
        return Ok(None);
    }
    let sibling = |task: Job| match Task::of(&task.spec)? {
        Task::Report(other) if other.status_key() == check.status_key() => Some(other),
        Task::Report(_) | Task::Dispatch(_) => None,
    };
    let filter = Filter {
        label: Some(TASK_KIND.to_owned()),
        ..Filter::default()
    };
    let mut siblings = jobs.recent(filter, sibling).await?;
    siblings.retain(|other| !other.push.fork || state == JobState::Cancelled);
    siblings.sort_by_key(|other| other.push.fork);
    for other in siblings {
        if let Some(job) = jobs
            .get(&other.job)
            .await?
            .filter(|job| job.state != JobState::Cancelled)
        {
            return Ok(Some(job));
        }
    }
    Ok(None)
}

/// Arranges a report for a push's job that is about to be retried. It is stored before the retry, so that no crash loses it, and is due
/// once the retry is decided.
pub(crate) async fn expect_retry<S: Store>(jobs: &Jobs<'_, S>, job: &JobId) -> Result<(), String> {
    let Some(task) = jobs
        .of_key(key(&[&job.0]))
        .await?
        .and_then(|first| Task::of(&first.spec))
    else {
        return Ok(());
    };
    if jobs
        .get(job)
        .await?
        .is_none_or(|job| matches!(job.state, JobState::Completed | JobState::Cancelled))
    {
        return Ok(());
    }
    // Time for this change, and for the retry.
    let delay_ms = i64::try_from((2 * GIVE_UP_AFTER).as_millis()).unwrap_or_default();
    let spec = JobSpec {
        run_after_ms: Some(UnixMillis(id::now().0 + delay_ms)),
        ..task.spec(&jobs.ids.request(id::now()))
    };
    jobs.submit(spec).await.map(drop)
}
