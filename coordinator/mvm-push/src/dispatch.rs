//! Decides whether a push to a branch or a pull request gets jobs, and which commits it replaces.

use std::collections::BTreeSet;

use mvm_queue_core::{Filter, Job, JobId, JobState, UnixMillis};

use super::{
    Jobs, Push, TASK_KIND, Task,
    cancel::cancel_replaced,
    contents::{self, Plan, described},
    force_push::{contains, removed_commits, undeployed_commits},
    heads::{self, Head},
    history::History,
    keys::{commit_of, is_rerun, job_key, ref_key},
    refs::{self, Kind},
    submit::submit_push,
    task::pull_request_cause,
};
use crate::{
    repository::{NO_COMMIT, PlannedJob, Repository},
    store::Store,
};

/// Longer than a task is retried.
const REORDERED_WITHIN_MS: i64 = 24 * 3_600_000;
/// Their backoff gives a forge's list 3 to 7 s to catch up with its webhooks.
pub(super) const CONFIRMING_ATTEMPTS: i64 = 3;

/// Performs a [`Task::Dispatch`] or [`Task::Reconcile`], and returns the push's jobs.
pub(super) async fn dispatch<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &JobId,
    attempt: i64,
    task: &Task,
) -> Result<Vec<JobId>, String> {
    let (push, is_reconcile) = (task.push(), matches!(task, Task::Reconcile(_)));
    let history = history(jobs, id, push).await?;
    let asked = head(jobs, repository, push, &history).await;
    let head = match asked.clone() {
        // Otherwise the push is unconfirmed, late or a reset, and must wait for the answer.
        Err(problem) if !is_reconcile && !history.has_left(&push.revision) => {
            tracing::warn!("{problem}");
            None
        }
        asked => Some(asked?),
    };
    let is_head = |commit: &str| head.as_deref() == Some(commit);
    if is_reconcile && !is_head(&push.revision) {
        return abandon(jobs, repository, id, attempt, push).await;
    }
    let recorded = match push.fork {
        true => None,
        false => heads::read(jobs, repository, Kind::Branch)
            .await?
            .branches
            .remove(&push.branch),
    };
    let started = recorded.as_ref().filter(|it| it.task.is_some());
    // A forge's list may lag one push behind its webhooks.
    let head_has_jobs = head != push.before && started.is_some_and(|it| is_head(&it.commit));
    // If the head's own webhook is missing, the last commit that we know of is still tested.
    let is_known = push.fork || is_head(&push.revision) || head_has_jobs;
    let is_replaced = |commit: &str| !is_head(commit) && (is_known || history.has_left(commit));

    let is_current = push.revision != NO_COMMIT && !is_replaced(&push.revision);
    // The branch has moved on, but no later push has jobs yet. So its deployments are in order.
    let is_next = !is_known
        && head.is_some()
        && head != push.before
        && !is_head(NO_COMMIT)
        && follows(jobs, id, push, started).await?;
    let plan = match is_current || is_next {
        true => plan(jobs, repository, id, push).await?,
        false => Plan::default(),
    };
    let deploys = plan.jobs.iter().any(|job| job.deployment);
    let is_unlisted = head == push.before && !is_head(&push.revision);
    // A reset that the list does not show yet has no plan, but may withdraw deployments.
    if deploys || (is_unlisted && !undeployed_commits(jobs, push).await?.is_empty()) {
        asked?;
        let is_reset = is_head(&push.revision)
            && started.is_some_and(|it| !is_head(&it.commit))
            && history.has_left(&push.revision);
        if (is_reset || is_unlisted) && attempt <= CONFIRMING_ATTEMPTS {
            return Err("waiting for the forge's list of branches to confirm the push".into());
        }
    }
    let last = started.map(|it| it.commit.as_str());
    let before = match history.has_left(&push.revision) {
        // Without a webhook, a reset looks the same as a list that lags.
        true if is_reconcile => None,
        // The webhook of a force push in between may be lost.
        false if is_head(&push.revision) => last.or(push.before.as_deref()),
        _ => push.before.as_deref(),
    };
    let removed = match before.zip(head.as_deref()) {
        Some((before, head)) => removed_commits(jobs, repository, push, before, head).await?,
        None => BTreeSet::new(),
    };
    // A rerun is deliberate if it follows this task, or an earlier report of the same push.
    let is_removed = |job: &Job, commit: &str| {
        removed.contains(commit) && !(is_rerun(job) && (job.id > *id || before != last))
    };
    cancel_replaced(jobs, push, is_replaced, is_removed).await?;
    let starts = match head.as_deref().filter(|_| deploys) {
        Some(head) if is_next => {
            contains(jobs, repository, head, &push.revision).await != Some(false)
        }
        Some(head) => head == push.revision,
        None => is_current,
    };
    if !starts {
        if recorded.is_some_and(|it| is_replaced(&it.commit)) {
            jobs.apply(vec![heads::change(
                repository,
                Kind::Branch,
                &push.branch,
                None,
            )])
            .await?;
        }
        return abandon(jobs, repository, id, attempt, push).await;
    }
    match assign(jobs, repository, id, task, recorded, deploys).await? {
        Some(owner) if owner != *id => return join(jobs, &owner, push).await,
        Some(_) if !plan.jobs.is_empty() => {}
        _ => return Ok(Vec::new()),
    }
    let runs: fn(&PlannedJob) -> bool = match is_current {
        true => |_| true,
        false => |job| job.deployment || job.needed_by_deployment,
    };
    let push = described(jobs, repository, push).await;
    submit_push(jobs, repository, id, &push, &plan, runs).await
}

