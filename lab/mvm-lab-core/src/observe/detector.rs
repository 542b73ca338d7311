//! Finds incidents in the activity of machines, and leaves out the ends that faults explain.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mvm_agent::{client::ExitStatus, fault::BUFFERED};
use mvm_text::quoted;
use mvm_topology::{LogPattern, Topology, WorkloadSection};
use mvm_verdict::{Code, Conclusion, Context, Level};

use super::{
    boot::{BootState, ENTRIES_MAX, ExitOrigin, PendingExit, SETTLING_TIME, Stage, stem},
    console::{self, ConsoleLine},
    ends::{ExpectedEnds, WatchedMachine},
    incident::{Incident, IncidentKind},
    log::{IncidentLog, Phase},
    output::{SIGKILL, is_panic, shortened, signal_of},
};
use crate::{activity::Activity, event::milliseconds};

/// The report of a kill under memory pressure may arrive this long after the pressure has ended.
const PRESSURE_AFTERMATH: Duration = Duration::from_secs(10);
/// A full disk explains ends for so much longer, as a process may take long to give up, and the
/// journal lags.
const FULL_DISK_AFTERMATH: Duration = Duration::from_secs(30);
/// The time within which the end of a killed process is reported, even on a stalled disk.
const KILL_AFTERMATH: Duration = Duration::from_secs(300);
/// Exits stay expected for this time after an outage, as a server may take long to shut down.
const OPERATION_AFTERMATH: Duration = Duration::from_secs(30);
/// A process that a tracer has disturbed may take this long to end, and to be reported; a unit,
/// whose journal lags, the second time.
const TRACE_AFTERMATH: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];
/// Many programs panic after a failed assertion. The end of a service is reported within the first
/// time, and that of a unit, whose journal lags, within the second.
const KNOWN_FAILURE_AFTERMATH: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(30)];

#[derive(Default)]
pub(super) struct IncidentDetector {
    pub(super) log: IncidentLog,
    machines: BTreeMap<String, WatchedMachine>,
    forbidden: Vec<LogPattern>,
    expected_crashes: Vec<LogPattern>,
    pending: VecDeque<PendingExit>,
    pub(super) has_workload: bool,
    /// Whether the current set-up is that of a harness that has reported `setup_complete`.
    pub(super) is_set_up: bool,
}

impl IncidentDetector {
    pub(super) fn new(topology: &Topology) -> IncidentDetector {
        let mut detector = IncidentDetector::default();
        detector.log.policy = topology.policy();
        for config in &topology.machines {
            let services = config.services.iter().map(|service| service.name.clone());
            let machine = detector.machine(&config.name);
            machine.services = services.collect();
            machine.has_journal = config.container.is_none()
                && config.image.unwrap_or(topology.image.kind).has_systemd();
        }
        if let Some(section) = &topology.workload {
            detector.set_patterns(section);
        }
        detector
    }

    pub(super) fn set_patterns(&mut self, section: &WorkloadSection) {
        self.forbidden.clone_from(&section.forbidden_logs);
        self.expected_crashes.clone_from(&section.expected_crashes);
    }

    pub(super) fn machine(&mut self, name: &str) -> &mut WatchedMachine {
        self.machines.entry(name.to_owned()).or_default()
    }

    pub(super) fn note_known_failure(&mut self, at: Duration, machine: &str) {
        if let Some(machine) = self.machines.get_mut(machine) {
            machine.last_known_failure = Some(at);
        }
    }

    pub(super) fn note_command_line(&mut self, now: Duration, name: &str, label: &str, line: &str) {
        let matched = find_match(&self.expected_crashes, line, line).and(Some(line));
        let crashes = &mut self.machine(name).crashes;
        crashes.note_line(now, label, None, matched);
    }

