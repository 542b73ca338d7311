//! Holds a deployment while a task may still find that its commit was withdrawn.
//!
//! A hold is a pause. It is written together with a [`Task::Resume`] that waits for those tasks, so
//! no crash leaves a deployment paused. The hold of a restore has no such task: a user ends it.

use mvm_queue_core::{
    Change, DEPENDENCIES_MAX, Expiry, Job, JobId, JobSpec, JobState, Lookup, Refusal, Report,
    is_deployment,
};

use crate::{
    Push, Task, World,
    drill::{self, DRILL, GATE},
    keys::{key_in, ref_key, revision_of},
    results::is_unknown,
    task::key,
    turns::deliberate,
};

/// The first version of the queue's schema with which every member knows these tasks.
const SCHEMA: i64 = 6;
const REASON: &str = "the forge has not confirmed that this commit is still on its branch or tag";
/// The reason of a restore's holds. It is stored, and they are recognised by it.
pub const RESTORED: &str = "the cluster was restored, so this may be deployed already";

pub(crate) fn is_restored(job: &Job) -> bool {
    job.paused.as_deref() == Some(RESTORED)
}

/// Returns whether the leader must not end a cancelled job whose grace period is over. A worker
/// that is cut off may still deploy, so only its report, the time limit or a [`release`] counts.
pub fn outlasts_grace(job: &Job) -> bool {
    job.state == JobState::InProgress && is_deployment(&job.spec)
}

/// Holds each waiting deployment of the ref that is in doubt.
pub(crate) async fn hold_all(world: &dyn World, push: &Push) -> Result<(), String> {
    for job in world.undeployed(push).await? {
        if job.paused.is_none() || !stays_held(world, &job.id).await? {
            hold(world, push, &job).await?;
        }
    }
    Ok(())
}

/// Returns whether a job stays paused until a task has looked at the events that are stored now.
async fn stays_held(world: &dyn World, job: &JobId) -> Result<bool, String> {
    let tasks = resumers(world, job).await?;
    // One that runs may have looked already, so it must start over.
    for task in tasks.iter().filter(|it| it.state.is_held()) {
        let (job, token, report) = (task.id.clone(), task.token, Report::Lost);
        world
            .propose(Change::Finish { job, token, report })
            .await
            .map(drop)?;
    }
    Ok(!tasks.is_empty() && world.get(job).await?.is_some_and(|it| it.paused.is_some()))
}

/// Submits a [`Task::Compare`], which holds the deployments of these commits. Returns false while
/// a member is too old for that.
pub(crate) async fn doubt(
    world: &dyn World,
    task: &JobId,
    push: Push,
    commits: Vec<String>,
) -> Result<bool, String> {
    if world.schema().await? < SCHEMA {
        return Ok(false);
    }
    let cause = format!("{task} {}", commits.concat());
    let idempotency_key = key_in(&comparisons(&push), &cause);
    world
        .submit(JobSpec {
            idempotency_key,
            ..Task::Compare { push, commits }.spec(&cause)
        })
        .await?;
    Ok(true)
}

/// Returns the changes that hold a deployment of a commit, or none if it is not in doubt.
pub(crate) async fn changes(
    world: &dyn World,
    push: &Push,
    job: &JobId,
    commit: &str,
    is_forced: bool,
) -> Result<Vec<Change>, String> {
    let pause = |reason: &str| Change::Pause {
        job: job.clone(),
        reason: Some(reason.into()),
    };
    if world.record(DRILL, DRILL).await?.is_some() {
        return Ok(vec![pause(RESTORED)]);
    }
    let mut awaited = Vec::new();
    for (task, event) in undecided(world, push, commit).await? {
        // A forced rerun that follows the task is deliberate.
        if !(is_forced && *job > task)
            && world
                .of_key(key(&[&release_cause(job, &event)]))
                .await?
                .is_none()
        {
            awaited.push(task);
        }
    }
    if awaited.is_empty() || world.schema().await? < SCHEMA {
        return Ok(Vec::new());
    }
    awaited.truncate(DEPENDENCIES_MAX);
    let (id, resume) = (
        world.new_id(),
        Task::Resume {
            push: push.clone(),
            job: job.clone(),
        },
    );
    let spec = JobSpec {
        idempotency_key: key_in(&resumptions(job), &id.0),
        ..resume.spec_after(&id.0, awaited)
    };
    Ok(vec![world.submission(id, spec), pause(REASON)])
}

/// Performs a [`Task::Resume`].
pub(crate) async fn resume(
    world: &dyn World,
    id: &JobId,
    push: &Push,
    job: &JobId,
) -> Result<(), String> {
    let (Some(task), Some(job)) = (world.get(id).await?, world.get(job).await?) else {
        return Ok(());
    };
    if job.paused.is_none() || hold(world, push, &job).await? {
        return Ok(());
    }
    for awaited in &task.spec.dependencies {
        // It has decided nothing. The ref's next event or a release ends the hold.
        if world
            .get(awaited)
            .await?
            .is_none_or(|it| it.state != JobState::Completed)
        {
            return Ok(());
        }
    }
    // The renewal is refused if an event has arrived meanwhile, and found the job paused.
    let changes = vec![
        Change::Renew {
            job: task.id,
            token: task.token,
        },
        Change::Resume { job: job.id },
    ];
    world.propose(Change::All { changes }).await.map(drop)
}

