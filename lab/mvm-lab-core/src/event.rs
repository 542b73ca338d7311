//! The events of a run: one closed enum on one clock, recorded once and read by every report.
//!
//! Reports are not a trait: each is a function of these events (`report`).

use std::{
    fs::File,
    io::Write,
    panic::{RefUnwindSafe, UnwindSafe},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mvm_clock::Instant;
use mvm_fault_core::{Fault, FaultId};
use mvm_property::Properties;
use mvm_verdict::{Conclusion, Evidence, Verdict};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    activity::{Activity, ActivityFeed},
    evidence_log::EvidenceLog,
    properties::PropertyLog,
};

/// The version of the event format. It increases when an older reader would misinterpret the lines.
pub const EVENTS_VERSION: u32 = 2;

/// The last known state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MachineState {
    /// Waits for one of the host's boot tokens.
    Waiting,
    /// QEMU is running, but the agent has not responded yet.
    Booting,
    /// The agent answers and the machine has its name and addresses.
    AgentUp,
    /// The machine's CPUs and clocks are stopped.
    Paused,
    /// It was killed.
    Crashed,
    /// It powered off.
    Off,
    /// The machine is stopped while its clocks keep running.
    Hanging,
}

/// The method by which a machine was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StartMethod {
    /// Booted from the kernel.
    Cold,
    /// Resumed from a generic snapshot, then given its identity.
    Resumed,
    /// Taken from a pool of already resumed machines, then given its identity.
    Warm,
    /// Restored from a cluster checkpoint, with the identity that it had.
    Restored,
}

impl StartMethod {
    /// Returns a description for reports.
    pub fn word(self) -> &'static str {
        match self {
            StartMethod::Cold => "booted cold",
            StartMethod::Resumed => "resumed from a snapshot",
            StartMethod::Warm => "taken from the warm pool",
            StartMethod::Restored => "restored from a checkpoint",
        }
    }
}

/// The state of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// It was started.
    Started,
    /// The service exited, on request or by itself. Contains the exit status.
    Ended(String),
    /// The service's machine was lost. Contains the error that revealed it.
    Lost(String),
}

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    /// Diagnostic detail, hidden from normal output.
    Debug,
    /// Normal output of a test.
    Info,
    /// A possible problem.
    Warning,
    /// An error.
    Error,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "outcome")]
pub enum StepOutcome {
    /// The step succeeded.
    Passed,
    /// The step failed. `verdict` attributes the failure to the system under test or to the lab.
    Failed {
        /// Failed or unknown.
        verdict: Verdict,
        /// The failed operation and the last observation.
        message: String,
    },
}

/// An event in a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "event")]
pub enum Event {
    /// The first event of a run.
    RunStarted {
        /// [`EVENTS_VERSION`].
        version: u32,
        /// The scenario's name.
        scenario: String,
        /// The version of mvm-lab-core.
        lab_version: String,
        /// The start time in milliseconds since the Unix epoch. Event times are relative to it.
        unix_ms: u64,
        /// The command line that runs it again.
        command: Vec<String>,
    },
    /// The host was inspected and the environment prepared.
    Environment {
        /// QEMU's version.
        qemu: String,
        /// The guests' kernel release.
        kernel: String,
        /// The accelerator, and the reason for choosing it.
        accelerator: String,
    },
    /// A machine's state changed.
    Machine {
        /// The machine's name.
        machine: String,
        /// The new state.
        state: MachineState,
    },
    /// A machine came up.
    CameUp {
        /// The machine's name.
        machine: String,
        /// The start method.
        way: StartMethod,
        /// The time from the start request until the agent responded with its identity set.
        duration_ms: f64,
    },
    /// A checkpoint was taken.
    Checkpointed {
        /// The checkpoint's name.
        checkpoint: String,
        /// The time for which the guests were paused.
        stood_still_ms: f64,
    },
    /// All machines were restored from a checkpoint.
    Restored {
        /// The checkpoint's name.
        checkpoint: String,
        /// The time of the checkpoint, in milliseconds since the Unix epoch.
        taken_unix_ms: u64,
        /// The same moment on the clock of the run that took it.
        taken_at_ms: f64,
        /// The time from the restore request until every agent responded.
        duration_ms: f64,
    },
    /// A service's state changed.
    Service {
        /// The machine's name.
        machine: String,
        /// The service's name.
        service: String,
        /// The new state.
        state: ServiceState,
    },
    /// The scenario reported a machine's current role, such as "leader".
    Role {
        /// The machine's name.
        machine: String,
        /// The role.
        role: String,
    },
    /// Links changed.
    Network {
        /// A human-readable description. Programs read the event's [`EventDetails`].
        change: String,
        /// The time on the run's clock at which the change took effect, between two frames.
        effect_ms: f64,
    },
    /// A fault of a machine was injected or reverted.
    Fault {
        /// The machine's name.
        machine: String,
        /// A human-readable description. Programs read the event's [`EventDetails`].
        change: String,
    },
    /// A step began.
    StepStarted {
        /// The step's name.
        step: String,
    },
    /// A step ended.
    StepEnded {
        /// The step's name.
        step: String,
        /// The result.
        #[serde(flatten)]
        outcome: StepOutcome,
        /// The duration of the step.
        duration_ms: u64,
    },
    /// A command of a script ended.
    Command {
        /// The machine's name.
        machine: String,
        /// The expectation, such as "must succeed".
        told_as: String,
        /// The command.
        command: String,
        /// The exit status, as a shell reports it.
        status: i32,
        /// The duration of the command.
        duration_ms: u64,
    },
    /// A log line from the test, or from a command's standard error.
    Log {
        /// The severity.
        level: LogLevel,
        /// The machine it comes from.
        machine: Option<String>,
        /// The line.
        text: String,
    },
    /// A problem that does not stop the run.
    Warning {
        /// The text.
        text: String,
    },
    /// An informational message, such as a measurement.
    Note {
        /// The text.
        text: String,
    },
    /// The last event of a run.
    RunEnded {
        /// The verdict.
        verdict: Verdict,
        /// The reason, unless the run passed.
        message: Option<String>,
        /// The duration of the run.
        duration_ms: u64,
    },
}