    pub(super) fn expect_ends(&mut self, now: Duration, machine: &str, ends: ExpectedEnds) {
        if let Some(machine) = self.machines.get_mut(machine) {
            machine.expected = ends;
            machine.exits_expected_until = match ends {
                ExpectedEnds::None => now,
                ExpectedEnds::LateExits => now + OPERATION_AFTERMATH,
                ExpectedEnds::Exits | ExpectedEnds::All => Duration::MAX,
            };
        }
    }

    /// Returns whether a crash that would count still waits for the end of its handler.
    pub(super) fn awaits_crash(&self, now: Duration) -> bool {
        let mut machines = self.machines.values();
        machines.any(|machine| {
            !machine.is_excused(now)
                && (machine.boot.is_crashing(now) || machine.dumps.deadline(now).is_some())
        })
    }

    /// Returns the machine and the core of the first crash that counts. Without a workload,
    /// that of any process may explain the failure.
    pub(super) fn first_core(&self, conclusion: &Conclusion) -> Option<(String, u32)> {
        let crashes = conclusion.findings().iter().filter_map(|finding| {
            let (it, name) = (&finding.evidence, finding.evidence.machine.as_ref()?);
            let at = Duration::from_millis(it.at_ms?);
            let core = self.machines.get(name)?.dumps.core_near(at)?;
            let counts = !finding.is_remark() || it.context == Context::Script;
            (it.code == Code::Crash && counts).then_some((finding.is_remark(), at, name, core))
        });
        let machines = self.machines.iter().filter(|_| !self.has_workload);
        let any = machines.filter_map(|(name, it)| Some((it.dumps.saved.first()?.2, name)));
        let first = crashes.min().map(|it| (it.3, it.2)).or(any.min());
        first.map(|(core, name)| (name.clone(), core))
    }

    /// Classifies all ends of the phase, including those of services that never started again.
    pub(super) fn settle_all(&mut self) {
        self.settle(Duration::MAX);
        let machines = self.machines.values_mut();
        for crash in Vec::from_iter(machines.flat_map(|machine| machine.startups.reset())) {
            self.log.add(crash);
        }
    }

    pub(super) fn observe(&mut self, now: Duration, name: &str, activity: Activity<'_>) {
        self.settle(now);
        if matches!(activity, Activity::Connected) {
            // Their classification needs the output of the boot that has ended.
            let (own, others) = self
                .pending
                .drain(..)
                .partition(|exit| exit.machine == name);
            self.pending = others;
            own.into_iter().for_each(|exit| self.settle_exit(exit));
        }
        let Some(machine) = self.machines.get_mut(name) else {
            return;
        };
        if let Activity::Connected | Activity::ServiceStarting(_) = activity {
            machine.forget_traces(milliseconds(now));
        }
        let boot = &mut machine.boot;
        match activity {
            Activity::Tracing => machine.traces.push((milliseconds(now), None)),
            Activity::Traced => {
                if let Some((_, last)) = machine.traces.iter_mut().find(|it| it.1.is_none()) {
                    let aftermath = TRACE_AFTERMATH[usize::from(machine.has_journal)];
                    *last = Some(milliseconds(now + aftermath));
                }
            }
            Activity::Connected => {
                *boot = BootState::default();
                machine.dumps.running = 0;
                machine.crashes.note_boot(now);
                machine.startups.note_boot(now);
            }
            // Old lines must neither displace the reason of a crash, nor pass for it.
            Activity::ConsoleLine(line) if line.ends_with(BUFFERED) => {
                let line = line.trim_end_matches(BUFFERED);
                self.check_line(now, name, None, line, console::parse(line).1);
            }
            Activity::ServiceLine(service, line) if line.ends_with(BUFFERED) => {
                let line = line.trim_end_matches(BUFFERED);
                self.check_line(now, name, Some(service), line, line);
            }
            Activity::ConsoleLine(line) => self.console_line(now, name, line),
            Activity::ServiceStarting(service) => {
                boot.killed.remove(stem(service));
                boot.stopping.remove(stem(service));
                machine.startups.note_restart(now, service);
            }
            Activity::ServiceLine(service, line) => {
                boot.services
                    .entry(service.to_owned())
                    .or_default()
                    .push(now, line);
                let matched = find_match(&self.expected_crashes, line, line).and(Some(line));
                machine.crashes.note_line(now, service, None, matched);
                self.check_line(now, name, Some(service), line, line);
                self.check_panic(now, name, service, line);
            }
            Activity::ServiceExited(service, status) => {
                let output = boot.services.remove(service).unwrap_or_default();
                self.exited(now, name, service, status, ExitOrigin::Service(output));
            }
            Activity::Killing(selector) => {
                boot.last_kill = Some(now);
                boot.killed.insert(stem(selector).to_owned());
            }
            Activity::Stopping(service) => _ = boot.stopping.insert(stem(service).to_owned(), now),
            Activity::ShuttingDown => boot.is_shutting_down = true,
            Activity::MemoryTaken(0) => {
                machine.pressed_until = machine.pressed_until.min(now + PRESSURE_AFTERMATH);
            }
            Activity::MemoryTaken(_) => machine.pressed_until = Duration::MAX,
            Activity::Damaging => machine.is_damaged = true,
            Activity::FillingDisk => machine.excused_until = Duration::MAX,
            Activity::DisksFreed => machine.excused_until = now + FULL_DISK_AFTERMATH,
            Activity::LosingPower => boot.is_losing_power = true,
            Activity::PoweredOff => {
                if self.log.phase != Phase::Script
                    && self.log.exit_level(name, None) != Level::Allow
                    && !boot.is_shutting_down
                    && !machine.is_excused(now)
                    && !machine.expects_exit(now)
                {
                    self.add(Incident::new(
                        now,
                        name,
                        IncidentKind::Exit,
                        "power-off or reboot",
                    ));
                }
            }
            Activity::Lost(why) => {
                let (why, log) = why.split_once('\n').unwrap_or((why, ""));
                self.add(Incident {
                    lines: log.lines().map(shortened).collect(),
                    ..Incident::new(now, name, IncidentKind::Machine, why)
                });
            }
        }
    }

