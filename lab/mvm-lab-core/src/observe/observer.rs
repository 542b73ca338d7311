//! Connects the detector to the machines of a run, through the phases of its test.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_clock::{Instant, timeout};
use mvm_topology::{Topology, WorkloadSection};
use mvm_verdict::{Code, Conclusion, Evidence, Level};
use parking_lot::Mutex;

use super::{
    detector::IncidentDetector,
    ends::ExpectedEnds,
    incident::{Incident, IncidentKind},
    load::{HostLoad, LoadHistory},
    log::Phase,
    output::HANDLER_TIME,
    properties::default_properties,
};
use crate::{
    activity::{Activity, Observer},
    event::Recorder,
    machine::{Machine, MemoryDenial, Server},
    properties::PropertyLog,
};

/// The journal of a busy, emulated machine was seen to lag by 19 s.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The wait for a guest that may hang, after a failure.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(10);
/// A fault may suspend a guest while its ports are read.
const PORTS_TIMEOUT: Duration = Duration::from_secs(2);
const HANDLER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the machines of a run. A script is in control until a workload begins.
pub struct RunObserver {
    topology: Mutex<Topology>,
    machines: Vec<Arc<Machine>>,
    routers: Vec<Arc<Machine>>,
    recorder: Recorder,
    load: LoadHistory,
    detector: Arc<Mutex<IncidentDetector>>,
    is_off: AtomicBool,
    _subscription: Arc<Observer>,
}

impl RunObserver {
    pub(crate) fn start(
        topology: &Topology,
        machines: Vec<Arc<Machine>>,
        routers: Vec<Arc<Machine>>,
        recorder: &Recorder,
        load: LoadHistory,
    ) -> RunObserver {
        let mut detector = IncidentDetector::new(topology);
        for router in &routers {
            detector.machine(router.name());
        }
        let detector = Arc::new(Mutex::new(detector));
        let (shared, origin) = (Arc::clone(&detector), Instant::from(recorder.origin()));
        let properties = recorder.properties().clone();
        let _subscription = recorder.activity().subscribe(move |machine, activity| {
            if matches!(
                activity,
                Activity::Killing(_) | Activity::Stopping(_) | Activity::ShuttingDown
            ) {
                properties.note_kill(machine);
            }
            note_known_failures(&shared, &properties, origin);
            shared.lock().observe(origin.elapsed(), machine, activity);
        });
        machines.iter().for_each(|it| it.set_saves_cores(true));
        let observer = RunObserver {
            topology: Mutex::new(topology.clone()),
            machines,
            routers,
            recorder: recorder.clone(),
            load,
            detector,
            is_off: AtomicBool::default(),
            _subscription,
        };
        if observer.denies(&[Code::Crash, Code::Exit]) {
            for machine in &observer.machines {
                machine.report_crashes_from_next_start();
            }
        }
        observer
    }

    /// Makes a run that is no test ignore all observations.
    pub fn turn_off(&self) {
        self.is_off.store(true, Relaxed);
        self.all().for_each(|it| it.set_saves_cores(false));
    }

    /// See [`IncidentDetector::first_core`].
    pub(crate) fn first_core(&self, conclusion: &Conclusion) -> Option<(String, u32)> {
        self.detector.lock().first_core(conclusion)
    }

    /// Begins the default test of containers.
    pub(crate) fn begin_containers(&self) {
        self.detector.lock().log.enter(Phase::Containers, |_| false);
    }

    /// Begins the set-up of a workload, whose section need not be the topology's.
    #[boxed]
    pub async fn begin_setup(&self, section: &WorkloadSection) {
        self.recorder.properties().defer_verdict();
        self.sync_if_denied().await;
        self.topology.lock().workload = Some(section.clone());
        let policy = self.topology.lock().policy();
        self.recorder.evidence.lock().policy = policy.clone();
        let mut detector = self.detector.lock();
        detector.settle_all();
        // Test commands take over containers that have only started.
        let was_setup = detector.log.phase == Phase::Containers;
        detector.log.enter(Phase::Setup, |_| was_setup);
        detector.log.policy = policy;
        detector.set_patterns(section);
        detector.is_set_up = false;
    }