/// Returns a push's plan. An unreadable jobs file is a problem of the repository.
pub(super) async fn plan<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Plan, String> {
    let plan = contents::plan(jobs, repository, push).await;
    plan.inspect_err(|problem| {
        jobs.forges
            .health
            .set_failed_task(repository, Some((task, problem.as_str())))
    })
}

/// Ends a task whose commit is not the head. If an interrupted attempt has submitted some jobs, all
/// get their statuses.
pub(super) async fn abandon<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    attempt: i64,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    // The forge may no longer have the commit, so the plan is read only if necessary.
    if attempt == 1
        || !recent_jobs(jobs, push)
            .await?
            .iter()
            .any(|(commit, _)| *commit == push.revision)
    {
        return Ok(Vec::new());
    }
    let plan = plan(jobs, repository, task, push).await?;
    for job in &plan.jobs {
        if jobs.of_key(job_key(task, push, &job.name)).await?.is_some() {
            return submit_push(jobs, repository, task, push, &plan, |_| false).await;
        }
    }
    Ok(Vec::new())
}

/// Returns whether a push directly follows the branch's last one that got jobs.
async fn follows<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
    started: Option<&Head>,
) -> Result<bool, String> {
    let last = match started {
        Some(head) if head.task.as_ref() == Some(task) => return Ok(true),
        Some(head) => Some(head.commit.clone()),
        None => recent_jobs(jobs, push)
            .await?
            .into_iter()
            .next()
            .map(|(commit, _)| commit),
    };
    Ok(last.is_none() || last == push.before)
}

/// Returns the jobs that another task has started for the commit, and notes their pull request.
async fn join<S: Store>(
    jobs: &Jobs<'_, S>,
    owner: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    if let Some(number) = push.pull_request {
        let marker = Task::Marker {
            push: push.clone(),
            name: format!("pull/{number}"),
        };
        jobs.submit(marker.spec(&pull_request_cause(owner))).await?;
    }
    jobs.started_by(owner).await
}

/// Returns the task that submits the commit's jobs, and records it. Returns nothing for a commit
/// whose jobs are older than its record.
async fn assign<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    recorded: Option<Head>,
    deploys: bool,
) -> Result<Option<JobId>, String> {
    let (push, early) = (task.push(), matches!(task, Task::Reconcile(_)));
    if push.fork {
        return Ok(Some(id.clone()));
    }
    let owner = match recorded.filter(|head| head.task.is_some()) {
        Some(head) if head.commit == push.revision && (early || head.early || deploys) => {
            return Ok(head.task);
        }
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
        .propose(heads::change(
            repository,
            Kind::Branch,
            &push.branch,
            Some(&head),
        ))
        .await?
    {
        // Without the record, each poll would start the jobs again. A webhook needs none.
        Err(refusal) if early => Err(refusal.to_string()),
        _ => Ok(head.task),
    }
}

/// Returns whether the branch's latest job is for this commit, and was not cancelled.
async fn is_tested<S: Store>(jobs: &Jobs<'_, S>, push: &Push) -> Result<bool, String> {
    Ok(recent_jobs(jobs, push).await?.first() == Some(&(push.revision.clone(), false)))
}

/// Returns the commit of each job that the ref's pushes have started, and whether the job was
/// cancelled. The newest comes first.
async fn recent_jobs<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
) -> Result<Vec<(String, bool)>, String> {
    let ref_key = ref_key(push);
    let summary = |job: Job| {
        let commit = commit_of(&job, &ref_key).filter(|_| !is_rerun(&job))?;
        Some((
            commit.to_owned(),
            job.state == JobState::Cancelled || job.cancel_requested,
        ))
    };
    jobs.recent(Filter::default(), summary).await
}

/// Returns the ref's current commit, or [`NO_COMMIT`].
pub(super) async fn head<S: Store>(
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
    Ok(refs::target(jobs, repository, push).await?.commit)
}

pub(super) async fn history<S: Store>(
    jobs: &Jobs<'_, S>,
    task: &JobId,
    push: &Push,
) -> Result<History, String> {
    let of_branch = |job: Job| {
        Task::of(&job.spec)?
            .into_event()
            .filter(|other| ref_key(other) == ref_key(push))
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
