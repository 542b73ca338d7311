//! `mvm-ci replay`: repeats a deterministic run exactly, or the run of a workload with the faults
//! that it saved.

use mvm_lab_core::{
    event::{Event, Listener},
    report,
    simulation::{OriginalRun, Plan},
};
use mvm_suite::{
    failure::FailureSignature,
    regression::{Series, reseedable},
};
use mvm_verdict::Verdict;
use mvm_workload_core::record::Record;

use super::{
    deterministic::DeterministicError,
    fresh_runs::FreshRuns,
    past_run::{Files, Opening, PastRun},
    result::CommandOutcome,
    run,
};
use crate::{cli::ReplayRunArgs, command_error::CommandResult};

/// Returns the advice on how to confirm a fix.
pub(super) fn confirming(past: &PastRun) -> &'static str {
    match past.record().is_ok_and(|run| run.has_failure()) {
        true => "`mvm-ci regress` measures how many runs confirm a fix",
        false => "a script is its own regression test: repeat it with `mvm-ci test DIR --repeat N`",
    }
}

pub(super) async fn replay(arguments: ReplayRunArgs) -> CommandResult<CommandOutcome> {
    let opening = Opening {
        test: arguments.test.as_deref(),
        files: if arguments.recorded {
            Files::Recorded
        } else {
            Files::Current
        },
        trust: arguments.pack.trust,
        json: arguments.json,
        fits: |_| true,
    };
    let past = PastRun::open(&arguments.folder, &arguments.run, opening)?;
    let folder = &past.folder;
    if let Some(times) = arguments.repeat {
        return repeat(&arguments, &past, times.get()).await;
    }
    let listener = if arguments.json {
        report::json_lines(std::io::stdout())
    } else {
        report::terminal(std::io::stdout(), run::colours(), run::live())
    };
    let mut command = vec!["replay".to_owned(), folder.to_string_lossy().into_owned()];
    command.extend(past.words());
    let options = run::options(&arguments.run, command, listener);
    let report = if let Some(original) = OriginalRun::read(folder)? {
        let root = past.root(&original, None)?;
        let plan = Plan {
            original: Some(original),
            until: arguments.until,
            ..Plan::default()
        };
        root.run(options, plan).await?
    } else {
        if arguments.until.is_some() && folder.is_dir() {
            return Err(DeterministicError::NotDeterministic.into());
        }
        let record = past.record()?;
        past.load(&record)?.try_client().await?;
        past.run(&record, options).await?
    };
    if let Ok(original) = Record::read(folder) {
        original.pass_property_to(&report.folder)?;
    }
    let has_ended = arguments.until.is_none()
        && !matches!(report.verdict(), Verdict::Interrupted | Verdict::Unfit);
    let failure = FailureSignature::read(folder).filter(|_| has_ended);
    let recurred = failure.as_ref().map(|failure| failure.matches(&report));
    if let Some(failure) = failure {
        run::print_text(arguments.json, &format!("{}\n", failure.describe(&report)))?;
    }
    if recurred == Some(false) {
        run::print_text(arguments.json, &format!("{}\n", confirming(&past)))?;
    }
    run::print_folder(arguments.json, &report)?;
    Ok(CommandOutcome::of_run(&report)
        .with_path("original", folder)
        .with("recurred", recurred))
}

/// Runs the faults of a run on fresh seeds.
async fn repeat(
    arguments: &ReplayRunArgs,
    past: &PastRun,
    times: u32,
) -> CommandResult<CommandOutcome> {
    let record = reseedable(&past.record()?);
    let test = past.load_with(&record, true)?;
    test.try_client().await?;
    let options = |command, listener| {
        run::options(&arguments.run, [command, past.words()].concat(), listener)
    };
    let fresh = FreshRuns::new(&options, arguments.json, 1)?;
    let mut series = Series::new(&record, times);
    // The script around the workload may have failed instead.
    series.failure = FailureSignature::read(&past.folder).unwrap_or(series.failure);
    let report = fresh.complete("replay", &test, series).await?;
    let recurred = report.attachments["regression"]["failed"] != 0;
    if !recurred {
        run::print_text(arguments.json, &format!("{}\n", confirming(past)))?;
    }
    Ok(CommandOutcome::of_run(&report)
        .with_path("original", &past.folder)
        .with("recurred", recurred))
}

/// Returns a listener that prints only warnings, which say why a replay is not exact.
pub(super) fn print_warnings(json: bool) -> Listener {
    Box::new(move |timed| {
        if let Event::Warning { text } = &timed.event {
            // The command's next line reports an error of the output.
            let _ = run::print_text(json, &format!("warning: {text}\n"));
        }
    })
}
