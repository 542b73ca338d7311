//! Decides whether a push to a branch or a pull request gets jobs, and which commits it replaces.

mod earlier;

use std::collections::BTreeSet;

use mvm_queue_core::{Job, JobId, UnixMillis};

use self::earlier::{assign, follows, has_jobs_since, has_moved, is_superseded, join};
use crate::{
    Kind, Push, Task, World,
    cancel::cancel_replaced,
    force_push::{Comparison, unless_lagging},
    heads,
    history::{History, just_left},
    holds,
    keys::{is_rerun, revision_of},
    plan::Plan,
    repository::{NO_COMMIT, PlannedJob, Repository},
    submit::{has_begun, has_file_error, submit_push},
    turns::deliberate,
};

/// Their backoff gives a forge's list 3 to 7 s to catch up with its webhooks.
pub(crate) const CONFIRMING_ATTEMPTS: i64 = 3;
const UNCONFIRMED: &str = "waiting for the forge's list of branches to confirm the push";

/// Performs a [`Task::Dispatch`] or [`Task::Reconcile`], and returns the push's jobs.
pub(crate) async fn dispatch(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    attempt: i64,
    task: &Task,
) -> Result<Vec<JobId>, String> {
    let (push, is_reconcile) = (task.push(), matches!(task, Task::Reconcile(_)));
    holds::hold_all(world, push).await?;
    let (received, recorded) = (
        received(world, id).await?,
        heads::recorded(world, repository, push).await?,
    );
    let mut commits = BTreeSet::from([push.revision.clone()]);
    commits.extend(recorded.as_ref().map(|it| it.commit.clone()));
    let unfinished = world.unfinished(push).await?;
    commits.extend(unfinished.iter().map(|job| revision_of(job).to_owned()));
    let history = History::read(world, push, received, commits).await?;
    let (listed, asked) = (world.now(), head(world, repository, push, &history).await);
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
        // The list lags, or the branch is back and may lack its former commits.
        if push.revision == NO_COMMIT && !push.is_request() {
            if attempt <= CONFIRMING_ATTEMPTS {
                return Err(UNCONFIRMED.into());
            }
            let waiting = world.undeployed(push).await?;
            if !waiting.is_empty() {
                let commits = waiting.iter().map(|job| revision_of(job).to_owned());
                holds::doubt(world, id, push.clone(), commits.collect()).await?;
            }
        }
        return abandon(world, repository, id, attempt, push).await;
    }
    let started = recorded.as_ref().filter(|it| it.task.is_some());
    // A forge's list may lag one push behind its webhooks.
    let head_has_jobs = head != push.before && started.is_some_and(|it| is_head(&it.commit));
    // If the head's own webhook is missing, the last commit that we know of is still tested.
    let is_known = push.is_request() || is_head(&push.revision) || head_has_jobs;
    let is_replaced = |commit: &str| !is_head(commit) && (is_known || history.has_left(commit));

    let is_current =
        push.revision != NO_COMMIT && !is_replaced(&push.revision) && !history.is_retargeted(push);
    // The branch has moved on, but no later push has jobs yet. So its deployments are in order.
    let is_next = !is_known
        && head.is_some()
        && head != push.before
        && !is_head(NO_COMMIT)
        && push.before.as_ref() != Some(&push.revision)
        && follows(world, repository, id, push, recorded.as_ref()).await?;
    let push = &with_base_commit(world, repository, push).await;
    let mut plan = match is_current || is_next {
        true => plan(world, repository, id, push).await?,
        false => Plan::default(),
    };
    let tests_only = plan.jobs.iter().any(|job| job.deployment)
        && !has_moved(world, repository, id, task, received, recorded.as_ref()).await?;
    if tests_only {
        tracing::info!(
            branch = push.branch,
            "the branch has not moved, so its deployments are left out"
        );
        plan.keep_tests();
    }
    let waiting = world.undeployed(push).await?;
    let deploys = plan.jobs.iter().any(|job| job.deployment);
    let is_unlisted = head.is_some() && head == push.before && !is_head(&push.revision);
    // A reset that the list does not show yet has no plan, but may withdraw deployments.
    if deploys || (!waiting.is_empty() && (is_unlisted || history.has_left(&push.revision))) {
        asked.clone()?;
        let is_reset = is_head(&push.revision)
            && started.is_some_and(|it| !is_head(&it.commit))
            && history.has_left(&push.revision);
        if (is_reset || is_unlisted) && attempt <= CONFIRMING_ATTEMPTS {
            return Err(UNCONFIRMED.into());
        }
    }
    let last = started.map(|it| it.commit.as_str());
    // Only a later push back to the commit shows that the list is not simply out of date.
    if deploys
        && is_head(&push.revision)
        && history.has_left(&push.revision)
        && started.is_none_or(|it| !is_head(&it.commit) || it.task.as_ref() == Some(id))
        && let Some((left, _)) = just_left(world, push, listed).await?
        && (is_reconcile || left > *id || push.before.as_deref() != last)
    {
        return Err(UNCONFIRMED.into());
    }
    // The list may still show a commit that a later push has removed, together with this one.
    if let Some(head) = head.clone().filter(|_| is_next && deploys) {
        let shown = Push {
            revision: head,
            ..push.clone()
        };
        if just_left(world, &shown, listed).await?.is_some() {
            return Err(UNCONFIRMED.into());
        }
    }
    let newest = waiting.iter().find(|job| !is_rerun(job)).map(revision_of);
    let before = match is_head(&push.revision)
        && (is_reconcile || !history.has_left(&push.revision))
    {
        // The earlier report of this commit may have asked a list that lagged.
        true if last == Some(&push.revision) && !is_reconcile => push.before.as_deref().or(last),
        // The webhook of a force push in between may be lost.
        true => last.or(newest).or(push.before.as_deref()),
        false => push.before.as_deref(),
    };
    // A rerun is deliberate if it follows this task, or an earlier report of the same push.
    let reruns = deliberate(world, push, &unfinished).await?;
    let is_concerned = |job: &Job| !(reruns.contains(&job.id) && (job.id > *id || before != last));
    let mut comparison = Comparison::default();
    if before.is_some_and(|it| it != NO_COMMIT) && push.revision != NO_COMMIT {
        let change = Push {
            before: before.map(String::from),
            forced: push.forced.filter(|_| before == push.before.as_deref()),
            ..push.clone()
        };
        let commits = waiting
            .iter()
            .filter(|job| is_concerned(job))
            .map(|job| revision_of(job).to_owned())
            .collect();
        comparison = Comparison::ask(
            world,
            repository,
            &change,
            &unless_lagging(asked.clone(), &change, attempt),
            commits,
        )
        .await;
        comparison.follow_up(world, id, attempt, change).await?;
    }
    cancel_replaced(world, push, is_replaced, |job| {
        is_concerned(job) && comparison.removes(job)
    })
    .await?;
    let starts = match head.as_deref().filter(|_| deploys) {
        Some(_) if is_next => {
            let own = Push {
                before: None,
                ..push.clone()
            };
            let comparison =
                Comparison::ask(world, repository, &own, &asked, vec![push.revision.clone()]).await;
            comparison.follow_up(world, id, attempt, own).await?;
            comparison.removed.is_empty()
        }
        Some(head) => head == push.revision,
        None => is_current,
    };
    if !starts {
        if recorded.is_some_and(|it| is_replaced(&it.commit)) {
            world
                .apply(vec![heads::change(
                    repository,
                    Kind::Branch,
                    &push.branch,
                    None,
                )])
                .await?;
        }
        return abandon(world, repository, id, attempt, push).await;
    }
    // Without a list, this push may be older than the record, whose loss would repeat a deployment.
    let is_stray = head.is_none()
        && last.is_some_and(|it| it != push.revision && Some(it) != push.before.as_deref());
    let mut recorded = recorded;
    if is_head(&push.revision) && is_superseded(world, id, push, &plan, recorded.as_ref()).await? {
        recorded = None;
    }
    let owner = match is_stray {
        true => Some(id.clone()),
        false => assign(world, repository, id, task, recorded, deploys, tests_only).await?,
    };
    match owner {
        Some(owner) if owner != *id => {
            // A branch may be without a job file, but its pull request may not.
            if let Some(path) = &repository.jobs_file
                && push.pull_request.is_some()
                && plan.job(path).is_some()
                && (attempt > 1 || !has_file_error(world, push, path).await?)
            {
                plan.jobs.retain(|job| job.name == *path);
                submit_push(world, repository, id, push, &plan, |_| true).await?;
            }
            return join(world, repository, &owner, push).await;
        }
        Some(_) if !plan.jobs.is_empty() => {}
        _ => return Ok(Vec::new()),
    }
    let runs: fn(&PlannedJob) -> bool = match is_current {
        true => |_| true,
        false => |job| job.deployment || job.needed_by_deployment,
    };
    let push = world.described(repository, push).await;
    submit_push(world, repository, id, &push, &plan, runs).await
}

