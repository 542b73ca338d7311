//! Keeps a commit's status in step with its job. A report posts the state that the job has
//! now, so a late one is never out of date.

use std::time::Duration;

use mvm_queue_core::{DEPENDENCIES_MAX, Job, JobId, JobSpec, JobState, UnixMillis};
use serde_json::{Value, json};

use crate::{
    ForgeError, Status, Task, World,
    accept::ensure,
    drill::{GATE, closed_gate},
    holds::{RESTORED, is_restored, resumers},
    keys::revision_of,
    repository::{Forge, Repository},
    results::{self, status_of},
    task::{Check, key, successor_cause},
    turns::awaited_turns,
};

/// Performs a [`Task::Report`] or [`Task::Progress`]. The result is null unless a rate limit or a
/// restore has left the post to a successor.
pub(crate) async fn report(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    check: &Check,
) -> Result<Value, String> {
    // The status belongs to the latest run, which has its own reports.
    if world.replacement(&check.push, &check.job).await?.is_some() {
        return Ok(Value::Null);
    }
    let mut job = world.get(&check.job).await?;
    let has_ended = job.as_ref().is_none_or(|job| job.state.is_finished());
    let is_progress = matches!(task, Task::Progress(_));
    if is_progress && has_ended {
        return Ok(Value::Null);
    }
    if let Some(gate) = closed_gate(world, &check.push).await? {
        if gate.state.is_finished() {
            return Ok(Value::Null);
        }
        world.set_problem(repository, Some((&gate.id, GATE)));
        let successor = task.spec_after(&successor_cause(id), vec![gate.id]);
        return Ok(json!({ "postponed_to": world.submit(successor).await?.0 }));
    }
    let mut shown = check.clone();
    // GitLab keeps the statuses of branches apart.
    if job.is_some()
        && let Some((other, its_job)) =
            results::shown(world, check, repository.forge != Forge::GitLab).await?
    {
        (shown, job) = (other, Some(its_job));
    }
    let mut status = status_of(world, job.as_ref()).await?;
    if let Some(job) = &job
        && (status == Status::Queued || is_restored(job))
    {
        status = waiting(world, &shown, job).await?;
    }
    if matches!(
        status,
        Status::Passed | Status::PassedWithoutArtifacts | Status::Skipped(_)
    ) {
        // With only some of its statuses, the commit would look green.
        let has_others = |reports: &[JobId]| reports.iter().any(|report| report != id);
        let mut awaited = unposted_reports(world, check).await?;
        if !has_others(&awaited) && shown.job != check.job {
            awaited = unposted_reports(world, &shown).await?;
        }
        if has_others(&awaited) {
            let is_awaited = awaited.contains(id);
            // The later report looks again.
            awaited.truncate(DEPENDENCIES_MAX);
            let later = Task::Report(check.clone()).spec_after(&format!("held {id}"), awaited);
            world.submit(later).await?;
            if !is_awaited && shown.job == check.job {
                return Ok(Value::Null);
            }
            status = Status::Running;
        }
    }
    let has_report = status != Status::Running
        && job.as_ref().is_some_and(|job| {
            job.spec.payload["report"].is_string()
                && matches!(
                    job.state,
                    JobState::Completed | JobState::Failed | JobState::Dead
                )
        });
    let link = format!(
        "/jobs/{}{}",
        job.map_or(shown.job, |job| job.id),
        if has_report { "/report" } else { "" }
    );
    let posted = world.post(repository, check, &link, &status).await;
    if let Err(ForgeError::Paused(until)) = posted {
        // A failure would use up attempts, and its backoff would outlast the pause.
        let successor = JobSpec {
            run_after_ms: Some(until),
            ..task.spec(&successor_cause(id))
        };
        let successor = world.submit(successor).await?.0;
        let problem = "will post its status after the pause that the forge asked for";
        world.set_problem(repository, Some((&successor, problem)));
        return Ok(json!({ "postponed_to": successor }));
    }
    if !has_ended && !is_progress {
        world
            .submit(task.spec_after(&id.0, vec![check.job.clone()]))
            .await?;
    }
    let problem = posted
        .err()
        .map(|error| format!("could not post the commit's status: {error}"));
    world.set_problem(repository, problem.as_deref().map(|problem| (id, problem)));
    problem.map_or(Ok(Value::Null), Err)
}

