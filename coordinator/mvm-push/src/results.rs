//! The meaning of a job's end, and the job whose result a status shows.

use std::collections::{BTreeMap, BTreeSet};

use mvm_job_core::{KEPT_FIELD, may_be_violation};
use mvm_queue_core::{
    Attempt, AttemptOutcome, Job, JobId, JobState, Lookup, OUTCOME_UNKNOWN, generic, is_deployment,
};
use mvm_text::listed;

use crate::{
    Check, NOT_STARTED, Push, Status, TASK_KIND, Task, World,
    cancel::{BRANCH_DELETED, TAG_DELETED},
    is_skipped,
    keys::{job_key, name_of, ref_key},
    manual::{awaited_name, awaits_start, is_startable},
    task::{key, no_host_cause, status_key},
};

/// How much a job says about its commit. A status shows the greatest.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Weight {
    Withdrawn,
    Unchanged,
    Skipped,
    Tested,
    Undeployed,
    Failed,
}

impl Weight {
    fn of(job: &Job, push: &Push) -> Self {
        let deploys = is_deployment(&job.spec);
        match job.state {
            JobState::Failed | JobState::Dead => Self::Failed,
            JobState::Cancelled if is_skipped(job) => Self::Unchanged,
            JobState::Cancelled if !is_prevented(job) && failed_dependency(job).is_none() => {
                Self::Withdrawn
            }
            // A job runs for a tag only on request, so the reason why it did not must be shown.
            JobState::Cancelled if deploys || push.tag => Self::Undeployed,
            JobState::Cancelled => Self::Skipped,
            _ if is_unknown(job) => Self::Failed,
            state if deploys && !state.is_finished() => Self::Undeployed,
            _ => Self::Tested,
        }
    }
}

/// Returns the job that a status shows: the worst of each ref's latest results. A fork's job never
/// replaces a branch's. If the forge keeps the refs apart, the status is not `shared`.
pub(crate) async fn shown(
    world: &dyn World,
    own: &Check,
    is_shared: bool,
) -> Result<Option<(Check, Job)>, String> {
    let mut checks = checks(world, status_key(&own.push, &own.name)).await?;
    checks.retain(|_, it| {
        let place = |push: &Push| (push.branch.clone(), push.tag, push.fork);
        is_shared || place(&it.push) == place(&own.push)
    });
    checks.insert(own.job.clone(), own.clone());
    let (mut seen, mut decided, mut ranked) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    while let Some((id, check)) = checks.pop_last() {
        let Some(job) = world.get(&id).await? else {
            continue;
        };
        let failed = violation(world, &check.push, check.push_id(), &job).await?;
        let job = failed.unwrap_or(job);
        let weight = Weight::of(&job, &check.push);
        let is_result = weight != Weight::Withdrawn;
        // A failure stands until the run that replaces it has a result.
        if weight != Weight::Failed && world.replacement(&check.push, &id).await?.is_some() {
            continue;
        }
        // A later run shows that the skip no longer holds, as after a change of a request's base.
        if !seen.insert(ref_key(&check.push)) && weight == Weight::Unchanged {
            continue;
        }
        // Nor does a skip replace a result.
        if weight <= Weight::Unchanged || decided.insert(ref_key(&check.push)) {
            ranked.push((
                (is_result, !check.push.fork, weight, id == own.job, id),
                check,
                job,
            ));
        }
    }
    Ok(ranked
        .into_iter()
        .max_by(|a, b| a.0.cmp(&b.0))
        .map(|(_, check, job)| (check, job)))
}

/// Returns the jobs of a status, from all refs.
async fn checks(world: &dyn World, status: String) -> Result<BTreeMap<JobId, Check>, String> {
    let reports = world.find(Lookup::Concurrency(status)).await?.into_iter();
    let checks = reports.filter_map(|it| Task::of(&it.spec)?.into_check());
    Ok(checks.map(|it| (it.job.clone(), it)).collect())
}

/// Returns another run of a commit's shard that may have found a violation. Each run tries other
/// interleavings, so a success says nothing about that. A fork's run counts only for that fork.
pub(crate) async fn violation(
    world: &dyn World,
    push: &Push,
    push_id: &JobId,
    job: &Job,
) -> Result<Option<Job>, String> {
    if job.spec.payload["shard"].is_null() {
        return Ok(None);
    }
    let name = name_of(job);
    let mut others = checks(world, status_key(push, name)).await?;
    others.retain(|_, it| !it.push.fork || ref_key(&it.push) == ref_key(push));
    // A run may outlast its reports.
    let own = world.runs(push, job_key(push_id, push, name)).await?;
    for id in BTreeSet::from_iter(others.keys().chain(own.iter().map(|it| &it.id))) {
        if *id != job.id && has_violation(world, id).await? {
            return world.get(id).await;
        }
    }
    Ok(None)
}