    /// Notes `setup_complete`. Crashes count from here, although the workload begins later.
    pub fn end_setup(&self) {
        self.detector.lock().is_set_up = true;
    }

    /// Notes a line of a test command, which may announce an expected crash.
    pub fn note_command_line(&self, machine: &str, label: &str, line: &str) {
        let (now, mut detector) = (self.recorder.elapsed(), self.detector.lock());
        detector.note_command_line(now, machine, label, line);
    }

    /// Ends a set-up that has failed, and adds the likely cause to its failure.
    #[boxed]
    pub async fn fail_setup(&self, failure: Evidence) -> Evidence {
        self.check_emulators().await;
        let mut failure = self.diagnose(failure).await;
        let mut detector = self.detector.lock();
        detector.settle_all();
        let mut incidents = detector.log.incidents.iter();
        let cause = incidents.find(|it| it.fails || it.is_provisional);
        // The failure may show the service's last lines already.
        let is_shown = |it: &Incident| {
            it.lines
                .last()
                .is_some_and(|line| failure.message.contains(line))
        };
        if let Some(cause) = cause.filter(|it| !is_shown(it)) {
            failure.message += &format!("\n{}", cause.explanation().join("\n"));
        }
        detector.log.enter(Phase::Script, |_| false);
        failure
    }

    /// Ends the set-up. Its forbidden lines count, unless a script may have caused them.
    #[boxed]
    pub async fn begin_workload(&self, is_scripted: bool) {
        let watched = self.machines.iter().map(|machine| async move {
            let name = machine.name();
            let Some(programs) = machine.report_crashes().await else {
                let text = format!(
                    "could not set kernel.core_pattern on {name}, so a worker's crash may be missed"
                );
                let gap = Evidence::new(Code::PartialCoverage, text).about("core_pattern");
                return self.recorder.report(gap.on(name));
            };
            self.set_programs(name, programs);
        });
        join_all(watched).await;
        self.sync_journals(JOURNAL_TIMEOUT).await;
        let has_clients = self
            .topology
            .lock()
            .workload
            .iter()
            .any(|it| it.client().is_some());
        for machine in self.machines.iter().filter(|_| !has_clients) {
            for property in default_properties(machine.member().config.role()) {
                self.recorder.properties().record(machine.name(), property);
            }
        }
        self.report_unapplied_damage();
        let mut detector = self.detector.lock();
        detector.settle_all();
        detector.has_workload = true;
        let phase = if has_clients {
            Phase::Clients
        } else {
            Phase::Commands
        };
        let was_set_up = detector.is_set_up;
        detector.log.enter(phase, |it| {
            let is_of_process = it.subject != it.service;
            it.kind.remedy().is_some()
                || it.kind == IncidentKind::Crash && is_of_process && was_set_up
                || it.kind == IncidentKind::ForbiddenLog && !is_scripted
        });
    }

    /// Checks the emulators and the ports of restarted services, and classifies recent ends. A
    /// workload calls it several times a second. Cancel safe.
    #[boxed]
    pub async fn poll(&self) {
        self.check_emulators().await;
        let asked = self.recorder.elapsed();
        let probes = self.machines.iter().map(|machine| async move {
            let name = machine.name();
            let is_awaited = self.detector.lock().machine(name).startups.awaits_port();
            if is_awaited
                && let Ok(Ok(open)) = timeout(PORTS_TIMEOUT, machine.listening_ports()).await
            {
                self.detector
                    .lock()
                    .machine(name)
                    .startups
                    .note_ports(asked, &open);
            }
        });
        join_all(probes).await;
        self.settle(self.recorder.elapsed());
    }

    /// Ends a workload, and returns its incidents.
    #[boxed]
    pub async fn finish(&self) -> Vec<Incident> {
        self.poll().await;
        if self.trouble().is_none() {
            self.complete_journals().await;
            self.await_crash_handlers().await;
        }
        self.detector.lock().settle_all();
        self.settle(Duration::MAX);
        // The workload's coverage accounts for the damage that it drew.
        for machine in &self.machines {
            machine.forget_unapplied_damage();
        }
        let incidents = self.incidents();
        self.detector.lock().log.enter(Phase::Script, |_| false);
        incidents
    }

