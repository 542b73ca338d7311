//! `mvm-ci debug`: loads a deterministic run, and replays it for each move of the prompt.

use std::{
    io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use futures_util::FutureExt as _;
use mvm_lab_core::{
    interrupts::Interrupts,
    runner::{self, Report, RunError, RunOptions},
    scenario::Failure,
    simulation::{OriginalRun, Plan, RECORD, SavedStates},
};
use mvm_script::{Debugger, ScriptError};
use mvm_text::quoted;
use mvm_verdict::Code;
use rustix::stdio::dup2_stdout;

use super::{
    past_run::{Files, Opening, PastRun, RunRoot},
    result::CommandOutcome,
    run,
};
use crate::{
    cli::{AcceleratorArg, DebugArgs, RunArgs},
    command_error::{CommandError, CommandResult, exit_code},
    exit_codes::UNFIT,
};

/// States are spread over the whole run, so a move executes at most this fraction of it again.
const STATES_PER_RUN: u32 = 40;
/// Executing a shorter time costs less than the rest of a move.
const SAVE_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The interval for a run that was killed, and so has no recorded length.
const SAVE_INTERVAL_DEFAULT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum DebugError {
    #[error("could not debug {}: it is not a run directory", quoted(.0.display()))]
    NoRun(PathBuf),
    #[error(
        "could not debug {}: the run was not deterministic; run the test with --deterministic",
        quoted(.0.display())
    )]
    NotDeterministic(PathBuf),
}

exit_code!(USAGE for DebugError);

pub(super) async fn debug(arguments: DebugArgs) -> CommandResult<CommandOutcome> {
    let lab = RunArgs {
        cold: false,
        capture: false,
        accelerator: AcceleratorArg::Auto,
        kernel: arguments.kernel,
        display: None,
        runs: arguments.runs,
    };
    let is_deterministic = |folder: &Path| folder.join(RECORD).exists();
    let opening = Opening {
        test: arguments.test.as_deref(),
        files: Files::Kept,
        trust: arguments.pack.trust,
        json: arguments.json,
        fits: is_deterministic,
    };
    let past = PastRun::open(&arguments.folder, &lab, opening)?;
    let folder = past.folder.clone();
    let original = read(&folder)?;
    let replays = &Replays {
        root: past.root(&original, None)?,
        original,
        kernel: lab.kernel,
        states: SavedStates::new(),
    };
    let replayer = move |options: RunOptions, until: Option<Duration>| {
        replays.run(options, until).map(failure_of).boxed_local()
    };
    let debugger = Debugger::new(&replayer, run::colours()).map_err(ScriptError::from)?;
    let mut interrupts = Interrupts::listen().map_err(RunError::Signals)?;
    let interrupted = pin!(interrupts.next().map(runner::interrupted));
    // The prompt inherits standard output, which `--json` reserves for the result.
    let stdout = io::stdout().as_fd().try_clone_to_owned()?;
    if arguments.json {
        dup2_stdout(io::stderr()).map_err(io::Error::from)?;
    }
    let outcome = debugger.run(&folder, interrupted).await;
    dup2_stdout(stdout).map_err(io::Error::from)?;
    outcome.map_err(|failure| {
        CommandError::new(failure.conclusion().verdict().exit_code(), failure)
    })?;
    Ok(CommandOutcome::new(0).with_folder(&folder))
}

fn read(folder: &Path) -> CommandResult<OriginalRun> {
    if !folder.join("events.jsonl").is_file() {
        return Err(DebugError::NoRun(folder.to_owned()).into());
    }
    let original = OriginalRun::read(folder)?;
    Ok(original.ok_or_else(|| DebugError::NotDeterministic(folder.to_owned()))?)
}

/// The inputs and saved states that all replays of one prompt share.
struct Replays {
    root: RunRoot,
    original: OriginalRun,
    kernel: Option<PathBuf>,
    states: SavedStates,
}

impl Replays {
    async fn run(&self, mut options: RunOptions, until: Option<Duration>) -> CommandResult<Report> {
        options.environment.kernel.clone_from(&self.kernel);
        let end = self.original.duration();
        let interval = end.map_or(SAVE_INTERVAL_DEFAULT, |end| end / STATES_PER_RUN);
        let plan = Plan {
            original: Some(self.original.clone()),
            until: until.filter(|until| end.is_none_or(|end| *until < end)),
            states: Some(self.states.clone()),
            save_every: Some(interval.max(SAVE_INTERVAL_MIN)),
            ..Plan::default()
        };
        self.root.run(options, plan).await
    }
}

/// Returns the reason why a replay ended before the prompt had left it.
fn failure_of(ended: CommandResult<Report>) -> Failure {
    let (code, message) = match ended {
        Ok(Report { conclusion, .. }) => match conclusion.decisive() {
            Some(decisive) => return decisive.evidence.clone(),
            None => (Code::ReplayDiverged, "the replay ended early".to_owned()),
        },
        Err(error) if error.exit_code() == UNFIT => (Code::HostUnfit, error.to_string()),
        Err(error) => (Code::TestError, error.to_string()),
    };
    Failure::new(code, message)
}
