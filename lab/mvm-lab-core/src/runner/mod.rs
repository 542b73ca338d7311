//! Runs one scenario, from inspecting the host to the verdict, and cleans up all but its run
//! folder.

mod inspection;
mod preparation;
mod report;

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use async_recursion::async_recursion as boxed;
use mvm_clock::Instant;
use mvm_machine_core::stepping::Conductor;
use mvm_text::quoted;
use mvm_topology::Topology;
use mvm_verdict::{Code, Conclusion, Verdict};

use crate::{
    background::BackgroundTasks,
    control::Control,
    environment::{Environment, EnvironmentOptions},
    event::{
        EVENTS_VERSION, Event, EventDetails, LineListener, Listener, Recorder, TimedEvent,
        milliseconds,
    },
    formation::ClusterFormation,
    inputs::{Inputs, RunInputs},
    interrupts::{Interrupt, Interrupts},
    lab::{Lab, StartBy},
    observe::RunObserver,
    postmortem,
    replay::{self, Plan, ReplayTracker},
    run_folder::{RunFolder, RunFolderError, shell_line},
    scenario::{Failure, Outcome, Preparation, Run, Scenario},
    seed::{SEED_VARIABLE, Seed, SeedError},
};

pub use self::{
    inspection::{Inspector, Stop},
    report::Report,
};

/// A placeholder for the run folder in [`RunOptions::command`]. No real argument contains a NUL
/// byte.
pub const OWN_FOLDER: &str = "\0";

/// Options for running a scenario.
pub struct RunOptions {
    /// The parent of run folders.
    pub runs: PathBuf,
    /// Whether to capture all network traffic to `network.pcapng` in the run folder.
    pub capture: bool,
    /// The command line that runs the scenario again.
    pub command: Vec<String>,
    /// The choice of accelerator, kernel and other host resources.
    pub environment: EnvironmentOptions,
    /// The start method of machines, which also determines whether cached preparations are reused.
    pub start: StartBy,
    /// The seed. Defaults to [`SEED_VARIABLE`], or else to a random one.
    pub seed: Option<Seed>,
    /// Whether the machines keep running after the scenario.
    pub stay: KeepRunning,
    /// The listeners for events.
    pub listeners: Vec<Listener>,
    /// The listener for lines of guest output.
    pub lines: Option<LineListener>,
    /// Gets the machines of a replay where it stops or ends.
    pub inspector: Option<Arc<dyn Inspector>>,
    /// The source of the files, the kernel and the images.
    pub inputs: Inputs,
    /// Whether it is part of a search. Its directory's name says so, and it gathers no cores.
    pub is_candidate: bool,
}

impl RunOptions {
    /// Creates the default options: machines resume from snapshots if possible and end with the
    /// scenario, the environment is detected, and there are no listeners. The run folder is created
    /// in `runs`, and records `command` as the way to repeat the run.
    pub fn new(runs: PathBuf, command: impl IntoIterator<Item = impl Into<String>>) -> RunOptions {
        RunOptions {
            runs,
            capture: false,
            command: command.into_iter().map(Into::into).collect(),
            environment: EnvironmentOptions::default(),
            start: StartBy::Snapshot,
            seed: None,
            stay: KeepRunning::Never,
            listeners: Vec::new(),
            lines: None,
            inspector: None,
            inputs: Inputs::None,
            is_candidate: false,
        }
    }
}

/// The outcomes after which machines keep running until a signal ends the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepRunning {
    /// Machines always end with the scenario.
    Never,
    /// Machines keep running for inspection if the scenario did not pass.
    Unpassed,
    /// Machines keep running for interactive use if the scenario passed.
    Passed,
}

