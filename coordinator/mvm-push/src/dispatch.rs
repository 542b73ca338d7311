//! Decides whether a push to a branch or a pull request gets jobs, and which commits it replaces.

use std::collections::BTreeSet;

use mvm_queue_core::{Job, JobId, JobState, Lookup, UnixMillis};

use crate::{
    Kind, Push, TASK_KIND, Task, World,
    cancel::{SUPERSEDED, cancel_replaced},
    force_push::{Comparison, unless_lagging},
    heads::{self, Head},
    history::{History, just_left},
    holds,
    keys::{is_rerun, job_key, ref_key, revision_of},
    plan::Plan,
    repository::{Forge, NO_COMMIT, PlannedJob, Repository},
    submit::{has_file_error, submit_push},
    task::pull_request_cause,
    turns::deliberate,
};

/// The difference that is allowed for between the clocks of two nodes.
const CLOCKS_DIFFER_MS: i64 = 600_000;
/// The time for GitLab to create a new merge request's pipeline.
const PIPELINE_DELAY_MS: i64 = 20_000;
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
        if push.revision == NO_COMMIT && !push.fork {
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
    let is_known = push.fork || is_head(&push.revision) || head_has_jobs;
    let is_replaced = |commit: &str| !is_head(commit) && (is_known || history.has_left(commit));

    let is_current = push.revision != NO_COMMIT && !is_replaced(&push.revision);
    // The branch has moved on, but no later push has jobs yet. So its deployments are in order.
    let is_next = !is_known
        && head.is_some()
        && head != push.before
        && !is_head(NO_COMMIT)
        && push.before.as_ref() != Some(&push.revision)
        && follows(world, repository, id, push, recorded.as_ref()).await?;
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
    let newest = waiting.iter().find(|job| !is_rerun(job)).map(revision_of);
    let before =
        match is_head(&push.revision) && (is_reconcile || !history.has_left(&push.revision)) {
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

/// Returns whether an event shows that its branch has moved. Pull requests and a forge's test
/// deliveries also name commits that have been there for long.
async fn has_moved(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    received: UnixMillis,
    recorded: Option<&Head>,
) -> Result<bool, String> {
    let push = task.push();
    let is_request = push.pull_request.is_some();
    Ok(match recorded {
        #[cfg(test)]
        _ if world.has_bug(crate::world::Bug::DeploysUnmovedRefs) => true,
        Some(head) if head.task.as_ref() == Some(id) => !head.tests_only,
        // A poll would find this change, but for the record that the event leaves.
        Some(head) if head.commit != push.revision && !repository.poll_interval.is_zero() => true,
        None if heads::are_complete(world, repository).await? => true,
        _ if is_request || push.before.as_ref() == Some(&push.revision) => false,
        _ => recorded
            .is_none_or(|head| head.commit != push.revision || !head.is_older_than(received)),
    })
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
    for job in &plan.jobs {
        if world
            .of_key(job_key(task, push, &job.name))
            .await?
            .is_some()
        {
            return submit_push(world, repository, task, push, &plan, |_| false).await;
        }
    }
    Ok(Vec::new())
}

/// Returns whether a push directly follows the branch's last one that got jobs.
async fn follows(
    world: &dyn World,
    repository: &Repository,
    task: &JobId,
    push: &Push,
    recorded: Option<&Head>,
) -> Result<bool, String> {
    // An abandoned push adds such jobs after those of newer ones.
    let is_placeholder = |job: &Job| {
        job.finished_at_ms == Some(job.created_at_ms) && job.error.as_deref() == Some(SUPERSEDED)
    };
    let last = match recorded.filter(|it| it.task.is_some()) {
        Some(head) if head.task.as_ref() == Some(task) => return Ok(true),
        Some(head) => Some(head.commit.clone()),
        None => last_job(world, push, is_placeholder)
            .await?
            .map(|job| revision_of(&job).to_owned()),
    };
    Ok(match last {
        // After a reset, so does a late copy of the push that was undone.
        Some(_) => last == push.before && !has_jobs_since(world, push, task).await?,
        // Unless the branch is new, nothing tells this event from a test delivery.
        None if recorded.is_none() && heads::are_complete(world, repository).await? => {
            push.before.as_deref() == Some(NO_COMMIT)
        }
        None => true,
    })
}

/// Returns the jobs that another task has started for the commit, and notes their pull request.
async fn join(
    world: &dyn World,
    repository: &Repository,
    owner: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    if let Some(number) = push.pull_request {
        let marker = Task::marker(push, &format!("pull/{number}"));
        world
            .submit(marker.spec(&pull_request_cause(owner)))
            .await?;
    }
    let jobs = world.started_by(owner).await?;
    // GitLab shows a request's own pipeline, which may be newer than the statuses.
    if let (Forge::GitLab, Some(number)) = (repository.forge, push.pull_request) {
        for job in &jobs {
            let latest = world.replacement(push, job).await?;
            if let Some(check) = world
                .check_of(latest.as_ref().map_or(job, |it| &it.id))
                .await?
            {
                let cause = format!("request {number} {}", check.job);
                let mut report = Task::Report(check).spec(&cause);
                report.run_after_ms = Some(UnixMillis(world.now().0 + PIPELINE_DELAY_MS));
                world.submit(report).await?;
            }
        }
    }
    Ok(jobs)
}

/// Returns the task that submits the commit's jobs, and records it. Returns nothing for a commit
/// whose jobs are older than its record.
async fn assign(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    recorded: Option<Head>,
    deploys: bool,
    tests_only: bool,
) -> Result<Option<JobId>, String> {
    let (push, early) = (task.push(), matches!(task, Task::Reconcile(_)));
    if push.fork {
        return Ok(Some(id.clone()));
    }
    let found_ms = recorded
        .as_ref()
        .filter(|it| it.commit == push.revision)
        .and_then(|it| it.found_ms);
    let owner = match recorded.filter(|head| head.task.is_some()) {
        Some(head) if head.tests_only && deploys => Some(id.clone()),
        Some(head)
            if head.commit == push.revision && (early || head.early || deploys || tests_only) =>
        {
            return Ok(head.task);
        }
        None if early && is_tested(world, push).await? => None,
        _ => Some(id.clone()),
    };
    let head = Head {
        branch: push.branch.clone(),
        commit: push.revision.clone(),
        task: owner,
        early,
        tests_only,
        found_ms,
    };
    match world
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
async fn is_tested(world: &dyn World, push: &Push) -> Result<bool, String> {
    Ok(last_job(world, push, |_| false).await?.is_some_and(|job| {
        revision_of(&job) == push.revision
            && job.state != JobState::Cancelled
            && !job.cancel_requested
    }))
}

/// Returns the last job that a push to the ref has started.
async fn last_job(
    world: &dyn World,
    push: &Push,
    skips: fn(&Job) -> bool,
) -> Result<Option<Job>, String> {
    let mut jobs = world.search(Lookup::Group(ref_key(push)));
    while let Some(job) = jobs.next().await? {
        if job.spec.kind != TASK_KIND && !is_rerun(&job) && !skips(&job) {
            return Ok(Some(job));
        }
    }
    Ok(None)
}

/// Returns whether the ref has got a job for the push's commit since its task was stored.
async fn has_jobs_since(world: &dyn World, push: &Push, task: &JobId) -> Result<bool, String> {
    let since = received(world, task).await?.0 - CLOCKS_DIFFER_MS;
    let mut jobs = world.search(Lookup::Group(ref_key(push)));
    while let Some(job) = jobs.next().await?
        && job.created_at_ms.0 >= since
    {
        if revision_of(&job) == push.revision {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the ref's current commit, or [`NO_COMMIT`].
pub(crate) async fn head(
    world: &dyn World,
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
    Ok(heads::listed(world, repository, push).await?.commit)
}

/// Returns the time at which a task was stored, or 0 if it is no longer kept.
pub(crate) async fn received(world: &dyn World, task: &JobId) -> Result<UnixMillis, String> {
    Ok(world
        .get(task)
        .await?
        .map_or(UnixMillis(0), |task| task.created_at_ms))
}
