//! `GET /jobs/{id}`: a job, with the output and artifacts of one attempt.

use std::sync::Arc;

use axum::{
    extract::{RawQuery, State},
    http::header,
    response::{IntoResponse, Response},
};
use maud::{Html, html};
use mvm_queue_core::{Attempt, AttemptOutcome, FLOW_KIND, JobId, JobState, RawJob, WaitsFor};

use super::{
    actions, files,
    layout::{Viewer, fact, or_note, table},
    log, nodes, pushes, replica,
    state::{self, Phase},
    summary::{self, Summary},
    terminal::Terminal,
    text,
};
use crate::{
    TASK_KIND,
    auth::Scope,
    forge::{self, PushJobs},
    http::{
        App,
        problem::Problem,
        redact,
        store_calls::{NamedJob, number},
    },
    store::Store,
};

/// The table has this many attempts on each side of the selected one. A workflow may have
/// thousands.
const NEIGHBOURS: i64 = 10;
const LAST_LINE_CHARS_SHOWN: usize = 1_000;
/// A longer command starts folded.
const COMMAND_LINES_UNFOLDED: usize = 8;

pub(super) async fn page<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(id): NamedJob,
    RawQuery(query): RawQuery,
) -> Response {
    render(&app, &viewer, &id, query.as_deref())
        .await
        .unwrap_or_else(|problem| viewer.error(problem))
}

/// `GET /jobs/{id}/log`: all lines of the log, without colours.
pub(super) async fn plain_log<S: Store>(
    State(app): State<Arc<App<S>>>,
    NamedJob(id): NamedJob,
    RawQuery(query): RawQuery,
) -> Result<Response, Problem> {
    let job = replica::job(&app, &id).await?;
    let asked = text::parameter(query.as_deref(), "attempt");
    let output = match select(&app, &job, &asked).await?.1 {
        Some(attempt) => replica::output(&app, &id, &attempt).await?,
        None => Terminal::default(),
    };
    let headers = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, output.text().to_owned()).into_response())
}

async fn render<S: Store>(
    app: &App<S>,
    viewer: &Viewer,
    id: &JobId,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let job = replica::job(app, id).await?;
    let summary = Summary::of(&job);
    let (attempts, selected) = select(app, &job, &text::parameter(query, "attempt")).await?;
    let selected = selected.as_ref();
    let ended = selected.filter(|attempt| attempt.outcome.is_some());
    let from = match &*text::parameter(query, "from") {
        "" => None,
        line => Some(number("from", line)?),
    };
    // The script sends the version that it shows, so that a log is read only if it has grown, or
    // has the reason of a loss.
    let is_needed = |attempt: &&Attempt| {
        log::version(attempt) != text::parameter(query, "output")
            || attempt.outcome == Some(AttemptOutcome::Lost)
    };
    let output = match selected.filter(is_needed) {
        Some(attempt) => replica::output(app, id, attempt).await?,
        None => Terminal::default(),
    };
    let artifacts = match ended.filter(|_| summary.has_artifacts) {
        Some(attempt) => or_note(files::list(app, id, attempt, summary.report.as_deref()).await),
        None => Html::default(),
    };
    let push = mvm_push::push_of(&app.jobs().local(), id)
        .await
        .map_err(Problem::broken)?;
    let needs = replica::dependencies(app, &job).await?;
    let turns = mvm_push::awaited_turns(&app.jobs().local(), &(*job).clone().into())
        .await
        .map_err(Problem::broken)?;
    let status = app.store.status().await;
    let phase = Phase::of(&job);
    let content = html! {
        div #job data-live data-poll-ms=[poll_ms(&job, push.as_ref())] {
            (nodes::outage(&status))
            div.row {
                h1 { (summary.name) }
                (phase)
                @if viewer.may(Scope::Submit) { (actions::buttons(&job, push.is_some())) }
            }
            div {
                (failure(&job, &needs, selected, &output))
                @if let Some(progress) = progress(&job, &needs) { p #progress .note { (progress) } }
                @if job.state == JobState::Pending && !turns.is_empty() {
                    p #turns .note.row { "Ahead of it at its target:" (pushes::chips(&turns)) }
                }
                @if let Some(push) = &push { (newer_run(id, &summary, push)) }
            }
            div.card {
                @if let Some(push) = &push {
                    (pushes::row(&app.host.repositories.get(), push, Some(id)))
                }
                dl.facts {
                    @if push.is_none() { (origin(&job, &summary)) }
                    @if push.is_some() {
                        (fact("Started by", mvm_push::started_by(&(*job).clone().into()).unwrap_or_default()))
                    }
                    (facts(&job, &summary, &needs, selected))
                }
            }
            @if attempts.len() > 1 { (attempt_table(&attempts, selected)) }
            (artifacts)
        }
        div #details data-live { (definition(&job)) }
        (log::section(id, selected, &output, from))
    };
    let title = format!("{}: {}", summary.name, phase.as_str().replace('_', " "));
    Ok(viewer.page(&title, content))
}