    /// Returns the incidents of the current phase.
    pub fn incidents(&self) -> Vec<Incident> {
        self.detector.lock().log.incidents.clone()
    }

    /// Returns whether a property or an incident of the current phase fails the run.
    pub fn has_failure(&self) -> bool {
        self.recorder.properties().violation().is_some()
            || self
                .detector
                .lock()
                .log
                .incidents
                .iter()
                .any(|incident| incident.fails)
    }

    /// Returns the evidence that makes the rest of a workload meaningless. It counts already.
    pub fn trouble(&self) -> Option<Evidence> {
        self.detector.lock().log.trouble()
    }

    /// Returns how many times a service or unit has ended with an error, except by a kill.
    pub fn failed_ends(&self, machine: &str, service: &str) -> u64 {
        let mut detector = self.detector.lock();
        let counts = &detector.machine(machine).failed_ends;
        counts.get(service).copied().unwrap_or(0)
    }

    /// Returns the time since the last restart of a service or unit, if it has had one.
    pub fn since_restart(&self, machine: &str, service: &str) -> Option<Duration> {
        let mut detector = self.detector.lock();
        let restarted = detector.machine(machine).startups.restarted(service)?;
        Some(self.recorder.elapsed().saturating_sub(restarted))
    }

    /// Returns the time from a restart of a service or unit to its latest unexplained failure.
    pub fn failed_life(&self, machine: &str, service: &str) -> Option<Duration> {
        let mut detector = self.detector.lock();
        detector.machine(machine).startups.failed_life(service)
    }

    /// Sets the ends that an operator fault explains from now on.
    pub fn expect_ends(&self, machine: &str, ends: ExpectedEnds) {
        self.detector
            .lock()
            .expect_ends(self.recorder.elapsed(), machine, ends);
    }

    /// Sets the programs whose crash counts even if their service continues. Others may be tools,
    /// such as those of a health check.
    pub fn set_programs(&self, machine: &str, programs: BTreeSet<String>) {
        self.detector.lock().machine(machine).programs = programs;
    }

