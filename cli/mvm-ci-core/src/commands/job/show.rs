//! `mvm-ci job show`.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use mvm_client::{Client, Consistency, JobView};
use mvm_queue_core::{Attempt, AttemptOutcome, JobId, OUTCOME_UNKNOWN, WaitsFor, is_deployment};
use serde_json::json;

use crate::{
    command_error::CommandResult,
    commands::{
        output::{self, Cell, CellStyle},
        work,
    },
};

pub(super) async fn show(client: &Client, id: &JobId, json: bool) -> CommandResult<ExitCode> {
    let job = client.job(id, Consistency::Linearizable).await?;
    let attempts = client.attempts(id).await?;
    let mut output = io::stdout().lock();
    if json {
        output::json_line(&mut output, &json!({ "job": job, "attempts": attempts }))?;
    } else {
        output::table(&mut output, &facts(&job))?;
        print_attempts(&mut output, &attempts)?;
        let is_unknown = job.error.iter().any(|it| it.starts_with(OUTCOME_UNKNOWN));
        if is_deployment(&job.spec)
            && !job.state.is_finished()
            && (is_unknown || job.paused.is_some())
        {
            output::print_notice(&format!("to end the hold, use `mvm-ci job release {id}`"))?;
        }
        // The queue stores no reason for a loss.
        let lost = attempts
            .iter()
            .rfind(|attempt| attempt.outcome == Some(AttemptOutcome::Lost));
        if let Some(lost) = lost.filter(|_| job.spec.kind == mvm_job_core::KIND) {
            output::print_notice(&format!(
                "for the cause of a lost attempt, see `mvm-ci job logs {id} --attempt {}`",
                lost.token
            ))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn facts(job: &JobView) -> Vec<Vec<Cell>> {
    let by = job.claimed_by.as_ref().map(|worker| match job.claimed_on {
        Some(node) => format!("{worker} (node {node})"),
        None => worker.clone(),
    });
    let pause = match is_deployment(&job.spec) {
        true => "held",
        false => "paused",
    };
    let facts = [
        (
            "waits for",
            job.waits_for
                .filter(|what| *what != WaitsFor::Paused)
                .map(|what| what.as_str().replace('_', " ")),
        ),
        ("wakes", job.wakes_at_ms.map(output::time)),
        (
            "submitted",
            Some(format!(
                "{} on node {}",
                output::time(job.created_at_ms),
                job.submitted_on
            )),
        ),
        ("schedule", job.schedule.clone()),
        ("worker", by),
        ("ended", job.finished_at_ms.map(output::time)),
        (pause, job.paused.clone().map(reason)),
        ("stop requested", job.cancel_requested.then(|| "yes".into())),
        ("error", job.error.clone()),
        ("result", job.result.as_ref().map(ToString::to_string)),
    ];
    let mut rows = vec![
        vec![Cell::plain("id"), Cell::plain(&*job.id.0)],
        vec![Cell::plain("state"), Cell::state(job.state)],
    ];
    let fields = facts
        .into_iter()
        .filter_map(|(name, fact)| Some((name, fact?)));
    let fields = work::facts(&job.spec).into_iter().chain(fields);
    rows.extend(fields.map(|(name, fact)| vec![Cell::plain(name), Cell::plain(fact)]));
    rows
}

fn reason(paused: String) -> String {
    if paused.is_empty() {
        "yes".into()
    } else {
        paused
    }
}

fn print_attempts(output: &mut impl Write, attempts: &[Attempt]) -> io::Result<()> {
    if attempts.is_empty() {
        return Ok(());
    }
    writeln!(output)?;
    let titles = [
        "ATTEMPT", "OUTCOME", "WORKER", "NODE", "CLAIMED", "TOOK", "OUTPUT", "ERROR",
    ];
    let mut rows = vec![titles.map(Cell::plain).to_vec()];
    rows.extend(attempts.iter().map(row));
    output::table(output, &rows)
}

fn row(attempt: &Attempt) -> Vec<Cell> {
    use mvm_queue_core::AttemptOutcome as Outcome;
    let (outcome, style) = match attempt.outcome {
        None => ("running", CellStyle::Active),
        Some(outcome) => (
            outcome.as_str(),
            match outcome {
                Outcome::Succeeded => CellStyle::Good,
                Outcome::Failed | Outcome::TimedOut => CellStyle::Bad,
                Outcome::Lost | Outcome::Cancelled => CellStyle::Warning,
            },
        ),
    };
    let took = attempt.started_at_ms.zip(attempt.ended_at_ms);
    let took = took.map_or_else(String::new, |(started, ended)| {
        format!("{} ms", ended.0.saturating_sub(started.0))
    });
    let dropped = match attempt.log_dropped_bytes {
        0 => String::new(),
        bytes => format!(", {bytes} not kept"),
    };
    vec![
        Cell::plain(attempt.token.to_string()),
        Cell::new(outcome, style),
        Cell::plain(&*attempt.worker),
        Cell::plain(attempt.node.to_string()),
        Cell::plain(output::time(attempt.claimed_at_ms)),
        Cell::plain(took),
        Cell::plain(format!("{} bytes{dropped}", attempt.log_bytes)),
        Cell::plain(attempt.error.as_deref().unwrap_or_default()),
    ]
}
