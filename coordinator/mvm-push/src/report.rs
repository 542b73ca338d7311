//! Keeps a commit's status in step with its job. A report posts the state that the job has now, so a late one is never out of date.

use mvm_queue_core::{Filter, Job, JobId, JobSpec, JobState, UnixMillis, generic};
use mvm_text::listed;
use serde_json::{Value, json};

use super::{
    Jobs, TASK_KIND, Task,
    http::RequestError,
    keys::{Role, name_of},
    status::{self, Status},
    task::{Check, NOT_STARTED, key, no_host_cause, successor_cause},
};
use crate::{
    id,
    repository::{Forge, Repository},
    store::{GIVE_UP_AFTER, Store},
    worker::KEPT_FIELD,
};

/// Performs a [`Task::Report`] or [`Task::Progress`]. The result is null unless a rate limit has
/// left the post to a successor.
pub(super) async fn report<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    id: &JobId,
    task: &Task,
    check: &Check,
) -> Result<Value, String> {
    // The status belongs to the latest run, which has its own reports.
    if jobs.replacement(&check.push, &check.job).await?.is_some() {
        return Ok(Value::Null);
    }
    let mut job = jobs.get(&check.job).await?;
    let has_ended = job.as_ref().is_none_or(|job| job.state.is_finished());
    let is_progress = matches!(task, Task::Progress(_));
    if is_progress && has_ended {
        return Ok(Value::Null);
    }
    let mut status = status_of(jobs, job.as_ref()).await?;
    let mut shown = check.clone();
    // GitLab keeps the statuses of branches apart.
    if repository.forge != Forge::GitLab
        && let Some((other, its_job)) = substitute(jobs, check, job.as_ref()).await?
    {
        (shown, job) = (other, Some(its_job));
        status = status_of(jobs, job.as_ref()).await?;
    }
    if matches!(status, Status::Passed | Status::PassedWithoutArtifacts) {
        // With only some of its statuses, the commit would look green.
        let has_others = |reports: &[JobId]| reports.iter().any(|report| report != id);
        let mut awaited = unposted_reports(jobs, check).await?;
        if !has_others(&awaited) && shown.job != check.job {
            awaited = unposted_reports(jobs, &shown).await?;
        }
        if has_others(&awaited) {
            let is_awaited = awaited.contains(id);
            // The later report looks again.
            awaited.truncate(mvm_queue_core::DEPENDENCIES_MAX);
            let later = Task::Report(check.clone()).spec_after(&format!("held {id}"), awaited);
            jobs.submit(later).await?;
            if !is_awaited && shown.job == check.job {
                return Ok(Value::Null);
            }
            status = Status::Running;
        }
    }
    let health = &jobs.forges.health;
    let has_report = status != Status::Running
        && job.is_some_and(|job| {
            job.spec.payload["report"].is_string()
                && matches!(
                    job.state,
                    JobState::Completed | JobState::Failed | JobState::Dead
                )
        });
    let link = format!(
        "/jobs/{}{}",
        shown.job,
        if has_report { "/report" } else { "" }
    );
    let posted = status::post(jobs, repository, check, &link, &status).await;
    if let Err(RequestError::Paused { until }) = posted {
        // A failure would use up attempts, and its backoff would outlast the pause.
        let successor = JobSpec {
            run_after_ms: Some(until),
            ..task.spec(&successor_cause(id))
        };
        let successor = jobs.submit(successor).await?.0;
        let problem = "will post its status after the pause that the forge asked for";
        health.set_failed_task(repository, Some((&successor, problem)));
        return Ok(json!({ "postponed_to": successor }));
    }
    if !has_ended && !is_progress {
        jobs.submit(task.spec_after(&id.0, vec![check.job.clone()]))
            .await?;
    }
    let problem = posted
        .err()
        .map(|error| format!("could not post the commit's status: {error}"));
    health.set_failed_task(repository, problem.as_deref().map(|problem| (id, problem)));
    problem.map_or(Ok(Value::Null), Err)
}

async fn status_of<S: Store>(jobs: &Jobs<'_, S>, job: Option<&Job>) -> Result<Status, String> {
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
                && !labels.is_empty()
                && jobs
                    .of_key(key(&[&no_host_cause(&job.id)]))
                    .await?
                    .is_some() =>
        {
            Status::Error(format!("{NOT_STARTED}no host has {}", listed(labels)))
        }
        JobState::Pending => Status::Queued,
        JobState::Claimed | JobState::InProgress => Status::Running,
        JobState::Completed
            if job.spec.payload["artifacts"][0].is_string()
                && job.result.as_ref().is_some_and(|it| it[KEPT_FIELD] == 0) =>
        {
            Status::PassedWithoutArtifacts
        }
        JobState::Completed => Status::Passed,
        JobState::Failed if jobs.ended_unstarted(&job.id).await? => {
            Status::Error(format!("{NOT_STARTED}{error}"))
        }
        JobState::Failed => Status::Failed,
        JobState::Dead => Status::Error("All attempts failed or were lost".into()),
        JobState::Cancelled if is_prevented(job) => Status::Error(error.into()),
        JobState::Cancelled => match failed_dependency(job) {
            Some(id) => match jobs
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
            None => Status::Cancelled,
        },
    })
}