    /// Sets the servers whose ports show that they have started.
    pub fn set_servers<'s>(&self, machine: &str, servers: impl IntoIterator<Item = &'s Server>) {
        for server in servers {
            if let Some(service) = &server.service {
                self.detector
                    .lock()
                    .machine(machine)
                    .startups
                    .set_port(service, server.port);
            }
        }
    }

    /// See [`LoadHistory::mark`].
    pub fn mark_load(&self) -> Instant {
        self.load.mark()
    }

    /// See [`LoadHistory::since`].
    pub fn load_since(&self, since: Instant, counts: impl Fn(&str) -> bool) -> HostLoad {
        self.load.since(since, counts)
    }

    /// Adds the doubts about a failure that has just happened, without asking the guests.
    pub(crate) fn annotate(&self, failure: Evidence) -> Evidence {
        let is_known = failure.doubts.iter().any(|it| it.code == Code::HostStarved);
        let Some(waited_ms) = failure
            .waited_ms
            .filter(|_| !is_known && !mvm_clock::is_simulated())
        else {
            return failure;
        };
        self.load.mark();
        let origin = Instant::from(self.recorder.origin());
        let ended = failure
            .at_ms
            .map_or(origin.elapsed(), Duration::from_millis);
        let began = ended.saturating_sub(Duration::from_millis(waited_ms));
        failure.with_doubts(
            self.load
                .between(origin + began, origin + ended, |_| true)
                .starvation(),
        )
    }

    /// Adds the doubts about a failure that has just happened. It asks all guests about their
    /// memory: their consoles may lag, and a client often fails before its server does.
    #[boxed]
    pub async fn diagnose(&self, failure: Evidence) -> Evidence {
        let (mut failure, now) = (self.annotate(failure), self.recorder.elapsed());
        if !self.is_on() || !failure.code.is_harm() && failure.code != Code::NotReady {
            return failure;
        }
        let at = failure.at_ms.map_or(now, Duration::from_millis);
        let asked = self
            .machines
            .iter()
            .map(|it| timeout(DIAGNOSIS_TIMEOUT, it.memory_denial()));
        for (machine, denial) in self.machines.iter().zip(join_all(asked).await) {
            let (name, doubt) = (machine.name(), machine.lack_of_memory());
            let mut detector = self.detector.lock();
            match denial.ok().flatten() {
                None => continue,
                Some(MemoryDenial::Refusal) => {
                    _ = detector.log.refusals.insert(name.to_owned(), doubt.clone())
                }
                Some(MemoryDenial::Kill) => match detector.machine(name).boot.last_memory_kill {
                    // The doubt also names a container's own limit.
                    Some(seen) if seen <= at && machine.container().is_none() => continue,
                    Some(_) => {}
                    None => {
                        let status = "its kernel killed a process";
                        detector.add(Incident::new(at, name, IncidentKind::OutOfMemory, status));
                    }
                },
            }
            if failure.code.is_harm() {
                failure
                    .doubts
                    .extend((!failure.doubts.contains(&doubt)).then_some(doubt));
            } else {
                failure.message += &format!("\n{doubt}");
            }
        }
        failure
    }

    /// Looks for the limits of shared volumes that no request shows.
    #[boxed]
    pub async fn check_volumes(&self, has_failed: bool) {
        let volumes = self.machines.iter().find_map(|it| it.volumes());
        let Some((volumes, _)) = volumes.filter(|_| self.is_on()) else {
            return;
        };
        let asked = self
            .machines
            .iter()
            .map(|it| timeout(DIAGNOSIS_TIMEOUT, it.volume_descriptors()));
        let answers = join_all(asked).await.into_iter().flatten();
        let mut lines = Vec::from_iter(answers.flatten().flatten());
        let detector = self.detector.lock();
        match detector.log.phase {
            // The services have become ready without the events.
            Phase::Containers if !has_failed => lines.retain(|it| !it.1.starts_with("inotify")),
            // Only a script can rely on a second run of a one-shot service.
            Phase::Script if !detector.has_workload => self.all().for_each(|it| it.check_copies()),
            _ => {}
        }
        drop(detector);
        volumes.check_descriptors(&lines, has_failed);
    }

    /// Collects the last observations of steps that have ended well.
    #[boxed]
    pub(crate) async fn after_success(&self) {
        if self.is_on() {
            self.sync_if_denied().await;
            self.await_crash_handlers().await;
            self.report_unapplied_damage();
        }
    }

    /// Collects the last observations of steps that have failed.
    #[boxed]
    pub(crate) async fn after_failure(&self, failure: Evidence) -> Evidence {
        let failure = self.diagnose(failure).await;
        if self.is_on() && failure.code != Code::Interrupted {
            self.detector.lock().log.has_failed = true;
            // This notices a QEMU that has died.
            let idle = Vec::from_iter(self.all().filter(|it| !it.is_busy()));
            join_all(idle.into_iter().map(|it| it.is_on())).await;
            self.sync_journals(DIAGNOSIS_TIMEOUT).await;
        }
        failure
    }

    /// Returns all that was observed so far.
    pub(crate) fn evidence(&self) -> Vec<Evidence> {
        if !self.is_on() {
            return self.recorder.properties().evidence();
        }
        self.settle(self.recorder.elapsed());
        let mut all = self.recorder.properties().evidence();
        all.extend(self.machine_evidence());
        all
    }

    /// Returns the part of the evidence that ends with the machines.
    pub(crate) fn machine_evidence(&self) -> Vec<Evidence> {
        let mut all = self.detector.lock().log.evidence();
        all.extend(
            self.machines
                .iter()
                .flat_map(|machine| machine.volume_limits_met()),
        );
        all
    }

    /// Classifies the ends that are old enough at the time `now`.
    pub(crate) fn settle(&self, now: Duration) {
        let properties = self.recorder.properties();
        note_known_failures(&self.detector, properties, self.recorder.origin().into());
        let (mut detector, mut violations) = (self.detector.lock(), Vec::new());
        detector.settle(now);
        let has_properties = detector.log.phase == Phase::Commands;
        for incident in detector.log.incidents.iter_mut().filter(|_| has_properties) {
            if let Some(machine) = self.all().find(|it| it.name() == incident.machine)
                && let Some(violation) = incident.as_violation(machine.member().config.role())
            {
                incident.is_excused = properties.is_known_failure(&violation.name);
                incident.fails = !incident.is_excused;
                violations.push((machine.name(), violation));
            }
        }
        drop(detector);
        for (machine, violation) in violations {
            properties.record(machine, violation);
        }
    }

    fn is_on(&self) -> bool {
        !self.is_off.load(Relaxed) && !self.recorder.properties().is_only_printed()
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.iter().chain(&self.routers)
    }

    /// Returns whether a rule denies one of these codes while a script is in control.
    fn denies(&self, codes: &[Code]) -> bool {
        let detector = self.detector.lock();
        let mut rules = detector.log.policy.rules.iter();
        rules.any(|it| it.level == Level::Deny && !it.is_of_workload && codes.contains(&it.code))
    }

    fn report_unapplied_damage(&self) {
        for machine in self.all().filter(|machine| machine.has_unapplied_damage()) {
            let name = machine.name();
            let text = format!(
                "the files of {name} were never damaged, because it did not start with that fault \
                 in force"
            );
            self.recorder
                .report(Evidence::new(Code::DamageNotApplied, text).on(name));
        }
    }

    async fn check_emulators(&self) {
        join_all(Vec::from_iter(
            self.all().map(|machine| machine.check_emulator()),
        ))
        .await;
    }

    async fn sync_if_denied(&self) {
        use Code::{Crash, Exit, ForbiddenLog, KernelCrash, OutOfMemory, Panic};
        if self.denies(&[Crash, Exit, ForbiddenLog, KernelCrash, OutOfMemory, Panic]) {
            self.complete_journals().await;
            // Consoles and services have channels of their own.
            mvm_clock::sleep(super::boot::SETTLING_TIME).await;
        }
    }

    /// Waits for the end of services that have just printed a crash report.
    async fn await_crash_handlers(&self) {
        let deadline = self.recorder.elapsed() + HANDLER_TIME;
        let is_awaited = |now| now < deadline && self.detector.lock().awaits_crash(now);
        while is_awaited(self.recorder.elapsed()) {
            mvm_clock::sleep(HANDLER_POLL_INTERVAL).await;
            self.settle(self.recorder.elapsed());
        }
    }

    async fn complete_journals(&self) {
        for machine in self.sync_journals(JOURNAL_TIMEOUT).await {
            // No crash counts on a damaged machine.
            let is_damaged = self.detector.lock().machine(machine).is_damaged;
            let code = if is_damaged {
                Code::Note
            } else {
                Code::Unobserved
            };
            let text = format!(
                "the journal of {machine} is incomplete, so a crash there may have been missed"
            );
            self.recorder.report(Evidence::new(code, text).on(machine));
        }
    }

    /// Returns the machines whose journal could not be read to its end.
    async fn sync_journals(&self, allowed: Duration) -> Vec<&str> {
        let has_commands = self.detector.lock().log.phase == Phase::Commands;
        let synced = self.machines.iter().map(|machine| async move {
            let is_synced = match has_commands {
                true => machine.sync_crash_reports(allowed).await,
                false => machine.sync_journal(allowed).await,
            };
            (!is_synced).then(|| machine.name())
        });
        join_all(synced).await.into_iter().flatten().collect()
    }
}

fn note_known_failures(detector: &Mutex<IncidentDetector>, log: &PropertyLog, origin: Instant) {
    for (machine, at) in log.last_known_failures() {
        detector
            .lock()
            .note_known_failure(at.saturating_duration_since(origin), &machine);
    }
}