/// An error that prevents a run from starting or from recording its verdict.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The requested seed is invalid.
    #[error(transparent)]
    Seed(#[from] SeedError),
    /// The run folder could not be written.
    #[error(transparent)]
    Folder(#[from] RunFolderError),
    /// The event file could not be created.
    #[error("could not create the event file {}: {source}", quoted(.path.display()))]
    Events {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The signal handlers could not be installed.
    #[error("could not listen for signals: {0}")]
    Signals(#[source] std::io::Error),
}

/// Runs `scenario` to its verdict.
///
/// `SIGINT`, `SIGTERM` and `SIGHUP` end the run cleanly: machines are killed, temporary files are
/// removed and the verdict is written. `SIGHUP` stays ignored under `nohup`.
///
/// The run records its seed. Setting [`SEED_VARIABLE`] to that seed repeats its random choices.
#[boxed(?Send)]
pub async fn run(scenario: &Scenario, options: RunOptions) -> Result<Report, RunError> {
    run_with(scenario, options, None).await
}

/// Like [`run`], but deterministic if there is a `plan`. The thread must then be on virtual time,
/// and gets the signals that came while it started.
#[boxed(?Send)]
pub(crate) async fn run_with(
    scenario: &Scenario,
    options: RunOptions,
    plan: Option<(Plan, Interrupts)>,
) -> Result<Report, RunError> {
    let (name, topology) = (&scenario.name, &scenario.topology);
    let preparation = scenario.prepare.as_ref();
    run_steps(name, topology, preparation, options, plan, async |run| {
        (scenario.run)(run).await
    })
    .await
}

/// [`run`] for steps whose future is not boxed and need not be `Send`.
pub async fn run_steps(
    name: &str,
    topology: &Topology,
    preparation: Option<&Preparation>,
    options: RunOptions,
    plan: Option<(Plan, Interrupts)>,
    steps: impl AsyncFnOnce(&Run) -> Outcome,
) -> Result<Report, RunError> {
    let (plan, interrupts) = plan.unzip();
    let mut interrupts = interrupts
        .map_or_else(Interrupts::listen, Ok)
        .map_err(RunError::Signals)?;
    let active = ActiveRun::new(name, options, plan)?;
    active.recorder.properties().add_rules(&topology.properties);
    active.recorder.evidence.lock().policy = topology.policy();
    let (run, outcome) = tokio::select! {
        // Check signals first, because one may also fail a step, such as a prompt whose terminal
        // was closed.
        biased;
        name = interrupts.next() => (None, Err(interrupted(name))),
        failure = replay::mismatch() => (None, Err(failure)),
        attempted = active.attempt(topology, preparation, steps) => attempted,
    };
    active.end(run, outcome, interrupts).await
}

/// A run that has a folder and no verdict yet.
struct ActiveRun {
    started: Instant,
    scenario: String,
    options: RunOptions,
    seed: Seed,
    /// Repeats the run with its random choices.
    command: Vec<String>,
    folder: RunFolder,
    recorder: Recorder,
    tracker: Option<ReplayTracker>,
    inputs: Arc<RunInputs>,
}

impl ActiveRun {
    fn new(
        scenario: &str,
        mut options: RunOptions,
        plan: Option<Plan>,
    ) -> Result<ActiveRun, RunError> {
        let started = Instant::now();
        let seed = match options.seed {
            Some(seed) => seed,
            None => Seed::of_environment()?,
        };
        let mark = "-candidate".repeat(options.is_candidate.into());
        let folder = RunFolder::create(&options.runs, &format!("{scenario}{mark}"))?;
        let inputs = RunInputs::new(options.inputs.clone(), folder.path());
        let path = folder.path().join(mvm_inputs::INDEX);
        let inputs = Arc::new(inputs.map_err(|source| RunFolderError { path, source })?);
        for word in &mut options.command {
            if *word == OWN_FOLDER {
                *word = folder.path().to_string_lossy().into_owned();
            }
        }
        let command = with_seed(seed, &options.command);
        let listeners = std::mem::take(&mut options.listeners);
        let recorder = Recorder::create(&folder.events(), listeners, options.lines.take())
            .map_err(|source| RunError::Events {
                path: folder.events(),
                source,
            })?;
        let first = Event::RunStarted {
            version: EVENTS_VERSION,
            scenario: scenario.to_owned(),
            lab_version: env!("CARGO_PKG_VERSION").to_owned(),
            unix_ms: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, milliseconds),
            command: command.clone(),
        };
        let details = EventDetails {
            seed: Some(seed.0),
            folder: Some(folder.path().to_string_lossy().into_owned()),
            ..EventDetails::default()
        };
        recorder.record_with(first, details);
        // Branches share their first events, so this must not depend on the plan's path.
        let text = if plan.is_some() {
            format!("seed {seed}; `mvm-ci replay` repeats this run, with any later seeds")
        } else {
            format!("seed {seed}; {SEED_VARIABLE}={seed} repeats its random choices")
        };
        recorder.record(Event::Note { text });
        let tracker = plan.map(|plan| ReplayTracker::begin(plan, seed, &folder, &recorder));
        Ok(ActiveRun {
            tracker: tracker.transpose()?,
            inputs,
            started,
            scenario: scenario.to_owned(),
            options,
            seed,
            command,
            folder,
            recorder,
        })
    }

    /// Builds the lab and runs the steps. Dropping the future or the returned [`Run`] kills the
    /// machines.
    async fn attempt(
        &self,
        topology: &Topology,
        preparation: Option<&Preparation>,
        steps: impl AsyncFnOnce(&Run) -> Outcome,
    ) -> (Option<Run>, Outcome) {
        let (run, preparation) = match self.set_up(topology, preparation).await {
            Ok(set_up) => set_up,
            Err(failure) => return (None, Err(failure)),
        };
        let steps = async {
            let mut outcome = match preparation {
                Some(preparation) => (preparation.run)(&run).await,
                None => Ok(()),
            };
            if outcome.is_ok() {
                outcome = steps(&run).await;
            }
            run.settle(outcome).await
        };
        let outcome = {
            // After an early stop the steps are kept but not polled, so that their faults stay in
            // force.
            let mut steps = std::pin::pin!(steps);
            tokio::select! {
                biased;
                () = self.stop_time() => match self.offer_machines(&run).await {},
                never = crate::reseeding::follow_path(&run.lab) => match never {},
                outcome = &mut steps => outcome,
                () = run.properties().ends_run() => Ok(()),
            }
        };
        run.observer.settle(Duration::MAX);
        // If the cluster did not form, other runs must not wait while its machines are kept
        // running.
        run.formed.end();
        (Some(run), outcome)
    }

    /// Waits until a replay reaches its stop time.
    async fn stop_time(&self) {
        match &self.tracker {
            Some(tracker) => tracker.stopped().await,
            None => std::future::pending().await,
        }
    }

    /// Offers the machines of a stopped replay for inspection, until the run is dropped.
    async fn offer_machines(&self, run: &Run) -> std::convert::Infallible {
        run.properties().print_only();
        match &self.options.inspector {
            Some(inspector) => inspector.inspect(run, Stop::of(run, None)).await,
            None => print_attach_instructions(run, &Conclusion::default()),
        }
        std::future::pending().await
    }

    /// Inspects the host and builds the lab. Also returns the preparation if it still has to run.
    #[boxed(?Send)]
    async fn set_up<'a>(
        &self,
        topology: &Topology,
        preparation: Option<&'a Preparation>,
    ) -> Outcome<(Run, Option<&'a Preparation>)> {
        let options = &self.options;
        let host = options.inputs.recorded_host();
        let environment =
            Environment::prepare_from(host, &options.environment, topology, self.folder.path())
                .await;
        let environment =
            environment.map_err(|error| Failure::new(Code::HostUnfit, error.to_string()))?;
        self.recorder.record(Event::Environment {
            qemu: environment.qemu_version.clone(),
            kernel: environment.kernel.release().to_owned(),
            accelerator: environment.accelerator.to_string(),
        });
        self.folder
            .write_digests(&environment.digests())
            .map_err(|error| Failure::trouble(&error))?;
        let environment = Arc::new(environment);
        let (shared, members) = (
            Arc::clone(&environment),
            topology.members().unwrap_or_default(),
        );
        self.with_inputs(move |inputs| inputs.begin(&shared, &members))
            .await;
        if let Some(tracker) = &self.tracker {
            tracker.note_environment(&environment, topology).await?;
        }
        let factory = RunFactory {
            tracker: self.tracker.as_ref(),
            scenario: &self.scenario,
            environment,
            inputs: &self.inputs,
            start: options.start,
            capture: options.capture,
            seed: self.seed,
            folder: &self.folder,
            recorder: &self.recorder,
        };
        Ok(match (preparation, options.start) {
            (Some(preparation), StartBy::Snapshot) if self.tracker.is_none() => {
                let run = preparation::restore_or_prepare(&factory, topology, preparation).await?;
                (run, None)
            }
            (preparation, _) => {
                let run = factory.build(topology).await?;
                if let Some(tracker) = &self.tracker {
                    tracker.note_containers(&run.lab.common).await?;
                }
                (run, preparation)
            }
        })
    }

    /// Runs work that blocks, and records its warning. It has no effect on a deterministic run.
    async fn with_inputs(&self, work: impl FnOnce(&RunInputs) -> Option<String> + Send + 'static) {
        let inputs = Arc::clone(&self.inputs);
        let warning = if mvm_clock::is_simulated() {
            work(&inputs)
        } else {
            mvm_clock::blocking(move || work(&inputs))
                .await
                .unwrap_or_default()
        };
        if let Some(text) = warning {
            self.recorder.record(Event::Warning { text });
        }
    }

    /// Keeps the machines running if the options require it, then ends them and writes the verdict.
    #[boxed(?Send)]
    async fn end(
        self,
        run: Option<Run>,
        outcome: Outcome,
        mut interrupts: Interrupts,
    ) -> Result<Report, RunError> {
        let log = self.recorder.properties();
        if let Err(failure) = outcome {
            self.recorder.end_with(failure);
        }
        let conclude = || match &run {
            Some(run) => run.conclusion(),
            None => self.recorder.evidence.lock().conclusion(log.evidence()),
        };
        let mut conclusion = conclude();
        // Machines end one after another, which the remaining ones may report as a violation.
        let properties = log.snapshot();
        if let Some(tracker) = &self.tracker
            && let Err(divergence) = tracker.conclude(&conclusion)
        {
            self.recorder.report(divergence);
            conclusion = conclude();
        }
        let mut gathering = Duration::ZERO;
        if let Some(run) = run {
            let conductor = Conductor::current();
            // A void run has no machines to look into, and will start again.
            let mut is_over = conductor.as_ref().is_some_and(Conductor::is_void);
            if !is_over && !self.options.is_candidate && self.options.inspector.is_none() {
                let began = Instant::now();
                tokio::select! {
                    biased;
                    () = postmortem::gather(&run, &conclusion) => {}
                    _ = interrupts.next() => is_over = true,
                }
                gathering = began.elapsed();
            }
            if matches!(conclusion.verdict(), Verdict::Failed | Verdict::Unknown)
                && !conductor.as_ref().is_some_and(Conductor::is_void)
            {
                let common = Arc::clone(&run.lab.common);
                let clients = self.tracker.as_ref().map(ReplayTracker::client_files);
                self.with_inputs(move |it| it.keep(&common.environment, &common.members, clients))
                    .await;
            }
            if is_over {
                // Its machines end at once.
            } else if let Some(inspector) = &self.options.inspector {
                log.print_only();
                conductor.iter().for_each(Conductor::release);
                inspector
                    .inspect(&run, Stop::of(&run, Some(&conclusion)))
                    .await;
            } else if self.options.stay.applies_to(&conclusion) {
                log.print_only();
                conductor.iter().for_each(Conductor::release);
                print_attach_instructions(&run, &conclusion);
                let _ = interrupts.next().await;
            }
            let _attendance = conductor.and_then(|conductor| conductor.attend());
            tokio::select! {
                biased;
                _ = replay::mismatch() => {}
                () = run.end() => {}
                name = interrupts.next() => if conclusion.decisive().is_none() {
                    conclusion = interrupted(name).conclusion();
                },
            }
        }
        let report = Report {
            scenario: self.scenario,
            conclusion,
            properties,
            attachments: std::mem::take(&mut self.recorder.evidence.lock().attachments),
            duration_ms: milliseconds(self.started.elapsed().saturating_sub(gathering)),
            command: self.command,
            folder: self.folder.path().to_owned(),
        };
        let last =
            TimedEvent::run_ended(&report.conclusion, &report.properties, report.duration_ms);
        self.recorder.record_with(last.event, last.details);
        report.save()?;
        Ok(report)
    }
}

/// Prefixes `command` with the seed, so that it repeats the run's random choices.
pub(crate) fn with_seed(seed: Seed, command: &[String]) -> Vec<String> {
    let environment = ["env".to_owned(), format!("{SEED_VARIABLE}={seed}")];
    environment
        .into_iter()
        .chain(command.iter().cloned())
        .collect()
}

/// Returns the failure of a run that `signal` stopped.
pub fn interrupted(signal: Interrupt) -> Failure {
    Failure::new(Code::Interrupted, format!("stopped by {signal}"))
}

impl KeepRunning {
    fn applies_to(self, conclusion: &Conclusion) -> bool {
        match self {
            KeepRunning::Never => false,
            KeepRunning::Unpassed => conclusion.decisive().is_some(),
            KeepRunning::Passed => conclusion.decisive().is_none(),
        }
    }
}

/// Prints instructions for attaching to machines that keep running.
fn print_attach_instructions(run: &Run, conclusion: &Conclusion) {
    if conclusion.decisive().is_some() {
        run.note(conclusion.to_string());
    }
    let names: Vec<_> = run
        .lab
        .machines_and_routers()
        .map(|machine| machine.name())
        .collect();
    let folder = shell_line(&[run.folder.path().to_string_lossy().into_owned()]);
    run.note(format!(
        "the machines stay until Ctrl-C: {}",
        names.join(", ")
    ));
    run.note(format!(
        "to open a shell from another terminal: mvm-ci ssh --run {folder} {}",
        names.first().copied().unwrap_or_default()
    ));
}

/// The inputs for building the labs of a run.
pub(crate) struct RunFactory<'a> {
    scenario: &'a str,
    pub(crate) environment: Arc<Environment>,
    pub(crate) start: StartBy,
    capture: bool,
    pub(crate) seed: Seed,
    pub(crate) folder: &'a RunFolder,
    pub(crate) recorder: &'a Recorder,
    tracker: Option<&'a ReplayTracker>,
    inputs: &'a Arc<RunInputs>,
}

