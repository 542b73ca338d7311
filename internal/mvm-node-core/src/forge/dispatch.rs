//! Turns a push into jobs, and cancels those that it supersedes.

use std::collections::BTreeMap;

use mvm_queue_core::{Concurrency, Filter, Job, JobId, JobSpec, JobState, UnixMillis};

use super::{
    Jobs, Push, TASK_KIND, Task,
    heads::{self, Head},
    history::History,
    refs,
    task::{Check, NOT_STARTED, key},
};
use crate::{
    repository::{JobSettings, NO_COMMIT, Repository},
    store::Store,
};

/// Longer than a task is retried.
const REORDERED_WITHIN_MS: i64 = 24 * 3_600_000;
const SUPERSEDED: &str = "superseded by a newer push";

/// Performs a [`Task::Dispatch`] or [`Task::Reconcile`], and returns the push's jobs.
pub(super) async fn dispatch<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &JobId,
    task: &Task,
) -> Result<Vec<JobId>, String> {
    let (push, is_reconcile) = (task.push(), matches!(task, Task::Reconcile(_)));
    let history = history(jobs, id, push).await?;
    let head = match head(jobs, repository, push, &history).await {
        // Otherwise the push is unconfirmed, late or a reset, and must wait for the answer.
        Err(problem) if !is_reconcile && !history.has_left(&push.revision) => {
            tracing::warn!("{problem}");
            None
        }
        asked => Some(asked?),
    };
    let is_head = |commit: &str| head.as_deref() == Some(commit);
    if is_reconcile && !is_head(&push.revision) {
        return abandon(jobs, repository, id, push).await;
    }
    let recorded = match push.fork {
        true => None,
        false => heads::read(jobs, repository)
            .await?
            .branches
            .remove(&push.branch),
    };
    // A forge's list may lag one push behind its webhooks.
    let head_has_jobs = head != push.before
        && recorded
            .as_ref()
            .is_some_and(|it| it.task.is_some() && is_head(&it.commit));
    // If the head's own webhook is missing, the last commit that we know of is still tested.
    let is_known = push.fork || is_head(&push.revision) || head_has_jobs;
    let is_replaced = |commit: &str| !is_head(commit) && (is_known || history.has_left(commit));
    cancel_replaced(jobs, push, is_replaced).await?;
    if push.revision == NO_COMMIT || is_replaced(&push.revision) {
        if recorded.is_some_and(|it| is_replaced(&it.commit)) {
            jobs.apply(vec![heads::change(repository, &push.branch, None)])
                .await?;
        }
        return abandon(jobs, repository, id, push).await;
    }
    match assign(jobs, repository, id, task, recorded).await? {
        None => return Ok(Vec::new()),
        Some(owner) if owner != *id => return submitted(jobs, repository, &owner, push).await,
        Some(_) => {}
    }
    let mut checks = Vec::new();
    for job in Vec::from_iter(repository.jobs_for(push)) {
        checks.push(check(push, job, submit_job(jobs, id, push, job).await?));
    }
    submit_reports(jobs, id, checks).await
}

/// Ends a task whose commit is not the head. Jobs of an interrupted attempt still get statuses, and
/// the others are shown as cancelled, so that the commit does not look green.
async fn abandon<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    if submitted(jobs, repository, task, push).await?.is_empty() {
        return Ok(Vec::new());
    }
    let mut checks = Vec::new();
    for job in Vec::from_iter(repository.jobs_for(push)) {
        let spec = JobSpec {
            idempotency_key: Some(job_key(task, push, job)),
            ..job.spec_with(push, BTreeMap::new())?
        };
        let id = match jobs.of_key(job_key(task, push, job)).await? {
            Some(known) => known.id,
            None => jobs.submit_cancelled(spec, SUPERSEDED.into()).await?,
        };
        checks.push(check(push, job, id));
    }
    submit_reports(jobs, task, checks).await
}

/// Returns the task that submits the commit's jobs, and records it. Returns nothing for a commit
/// whose jobs are older than its record.
async fn assign<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    recorded: Option<Head>,
) -> Result<Option<JobId>, String> {
    let (push, early) = (task.push(), matches!(task, Task::Reconcile(_)));
    if push.fork {
        return Ok(Some(id.clone()));
    }
    let owner = match recorded.filter(|head| head.task.is_some()) {
        Some(head) if head.commit == push.revision && (early || head.early) => return Ok(head.task),
        None if early && is_tested(jobs, push).await? => None,
        _ => Some(id.clone()),
    };
    let head = Head {
        branch: push.branch.clone(),
        commit: push.revision.clone(),
        task: owner,
        early,
    };
    match jobs
        .propose(heads::change(repository, &push.branch, Some(&head)))
        .await?
    {
        // Without the record, each poll would start the jobs again. A webhook needs none.
        Err(refusal) if early => Err(refusal.to_string()),
        _ => Ok(head.task),
    }
}

