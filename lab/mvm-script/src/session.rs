//! The state that the requests of one script share. `dispatch` routes them to their handlers.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, IsTerminal},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mvm_clock::{Instant, Watched, timeout};
use mvm_lab_core::{
    event::{Event, StepOutcome, milliseconds},
    machine::{Machine, MachineError, Trace},
    network::Capture,
    scenario::{Outcome, Run},
};
use mvm_machine_core::cache::ContentKey;
use mvm_verdict::{Code, Evidence};
use parking_lot::Mutex as SyncMutex;
use serde_json::Value;

use crate::{
    command_output::BackgroundCommand,
    firewall::FirewallTracker,
    machine::ScriptMachine,
    wire::{
        LabDescription, MachineDescription, PreparationMode, RequestError, ScriptException,
        TestVerb,
    },
    workload::Workload,
};

/// The tests that a script has left out, or the evidence of the exception that ended it.
pub(crate) type ScriptResult = Outcome<Vec<Evidence>>;

/// A script's view of a run.
pub(crate) struct ScriptSession<'r> {
    pub(crate) run: &'r Run,
    pub(crate) workload: Option<&'r dyn Workload>,
    /// The preparation's mode at the script's start; `None` if it is not cached.
    preparation_mode: Option<PreparationMode>,
    pub(crate) machines: BTreeMap<String, Arc<ScriptMachine>>,
    /// Whether a command starts a machine that is off, and waits for one that is paused. In the
    /// debugger it fails instead.
    pub(crate) starts_on_demand: bool,
    /// Background commands, by number.
    pub(crate) started: SyncMutex<HashMap<u64, Arc<BackgroundCommand>>>,
    pub(crate) numbers: AtomicU64,
    /// The traces of `hold_at` by number, until they are released.
    pub(crate) holds: SyncMutex<Vec<Option<Arc<Trace>>>>,
    /// Captures by file name; `None` for the file that already captures the whole run.
    pub(crate) captures: SyncMutex<BTreeMap<String, Option<Capture>>>,
    pub(crate) firewalls: SyncMutex<FirewallTracker>,
    /// Machines that already had the warning about shaping eth0.
    pub(crate) shaped: SyncMutex<BTreeSet<String>>,
    pub(crate) is_at_breakpoint: Watched<bool>,
    pub(crate) is_skipped: AtomicBool,
    subtests: SyncMutex<Vec<(String, Instant)>>,
    finished: SyncMutex<Option<ScriptResult>>,
}