/// Returns the status of a queued job. If it names a cause, it is posted again once that is over.
async fn waiting(world: &dyn World, check: &Check, job: &Job) -> Result<Status, String> {
    let (text, awaited) = if job.paused.is_some() {
        let cause = match is_restored(job) {
            true => RESTORED,
            false => "a newer push may have removed this commit",
        };
        let text = format!(
            "Held: {cause}. Cancel it, or: mvm-ci job release {}",
            job.id
        );
        (text, resumers(world, &job.id).await?)
    } else {
        let mut earlier = awaited_turns(world, job).await?;
        earlier.retain(|it| revision_of(it) != revision_of(job));
        let mut commits =
            Vec::from_iter(earlier.iter().map(|it| format!("{:.8}", revision_of(it))));
        commits.dedup();
        if commits.is_empty() {
            return Ok(Status::Queued);
        }
        (
            format!("Queued behind the deployments of {}", commits.join(", ")),
            earlier,
        )
    };
    let awaited = Vec::from_iter(awaited.into_iter().map(|it| it.id).take(DEPENDENCIES_MAX));
    let cause = format!("waited {} {}", job.id, json!(awaited));
    world
        .submit(Task::Progress(check.clone()).spec_after(&cause, awaited))
        .await?;
    Ok(Status::Waiting(text))
}

/// Returns a task for each job of the push that may have no status yet. Such a task never waits
/// for another report, so no two wait for each other.
async fn unposted_reports(world: &dyn World, check: &Check) -> Result<Vec<JobId>, String> {
    let has_posted = |task: &Job| {
        task.state == JobState::Completed && task.result.as_ref().is_none_or(Value::is_null)
    };
    let mut unposted = Vec::new();
    for job in &check.siblings {
        let replacement = world.replacement(&check.push, job).await?;
        let job = replacement.as_ref().map_or(job, |latest| &latest.id);
        let name = match world.of_key(key(&[&job.0])).await? {
            Some(first) if has_posted(&first) => continue,
            Some(first) => Some(first),
            None if replacement
                .as_ref()
                .is_some_and(|it| !it.state.is_finished()) =>
            {
                return Err(format!("waiting for the first report of job {job}"));
            }
            // Retention has removed the report, so the status is posted again to be sure.
            None => world.get(job).await?,
        }
        .and_then(|named| Some(named.spec.payload["name"].as_str()?.to_owned()));
        if let Some(name) = name {
            let report = Task::Report(Check {
                name,
                job: job.clone(),
                ..check.clone()
            });
            unposted.extend(ensure(world, &report, job.0.clone(), has_posted).await?);
        }
    }
    Ok(unposted)
}

/// Arranges a report for a push's job that is about to be retried. It is stored before the retry,
/// so that no crash loses it, and is due after the `delay` within which the retry is decided.
pub async fn expect_retry(world: &dyn World, job: &JobId, delay: Duration) -> Result<(), String> {
    let Some(task) = world.check_of(job).await?.map(Task::Report) else {
        return Ok(());
    };
    if world
        .get(job)
        .await?
        .is_none_or(|job| matches!(job.state, JobState::Completed | JobState::Cancelled))
    {
        return Ok(());
    }
    let delay_ms = i64::try_from(delay.as_millis()).unwrap_or_default();
    let spec = JobSpec {
        run_after_ms: Some(UnixMillis(world.now().0 + delay_ms)),
        ..task.spec(&world.new_id().0)
    };
    world.submit(spec).await.map(drop)
}
