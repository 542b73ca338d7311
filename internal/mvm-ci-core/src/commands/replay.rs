//! `mvm-ci replay`: repeats a deterministic run exactly, or the run of a workload with the faults
//! that it saved.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use mvm_lab_core::{
    report,
    runner::{self, Report, RunOptions},
    seed::Seed,
    simulation::{OriginalRun, Plan},
    verdict::Verdict,
};
use mvm_text::quoted;
use mvm_topology::Selection;
use mvm_workload_core::{
    record::{self, Record, RecordError},
    spec::{Request, Source},
};

use super::{
    deterministic::{self, DeterministicError, RunRecipe},
    latest, run,
    workload::Test,
};
use crate::{
    cli::ReplayRunArgs,
    command_error::{CommandError, CommandResult},
    exit_codes::USAGE,
};

/// A run cannot be repeated without its test.
#[derive(Debug, thiserror::Error)]
#[error("could not find the test of the run at {}", quoted(.path.display()))]
pub(super) struct NoTest {
    path: PathBuf,
}

impl From<NoTest> for CommandError {
    fn from(error: NoTest) -> Self {
        Self::new(USAGE, error).with_hint("--test DIR sets the path of the test on this host")
    }
}

pub(super) async fn replay(mut arguments: ReplayRunArgs) -> CommandResult<ExitCode> {
    arguments.folder =
        latest::run_folder(&arguments.folder, &arguments.run, arguments.json, |_| true)?;
    let (folder, path) = (&arguments.folder, arguments.test.as_deref());
    let listener = if arguments.json {
        report::json_lines(std::io::stdout())
    } else {
        report::terminal(std::io::stdout(), run::colours(), run::live())
    };
    let mut command = vec!["replay".to_owned(), folder.to_string_lossy().into_owned()];
    if let Some(path) = path {
        command.extend(["--test".to_owned(), path.to_string_lossy().into_owned()]);
    }
    let options = run::options(&arguments.run, command, listener);
    let report = if let Some(original) = OriginalRun::read(folder)? {
        replay_exactly(original, folder, path, options, arguments.until).await?
    } else {
        if arguments.until.is_some() && folder.is_dir() {
            return Err(DeterministicError::NotDeterministic.into());
        }
        let record = read(folder, path)?;
        load(&record)?.try_client().await?;
        replay_workload(&record, options, None).await?
    };
    if let Ok(original) = Record::read(folder)
        && let Some(property) = &original.property
        && report.verdict != Verdict::Interrupted
    {
        original.pass_property_to(&report.folder)?;
        run::print_text(arguments.json, &reproduction(property, &report)?)?;
    }
    run::print_folder(arguments.json, &report)?;
    Ok(ExitCode::from(report.verdict.exit_code()))
}

/// Returns a line that says whether a replay violated the property `name` again.
fn reproduction(name: &str, report: &Report) -> Result<String, RecordError> {
    let properties = record::read_properties(&report.folder)?;
    let is_violated = properties
        .iter()
        .any(|property| property.name == name && property.violation().is_some());
    let name = quoted(name);
    if is_violated {
        return Ok(format!(
            "reproduced: the property {name} was violated again\n"
        ));
    }
    let instead = match properties.first_violated() {
        Some(other) => format!(", but {} was", quoted(&other.name)),
        None if report.verdict == Verdict::Failed => ", and this is another failure".to_owned(),
        None => String::new(),
    };
    Ok(format!(
        "not reproduced: the property {name} was not violated{instead}\n"
    ))
}

/// Reads a run's workload record. `test` overrides the recorded path of the test.
pub(super) fn read(folder: &Path, test: Option<&Path>) -> Result<Record, RecordError> {
    let mut record = Record::read(folder)?;
    if let Some(test) = test {
        record.test = test.to_string_lossy().into_owned();
    }
    Ok(record)
}

/// Loads the test of a run, with the faults and clients of that run.
pub(super) fn load(record: &Record) -> CommandResult<Test> {
    let path = PathBuf::from(&record.test);
    check_test(&path, &record.selection)?;
    let request = Request {
        selection: Selection {
            kind: Some(record.kind),
            ..record.selection.clone()
        },
        kind: Some(record.kind),
        time: Some(Duration::from_millis(record.time_ms)),
        clients: Some(record.clients),
        turn: record.turn,
        // Another failure must not end the faults before the property is violated.
        keep_going: record.keep_going || record.property.is_some(),
        until_property: record.property.clone(),
        source: Source::Replay {
            faults: record.faults.clone(),
            leader_change: record.leader_change,
        },
        ..Request::default()
    };
    Test::load(&path, request, true, &record.digests)
}

/// Checks that the test exists on this host.
pub(super) fn check_test(path: &Path, selection: &Selection) -> Result<(), NoTest> {
    if mvm_script::topology_file(path).exists() || !selection.files.is_empty() {
        Ok(())
    } else {
        Err(NoTest {
            path: path.to_owned(),
        })
    }
}

/// Repeats the deterministic run in `folder`, and compares the two.
pub(super) async fn replay_exactly(
    original: OriginalRun,
    folder: &Path,
    path: Option<&Path>,
    mut options: RunOptions,
    until: Option<Duration>,
) -> CommandResult<Report> {
    let recipe = RunRecipe::read(&original, folder)?;
    let test = recipe.load(folder, path)?;
    test.try_client().await?;
    recipe.apply(&mut options)?;
    options.seed = Some(original.seed());
    let plan = Plan {
        original: Some(original),
        until,
        ..Plan::default()
    };
    deterministic::run(&test, options, plan).await
}

/// Runs the workload in `record`, deterministically if `recipe` is given.
pub(super) async fn replay_workload(
    record: &Record,
    mut options: RunOptions,
    recipe: Option<&RunRecipe>,
) -> CommandResult<Report> {
    options.seed = Some(Seed(record.seed));
    let test = load(record)?;
    let Some(recipe) = recipe else {
        return Ok(runner::run(&test.scenario, options).await?);
    };
    recipe.apply(&mut options)?;
    deterministic::run(&test, options, Plan::default()).await
}