fn poll_ms(job: &RawJob, push: Option<&PushJobs>) -> Option<u32> {
    if !job.state.is_finished() {
        return Some(1_000);
    }
    let mut siblings = push?.jobs.iter();
    siblings
        .any(|job| !job.state.is_finished())
        .then_some(3_000)
}

/// Returns the attempts for the table, and the one that was asked for, by default the latest.
async fn select<S: Store>(
    app: &App<S>,
    job: &RawJob,
    asked: &str,
) -> Result<(Vec<Attempt>, Option<Attempt>), Problem> {
    let token = match asked {
        "" => job.token.0,
        asked => number("attempt", asked)?,
    };
    let mut attempts = replica::attempts(app, &job.id, token.saturating_sub(NEIGHBOURS)).await?;
    attempts.retain(|attempt| attempt.token.0 <= token.saturating_add(NEIGHBOURS));
    let selected = attempts
        .iter()
        .find(|attempt| attempt.token.0 == token)
        .cloned();
    if selected.is_none() && !asked.is_empty() {
        return Err(Problem::not_found(format!(
            "job {} has no attempt {token}",
            job.id
        )));
    }
    Ok((attempts, selected))
}

fn newer_run(id: &JobId, summary: &Summary, push: &PushJobs) -> Html {
    let current = push
        .jobs
        .iter()
        .find(|job| pushes::name(job) == summary.name);
    html! {
        @if let Some(newer) = current.filter(|job| job.id != *id) {
            p #newer .note.row {
                "This job was run again:" (state::chip(newer, &summary.name, false))
            }
        }
    }
}

fn failure(job: &RawJob, needs: &[RawJob], attempt: Option<&Attempt>, output: &Terminal) -> Html {
    if let Some(need) = needs
        .iter()
        .find(|need| forge::failed_dependency(job) == Some(&need.id))
    {
        return html! {
            p #reason .note {
                "Not started, because "
                a href=(text::job_href(&need.id)) { (Summary::of(need).name) } " did not pass."
            }
        };
    }
    if matches!(Phase::of(job), Phase::Manual | Phase::Unchanged) {
        return html! { p #reason .note { (job.error.as_deref().unwrap_or_default()) } };
    }
    let is_latest = attempt.is_none_or(|attempt| attempt.token == job.token);
    let of_job = job
        .error
        .as_deref()
        .filter(|_| is_latest && (job.state.is_finished() || mvm_push::is_unknown(job)));
    let outcome = attempt.and_then(|attempt| attempt.outcome);
    let reason = of_job
        .or(attempt.and_then(|attempt| attempt.error.as_deref()))
        .or(match outcome {
            Some(AttemptOutcome::Lost) => Some("the attempt was lost"),
            Some(AttemptOutcome::TimedOut) => Some("the attempt exceeded its time limit"),
            Some(
                AttemptOutcome::Succeeded | AttemptOutcome::Failed | AttemptOutcome::Cancelled,
            )
            | None => None,
        });
    // A worker can report the reason of a loss only in the output.
    let last_line = output
        .last_line()
        .filter(|_| outcome == Some(AttemptOutcome::Lost));
    html! {
        @if let Some(reason) = reason {
            div #reason .alert {
                strong { (reason) }
                @if let Some(line) = last_line { div { "Last output: " code { (text::cut(line, LAST_LINE_CHARS_SHOWN)) } } }
            }
        }
    }
}