impl RunFactory<'_> {
    /// Sets up a lab with all machines off.
    pub(crate) async fn build(&self, topology: &Topology) -> Outcome<Run> {
        let (environment, start) = (&self.environment, self.start);
        let (seed, folder) = (self.seed, self.folder);
        let lab = Lab::build(topology, environment, start, seed, folder, self.recorder).await?;
        if self.capture {
            lab.capture_all()?;
        }
        let control = Control::open(lab.machines_and_routers(), self.folder);
        let control = control.inspect_err(|error| {
            self.recorder.record(Event::Warning {
                text: format!("terminals cannot attach to the machines: {error}"),
            });
        });
        let background = BackgroundTasks::default();
        if !mvm_clock::is_simulated() {
            background.spawn(lab.load().clone().watch());
        }
        let (machines, routers) = (lab.machines().cloned(), lab.routers().cloned());
        let observer = RunObserver::start(
            topology,
            machines.collect(),
            routers.collect(),
            self.recorder,
            lab.load().clone(),
        );
        Ok(Run {
            observer: Arc::new(observer),
            lab: Arc::new(lab),
            folder: self.folder.clone(),
            control: control.ok().map(Arc::new),
            recorder: self.recorder.clone(),
            background: Arc::new(background),
            formed: Arc::new(ClusterFormation::new(self.scenario)),
            tracker: self.tracker.cloned(),
            inputs: Arc::clone(self.inputs),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_may_name_the_folder_of_its_run() {
        let runs = tempfile::tempdir().unwrap();
        let command = ["mvm-ci", "replay", OWN_FOLDER, "--cold"];
        let mut options = RunOptions::new(runs.path().to_owned(), command);
        options.seed = Some(Seed(1));
        let active = ActiveRun::new("register", options, None).unwrap();
        let folder = active.folder.path().to_str().unwrap();
        assert_eq!(active.command[2..], ["mvm-ci", "replay", folder, "--cold"]);
    }
}
