//! What a machine has logged since its last boot, and which of that belongs to an exit.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_agent::client::ExitStatus;

use super::output::{Cause, OutputTail, shortened, signal_of};
use crate::machine::CrashReport;

/// An exit is classified after this time. The kernel's report of a lack of memory comes on another
/// channel, and the journal may have a unit's last lines after its exit.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(1);
/// The watchdog aborts all processes of a unit, some of them after the main one has ended.
const WATCHDOG_AFTERMATH: Duration = Duration::from_secs(30);
/// A kill or a stop that is still in progress explains the crashes of tools for at most this long.
const ENDING_TIME: Duration = Duration::from_secs(10);
/// The limit of each collection that a guest can fill.
pub(super) const ENTRIES_MAX: usize = 100;

/// The state that a restart of the machine resets.
#[derive(Default)]
pub(super) struct BootState {
    pub(super) is_losing_power: bool,
    pub(super) is_shutting_down: bool,
    /// When the kernel last killed a process for memory.
    pub(super) last_memory_kill: Option<Duration>,
    /// When the lab asked each service or unit to stop, until it has ended.
    pub(super) stopping: BTreeMap<String, Duration>,
    pub(super) last_kill: Option<Duration>,
    pub(super) last_watchdog: Option<Duration>,
    /// When a service or unit last ended by each signal.
    pub(super) last_signals: BTreeMap<i32, Duration>,
    /// The services and units that were killed and have not ended yet, without `.service`.
    pub(super) killed: BTreeSet<String>,
    /// The units that systemd's watchdog aborts.
    pub(super) timed_out: BTreeSet<String>,
    /// The units that have had an exit.
    pub(super) known_units: BTreeSet<String>,
    pub(super) services: BTreeMap<String, OutputTail>,
    /// The output of each process in the journal, and when it began.
    journal: BTreeMap<String, (Duration, OutputTail)>,
}

pub(super) struct PendingExit {
    pub(super) machine: String,
    pub(super) service: String,
    pub(super) at: Duration,
    /// When the process stopped running: before its dump, if it had one.
    pub(super) began: Duration,
    /// When the process could end: a dump delays that beyond the kernel's report.
    pub(super) released: Duration,
    pub(super) status: ExitStatus,
    pub(super) origin: ExitOrigin,
    /// When the previous life of the service or machine ended.
    pub(super) previous_end: Option<Duration>,
    pub(super) stage: Stage,
    /// Whether a crash counts even if its program did not run when the workload began.
    pub(super) counts_any_program: bool,
}

/// The part of its life in which a service ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It was restarted, and was not up yet.
    Starting,
    /// It may have been up, but so briefly that it may still have been connecting to others.
    Connecting,
    Running,
    /// The lab had asked it to stop.
    Stopping,
}

pub(super) enum ExitOrigin {
    Service(OutputTail),
    MainProcess,
    /// A command such as `ExecStartPre`, or a daemon that has not forked yet.
    ControlProcess,
    Watchdog,
    /// The kernel reported a process of this program.
    Kernel(String),
}

impl PendingExit {
    pub(super) fn of(
        at: Duration,
        released: Duration,
        machine: &str,
        report: CrashReport<'_>,
        previous_end: Option<Duration>,
        counts_any_program: bool,
    ) -> PendingExit {
        PendingExit {
            machine: machine.to_owned(),
            service: shortened(report.unit.unwrap_or(report.program)),
            at,
            began: at,
            released,
            status: ExitStatus::Signal(report.signal),
            origin: ExitOrigin::Kernel(shortened(report.program)),
            previous_end,
            stage: Stage::Running,
            counts_any_program,
        }
    }

    pub(super) const fn is_report(&self) -> bool {
        matches!(self.origin, ExitOrigin::Kernel(_))
    }

    /// Returns its unit of systemd, whose output is in the journal.
    pub(super) fn unit(&self) -> Option<&str> {
        match &self.origin {
            ExitOrigin::Service(_) => None,
            ExitOrigin::Kernel(program) if *program == self.service => None,
            _ => Some(self.service.as_str()),
        }
    }
}

impl BootState {
    /// Returns whether a process has just reported its crash, and has not been seen to end.
    pub(super) fn is_crashing(&self, now: Duration) -> bool {
        let of_units = self.journal.values().map(|(_, output)| output);
        let mut outputs = self.services.values().chain(of_units);
        outputs.any(|output| output.crash_report(now).is_some())
    }

    /// Returns whether the lab is ending processes, on which others may depend.
    pub(super) fn is_ending(&self, now: Duration) -> bool {
        let kill = self.last_kill.filter(|_| !self.killed.is_empty());
        let mut begun = self.stopping.values().chain(&kill);
        self.is_shutting_down || begun.any(|at| now < *at + ENDING_TIME)
    }