/// Shows the ref's holds in their statuses. Most holds last a moment, so only a task that has
/// failed does this.
pub(crate) async fn show(world: &dyn World, task: &JobId, push: &Push) -> Result<(), String> {
    for job in world.undeployed(push).await? {
        if job.paused.is_some() {
            world.announce(&job.id, &format!("held by {task}")).await?;
        }
    }
    Ok(())
}

/// Shows the holds of a restore in their statuses, once for each job.
pub async fn show_restored(world: &dyn World) -> Result<(), String> {
    drill::open_if_confirmed(world).await?;
    for state in [JobState::Claimed, JobState::Pending] {
        let jobs = world.find(Lookup::State(state)).await?;
        for job in jobs.into_iter().filter(is_restored) {
            world.announce(&job.id, RESTORED).await?;
        }
    }
    Ok(())
}

/// Returns the tasks that will end or renew a job's hold.
pub(crate) async fn resumers(world: &dyn World, job: &JobId) -> Result<Vec<Job>, String> {
    world
        .find(Lookup::UnfinishedOfGroup(resumptions(job)))
        .await
}

/// Ends the hold of a deployment or of statuses, or frees the target of a deployment whose outcome
/// is unknown. Any other job is refused as [`Refusal::NotPaused`].
pub async fn release(world: &dyn World, id: &JobId) -> Result<Result<(), Refusal>, String> {
    let Some(job) = world.get(id).await? else {
        return Ok(Err(Refusal::UnknownJob { job: id.clone() }));
    };
    if job.paused.as_deref() == Some(GATE) {
        return drill::confirm(world).await.map(Ok);
    }
    if is_unknown(&job) {
        let cancel = Change::Cancel {
            job: id.clone(),
            reason: None,
        };
        let changes = vec![
            cancel,
            Change::Expire {
                job: job.id,
                token: job.token,
                cause: Expiry::Cancel,
            },
        ];
        // The queue refuses only if the job has ended, and then its target is free.
        return world.propose(Change::All { changes }).await.map(|_| Ok(()));
    }
    let Some(check) = world.check_of(id).await?.filter(|_| job.paused.is_some()) else {
        return Ok(Err(Refusal::NotPaused));
    };
    for (_, event) in undecided(world, &check.push, revision_of(&job)).await? {
        world
            .submit(Task::marker(&check.push, &check.name).spec(&release_cause(id, &event)))
            .await?;
    }
    if is_restored(&job) {
        drill::confirm(world).await?;
    }
    world
        .propose(Change::Resume { job: job.id })
        .await
        .map(drop)?;
    world.announce(id, &world.new_id().0).await.map(Ok)
}

/// Returns whether the job is in doubt.
async fn hold(world: &dyn World, push: &Push, job: &Job) -> Result<bool, String> {
    if is_restored(job) {
        return Ok(true);
    }
    let forced = deliberate(world, push, std::slice::from_ref(job)).await?;
    let changes = changes(world, push, &job.id, revision_of(job), !forced.is_empty()).await?;
    if changes.is_empty() {
        return Ok(false);
    }
    match world.apply(changes).await {
        // A job that has begun or ended meanwhile cannot be paused.
        Err(problem)
            if world
                .get(&job.id)
                .await?
                .is_some_and(|it| it.state == JobState::Pending) =>
        {
            Err(problem)
        }
        _ => Ok(true),
    }
}

/// Returns the unfinished tasks that may withdraw a commit from the ref, with their events.
async fn undecided(
    world: &dyn World,
    push: &Push,
    commit: &str,
) -> Result<Vec<(JobId, Push)>, String> {
    // In this order, because an event submits its comparison before it ends.
    let mut tasks = world
        .find(Lookup::UnfinishedEvents(push.branch.clone()))
        .await?;
    tasks.extend(
        world
            .find(Lookup::UnfinishedOfGroup(comparisons(push)))
            .await?,
    );
    let doubts = |task: Job| {
        let event = match Task::of(&task.spec)? {
            Task::Compare { push, commits } => {
                commits.iter().any(|it| it == commit).then_some(push)
            }
            other => other
                .into_event()
                .filter(|event| event.revision != commit && ref_key(event) == ref_key(push)),
        };
        Some((task.id, event?))
    };
    Ok(tasks.into_iter().filter_map(doubts).collect())
}

fn comparisons(push: &Push) -> String {
    key(&["comparisons", &ref_key(push)])
}

fn resumptions(job: &JobId) -> String {
    key(&["resumptions", &job.0])
}

/// A release covers the pushes that were known, and no later ones.
fn release_cause(job: &JobId, event: &Push) -> String {
    format!("released {job} {}", event.revision)
}
