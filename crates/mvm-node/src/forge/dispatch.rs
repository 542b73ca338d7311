//! Turns a push into jobs, and cancels those that it supersedes.

use mvm_queue::{Concurrency, Filter, Job, JobId, JobSpec, JobState, UnixMillis};

use super::{
    Jobs, Repository, TASK_KIND, Task,
    task::{Check, key},
    webhook::Push,
};
use crate::{id, store::Store};

/// Longer than a task is retried.
const REORDERED_WITHIN_MS: i64 = 24 * 3_600_000;

/// Returns the push's jobs. `task` is the job that does this.
pub(super) async fn dispatch<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    let branch_key = branch_key(push);
    let newer = newer_push(jobs, task, push).await?;
    if newer.as_ref().is_none_or(|newer| {
        push.before
            .as_ref()
            .is_some_and(|before| *before != newer.revision)
    }) {
        cancel_superseded(jobs, push, &branch_key).await?;
    }
    if newer.is_some() {
        return Ok(Vec::new());
    }
    // All secrets are read first: with only some of its statuses, the commit would look green.
    let specs = repository
        .jobs_for(push)
        .map(|job| Ok((job.name.clone(), job.spec(push)?)));
    let specs: Vec<_> = specs.collect::<Result<_, String>>()?;
    let mut submitted = Vec::new();
    for (name, spec) in specs {
        submitted.push(submit(jobs, task, push, name, spec).await?);
    }
    Ok(submitted)
}

async fn submit<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
    name: String,
    spec: JobSpec,
) -> Result<JobId, String> {
    let branch_key = branch_key(push);
    let job_key = format!("{branch_key}:{}", key(&[&task.0, &name]));
    // An earlier attempt may have submitted it with another secret, and then the queue would refuse the key.
    let job = match jobs.of_key(job_key.clone()).await? {
        Some(job) => job.id,
        None => {
            // A cancelled job takes a while to stop, and two deployments must not overlap.
            let concurrency = Some(Concurrency {
                key: key(&[&branch_key, &name]),
                limit: 1,
            });
            jobs.submit(JobSpec {
                idempotency_key: Some(job_key),
                concurrency,
                ..spec
            })
            .await?
            .0
        }
    };
    let check = Check {
        push: push.clone(),
        name,
        job: job.clone(),
    };
    jobs.submit(Task::Report(check).spec(&job.0)).await?;
    Ok(job)
}

/// The keys of a branch's jobs begin with this, which tells them from jobs that were submitted by hand.
fn branch_key(push: &Push) -> String {
    key(&[
        push.repository.identity(),
        &push.branch,
        &push.fork.to_string(),
    ])
}

/// Returns the push that has replaced this one already. Webhooks may arrive in any order, and a task that is retried may be overtaken.
async fn newer_push<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
) -> Result<Option<Push>, String> {
    let of_branch = |job: Job| match Task::of(&job.spec)? {
        Task::Dispatch(other) if branch_key(&other) == branch_key(push) => Some((job.id, other)),
        Task::Dispatch(_) | Task::Report(_) => None,
    };
    let since = UnixMillis(id::now().0 - REORDERED_WITHIN_MS);
    let filter = Filter {
        label: Some(TASK_KIND.to_owned()),
        created_from_ms: Some(since),
        ..Filter::default()
    };
    let pushes = jobs.recent(filter, of_branch).await?;
    let mut parts = pushes.split(|(id, _)| id == task);
    let (later, earlier) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    );
    let replaces = |newer: &Push, older: &Push| newer.before.as_ref() == Some(&older.revision);
    let overtaking = later
        .iter()
        .find(|(_, other)| other.before.is_none() || replaces(other, push));
    // If each replaces the other, the branch was reset, and the order of arrival decides.
    let early = earlier
        .first()
        .filter(|(_, other)| replaces(other, push) && !replaces(push, other));
    Ok(overtaking.or(early).map(|(_, newer)| newer.clone()))
}

/// Cancels the jobs of the commit that a push replaces, or of all others on its branch if the forge does not name one.
async fn cancel_superseded<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
    branch_key: &str,
) -> Result<(), String> {
    let superseded = |job: Job| {
        let revision = job.spec.payload["revision"].as_str()?;
        let is_older = revision != push.revision
            && push.before.as_ref().is_none_or(|before| before == revision);
        (is_older && job.spec.idempotency_key?.starts_with(branch_key)).then_some(job.id)
    };
    // In the order in which a job passes through them.
    for state in [JobState::Pending, JobState::Claimed, JobState::InProgress] {
        for job in jobs
            .recent(
                Filter {
                    state: Some(state),
                    ..Filter::default()
                },
                superseded,
            )
            .await?
        {
            jobs.cancel(job, format!("superseded by the push of {}", push.revision))
                .await?;
        }
    }
    Ok(())
}
