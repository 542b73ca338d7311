//! Relates an event to the earlier ones of its branch, so that each push gets its jobs once.

use mvm_queue_core::{Job, JobId, JobState, Lookup, UnixMillis};

use super::received;
use crate::{
    Kind, Push, TASK_KIND, Task, World,
    cancel::{BRANCH_DELETED, SUPERSEDED},
    heads::{self, Head},
    keys::{is_rerun, job_key, ref_key, revision_of},
    plan::Plan,
    repository::{Forge, NO_COMMIT, Repository},
    task::pull_request_cause,
};

/// The difference that is allowed for between the clocks of two nodes.
const CLOCKS_DIFFER_MS: i64 = 600_000;
/// The time for GitLab to create a new merge request's pipeline.
const PIPELINE_DELAY_MS: i64 = 20_000;

/// Returns whether an event shows that its branch has moved. Pull requests and a forge's test
/// deliveries also name commits that have been there for long.
pub(super) async fn has_moved(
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

/// Returns whether a push directly follows the branch's last one that got jobs.
pub(super) async fn follows(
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
        // Unless the branch is new, this event may be a test delivery.
        None if recorded.is_none() && heads::are_complete(world, repository).await? => {
            push.before.as_deref() == Some(NO_COMMIT)
        }
        None => true,
    })
}

/// Returns the jobs that another task has started for the commit, and notes their pull request.
pub(super) async fn join(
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

/// Returns whether another task's jobs for this commit were cancelled for a push or a deletion
/// that has since been undone. Its task may have failed before it removed their record.
pub(super) async fn is_superseded(
    world: &dyn World,
    id: &JobId,
    push: &Push,
    plan: &Plan,
    recorded: Option<&Head>,
) -> Result<bool, String> {
    let owner = recorded
        .filter(|it| it.commit == push.revision)
        .and_then(|it| it.task.as_ref());
    let Some(owner) = owner.filter(|it| *it != id) else {
        return Ok(false);
    };
    for planned in plan.jobs.iter().filter(|it| it.deployment) {
        let job = world.of_key(job_key(owner, push, &planned.name)).await?;
        let reason = job.as_ref().and_then(|it| it.error.as_deref());
        if matches!(reason, Some(SUPERSEDED | BRANCH_DELETED)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the task that submits the commit's jobs, and records it. Returns nothing for a commit
/// whose jobs are older than its record.
pub(super) async fn assign(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    recorded: Option<Head>,
    deploys: bool,
    tests_only: bool,
) -> Result<Option<JobId>, String> {
    let (push, early) = (task.push(), matches!(task, Task::Reconcile(_)));
    if push.is_request() {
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
pub(super) async fn has_jobs_since(
    world: &dyn World,
    push: &Push,
    task: &JobId,
) -> Result<bool, String> {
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
