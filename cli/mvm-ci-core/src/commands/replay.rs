//! `mvm-ci replay`: repeats a deterministic run exactly, or the run of a workload with the faults
//! that it saved.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use mvm_lab_core::{
    event::{Event, Listener},
    report,
    runner::{self, Report, RunOptions},
    seed::Seed,
    simulation::{OriginalRun, Plan},
};
use mvm_text::quoted;
use mvm_topology::Selection;
use mvm_verdict::Verdict;
use mvm_workload_core::{
    record::{Record, RecordError},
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
        let root = RunRoot::load(&original, folder, path, None)?;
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
        let record = read(folder, path)?;
        load(&record)?.try_client().await?;
        replay_workload(&record, options).await?
    };
    if let Ok(original) = Record::read(folder)
        && let Some(property) = &original.property
        && report.verdict() != Verdict::Interrupted
    {
        original.pass_property_to(&report.folder)?;
        run::print_text(arguments.json, &reproduction(property, &report))?;
    }
    run::print_folder(arguments.json, &report)?;
    Ok(ExitCode::from(report.verdict().exit_code()))
}

/// Returns a line that says whether a replay violated the property `name` again.
fn reproduction(name: &str, report: &Report) -> String {
    let properties = &report.properties;
    let is_violated = properties
        .iter()
        .any(|property| property.name == name && property.violation().is_some());
    let name = quoted(name);
    if is_violated {
        return format!("reproduced: the property {name} was violated again\n");
    }
    let instead = match properties.first_violated() {
        Some(other) => format!(", but {} was", quoted(&other.name)),
        None if report.verdict() == Verdict::Failed => ", and this is another failure".to_owned(),
        None => String::new(),
    };
    format!("not reproduced: the property {name} was not violated{instead}\n")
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
        dequeues: record.dequeues,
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

/// The test and the seed of a deterministic run, from which its replays and branches start.
pub(super) struct RunRoot {
    test: Test,
    recipe: RunRecipe,
    seed: Seed,
}

impl RunRoot {
    /// Loads the test of the run in `folder`. `path` and `clients` override the recorded ones.
    pub(super) fn load(
        original: &OriginalRun,
        folder: &Path,
        path: Option<&Path>,
        clients: Option<u16>,
    ) -> CommandResult<RunRoot> {
        let mut recipe = RunRecipe::read(original, folder)?;
        recipe.clients = clients.or(recipe.clients);
        Ok(RunRoot {
            test: recipe.load(folder, path)?,
            recipe,
            seed: original.seed(),
        })
    }

    pub(super) async fn run(&self, mut options: RunOptions, plan: Plan) -> CommandResult<Report> {
        // A replay comes before any branch.
        if plan.original.is_some() {
            self.test.try_client().await?;
        }
        self.recipe.apply(&mut options)?;
        options.seed = Some(self.seed);
        deterministic::run(&self.test, options, plan).await
    }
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

/// Runs the workload in `record` on the host's clock.
pub(super) async fn replay_workload(
    record: &Record,
    mut options: RunOptions,
) -> CommandResult<Report> {
    options.seed = Some(Seed(record.seed));
    Ok(runner::run(&load(record)?.scenario, options).await?)
}