    /// Returns whether a report of the kernel only repeats the end of a service, or follows from
    /// a kill or from systemd's watchdog.
    pub(super) fn explains(&self, exit: &PendingExit) -> bool {
        let is_near = |at: &Duration| at.abs_diff(exit.at) <= SETTLING_TIME;
        let same_end = signal_of(exit.status).and_then(|signal| self.last_signals.get(&signal));
        same_end.is_some_and(|end| {
            exit.at <= *end + SETTLING_TIME && *end <= exit.released + SETTLING_TIME
        }) || self
            .last_kill
            .is_some_and(|kill| kill <= exit.at && is_near(&kill))
            || self
                .last_watchdog
                .is_some_and(|at| exit.at < at + WATCHDOG_AFTERMATH)
    }

    /// The kernel does not know the topology's services, so this takes one that lacks memory, or
    /// else the last to write. The lines get its name, so that a wrong guess is evident.
    pub(super) fn diagnose_process(&self, exit: &PendingExit) -> (Cause, Vec<String>) {
        let candidates = self.services.iter().map(|(service, output)| {
            let (cause, lines) = output.diagnose(exit.at, exit.status);
            let rank = (cause == Cause::OutOfMemory, output.last_at);
            (rank, (cause, prefixed(service, &lines)))
        });
        match candidates.max_by_key(|(rank, _)| *rank) {
            Some((_, diagnosis)) => diagnosis,
            None => OutputTail::default().diagnose(exit.at, exit.status),
        }
    }

    /// Returns whether a process that is named like the unit wrote shortly before its exit.
    pub(super) fn has_namesake(&self, exit: &PendingExit) -> bool {
        self.journal.iter().any(|(process, (_, output))| {
            is_named_like(process, &exit.service) && output.is_recent(exit.at)
        })
    }

    /// Returns when the output of the process began.
    pub(super) fn push_journal(&mut self, now: Duration, process: &str, message: &str) -> Duration {
        let entry = self.journal.entry(process.to_owned());
        let (began, output) = entry.or_insert_with(|| (now, OutputTail::default()));
        let began = *began;
        output.push(now, message);
        if self.journal.len() > ENTRIES_MAX {
            let oldest = self
                .journal
                .iter()
                .min_by_key(|(_, (_, output))| output.last_at);
            let oldest = oldest.map(|(process, _)| process.clone());
            self.journal.remove(&oldest.unwrap_or_default());
        }
        began
    }

    /// The journal's lines name their process, but not its unit. This prefers a process that is
    /// named like the unit, then one whose output explains the exit, then the last to write before
    /// it. The lines keep their prefix, so that a wrong guess is evident.
    pub(super) fn diagnose_unit(&mut self, exit: &PendingExit) -> (Cause, Vec<String>) {
        let candidates = self
            .journal
            .iter()
            .filter_map(|(process, (began, output))| {
                let is_namesake = is_named_like(process, &exit.service);
                if !is_namesake
                    && self
                        .known_units
                        .iter()
                        .any(|unit| is_named_like(process, unit))
                {
                    return None;
                }
                let is_recent = output.is_recent(exit.at);
                let (cause, lines) = output.diagnose(exit.at, exit.status);
                let rank = (
                    is_recent,
                    is_namesake,
                    cause != Cause::Error,
                    *began <= exit.at,
                    output.last_at,
                );
                ((is_namesake || is_recent) && !lines.is_empty())
                    .then(|| (rank, process.clone(), cause, lines))
            });
        let Some((_, process, cause, lines)) = candidates.max_by_key(|(rank, ..)| *rank) else {
            return OutputTail::default().diagnose(exit.at, exit.status);
        };
        // A report must not explain a second exit. The entry stays, as it dates late lines.
        if cause != Cause::Error
            && let Some((_, output)) = self.journal.get_mut(&process)
        {
            output.clear();
        }
        (cause, prefixed(&process, &lines))
    }
}

/// Compares a process of the journal, such as `etcd[412]`, with a unit.
pub(super) fn is_named_like(process: &str, unit: &str) -> bool {
    let program = process.split('[').next().unwrap_or(process);
    unit.starts_with(program) || program.starts_with(stem(unit))
}

fn prefixed(source: &str, lines: &[String]) -> Vec<String> {
    lines
        .iter()
        .map(|line| format!("{source}: {line}"))
        .collect()
}

pub(super) fn stem(unit: &str) -> &str {
    unit.strip_suffix(".service").unwrap_or(unit)
}
