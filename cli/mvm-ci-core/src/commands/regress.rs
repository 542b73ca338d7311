//! `mvm-ci regress`: races schedules for a failure, measures the winner, and saves it.

use std::{fs, time::Instant};

use mvm_clock::derive_seed;
use mvm_lab_core::runner::RunOptions;
use mvm_suite::{
    directories::has_failed,
    regression::{Race, Regression, Series, candidates, runs_needed},
};
use mvm_text::counted;
use mvm_verdict::Verdict;
use mvm_workload_core::{
    record::{RECORD_FILE, Record},
    shrink::Tally,
    spec::Spec,
};
use serde_json::json;

use super::{
    fresh_runs::FreshRuns,
    latest,
    past_run::{Files, Opening, PastRun},
    replay::confirming,
    result::CommandOutcome,
    run,
};
use crate::{
    cli::RegressArgs,
    command_error::{CommandError, CommandResult, ErrorContext as _},
    exit_codes::{INTERRUPTED, UNFIT, UNKNOWN, USAGE},
};

/// The measurement has this many runs even after the time limit.
const RUNS_MIN: u32 = 3;
/// It is planned for about this many failures. Stopping at their count would bias the rate.
const FAILURES_WANTED: u32 = 10;

pub(super) async fn regress(arguments: RegressArgs) -> CommandResult<CommandOutcome> {
    let (past, hint) = open(&arguments)?;
    let record = match past.record() {
        Ok(record) if record.has_failure() => record,
        Err(error) if !has_failed(&past.folder) || past.folder.join(RECORD_FILE).exists() => {
            return Err(error.into());
        }
        _ => return Err(refusal(USAGE, "no workload failed").with_hint(confirming(&past))),
    };
    let test = past.test_path()?.to_string_lossy().into_owned();
    let loaded = past.load_with(&record, true)?;
    loaded.try_client().await?;
    let spec = Spec::new(&loaded.scenario.topology, record.request())?;
    let all = candidates(&record, &past.folder, |faults, rounds| {
        spec.repeat(faults, rounds)
    });
    let (mut record, before) = measure(&arguments, &past, &all).await?;
    let Tally { runs, failed } = before;
    let Some(needed) = runs_needed(before) else {
        let why = format!("it failed {failed} of {runs} times, a rate too low to tell");
        return Err(refusal(UNKNOWN, &why).with_hint(hint));
    };
    let mut text = String::from("\n");
    for fault in &record.faults {
        text += &format!("{:>8.1} s  {fault}\n", fault.at_ms as f64 / 1000.0);
    }
    // The seed only names the file.
    record.seed = derive_seed(record.seed, &jiff::Timestamp::now().to_string());
    record.consistency = spec.settings().map(|it| it.level.to_string());
    let regression = Regression {
        record: Record { test, ..record },
        before,
        is_cold: arguments.run.cold,
        servers: Some(spec.server_count()),
        changed: None,
    };
    let file = regression
        .write()
        .context("could not write the regression test beside the topology")?;
    text += &format!(
        "it failed {failed} of {runs} times, so `mvm-ci test` will run it {needed} times\n\
         regression test: {}\n",
        file.display()
    );
    run::print_text(arguments.json, &text)?;
    Ok(CommandOutcome::new(0)
        .with_folder(&past.folder)
        .with_path("file", &file)
        .with(
            "regression",
            json!({"failed": failed, "runs": runs, "needed": needed}),
        ))
}

/// Prefers the recorded program even with `--test`, whose program may be fixed already. Also
/// returns the hint for a low rate.
fn open(arguments: &RegressArgs) -> CommandResult<(PastRun, &'static str)> {
    let with = |files| {
        let opening = Opening {
            test: arguments.test.as_deref(),
            files,
            trust: arguments.pack.trust,
            json: arguments.json,
            fits: |folder| Record::read(folder).is_ok_and(|run| run.has_failure()),
        };
        PastRun::open(&arguments.folder, &arguments.run, opening)
    };
    let error = match with(Files::Recorded) {
        Ok(past) => return Ok((past, "try a longer --for")),
        Err(error) => error,
    };
    let past = with(Files::Current)?;
    tracing::warn!("{error}; measuring today's files, which must still have the bug");
    Ok((past, "if today's files are fixed, undo that first"))
}

/// Returns the best schedule, and its failures in runs that had no part in choosing it.
async fn measure(
    arguments: &RegressArgs,
    past: &PastRun,
    all: &[Record],
) -> CommandResult<(Record, Tally)> {
    let (began, allowed) = (Instant::now(), arguments.time);
    let options = |command, listener| RunOptions {
        is_candidate: true,
        ..run::options(&arguments.run, [command, past.words()].concat(), listener)
    };
    let mut fresh = FreshRuns::new(&options, arguments.json, arguments.jobs.get())?;
    let mut batch = async |purpose: &str, at: usize, tally: &mut Tally| {
        let faults = counted(all[at].faults.len(), "fault", "faults");
        let name = format!("{purpose} schedule {} ({faults})", at + 1);
        let mut series = Series::new(&all[at], u32::MAX);
        let reports = fresh
            .batch(&name, &past.load_with(&all[at], true)?, &mut series)
            .await?;
        for report in &reports {
            fs::write(report.folder.join(latest::CANDIDATE), "")?;
            if report.verdict() == Verdict::Unfit {
                return Err(refusal(UNFIT, &report.conclusion.to_string()));
            }
        }
        // A run without a verdict, or without its faults, counts as a miss.
        tally.runs += reports.len() as u32;
        tally.failed += series.tally().failed;
        match fresh.is_interrupted {
            true => Err(refusal(INTERRUPTED, "a signal stopped the measurement")),
            false => Ok(()),
        }
    };
    let (mut race, mut measured) = (Race(vec![Tally::default(); all.len()]), Tally::default());
    let winner = loop {
        if let Some(winner) = race.winner(began.elapsed() >= allowed / 3) {
            break winner;
        } else if began.elapsed() >= allowed {
            let runs = race.0.iter().map(|it| it.runs).sum();
            return Ok((all[0].clone(), Tally { runs, failed: 0 }));
        }
        let at = race.favourite();
        batch("trying", at, &mut race.0[at]).await?;
    };
    let planned = FAILURES_WANTED * (race.0[winner].runs + 2) / (race.0[winner].failed + 1);
    while measured.runs < RUNS_MIN || measured.runs < planned && began.elapsed() < allowed {
        batch("measuring", winner, &mut measured).await?;
    }
    Ok((all[winner].clone(), measured))
}

fn refusal(exit_code: u8, why: &str) -> CommandError {
    CommandError::new(
        exit_code,
        anyhow::anyhow!("could not make a regression test: {why}"),
    )
}