impl<'r> ScriptSession<'r> {
    pub(crate) fn new(
        run: &'r Run,
        workload: Option<&'r dyn Workload>,
        preparation_mode: Option<PreparationMode>,
    ) -> ScriptSession<'r> {
        let machines = run.lab.machines_and_routers().map(|machine| {
            (
                machine.name().to_owned(),
                Arc::new(ScriptMachine::new(Arc::clone(machine))),
            )
        });
        ScriptSession {
            run,
            workload,
            preparation_mode,
            machines: machines.collect(),
            starts_on_demand: true,
            started: SyncMutex::default(),
            numbers: AtomicU64::new(1),
            holds: SyncMutex::default(),
            captures: SyncMutex::default(),
            firewalls: SyncMutex::default(),
            shaped: SyncMutex::default(),
            is_at_breakpoint: Watched::default(),
            is_skipped: AtomicBool::default(),
            subtests: SyncMutex::default(),
            finished: SyncMutex::default(),
        }
    }

    /// Waits until the script has run for `left`, not counting its time at breakpoints.
    pub(crate) async fn use_up(&self, mut left: Duration) {
        let (stopped, mut began) = (&self.is_at_breakpoint, Instant::now());
        while timeout(left, stopped.wait_for(|is| *is)).await.is_ok() {
            left = left.saturating_sub(began.elapsed());
            stopped.wait_for(|is| !is).await;
            began = Instant::now();
        }
    }

    /// Takes the script's result, if it has finished.
    pub(crate) fn take_result(&self) -> Option<ScriptResult> {
        self.finished.lock().take()
    }

    /// Takes the error of a failed start that has not been reported to the script.
    pub(crate) fn take_start_error(&self) -> Option<MachineError> {
        let mut machines = self.machines.values();
        machines.find_map(|machine| machine.take_start_error())
    }

    pub(crate) fn machine(&self, name: &str) -> Result<&Arc<ScriptMachine>, RequestError> {
        self.machines.get(name).ok_or_else(|| {
            let known: Vec<&String> = self.machines.keys().collect();
            RequestError::value(format!(
                "there is no machine {name}, there are {known}",
                name = mvm_text::quoted(name),
                known = mvm_text::listed(known)
            ))
        })
    }

    pub(crate) fn test_verb(&self, verb: TestVerb) -> Value {
        match verb {
            TestVerb::Hello => {
                return serde_json::to_value(self.describe_lab()).expect("the world serializes");
            }
            TestVerb::AtBreakpoint(is_stopped) => {
                self.is_at_breakpoint.set(is_stopped);
                return io::stdin().is_terminal().into();
            }
            TestVerb::Log {
                level,
                text,
                machine,
            } => self.run.recorder.record(Event::Log {
                level,
                machine,
                text,
            }),
            TestVerb::LogConsoles { on } => self.run.recorder.log_consoles(on),
            TestVerb::SubtestBegan { name } => self.subtest_began(name),
            TestVerb::SubtestEnded { name, error } => self.subtest_ended(name, error),
            TestVerb::Sleep(_) | TestVerb::Uncacheable { .. } => {}
            TestVerb::Imported { name, hash } => {
                let hash = ContentKey::of("module").text(&hash).finish();
                self.run.note_input(format!("the module {name}"), &hash);
            }
            TestVerb::Finished {
                exception,
                tests_not_run,
                tests_raised,
                thread_errors,
                is_skipped,
            } => {
                self.is_skipped.store(is_skipped, Ordering::Relaxed);
                for error in thread_errors {
                    self.run.remark(error);
                }
                let gap = |name: String, why: &str| {
                    let message = format!("the script defines {name}, but {why}");
                    Evidence::new(Code::TestNotRun, message).about(name)
                };
                let ignored = "it never ran to its end: it raised an exception that was ignored";
                let not_run = tests_not_run
                    .into_iter()
                    .map(|name| gap(name, "never ran it; call it"));
                let raised = tests_raised.into_iter().map(|name| gap(name, ignored));
                let is_open = self.holds.lock().iter().any(Option::is_some);
                let why = "hold_at() needs a `with` statement, which checks that it was reached";
                let open = is_open.then(|| Evidence::new(Code::TestError, why));
                let gaps = not_run.chain(raised).chain(open).collect();
                let failure = exception.map(|exception| exception.into_evidence(self.run));
                *self.finished.lock() = Some(failure.map_or(Ok(gaps), Err));
            }
        }
        Value::Null
    }

    pub(crate) fn subtest_began(&self, name: String) {
        self.subtests.lock().push((name.clone(), Instant::now()));
        self.run.recorder.record(Event::StepStarted { step: name });
    }

    /// Returns the subtests that have not ended, outermost first.
    pub(crate) fn open_subtests(&self) -> Vec<String> {
        let subtests = self.subtests.lock();
        subtests.iter().map(|(name, _)| name.clone()).collect()
    }

    fn subtest_ended(&self, name: String, error: Option<ScriptException>) {
        let began = self.subtests.lock().pop().map(|(_, began)| began);
        let outcome = match error.map(|error| error.into_evidence(self.run)) {
            None => StepOutcome::Passed,
            Some(failure) => StepOutcome::Failed {
                verdict: self.run.verdict_of(&failure),
                message: failure.message,
            },
        };
        self.run.recorder.record(Event::StepEnded {
            step: name,
            outcome,
            duration_ms: began.map_or(0, |began| milliseconds(began.elapsed())),
        });
    }

    fn describe_lab(&self) -> LabDescription {
        let text = |path: &std::path::Path| path.to_string_lossy().into_owned();
        let folder = text(self.run.folder.path());
        let shared = text(&self.run.folder.shared());
        let members = self
            .run
            .lab
            .machines_and_routers()
            .map(|machine| machine.member());
        let mut segments: Vec<u8> = members
            .flat_map(|member| member.cards.iter().map(|card| card.segment))
            .collect();
        segments.sort_unstable();
        segments.dedup();
        let describe = |machine: &Arc<Machine>| MachineDescription {
            name: machine.name().to_owned(),
            out_dir: folder.clone(),
            shared_dir: shared.clone(),
        };
        LabDescription {
            machines: self.run.lab.machines().map(describe).collect(),
            routers: self.run.lab.routers().map(describe).collect(),
            segments,
            out_dir: folder,
            preparation: self.preparation_mode,
        }
    }
}