/// GitLab's events name only the branch of a request's base.
async fn with_base_commit(world: &dyn World, repository: &Repository, push: &Push) -> Push {
    let mut push = push.clone();
    if let Some(base) = push.base.as_mut().filter(|it| it.commit.is_none())
        && let Ok(mut refs) = world.refs(repository, Kind::Branch).await
    {
        let listed = refs.entry(Kind::Branch).or_default().remove(&base.branch);
        base.commit = listed.map(|it| it.commit);
    }
    push
}

/// Returns a push's plan. An unreadable jobs file is a problem of the repository.
pub(crate) async fn plan(
    world: &dyn World,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Plan, String> {
    let plan = crate::plan::plan(world, repository, push).await;
    plan.inspect_err(|problem| world.set_problem(repository, Some((task, problem.as_str()))))
}

/// Ends a task whose commit is not the head. If an interrupted attempt has submitted some jobs, all
/// get their statuses.
pub(crate) async fn abandon(
    world: &dyn World,
    repository: &Repository,
    task: &JobId,
    attempt: i64,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    // The forge may no longer have the commit, so the plan is read only if necessary.
    if attempt == 1 || !has_jobs_since(world, push, task).await? {
        return Ok(Vec::new());
    }
    let plan = plan(world, repository, task, push).await?;
    if !has_begun(world, task, push, &plan).await? {
        return Ok(Vec::new());
    }
    // If the branch returns to the commit, that push must not take these jobs for its own.
    let recorded = heads::recorded(world, repository, push).await?;
    if !push.tag && recorded.is_some_and(|it| it.task.as_ref() == Some(task)) {
        let change = heads::change(repository, Kind::Branch, &push.branch, None);
        world.apply(vec![change]).await?;
    }
    submit_push(world, repository, task, push, &plan, |_| false).await
}

/// Returns the ref's current commit, or [`NO_COMMIT`].
pub(crate) async fn head(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
    history: &History,
) -> Result<String, String> {
    if push.is_request() {
        return Ok(history
            .head_of_pull_request()
            .unwrap_or(&push.revision)
            .to_owned());
    }
    Ok(heads::listed(world, repository, push).await?.commit)
}

/// Returns the time at which a task was stored, or 0 if it is no longer kept.
pub(crate) async fn received(world: &dyn World, task: &JobId) -> Result<UnixMillis, String> {
    Ok(world
        .get(task)
        .await?
        .map_or(UnixMillis(0), |task| task.created_at_ms))
}
