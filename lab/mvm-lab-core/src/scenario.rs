//! A scenario: a topology and steps on it, each reported with its name and duration.

use std::{
    borrow::Cow,
    future::Future,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
};

use mvm_clock::Instant;
use mvm_machine_core::cache::ContentKey;
use mvm_topology::Topology;
use mvm_verdict::{Code, Conclusion, Evidence, Level, Scope, Verdict};

use crate::{
    background::BackgroundTasks,
    control::Control,
    event::{Event, Recorder, StepOutcome, milliseconds},
    formation::ClusterFormation,
    inputs::RunInputs,
    lab::Lab,
    machine::{Machine, MachineError},
    network::Network,
    observe::RunObserver,
    properties::PropertyLog,
    replay::ReplayTracker,
    run_folder::RunFolder,
};

pub use crate::failure::{Failure, Outcome};

/// A future that a scenario's function returns.
pub type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// A test: a topology and the steps to run on it.
pub struct Scenario {
    /// The name on the command line.
    pub name: Cow<'static, str>,
    /// One line for a listing.
    pub about: Cow<'static, str>,
    /// The machines it needs.
    pub topology: Topology,
    /// Setup that precedes the steps. The runner performs it once and takes a checkpoint, from
    /// which every scenario with the same preparation and topology starts. Without it, all machines
    /// are initially off.
    pub prepare: Option<Preparation>,
    /// The steps of the test.
    pub run: Steps,
}

/// An async function that drives the machines of a run.
pub type Steps = Box<dyn for<'a> Fn(&'a Run) -> ScenarioFuture<'a> + Send + Sync>;

/// Setup that several scenarios share, such as booting machines and forming a cluster.
pub struct Preparation {
    /// The checkpoint's name, which describes the resulting state, such as "formed".
    pub name: &'static str,
    /// The setup steps.
    pub run: Steps,
}

/// A running scenario. Clones share the machines, and must not outlive the steps.
#[derive(Clone)]
pub struct Run {
    /// Background tasks, which continue while machines are kept for inspection. They end before the
    /// machines, also when the run is dropped.
    pub background: Arc<BackgroundTasks>,
    pub(crate) observer: Arc<RunObserver>,
    /// The machines and the network.
    pub lab: Arc<Lab>,
    /// The output folder.
    pub folder: RunFolder,
    /// The control socket for other processes, if it could be opened.
    pub control: Option<Arc<Control>>,
    /// Records the run's events.
    pub recorder: Recorder,
    /// The checkpoint of the formed cluster.
    pub formed: Arc<ClusterFormation>,
    /// Present only in a deterministic run.
    pub(crate) tracker: Option<ReplayTracker>,
    pub(crate) inputs: Arc<RunInputs>,
}

impl Run {
    /// Starts every machine, in parallel, and waits until all are up.
    pub async fn start_all(&self) -> Result<(), MachineError> {
        self.lab.start_all().await
    }

    /// Returns a machine by name.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine.
    pub fn machine(&self, name: &str) -> &Arc<Machine> {
        self.lab.machine(name)
    }

    /// Returns all machines except NAT routers, sorted by name.
    pub fn machines(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.lab.machines()
    }

    /// Records an input of a deterministic run by its hash. Does nothing in other runs.
    pub fn note_input(&self, name: String, hash: &ContentKey) {
        if let Some(tracker) = &self.tracker {
            tracker.note(name, hash);
        }
    }

    /// Makes a file or directory of the host an input of the run, and returns the path at which to
    /// read it. With recorded inputs, that is the kept one's.
    pub fn host_file(&self, path: &Path) -> PathBuf {
        self.inputs.host_file(path)
    }

    /// Keeps a file that the script has opened. With recorded inputs, warns if it is today's.
    pub fn note_opened(&self, path: &Path) {
        self.inputs.note_opened(path);
    }

    /// Returns whether the run's inputs may use the host, unlike those of a stranger's pack.
    pub fn is_trusted(&self) -> bool {
        self.lab.common.environment.is_trusted()
    }

    /// Returns the properties that the run's programs report.
    pub fn properties(&self) -> &PropertyLog {
        self.recorder.properties()
    }

    /// Returns the observer of crashes, memory and load.
    pub fn observer(&self) -> &RunObserver {
        &self.observer
    }

    /// Returns the network.
    pub fn network(&self) -> &Network {
        self.lab.network()
    }

    /// Cuts the power of `machines` simultaneously. See [`Lab::power_loss`].
    ///
    /// # Errors
    ///
    /// If no machine is named, or the host cannot store the surviving writes.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine.
    pub async fn power_loss(&self, machines: &[&str]) -> Result<(), MachineError> {
        self.lab.power_loss(machines).await
    }