async fn has_violation(world: &dyn World, shard: &JobId) -> Result<bool, String> {
    let has_failed = |it: &Attempt| {
        it.started_at_ms.is_some()
            && it.outcome == Some(AttemptOutcome::Failed)
            && it.error.as_deref().is_none_or(may_be_violation)
    };
    Ok(world.attempts(shard).await?.iter().any(has_failed))
}

/// After a violation, withdraws the deployments that rely on other runs of that shard.
pub(crate) async fn spread_violation(world: &dyn World, own: &Check) -> Result<(), String> {
    if let Some(shard) = world.get(&own.job).await?.filter(|_| !own.push.fork)
        && !shard.spec.payload["shard"].is_null()
        && has_violation(world, &shard.id).await?
    {
        for (id, check) in checks(world, status_key(&own.push, &own.name)).await? {
            for job in world.undeployed(&check.push).await? {
                if job.spec.dependencies.contains(&id) {
                    let reason = format!("{NOT_STARTED}another run of {} failed", own.name);
                    world.withdraw(job.id, reason).await?;
                }
            }
        }
    }
    Ok(())
}

/// Returns whether a job is a deployment that began, and whose worker has not reported its end.
pub fn is_unknown<J>(job: &generic::Job<J>) -> bool {
    matches!(job.state, JobState::InProgress | JobState::Dead)
        && job
            .error
            .as_ref()
            .is_some_and(|it| it.starts_with(OUTCOME_UNKNOWN))
}

pub(crate) async fn status_of(world: &dyn World, job: Option<&Job>) -> Result<Status, String> {
    let Some(job) = job else {
        return Ok(Status::Error(
            "The job was removed before its result was reported".into(),
        ));
    };
    let (error, labels) = (job.error.as_deref().unwrap_or_default(), &job.spec.labels);
    let is_unclaimed = job.claimed_by.is_none();
    Ok(match job.state {
        JobState::Pending
            if is_unclaimed
                && world
                    .of_key(key(&[&no_host_cause(&job.id)]))
                    .await?
                    .is_some() =>
        {
            Status::Error(match labels.is_empty() {
                true => format!("{NOT_STARTED}all hosts are for untrusted jobs; add a worker"),
                false => format!("{NOT_STARTED}no host has {}", listed(labels)),
            })
        }
        JobState::InProgress if is_unknown(job) => Status::Error(format!(
            "Outcome unknown. It holds its target until its time limit, or: mvm-ci job release {}",
            job.id
        )),
        JobState::Dead if is_unknown(job) => Status::Error(
            "Outcome unknown: it began, but did not report its end; check its target".into(),
        ),
        JobState::Pending => Status::Queued,
        JobState::Claimed | JobState::InProgress => Status::Running,
        JobState::Completed
            if job.spec.payload["artifacts"][0].is_string()
                && job.result.as_ref().is_some_and(|it| it[KEPT_FIELD] == 0) =>
        {
            Status::PassedWithoutArtifacts
        }
        JobState::Completed => Status::Passed,
        JobState::Failed if !world.was_started(&job.id).await? => {
            Status::Error(format!("{NOT_STARTED}{error}"))
        }
        JobState::Failed => Status::Failed,
        JobState::Dead => Status::Error("All attempts failed or were lost".into()),
        JobState::Cancelled if is_skipped(job) => Status::Skipped(error.into()),
        JobState::Cancelled if is_startable(job) => Status::Waiting(format!(
            "Waits for a manual start: mvm-ci job start {}",
            job.id
        )),
        JobState::Cancelled if awaits_start(job) => Status::Waiting(format!(
            "Waits for the manual start of {}",
            awaited_name(job).unwrap_or_default()
        )),
        JobState::Cancelled if is_prevented(job) => Status::Error(error.into()),
        JobState::Cancelled => match failed_dependency(job) {
            Some(id) => match world
                .get(id)
                .await?
                .filter(|need| need.spec.kind != TASK_KIND)
            {
                Some(need) => Status::Error(format!(
                    "{NOT_STARTED}it needs {}, which did not succeed",
                    name_of(&need)
                )),
                None => Status::Error(format!("{NOT_STARTED}{error}")),
            },
            None if is_deployment(&job.spec) && [BRANCH_DELETED, TAG_DELETED].contains(&error) => {
                Status::Withdrawn(format!("Cancelled: {error}"))
            }
            None => Status::Cancelled,
        },
    })
}

/// Returns the dependency because of which the queue has cancelled a job. Only the error has it.
pub fn failed_dependency<J>(job: &generic::Job<J>) -> Option<&JobId> {
    let is_given_up = job.state == JobState::Cancelled && job.claimed_by.is_none();
    let error = job.error.as_ref().filter(|_| is_given_up)?;
    let (id, _) = error
        .strip_prefix("dependency ")?
        .split_once(" ended as ")?;
    job.spec.dependencies.iter().find(|it| it.0 == id)
}

fn is_prevented(job: &Job) -> bool {
    job.error
        .as_ref()
        .is_some_and(|error| error.starts_with(NOT_STARTED))
}
