//! The periodic work for repositories. Every node checks its token. The leader also polls, fires
//! schedules, follows the progress of jobs, and retries the reports that were given up.

use std::time::Duration;

use futures_util::future::join_all;
use mvm_push::{ForgeError, Schedules, poll, suspend_tags};
use mvm_queue_core::{Change, Job, JobState, Lookup};
use mvm_text::quoted;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    Jobs, Task,
    health::Subject,
    http::{self, RequestError},
    progress::{LabelSets, Progress},
    rate_limit::{Traffic, paused_until},
    requests, secret,
};
use crate::{
    id,
    repository::{Forge, Repository},
    store::Store,
};

const TICK: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A check counts against the token's rate limit, for each node and repository.
const CHECK_INTERVAL: Duration = Duration::from_mins(10);
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Unless polls are more frequent.
const SCHEDULE_INTERVAL: Duration = Duration::from_mins(1);
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;
const RETRIED_FOR_MS: i64 = 7 * 24 * 3_600_000;

/// Runs until it is dropped. `hosts` returns the labels of each host that this node knows.
pub(crate) async fn monitor<S: Store>(
    jobs: &Jobs<'_, S>,
    repositories: &[Repository],
    hosts: impl Fn() -> LabelSets,
) {
    let follow_jobs = async {
        let mut progress = Progress::new(repositories);
        loop {
            // A task under way may add a problem after its repository was removed.
            jobs.forges.health.retain(repositories);
            if let Err(problem) = progress.update(jobs, &hosts()).await {
                tracing::debug!(problem, "could not follow the jobs of pushes");
            }
            sleep(PROGRESS_INTERVAL).await;
        }
    };
    let mut watchers = Vec::new();
    for repository in repositories {
        watchers.push(watch(jobs, repository));
    }
    tokio::join!(follow_jobs, join_all(watchers));
}

async fn watch<S: Store>(jobs: &Jobs<'_, S>, repository: &Repository) {
    let mut last = LastRun::default();
    loop {
        if let Err(problem) = run_due(jobs, repository, &mut last).await {
            tracing::debug!(problem, repository = %repository.url, "could not check a repository");
        }
        sleep(TICK).await;
    }
}

#[derive(Default)]
struct LastRun {
    check: Option<Instant>,
    checked_token: String,
    is_token_refused: bool,
    poll: Option<Instant>,
    has_suspended_tags: bool,
    firing: Option<Instant>,
    schedules: Schedules,
}

/// An error is the store's, and so no problem of the repository.
async fn run_due<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    last: &mut LastRun,
) -> Result<(), String> {
    let health = &jobs.forges.health;
    let leads = jobs.leads().await;
    let polls = leads && !repository.poll_interval.is_zero();
    if !polls {
        health.set(repository, Subject::Poll, None);
    }
    if !leads {
        health.set(repository, Subject::Schedules, None);
    }
    let polls_tags = polls && repository.uses_tags();
    if leads && !polls_tags && !last.has_suspended_tags {
        last.has_suspended_tags = suspend_tags(jobs, repository).await.is_ok();
    }
    if let Some(task) = health.failed_task(repository)
        && jobs
            .world()
            .get(&task)
            .await?
            .is_none_or(|task| task.state.is_finished())
    {
        health.set_failed_task(repository, None);
    }
    let is_due = |last: Option<Instant>, interval: Duration| {
        last.is_none_or(|last| last.elapsed() >= interval)
    };
    let token = secret("token_file", &repository.token_file).unwrap_or_default();
    let interval = if health.has_problem(repository) {
        RECHECK_INTERVAL
    } else {
        CHECK_INTERVAL
    };
    let must_check = is_due(last.check, interval) || token != last.checked_token;
    // GitLab can ban an address whose Git requests keep failing to authenticate.
    let must_poll = polls && !last.is_token_refused && is_due(last.poll, repository.poll_interval);
    let must_fire =
        leads && !last.is_token_refused && (must_poll || is_due(last.firing, SCHEDULE_INTERVAL));
    if !(must_check || must_poll || must_fire)
        || paused_until(jobs, repository, Traffic::Write, &token)
            .await?
            .is_some()
    {
        return Ok(());
    }
    let record = |subject, action: &str, result: Result<(), ForgeError>| {
        if !matches!(result, Err(ForgeError::Paused(_))) {
            let problem = result
                .err()
                .map(|error| format!("could not {action}: {error}"));
            health.set(repository, subject, problem);
        }
    };
    if must_poll && jobs.world().is_upgraded().await == Ok(true) {
        record(
            Subject::Poll,
            "poll the branches",
            poll(jobs, repository).await,
        );
        // A repository may have no pull requests enabled, so this is no problem of its health.
        if repository.forge == Forge::Gitea
            && jobs.world().has_triggers().await == Ok(true)
            && let Err(problem) = requests::poll(jobs, repository).await
        {
            tracing::debug!(problem, "could not poll the pull requests");
        }
        last.poll = Some(Instant::now());
    }
    if must_fire {
        let fired = last.schedules.fire(jobs, repository).await;
        record(Subject::Schedules, "start the scheduled jobs", fired);
        last.firing = Some(Instant::now());
    }
    if must_check {
        let access = check_access(jobs, repository).await;
        (last.check, last.checked_token) = (Some(Instant::now()), token);
        last.is_token_refused =
            matches!(access, Err(RequestError::Refused { status, .. }) if status == 401);
        let has_access = access.is_ok();
        record(
            Subject::Access,
            "read the repository",
            access.map_err(ForgeError::from),
        );
        if has_access && leads {
            retry_dead_tasks(jobs, repository).await?;
        }
    }
    Ok(())
}

/// Checks the token and the path. Git would not show either: a public repository needs no token,
/// and GitHub serves a renamed one under its old name.
async fn check_access<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
) -> Result<(), RequestError> {
    let url = repository.project_url();
    let mut response =
        http::send(jobs, repository, Traffic::Read, |client| client.get(url)).await?;
    let body = http::read_until(&mut response, |body| body.len() >= DESCRIPTION_BYTES_MAX).await?;
    let project: Value = serde_json::from_slice(&body).unwrap_or_default();
    if let Some(path) = project["path_with_namespace"]
        .as_str()
        .or(project["full_name"].as_str())
    {
        if !path.eq_ignore_ascii_case(&repository.path) {
            return Err(format!(
                "it was renamed to {}; change its url",
                quoted(http::excerpt(path))
            )
            .into());
        }
        jobs.forges
            .health
            .confirm_name(repository, project["id"].as_u64());
    }
    Ok(())
}

/// A token may stay expired for longer than a task is retried.
async fn retry_dead_tasks<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
) -> Result<(), String> {
    let ours = |task: Job| {
        let dead = Task::of(&task.spec)?;
        // A poll finds a branch again, but no pull request. A release must not start days later.
        let is_wanted = dead.push().repository.identity() == repository.url.identity()
            && task.created_at_ms.0 >= id::now().0 - RETRIED_FOR_MS
            && (dead.push().is_request() || dead.into_check().is_some());
        is_wanted.then_some(task.id)
    };
    let dead = jobs.world().find(Lookup::State(JobState::Dead)).await?;
    for job in Vec::from_iter(dead.into_iter().filter_map(ours)) {
        jobs.world()
            .apply(vec![Change::Retry {
                job,
                keep_frames: None,
            }])
            .await?;
    }
    Ok(())
}