/// Returns the dependency because of which the queue has cancelled a job. Only the error has it.
pub(crate) fn failed_dependency<J>(job: &generic::Job<J>) -> Option<&JobId> {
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

/// Returns a task for each job of the push that may have no status yet. Such a task never waits
/// for another report, so no two wait for each other.
async fn unposted_reports<S: Store>(
    jobs: &Jobs<'_, S>,
    check: &Check,
) -> Result<Vec<JobId>, String> {
    let has_posted = |task: &Job| {
        task.state == JobState::Completed && task.result.as_ref().is_none_or(Value::is_null)
    };
    let mut unposted = Vec::new();
    for job in &check.siblings {
        let replacement = jobs.replacement(&check.push, job).await?;
        let job = replacement.as_ref().map_or(job, |latest| &latest.id);
        let name = match jobs.of_key(key(&[&job.0])).await? {
            Some(first) if has_posted(&first) => continue,
            Some(first) => Some(first),
            None if replacement
                .as_ref()
                .is_some_and(|it| !it.state.is_finished()) =>
            {
                return Err(format!("waiting for the first report of job {job}"));
            }
            // Retention has removed the report, so the status is posted again to be sure.
            None => jobs.get(job).await?,
        }
        .and_then(|named| Some(named.spec.payload["name"].as_str()?.to_owned()));
        if let Some(name) = name {
            let report = Task::Report(Check {
                name,
                job: job.clone(),
                ..check.clone()
            });
            unposted.extend(jobs.ensure(&report, job.0.clone(), has_posted).await?);
        }
    }
    Ok(unposted)
}

/// Returns a recent job of the same commit that says more about it. A tested commit keeps its result
/// if another branch starts there and moves on, or may not run the job, or if a fork names it.
async fn substitute<S: Store>(
    jobs: &Jobs<'_, S>,
    check: &Check,
    job: Option<&Job>,
) -> Result<Option<(Check, Job)>, String> {
    let is_cancelled = job.is_some_and(is_withdrawn);
    // A job runs for a tag only on request, so the reason why it did not start must be shown.
    let is_skipped = !check.push.tag
        && job.is_some_and(|job| {
            job.state == JobState::Cancelled && Role::of(&job.spec, &check.push) != Role::Deployment
        });
    if !is_cancelled && !is_skipped && !check.push.fork {
        return Ok(None);
    }
    let same_status = |task: Job| {
        Task::of(&task.spec)?
            .into_check()
            .filter(|other| other.status_key() == check.status_key())
    };
    let filter = Filter {
        label: Some(TASK_KIND.to_owned()),
        ..Filter::default()
    };
    let mut others = jobs.recent(filter, same_status).await?;
    others.retain(|other| !other.push.fork || is_cancelled);
    others.sort_by_key(|other| other.push.fork);
    let mut unstarted = None;
    for other in others {
        if let Some(job) = jobs.get(&other.job).await?.filter(|job| !is_withdrawn(job))
            && jobs.replacement(&other.push, &other.job).await?.is_none()
        {
            if job.state != JobState::Cancelled && !(other.push.fork && unstarted.is_some()) {
                return Ok(Some((other, job)));
            }
            unstarted.get_or_insert((other, job));
        }
    }
    Ok(unstarted.filter(|_| is_cancelled || check.push.fork))
}

/// Returns whether a job was cancelled by a user or by a newer push.
fn is_withdrawn(job: &Job) -> bool {
    job.state == JobState::Cancelled && !is_prevented(job) && failed_dependency(job).is_none()
}

/// Arranges a report for a push's job that is about to be retried. It is stored before the retry, so that no crash loses it, and is due
/// once the retry is decided.
pub(crate) async fn expect_retry<S: Store>(jobs: &Jobs<'_, S>, job: &JobId) -> Result<(), String> {
    let Some(task) = jobs.check_of(job).await?.map(Task::Report) else {
        return Ok(());
    };
    if jobs
        .get(job)
        .await?
        .is_none_or(|job| matches!(job.state, JobState::Completed | JobState::Cancelled))
    {
        return Ok(());
    }
    // Time for this change, and for the retry.
    let delay_ms = i64::try_from((2 * GIVE_UP_AFTER).as_millis()).unwrap_or_default();
    let spec = JobSpec {
        run_after_ms: Some(UnixMillis(id::now().0 + delay_ms)),
        ..task.spec(&jobs.ids.request(id::now()))
    };
    jobs.submit(spec).await.map(drop)
}