    /// Returns the moment from which the run's events are timed.
    pub fn began(&self) -> std::time::Instant {
        self.recorder.origin()
    }

    /// Spawns a background task. The run does not wait for it, and aborts it at the end.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn spawn_background(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.background.spawn(work);
    }

    /// Ends the background tasks, then the machines.
    pub(crate) async fn end(&self) {
        self.background.end().await;
        self.lab.end().await;
    }

    /// Runs `work` as a named step, and records its start, outcome and duration.
    pub async fn step<T>(&self, name: &str, work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        let started = Instant::now();
        self.recorder.record(Event::StepStarted {
            step: name.to_owned(),
        });
        let result = work
            .await
            .map_err(|failure| self.observer.annotate(failure));
        let outcome = match &result {
            Ok(_) => StepOutcome::Passed,
            Err(failure) => StepOutcome::Failed {
                verdict: self.verdict_of(failure),
                message: failure.to_string(),
            },
        };
        self.recorder.record(Event::StepEnded {
            step: name.to_owned(),
            outcome,
            duration_ms: milliseconds(started.elapsed()),
        });
        result
    }

    /// Adds evidence for the verdict. Without a time, it gets the present one.
    pub fn report(&self, evidence: Evidence) {
        self.recorder.report(evidence);
    }

    /// Adds a harmless fact or a hint to the verdict.
    pub fn remark(&self, text: impl Into<String>) {
        let text = text.into();
        self.report(Evidence::new(Code::Note, &text).about(text));
    }

    /// Adds a key to `verdict.json`.
    pub fn attach(&self, key: &str, value: serde_json::Value) {
        let mut log = self.recorder.evidence.lock();
        log.attachments.insert(key.to_owned(), value);
    }

    /// Sets the part of a test that this run is.
    pub fn set_scope(&self, scope: Scope) {
        self.recorder.evidence.lock().scope = scope;
    }

    /// Returns the level that the topology's rules give this evidence.
    pub fn level(&self, evidence: &Evidence) -> Level {
        self.recorder.evidence.lock().policy.level(evidence)
    }

    /// Returns the conclusion from the evidence so far.
    pub fn conclusion(&self) -> Conclusion {
        let observed = self.observed();
        self.recorder.evidence.lock().conclusion(observed)
    }

    /// Returns the verdict for one error, given the doubts so far.
    pub fn verdict_of(&self, failure: &Failure) -> Verdict {
        let observed = self.observed();
        self.recorder.evidence.lock().verdict_of(failure, observed)
    }

    /// Ends a workload: returns the conclusion so far as an error, unless it is a pass.
    ///
    /// A violation then counts only if the steps end with this error, so a test can expect one. An
    /// unknown verdict and a violated property count in any case.
    pub fn raise(&self) -> Outcome {
        let observed = self.observed();
        let mut log = self.recorder.evidence.lock();
        // Released tests read the checker's keys at once. The run's end replaces the file.
        if !log.attachments.is_empty()
            && let Err(error) = self.folder.write_json("verdict.json", &log.attachments)
        {
            tracing::warn!("{error}");
        }
        log.raise(observed)
    }

    /// Returns the evidence that the lab observes for every run.
    fn observed(&self) -> Vec<Evidence> {
        self.observer.evidence()
    }

    /// Completes the observations after the last step, and adds their doubts to its failure.
    pub(crate) async fn settle(&self, outcome: Outcome) -> Outcome {
        let Err(failure) = outcome else {
            self.observer.after_success().await;
            let has_failed = self.conclusion().verdict() == Verdict::Failed;
            self.observer.check_volumes(has_failed).await;
            return Ok(());
        };
        // The error of a workload has its doubts already.
        let is_raised = self
            .conclusion()
            .findings()
            .iter()
            .any(|it| (it.evidence.code, it.evidence.at_ms) == (failure.code, failure.at_ms));
        if is_raised {
            return Err(failure);
        }
        let at_ms = failure
            .at_ms
            .unwrap_or(milliseconds(self.recorder.elapsed()));
        if failure.code != Code::Interrupted {
            self.observer.check_volumes(true).await;
        }
        Err(self.observer.after_failure(failure.at(at_ms)).await)
    }

    /// Puts a line, such as a measurement, into the reports.
    pub fn note(&self, text: impl Into<String>) {
        self.recorder.record(Event::Note { text: text.into() });
    }
}

/// Fails the step with a formatted message unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::scenario::Failure::broken(format!($($message)+)));
        }
    };
}