/// Returns whether the branch's latest job is for this commit, and was not cancelled.
async fn is_tested<S: Store>(jobs: &Jobs<'_, S>, push: &Push) -> Result<bool, String> {
    let branch_key = branch_key(push);
    let tests_it = |job: Job| {
        Some(
            commit_of(&job, &branch_key)? == push.revision
                && job.state != JobState::Cancelled
                && !job.cancel_requested,
        )
    };
    Ok(jobs.recent(Filter::default(), tests_it).await?.first() == Some(&true))
}

/// Submits a job once. If its secrets are unusable, it is cancelled at once, with the reason.
async fn submit_job<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
    job: &JobSettings,
) -> Result<JobId, String> {
    if let Some(known) = jobs.of_key(job_key(task, push, job)).await? {
        return Ok(known.id);
    }
    let with_keys = |spec: JobSpec| JobSpec {
        idempotency_key: Some(job_key(task, push, job)),
        // A cancelled job takes a while to stop, and two deployments must not overlap.
        concurrency: Some(Concurrency {
            key: key(&[&branch_key(push), &job.name]),
            limit: 1,
        }),
        ..spec
    };
    match job.spec(push) {
        Ok(spec) => Ok(jobs.submit(with_keys(spec)).await?.0),
        Err(problem) => {
            tracing::warn!(repository = %push.repository, name = job.name, problem, "could not start a job");
            let spec = with_keys(job.spec_with(push, BTreeMap::new())?);
            jobs.submit_cancelled(spec, format!("{NOT_STARTED}{problem}"))
                .await
        }
    }
}

/// Returns the jobs that a task has submitted so far.
async fn submitted<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    let mut found = Vec::new();
    for job in Vec::from_iter(repository.jobs_for(push)) {
        let known = jobs.of_key(job_key(task, push, job)).await?;
        found.extend(known.map(|known| known.id));
    }
    Ok(found)
}

/// Submits the first report of each job, to run after this task. Returns the jobs.
async fn submit_reports<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    checks: Vec<Check>,
) -> Result<Vec<JobId>, String> {
    let all = Vec::from_iter(checks.iter().map(|check| check.job.clone()));
    for (mut check, job) in checks.into_iter().zip(&all) {
        if all.len() > 1 {
            check.siblings.clone_from(&all);
        }
        jobs.submit(Task::Report(check).spec_after(&job.0, vec![task.clone()]))
            .await?;
    }
    Ok(all)
}

fn check(push: &Push, settings: &JobSettings, job: JobId) -> Check {
    Check {
        push: push.clone(),
        name: settings.name.clone(),
        job,
        siblings: Vec::new(),
    }
}

fn job_key(task: &JobId, push: &Push, job: &JobSettings) -> String {
    format!("{}:{}", branch_key(push), key(&[&task.0, &job.name]))
}

/// Returns a job's commit, if a push to this branch has started it.
fn commit_of<'a>(job: &'a Job, branch_key: &str) -> Option<&'a str> {
    let is_ours = job.spec.idempotency_key.as_ref()?.starts_with(branch_key);
    job.spec.payload["revision"].as_str().filter(|_| is_ours)
}

/// The keys of a branch's jobs begin with this, which tells them from jobs that were submitted by hand.
fn branch_key(push: &Push) -> String {
    key(&[
        push.repository.identity(),
        &push.branch,
        &push.fork.to_string(),
    ])
}

/// Returns the branch's current commit, or [`NO_COMMIT`].
async fn head<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    push: &Push,
    history: &History,
) -> Result<String, String> {
    if push.fork {
        return Ok(history
            .head_of_pull_request()
            .unwrap_or(&push.revision)
            .to_owned());
    }
    match refs::branches(jobs, repository).await {
        Ok(mut all) => Ok(all.remove(&push.branch).unwrap_or_else(|| NO_COMMIT.into())),
        Err(error) => Err(format!(
            "could not list the branches of {}: {error}",
            repository.url
        )),
    }
}

async fn history<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
) -> Result<History, String> {
    let of_branch = |job: Job| match Task::of(&job.spec)? {
        Task::Dispatch(other) | Task::Reconcile(other) => {
            (branch_key(&other) == branch_key(push)).then_some(other)
        }
        Task::Report(_) | Task::Progress(_) => None,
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
    let replaced = |job: Job| is_replaced(commit_of(&job, &branch_key)?).then_some(job.id);
    let reason = match (push.revision == NO_COMMIT, push.fork) {
        (true, true) => "the pull request was closed",
        (true, false) => "the branch was deleted",
        (false, _) => SUPERSEDED,
    };
    // In the order in which a job passes through them.
    for state in [JobState::Pending, JobState::Claimed, JobState::InProgress] {
        let filter = Filter {
            state: Some(state),
            ..Filter::default()
        };
        for job in jobs.recent(filter, replaced).await? {
            jobs.cancel(job, reason.to_owned()).await?;
        }
    }
    Ok(())
}
