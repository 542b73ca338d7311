//! Turns a push into jobs, and cancels those that it supersedes.

use mvm_queue_core::{Concurrency, Filter, Job, JobId, JobState, UnixMillis};

use super::{
    Jobs, TASK_KIND, Task,
    history::History,
    refs,
    task::{Check, key},
};
use crate::{
    repository::{Push, Repository},
    store::Store,
};

/// Longer than a task is retried.
const REORDERED_WITHIN_MS: i64 = 24 * 3_600_000;

/// Returns the push's jobs. `task` is the job that does this.
pub(super) async fn dispatch<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    let history = history(jobs, task, push).await?;
    let head = head(repository, push, &history).await?;
    // If the head's own webhook is missing, the last commit that we know of is still tested.
    let is_known = push.fork || head.as_ref() == Some(&push.revision);
    let is_replaced =
        |commit: &str| head.as_deref() != Some(commit) && (is_known || history.has_left(commit));
    cancel_replaced(jobs, push, is_replaced).await?;
    // With only some of its statuses, a commit would look green. So all secrets are read before any job is submitted, all jobs are
    // submitted before any report, and the reports wait for the end of this task.
    let specs = repository
        .jobs_for(push)
        .map(|job| Ok((job.name.clone(), job.spec(push)?)));
    let specs: Vec<_> = specs.collect::<Result<_, String>>()?;
    let mut checks = Vec::new();
    for (name, mut spec) in specs {
        let job_key = format!("{}:{}", branch_key(push), key(&[&task.0, &name]));
        spec.idempotency_key = Some(job_key.clone());
        // A cancelled job takes a while to stop, and two deployments must not overlap.
        spec.concurrency = Some(Concurrency {
            key: key(&[&branch_key(push), &name]),
            limit: 1,
        });
        // An earlier attempt may have submitted it with another secret, and then the queue would refuse the key.
        let job = match jobs.of_key(job_key).await? {
            Some(job) => job.id,
            None if is_replaced(&push.revision) => return Ok(Vec::new()),
            None => jobs.submit(spec).await?.0,
        };
        checks.push(Check {
            push: push.clone(),
            name,
            job,
        });
    }
    for check in &checks {
        jobs.submit(Task::Report(check.clone()).spec_after(&check.job.0, task))
            .await?;
    }
    Ok(checks.into_iter().map(|check| check.job).collect())
}

/// The keys of a branch's jobs begin with this, which tells them from jobs that were submitted by hand.
fn branch_key(push: &Push) -> String {
    key(&[
        push.repository.identity(),
        &push.branch,
        &push.fork.to_string(),
    ])
}

/// Returns the branch's current commit, if that can be known.
async fn head(
    repository: &Repository,
    push: &Push,
    history: &History,
) -> Result<Option<String>, String> {
    if push.fork {
        return Ok(Some(
            history
                .head_of_pull_request()
                .unwrap_or(&push.revision)
                .to_owned(),
        ));
    }
    match refs::head(repository, &push.branch).await {
        // Otherwise the push is either late or a reset, and must wait for the answer.
        Err(problem) if !history.has_left(&push.revision) => {
            tracing::warn!("{problem}");
            Ok(None)
        }
        asked => asked,
    }
}

async fn history<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
) -> Result<History, String> {
    let of_branch = |job: Job| match Task::of(&job.spec)? {
        Task::Dispatch(other) if branch_key(&other) == branch_key(push) => Some(other),
        Task::Dispatch(_) | Task::Report(_) => None,
    };
    let filter = Filter {
        label: Some(TASK_KIND.to_owned()),
        created_from_ms: jobs
            .get(task)
            .await?
            .map(|task| UnixMillis(task.created_at_ms.0 - REORDERED_WITHIN_MS)),
        ..Filter::default()
    };
    let mut pushes = jobs.recent(filter, of_branch).await?;
    pushes.reverse();
    Ok(History(pushes))
}

async fn cancel_replaced<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
    is_replaced: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let branch_key = branch_key(push);
    let replaced = |job: Job| {
        let is_ours = job.spec.idempotency_key?.starts_with(&branch_key);
        (is_ours && is_replaced(job.spec.payload["revision"].as_str()?)).then_some(job.id)
    };
    // In the order in which a job passes through them.
    for state in [JobState::Pending, JobState::Claimed, JobState::InProgress] {
        let filter = Filter {
            state: Some(state),
            ..Filter::default()
        };
        for job in jobs.recent(filter, replaced).await? {
            jobs.cancel(job, "superseded by a newer push".to_owned())
                .await?;
        }
    }
    Ok(())
}