/// An event with its time on the run's clock.
#[derive(Clone, Debug, Serialize)]
pub struct TimedEvent {
    /// Milliseconds since the run began, with microsecond precision.
    pub at_ms: f64,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
    /// The faults that begin and end with it, and the seed.
    #[serde(flatten)]
    pub details: EventDetails,
}

impl TimedEvent {
    /// Returns the last event of a run or a hunt.
    pub fn run_ended(conclusion: &Conclusion, properties: &Properties, duration_ms: u64) -> Self {
        TimedEvent {
            at_ms: duration_ms as f64,
            event: Event::RunEnded {
                verdict: conclusion.verdict(),
                message: conclusion.message(),
                duration_ms,
            },
            details: EventDetails {
                remarks: conclusion.remarks(),
                conclusion: conclusion.clone(),
                properties: properties.clone(),
                ..EventDetails::default()
            },
        }
    }
}

/// A fault, and the id that [`Lab::revert`](crate::lab::Lab::revert) takes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct InjectedFault {
    /// The id.
    pub id: FaultId,
    /// The fault. A partition that the lab has chosen names its machines.
    pub fault: Fault,
}

/// A change of a named operation, such as a compaction, on the machine of its event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OperationChange {
    /// Identifies this execution. No fault has the same id.
    pub id: FaultId,
    /// The operation's name.
    pub name: String,
    /// The change.
    pub state: OperationState,
}

/// The state of a named operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// Its first step is about to run.
    Began,
    /// One of its steps has failed. It has not ended yet.
    Failed,
    /// No further step will run.
    Ended,
}

/// Values that events of several kinds carry.
///
/// In JSON, they are additional keys of the event, and `begins` is `id` and `fault`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct EventDetails {
    /// The fault that comes into force with this event.
    #[serde(flatten)]
    pub begins: Option<InjectedFault>,
    /// The faults that end with this event. A fault that happens at an instant ends with the event
    /// that begins it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<FaultId>,
    /// The run's seed, in its first event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// The run directory, in the run's first event. Its own files omit it, since it may be moved.
    #[serde(skip)]
    pub folder: Option<String>,
    /// The remarks on the verdict, in the run's last event.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// The evidence for the verdict, in the run's last event.
    #[serde(rename = "evidence", skip_serializing_if = "Conclusion::is_empty")]
    pub conclusion: Conclusion,
    /// The properties, in the run's last event.
    #[serde(skip_serializing_if = "Properties::is_empty")]
    pub properties: Properties,
    /// The named operation that begins, fails or ends with this event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationChange>,
    /// The version with which a machine came up, if it has upgrades.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine_version: Option<String>,
}

/// Called with each event, in order, from whichever thread records it.
pub type Listener = Box<dyn FnMut(&TimedEvent) + Send>;

/// A line of guest output. It is written to a log in the run folder, not recorded as an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// The machine.
    pub machine: &'a str,
    /// The service, or `None` for the serial console.
    pub service: Option<&'a str>,
    /// The printable text, without the line ending.
    pub text: &'a str,
}