fn progress(job: &RawJob, needs: &[RawJob]) -> Option<String> {
    if job.state.is_held() && mvm_push::is_unknown(job) {
        return Some(
            "It holds its target until its time limit. Release it once it has stopped.".into(),
        );
    }
    if Phase::of(job) == Phase::Held {
        let reason = job.paused.as_ref()?;
        return Some(format!("Held: {reason}. Release it to deploy anyway."));
    }
    if job.state.is_held() && job.cancel_requested {
        return Some("Waiting for the worker to stop the job.".into());
    }
    if job.state == JobState::Claimed {
        return Some("A worker is preparing the job.".into());
    }
    let labels = text::words(&job.spec.labels);
    Some(match job.waits_for? {
        WaitsFor::Dependencies => format!("Waiting for {}.", awaited(job, needs)),
        WaitsFor::RunAfter => format!("Waiting until {}.", text::date(job.run_after_ms?.0)),
        WaitsFor::Message => "Waiting for a message.".into(),
        WaitsFor::Paused => "Paused.".into(),
        WaitsFor::Backoff => "Waiting before the next attempt.".into(),
        WaitsFor::Concurrency => "Waiting for a job that must not run at the same time.".into(),
        WaitsFor::Worker if labels.is_empty() => "Waiting for a free worker.".into(),
        WaitsFor::Worker => format!("Waiting for a free worker that has {labels}."),
    })
}

fn awaited(job: &RawJob, needs: &[RawJob]) -> String {
    let open = needs.iter().filter(|need| !need.state.is_finished());
    let (gates, jobs): (Vec<_>, Vec<_>) = open.partition(|need| is_gate(job, need));
    let names = Vec::from_iter(jobs.iter().map(|need| Summary::of(need).name));
    match (names.is_empty(), gates.is_empty()) {
        (false, _) => names.join(", "),
        (true, false) => "the deployments of earlier pushes".into(),
        (true, true) => "the jobs that it needs".into(),
    }
}

/// A deployment depends on a task that keeps it behind earlier ones.
fn is_gate(job: &RawJob, need: &RawJob) -> bool {
    need.spec.kind == TASK_KIND && job.spec.kind != TASK_KIND
}

/// The facts that take the place of a push.
fn origin(job: &RawJob, summary: &Summary) -> Html {
    html! {
        (fact("Repository", summary.repository_link()))
        (fact("Branch", summary.branch_link()))
        (fact("Commit", summary.commit_link()))
        (fact("Kind", &job.spec.kind))
        (fact("Schedule", job.schedule.as_deref().unwrap_or_default()))
        (fact("Created", text::ago(job.created_at_ms)))
    }
}

fn facts(job: &RawJob, summary: &Summary, needs: &[RawJob], attempt: Option<&Attempt>) -> Html {
    let needs = html! {
        @for need in needs.iter().filter(|need| !is_gate(job, need)) {
            (state::chip(need, &Summary::of(need).name, false)) " "
        }
    };
    html! {
        @if let Some(attempt) = attempt {
            (fact("Duration", duration(attempt)))
            (fact("Worker", &attempt.worker))
        }
        @if !Phase::of(job).is_placeholder() { (fact("Image", &summary.image)) }
        (fact("Labels", text::words(&job.spec.labels)))
        (fact("Needs", needs))
        (fact("ID", html! { a href={ "/api/v1/jobs/" (job.id) } { code { (job.id) } } }))
        @if job.spec.kind == FLOW_KIND {
            (fact("Workflow", html! { a href={ "/workflows/" (job.id) } { "Journal and log" } }))
        }
    }
}

fn duration(attempt: &Attempt) -> Html {
    let claimed = attempt.claimed_at_ms;
    html! {
        (text::run_time(attempt))
        @if let Some(started) = attempt.started_at_ms.filter(|started| *started > claimed) {
            span.muted { " (" (text::between(claimed, started)) " to prepare)" }
        }
    }
}

fn attempt_table(attempts: &[Attempt], selected: Option<&Attempt>) -> Html {
    let rows = html! {
        @for attempt in attempts {
            tr.selected[selected.is_some_and(|selected| selected.token == attempt.token)] {
                td { a href={ "?attempt=" (attempt.token) } { "Attempt " (attempt.token) } }
                td { (state::of_attempt(attempt)) }
                td { (attempt.worker) }
                td { (text::run_time(attempt)) }
                td.wrap { (attempt.error.as_deref().unwrap_or_default()) }
            }
        }
    };
    table(&["Attempt", "Result", "Worker", "Duration", "Reason"], rows)
}

fn definition(job: &RawJob) -> Html {
    // A job that was refused or skipped, or waits for its start, has only a placeholder.
    let command = summary::command(job).filter(|_| !Phase::of(job).is_placeholder());
    html! {
        @if let Some(command) = command {
            details #command open[command.lines().count() <= COMMAND_LINES_UNFOLDED] {
                summary { "Command" }
                pre.note { (command) }
            }
        }
        details #json {
            summary { "Definition" @if job.result.is_some() { " and result" } " as JSON" }
            pre.note { (redact::shown(&job.spec).payload.text()) }
            @if let Some(result) = &job.result { pre.note { (result.text()) } }
        }
    }
}
