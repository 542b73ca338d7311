//! Classifies the ends of one machine's processes, given the faults that it has had.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_agent::client::ExitStatus;
use mvm_verdict::Level;

use super::{
    boot::{BootState, ExitOrigin, PendingExit, Stage},
    dumps::Dumps,
    expected::ExpectedCrashes,
    incident::{Incident, IncidentKind},
    log::{IncidentLog, Phase},
    output::{Cause, SIGKILL, signal_of},
    startup::{Startups, blames_peer, shows_defect},
};

/// The journal may report the end of a process this long after the kernel killed it for memory.
const MEMORY_KILL_LAG: Duration = Duration::from_secs(30);

/// The ends of a machine's processes that an operator fault explains.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ExpectedEnds {
    /// No end.
    #[default]
    None,
    /// Exits with an error, but not crashes.
    Exits,
    /// The same for a limited time.
    LateExits,
    /// Exits and crashes.
    All,
}

#[derive(Default)]
pub(super) struct WatchedMachine {
    /// The topology's services.
    pub(super) services: Vec<String>,
    pub(super) has_journal: bool,
    /// A full disk explains all ends before this time.
    pub(super) excused_until: Duration,
    /// Injected pressure explains a lack of memory before this time.
    pub(super) pressed_until: Duration,
    /// The first and last millisecond in which each trace may cause incidents, once known.
    pub(super) traces: Vec<(u64, Option<u64>)>,
    pub(super) last_known_failure: Option<Duration>,
    pub(super) is_damaged: bool,
    pub(super) expected: ExpectedEnds,
    pub(super) exits_expected_until: Duration,
    /// The programs that ran when the clients began.
    pub(super) programs: BTreeSet<String>,
    /// The number of each service's ends with an error, except by the lab's kills.
    pub(super) failed_ends: BTreeMap<String, u64>,
    pub(super) boot: BootState,
    pub(super) crashes: ExpectedCrashes,
    pub(super) dumps: Dumps,
    pub(super) startups: Startups,
}

impl WatchedMachine {
    /// Notes that later processes owe nothing to the traces that have ended.
    pub(super) fn forget_traces(&mut self, now_ms: u64) {
        for (_, last) in &mut self.traces {
            *last = last.map(|last| last.min(now_ms));
        }
    }

    pub(super) fn is_excused(&self, now: Duration) -> bool {
        self.is_damaged
            || now < self.excused_until
            || self.boot.is_losing_power
            || self.expected == ExpectedEnds::All
    }

    pub(super) fn expects_exit(&self, at: Duration) -> bool {
        at < self.exits_expected_until
    }

    /// Returns the incident that an exit is, if any.
    pub(super) fn classify(&mut self, exit: &PendingExit, log: &IncidentLog) -> Option<Incident> {
        let level = |service: &str| log.exit_level(&exit.machine, Some(service));
        let signal = signal_of(exit.status);
        let is_killed = signal == Some(SIGKILL);
        let is_near = |kill: Duration| kill.abs_diff(exit.at) <= MEMORY_KILL_LAG;
        let mut is_expected = level(&exit.service) == Level::Allow
            || exit.stage == Stage::Stopping
            || is_killed && self.boot.last_memory_kill.is_some_and(is_near)
            // The kernel reports only crashes.
            || self.expects_exit(exit.at) && !exit.is_report();
        let (cause, lines) = match &exit.origin {
            ExitOrigin::Service(output) => output.diagnose(exit.at, exit.status),
            ExitOrigin::Kernel(_) if self.boot.explains(exit) => return None,
            ExitOrigin::Kernel(program) if *program == exit.service => {
                is_expected |= self.services.iter().any(|it| level(it) == Level::Allow);
                self.boot.diagnose_process(exit)
            }
            _ => self.boot.diagnose_unit(exit),
        };
        let is_script = log.phase == Phase::Script;
        let counts_any = is_script || exit.counts_any_program;
        let misses_peer = exit.stage != Stage::Running && blames_peer(&lines)
            || log.phase == Phase::Containers && !shows_defect(&lines);
        let (kind, detail) = match (&exit.origin, cause) {
            // A pipeline, or a main thread that outlives the others, exits with 0 after a panic.
            _ if exit.status == ExitStatus::Code(0) && cause != Cause::Panic => return None,
            // A pause or a stop is enough to make the watchdog send SIGABRT.
            (ExitOrigin::Watchdog, _) => (IncidentKind::Exit, Some("from systemd's watchdog")),
            // Commands such as `ExecStop` fail after each kill.
            (ExitOrigin::ControlProcess, Cause::Error | Cause::UncaughtException) => return None,
            (_, Cause::OutOfMemory) if exit.at < self.pressed_until => return None,
            (_, Cause::OutOfMemory) => (IncidentKind::OutOfMemory, None),
            // SIGQUIT also dumps core, and some servers stop their workers with it.
            (ExitOrigin::Kernel(_), Cause::Error) => return None,
            // A script's commands send signals.
            (_, Cause::Error) if is_script && signal.is_some() => return None,
            (ExitOrigin::Kernel(program), Cause::Signal(name))
                if is_expected || !(counts_any || self.programs.contains(program)) =>
            {
                (IncidentKind::Exit, Some(name))
            }
            (_, Cause::Signal(name)) => (IncidentKind::Crash, Some(name)),
            (_, Cause::HandledCrash) => (IncidentKind::Crash, Some("after a crash report")),
            (_, Cause::Panic) if !misses_peer => (IncidentKind::Crash, Some("after a panic")),
            // In these languages, an exception is also a usual way to exit on purpose.
            (_, Cause::UncaughtException) if !is_expected && !misses_peer => {
                (IncidentKind::Crash, Some("after an uncaught exception"))
            }
            (_, Cause::Panic | Cause::UncaughtException) if misses_peer => (
                IncidentKind::Exit,
                Some("after an error that looks like a failed start (`deny.exit` overrides this)"),
            ),
            (_, Cause::Error | Cause::Panic | Cause::UncaughtException) => {
                (IncidentKind::Exit, None)
            }
        };
        if kind == IncidentKind::Exit && is_expected {
            return None;
        }
        let status = match detail {
            Some(detail) => format!("{}, {detail}", exit.status),
            None => exit.status.to_string(),
        };
        let service = match &exit.origin {
            ExitOrigin::Kernel(program) => format!("process {program}"),
            _ => exit.service.clone(),
        };
        Some(Incident {
            service: Some(service),
            subject: Some(exit.service.clone()),
            // The process may be a tool, and test commands may kill their servers.
            is_excused: kind == IncidentKind::Exit
                && (exit.is_report() || is_killed && log.phase == Phase::Commands),
            is_provisional: kind == IncidentKind::Crash
                && cause == Cause::UncaughtException
                && exit.stage == Stage::Starting,
            lines,
            ..Incident::new(exit.at, &exit.machine, kind, &status)
        })
    }
}