/// Called with each line, in order with events, from whichever thread records it.
pub type LineListener = Box<dyn FnMut(&Line<'_>) + Send>;

/// Writes events to the run folder, and passes events and guest output to listeners. Cheap to
/// clone.
#[derive(Clone)]
pub struct Recorder {
    origin: Instant,
    sinks: Arc<Mutex<EventSinks>>,
    /// Whether console output is recorded as log events.
    logs_consoles: Arc<AtomicBool>,
    /// The highest id of a fault so far.
    last_fault: Arc<AtomicU64>,
    activity: Arc<ActivityFeed>,
    properties: PropertyLog,
    pub(crate) evidence: Arc<Mutex<EvidenceLog>>,
}

struct EventSinks {
    file: File,
    listeners: Vec<Listener>,
    lines: Option<LineListener>,
}

// The released type is unwind safe, which parking_lot's locks are not.
impl UnwindSafe for Recorder {}
impl RefUnwindSafe for Recorder {}

impl Recorder {
    /// Creates the event file at `path`; the run's clock starts now.
    pub fn create(
        path: &Path,
        listeners: Vec<Listener>,
        lines: Option<LineListener>,
    ) -> std::io::Result<Recorder> {
        let file = File::create(path)?;
        let origin = Instant::now();
        let sinks = Arc::new(Mutex::new(EventSinks {
            file,
            listeners,
            lines,
        }));
        let warnings = Arc::clone(&sinks);
        let warn = move |text| {
            let event = Event::Warning { text };
            warnings
                .lock()
                .write(origin, event, EventDetails::default());
        };
        Ok(Recorder {
            origin,
            properties: PropertyLog::new(origin, warn),
            logs_consoles: Arc::default(),
            last_fault: Arc::default(),
            activity: Arc::default(),
            evidence: Arc::default(),
            sinks,
        })
    }

    /// Adds evidence for the verdict. Without a time, it gets the present one.
    pub fn report(&self, evidence: Evidence) {
        let now_ms = milliseconds(self.elapsed());
        self.evidence.lock().report(evidence, now_ms);
    }

    /// Adds the error with which steps have ended. No rule can turn it into a pass.
    pub fn end_with(&self, failure: Evidence) {
        let now_ms = milliseconds(self.elapsed());
        self.evidence.lock().end_with(failure, now_ms);
    }

    /// Returns the instant the run's clock counts from.
    pub fn origin(&self) -> std::time::Instant {
        self.origin.into()
    }

    /// Returns the time on the run's clock.
    pub fn elapsed(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Returns the live feed of what happens in the machines.
    pub fn activity(&self) -> &ActivityFeed {
        &self.activity
    }

    /// Returns the properties that the run's programs report.
    pub fn properties(&self) -> &PropertyLog {
        &self.properties
    }

    /// Sets whether further console output is recorded as log events.
    pub fn log_consoles(&self, on: bool) {
        self.logs_consoles.store(on, Ordering::Relaxed);
    }

    /// Handles a line from a machine's console.
    pub(crate) fn console_line(&self, machine: &str, text: &str) {
        self.activity.publish(machine, Activity::ConsoleLine(text));
        if self.logs_consoles.load(Ordering::Relaxed) {
            self.record(Event::Log {
                level: LogLevel::Info,
                machine: Some(machine.to_owned()),
                text: text.to_owned(),
            });
        }
        self.line(&Line {
            machine,
            service: None,
            text,
        });
    }

    /// Passes `line` to the line listener, if there is one.
    pub fn line(&self, line: &Line<'_>) {
        if let Some(listener) = &mut self.sinks.lock().lines {
            listener(line);
        }
    }

    /// Returns an id that no fault of this run has.
    pub(crate) fn next_fault_id(&self) -> FaultId {
        FaultId(self.last_fault.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Returns the highest id of a fault so far, or 0.
    pub fn last_fault_id(&self) -> FaultId {
        FaultId(self.last_fault.load(Ordering::Relaxed))
    }

    /// Keeps later faults from getting an id that a restored checkpoint uses.
    pub fn reserve(&self, id: FaultId) {
        self.last_fault.fetch_max(id.0, Ordering::Relaxed);
    }

    pub(crate) fn has_issued(&self, id: FaultId) -> bool {
        (1..=self.last_fault.load(Ordering::Relaxed)).contains(&id.0)
    }

    /// Records `event` as happening now.
    pub fn record(&self, event: Event) {
        self.record_with(event, EventDetails::default());
    }

    pub(crate) fn record_with(&self, event: Event, details: EventDetails) {
        self.emit(&mut self.sinks.lock(), event, details);
    }

    /// Calls `events` and records its result atomically, so that a caller can keep its events in
    /// order without holding its own lock while listeners run. `events` must not record.
    pub(crate) fn record_all(&self, events: impl FnOnce() -> Vec<(Event, EventDetails)>) {
        let mut sinks = self.sinks.lock();
        for (event, details) in events() {
            self.emit(&mut sinks, event, details);
        }
    }

    fn emit(&self, sinks: &mut EventSinks, event: Event, details: EventDetails) {
        for id in &details.ends {
            self.activity.fault_ended(*id);
        }
        sinks.write(self.origin, event, details);
    }
}

impl EventSinks {
    fn write(&mut self, origin: Instant, event: Event, details: EventDetails) {
        // Read the clock under the lock, so that the file is ordered by time.
        let stamped = TimedEvent {
            at_ms: precise_ms(origin.elapsed()),
            event,
            details,
        };
        let mut line = serde_json::to_vec(&stamped).expect("events serialize");
        line.push(b'\n');
        if let Err(error) = self.file.write_all(&line) {
            tracing::warn!(%error, "could not write to the event file");
        }
        for listener in &mut self.listeners {
            listener(&stamped);
        }
    }
}

/// Converts a duration to whole milliseconds, saturating.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts a duration to milliseconds with microsecond precision.
pub(crate) fn precise_ms(duration: Duration) -> f64 {
    (duration.as_micros() as f64) / 1000.0
}