    /// Classifies the exits that are old enough at the time `now`.
    pub(super) fn settle(&mut self, now: Duration) {
        while self
            .pending
            .front()
            .is_some_and(|exit| exit.released + SETTLING_TIME <= now)
        {
            if let Some(exit) = self.pending.pop_front() {
                self.settle_exit(exit);
            }
        }
        self.settle_crashes(now);
    }

    fn settle_crashes(&mut self, now: Duration) {
        let machines = self.machines.values_mut();
        let crashes = Vec::from_iter(machines.flat_map(|machine| machine.crashes.settle(now)));
        for crash in crashes {
            self.add(crash);
        }
    }

    fn settle_exit(&mut self, exit: PendingExit) {
        let Some(machine) = self.machines.get_mut(&exit.machine) else {
            return;
        };
        let Some(mut incident) = machine.classify(&exit, &self.log) else {
            return;
        };
        let aftermath = KNOWN_FAILURE_AFTERMATH[usize::from(exit.unit().is_some())];
        let is_known = machine
            .last_known_failure
            .is_some_and(|at| at.abs_diff(exit.at) <= aftermath);
        if is_known && incident.kind != IncidentKind::OutOfMemory {
            incident.is_excused = true;
            incident.status += ", after a known failure";
            self.add(incident);
        } else if incident.kind != IncidentKind::Crash || self.expected_crashes.is_empty() {
            self.add(incident);
        } else {
            let has_namesake = machine.boot.has_namesake(&exit);
            machine.crashes.hold(exit, incident, has_namesake);
        }
    }

