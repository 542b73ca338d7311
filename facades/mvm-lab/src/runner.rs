//! Runs one scenario to its verdict.

use std::path::PathBuf;

use async_recursion::async_recursion as boxed;
use mvm_lab_core::runner as internal;

use crate::{
    environment::EnvironmentOptions,
    event::{LineListener, Listener, internal_listener},
    node::StartBy,
    scenario::Scenario,
    seed::Seed,
};

pub use mvm_lab_core::runner::{KeepRunning as Stay, OWN_FOLDER, RunError};

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The verdict.
    pub verdict: crate::verdict::Verdict,
    /// The reason, unless the run passed.
    pub message: Option<String>,
    /// The run folder.
    pub folder: PathBuf,
}

/// How to run a scenario.
pub struct RunOptions {
    /// Where run folders are made.
    pub runs: PathBuf,
    /// Whether all that passes the network is recorded, to `network.pcapng` in the run folder.
    pub capture: bool,
    /// The command line that runs the scenario again.
    pub command: Vec<String>,
    /// What to take from the host.
    pub environment: EnvironmentOptions,
    /// How machines come up, and whether what was prepared once is used again.
    pub start: StartBy,
    /// What random choices are made from, instead of what `SEED_VARIABLE` says or is drawn.
    pub seed: Option<Seed>,
    /// Whether the machines live on for a while when the scenario is done.
    pub stay: Stay,
    /// Who hears of the events.
    pub listeners: Vec<Listener>,
    /// Who hears of every line that the guests say.
    pub lines: Option<LineListener>,
}

impl RunOptions {
    /// Machines resume where they can and end with their scenario, the host is taken as it is found, and nobody hears
    /// of anything: the run folder, made in `runs`, tells what happened, and that `command` runs it again.
    pub fn new(runs: PathBuf, command: impl IntoIterator<Item = impl Into<String>>) -> RunOptions {
        RunOptions {
            runs,
            capture: false,
            command: command.into_iter().map(Into::into).collect(),
            environment: EnvironmentOptions::default(),
            start: StartBy::Snapshot,
            seed: None,
            stay: Stay::Never,
            listeners: Vec::new(),
            lines: None,
        }
    }
}

impl From<RunOptions> for internal::RunOptions {
    fn from(options: RunOptions) -> Self {
        Self {
            runs: options.runs,
            capture: options.capture,
            command: options.command,
            environment: options.environment,
            start: options.start,
            seed: options.seed,
            stay: options.stay,
            inspector: None,
            inputs: mvm_lab_core::inputs::Inputs::None,
            is_candidate: false,
            listeners: options
                .listeners
                .into_iter()
                .map(internal_listener)
                .collect(),
            lines: options.lines,
        }
    }
}

/// Runs `scenario` to its verdict.
///
/// `SIGINT`, `SIGTERM` and `SIGHUP` end it in order: machines are killed, temporary files removed, the folder concluded. `SIGHUP` stays
/// ignored under `nohup`.
///
/// Random choices are made from a seed, which is noted: `SEED_VARIABLE` with that seed makes them again.
#[boxed(?Send)]
pub async fn run(scenario: &Scenario, options: RunOptions) -> Result<Report, RunError> {
    let topology = scenario.topology.clone().into();
    let preparation = scenario.prepare.as_ref().map(Into::into);
    internal::run_steps(
        &scenario.name,
        &topology,
        preparation.as_ref(),
        options.into(),
        None,
        async |run| Ok((scenario.run)(&run.into()).await?),
    )
    .await
    .map(|report| Report {
        verdict: report.verdict(),
        message: report.conclusion.message(),
        folder: report.folder,
    })
}