    fn console_line(&mut self, now: Duration, name: &str, line: &str) {
        let (meaning, message) = console::parse(line);
        if !matches!(meaning, ConsoleLine::DumpBegins | ConsoleLine::DumpEnds(_)) {
            self.check_line(now, name, None, line, message);
        }
        let Some(machine) = self.machines.get_mut(name) else {
            return;
        };
        match meaning {
            // Damage to the root disk may end init or the file system.
            ConsoleLine::KernelTrouble(IncidentKind::Kernel) if machine.is_damaged => {}
            ConsoleLine::KernelTrouble(kind) => {
                if kind == IncidentKind::OutOfMemory {
                    machine.boot.last_memory_kill = Some(now);
                    if now < machine.pressed_until {
                        return;
                    }
                }
                self.add(Incident::new(now, name, kind, &shortened(message)));
            }
            ConsoleLine::UnitExited {
                unit,
                status,
                is_main,
            } => {
                if machine.boot.known_units.len() < ENTRIES_MAX {
                    machine.boot.known_units.insert(unit.to_owned());
                }
                let origin = if !is_main {
                    ExitOrigin::ControlProcess
                } else if machine.boot.timed_out.remove(unit) {
                    ExitOrigin::Watchdog
                } else {
                    ExitOrigin::MainProcess
                };
                self.exited(now, name, unit, status, origin);
            }
            ConsoleLine::UnitStopped(unit) => {
                machine.boot.killed.remove(stem(unit));
                machine.boot.stopping.remove(stem(unit));
                machine.startups.note_restart(now, unit);
                machine.crashes.note_end(now, unit);
            }
            ConsoleLine::ProcessCrashed(report) => {
                let was_killed = report
                    .unit
                    .is_some_and(|unit| machine.boot.killed.contains(stem(unit)));
                if !was_killed && !machine.is_excused(now) && self.pending.len() < ENTRIES_MAX {
                    machine.crashes.last_report = Some(now);
                    let previous_end = machine.crashes.previous_end(report.unit);
                    let released = machine.dumps.deadline(now).unwrap_or(now);
                    let counts_any_program = (self.is_set_up || self.log.phase == Phase::Commands)
                        && !machine.boot.is_ending(now)
                        && machine.pressed_until <= now;
                    self.pending.push_back(PendingExit::of(
                        now,
                        released,
                        name,
                        report,
                        previous_end,
                        counts_any_program,
                    ));
                }
            }
            ConsoleLine::DumpBegins => machine.dumps.begin(now),
            ConsoleLine::DumpEnds(core) => {
                machine
                    .dumps
                    .end(now, core.filter(|_| !machine.is_excused(now)));
                let end = machine.dumps.deadline(now).unwrap_or(now);
                for exit in self.pending.iter_mut().filter(|it| it.machine == name) {
                    exit.released = exit.released.min(end);
                }
            }
            ConsoleLine::WatchdogTimeout(unit) if machine.boot.timed_out.len() < ENTRIES_MAX => {
                machine.boot.last_watchdog = Some(now);
                machine.boot.timed_out.insert(unit.to_owned());
            }
            ConsoleLine::Output(process) => {
                let began = machine.boot.push_journal(now, process, message);
                let matched = find_match(&self.expected_crashes, line, message).and(Some(message));
                machine
                    .crashes
                    .note_line(now, process, Some(began), matched);
                self.check_panic(
                    now,
                    name,
                    process.split('[').next().unwrap_or(process),
                    message,
                );
            }
            ConsoleLine::WatchdogTimeout(_) | ConsoleLine::Other => {}
        }
    }

    fn check_line(
        &mut self,
        now: Duration,
        machine: &str,
        service: Option<&str>,
        line: &str,
        message: &str,
    ) {
        if let Some(pattern) = find_match(&self.forbidden, line, message) {
            let pattern = quoted(pattern).to_string();
            self.add(Incident {
                service: service.map(str::to_owned),
                lines: vec![shortened(line)],
                ..Incident::new(now, machine, IncidentKind::ForbiddenLog, &pattern)
            });
        }
    }

    /// Lists a panic. If its service then crashes, that incident replaces this one.
    fn check_panic(&mut self, now: Duration, name: &str, service: &str, line: &str) {
        if is_panic(line)
            && self
                .machines
                .get(name)
                .is_some_and(|machine| !machine.is_excused(now))
        {
            self.add(Incident {
                service: Some(shortened(service)),
                lines: vec![shortened(line)],
                ..Incident::new(now, name, IncidentKind::Panic, "panic")
            });
        }
    }

    fn exited(
        &mut self,
        at: Duration,
        name: &str,
        service: &str,
        status: ExitStatus,
        origin: ExitOrigin,
    ) {
        let Some(machine) = self.machines.get_mut(name) else {
            return;
        };
        let previous_end = machine.crashes.previous_end(Some(service));
        let stop = machine.boot.stopping.get(stem(service));
        let stage = if machine.boot.is_shutting_down
            || stop.is_some_and(|stop| at < *stop + KILL_AFTERMATH)
        {
            Stage::Stopping
        } else {
            machine.startups.stage(at, service)
        };
        // A parent may see its child die, and end in any way just before its own signal arrives.
        let was_target = machine.boot.killed.remove(stem(service));
        let was_killed = (was_target || signal_of(status) == Some(SIGKILL))
            && machine
                .boot
                .last_kill
                .is_some_and(|kill| at < kill + KILL_AFTERMATH);
        // Its last lines have arrived only now.
        if was_killed {
            machine.forget_traces(milliseconds(at));
        }
        // A kill during a dump must not hide the crash, so the kernel's report then counts.
        let kill = machine.boot.last_kill.filter(|_| was_killed);
        let mut own = self.pending.iter().filter(|it| it.machine == name);
        let was_dumping = kill.is_some_and(|kill| own.any(|it| it.at < kill && kill < it.released));
        if let Some(signal @ 1..32) = signal_of(status)
            && !was_dumping
        {
            machine.boot.last_signals.insert(signal, at);
        }
        let is_main = !matches!(origin, ExitOrigin::ControlProcess);
        // A unit whose start fails in `ExecStartPre`, or before it forks, has no main process.
        let has_failed = !status.success() && (is_main || stage == Stage::Starting);
        if has_failed && !was_killed && machine.failed_ends.len() < ENTRIES_MAX {
            *machine.failed_ends.entry(service.to_owned()).or_default() += 1;
        }
        let began = machine.dumps.beginning(at);
        let is_explained = was_killed || machine.is_excused(began);
        if is_main {
            if has_failed && !is_explained && stage != Stage::Stopping {
                machine.startups.note_failure(at, service);
            }
            machine.startups.note_restart(at, service);
            machine.crashes.note_end(at, service);
        }
        if !is_explained && self.pending.len() < ENTRIES_MAX {
            let (machine, service) = (name.to_owned(), service.to_owned());
            self.pending.push_back(PendingExit {
                machine,
                service,
                at,
                began,
                released: at,
                status,
                origin,
                previous_end,
                stage,
                counts_any_program: false,
            });
        }
    }

    pub(super) fn add(&mut self, mut new: Incident) {
        // Crashes that still wait for their lines came before this trouble.
        if self.log.is_trouble(&new) {
            self.settle_crashes(Duration::MAX);
        }
        let mut traces = self
            .machines
            .get(&new.machine)
            .into_iter()
            .flat_map(|it| &it.traces);
        new.is_traced = traces.any(|it| (it.0..=it.1.unwrap_or(u64::MAX)).contains(&new.at_ms));
        // The lab knows no ports of a script's services, and may not see them start again.
        if new.is_provisional && !new.is_excused && self.log.phase != Phase::Script {
            let service = new.service.as_deref().unwrap_or_default();
            self.machine(&new.machine)
                .startups
                .hold(service, new.clone());
            new.kind = IncidentKind::Exit;
            new.status += " at its start";
        }
        self.log.add(new);
    }
}

/// `message` is `line` without the journal's prefix, so that `^` works on all machines.
fn find_match<'p>(patterns: &'p [LogPattern], line: &str, message: &str) -> Option<&'p LogPattern> {
    patterns
        .iter()
        .find(|pattern| pattern.is_match(message) || line != message && pattern.is_match(line))
}
