//! Watches the machines of a run for incidents, which [`crate::incidents`] defines and detects,
//! and for violated properties.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{
    activity::Observer,
    event::milliseconds,
    properties::PropertyLog,
    scenario::{Failure, Outcome, Run},
};
use mvm_property::Property;
use parking_lot::Mutex;

use super::{RunResult, downgrade_to_unknown, inputs, unknown, verdict::AFTERWARDS_MS};
use crate::{
    incidents::{Incident, IncidentDetector, IncidentKind, default_properties},
    nemesis::Traffic,
    record::{Record, ViolationKind},
    spec::Spec,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The journal of a busy, emulated machine was seen to lag by 19 s.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct IncidentMonitor<'r> {
    run: &'r Run,
    pub(super) detector: Arc<Mutex<IncidentDetector>>,
    /// When the checker was first seen to have a violation, on the run's clock.
    anomaly_at_ms: Mutex<Option<u64>>,
    /// Whether crashes and exits are properties, as they are for test commands.
    has_default_properties: bool,
    _observer: Arc<Observer>,
}

/// The incidents of a run that has ended.
pub(super) struct IncidentReport {
    pub(super) incidents: Vec<Incident>,
    /// The first violated property that is no known failure.
    pub(super) violated: Option<Property>,
    /// The explanation of the incident that ended the run as unknown.
    pub(super) trouble: Option<String>,
    /// False if trouble may have caused an anomaly, as when the kernel kills a server that keeps
    /// its data in memory.
    pub(super) is_history_trusted: bool,
}

impl IncidentReport {
    /// Returns how a property or an incident fails the run, if one does, and the explanation.
    pub(super) fn failure(&self) -> (Option<ViolationKind>, Vec<String>) {
        let failure = self.incidents.iter().find(|incident| incident.fails);
        // A crash is more often the consequence of a violated property than its cause.
        let kind = self
            .violated
            .as_ref()
            .map(|_| ViolationKind::Property)
            .or(failure.and_then(ViolationKind::of));
        let property = self
            .violated
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default();
        let mut failures = Vec::from_iter(property.lines().map(str::to_owned));
        failures.extend(failure.into_iter().flat_map(Incident::explanation));
        (kind, failures)
    }
}

impl<'r> IncidentMonitor<'r> {
    pub(super) fn start(run: &'r Run, spec: &Spec) -> IncidentMonitor<'r> {
        let machines = run.lab.machines_and_routers();
        let machines = machines.map(|machine| &machine.member().config);
        let detector = Arc::new(Mutex::new(IncidentDetector::new(&spec.section, machines)));
        let (shared, origin) = (Arc::clone(&detector), Instant::from(run.began()));
        let properties = run.properties().clone();
        properties.defer_verdict();
        let _observer = run.recorder.activity().subscribe(move |machine, activity| {
            note_known_failures(&shared, &properties, origin);
            shared.lock().observe(origin.elapsed(), machine, activity);
        });
        IncidentMonitor {
            run,
            detector,
            anomaly_at_ms: Mutex::default(),
            has_default_properties: spec.section.client().is_none(),
            _observer,
        }
    }

    /// Runs a part of the set-up, which a [`final_violation`] ends.
    pub(super) async fn during_start<T>(
        &self,
        spec: &Spec,
        part: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        tokio::select! {
            biased;
            property = final_violation(self.run, spec) => Err(Failure::broken(property.to_string())),
            ended = part => ended,
        }
    }

    /// Ends a run whose set-up has failed. A violated property is saved for `replay`.
    pub(super) async fn fail_start(&self, spec: &Spec, failure: Failure) -> Outcome<RunResult> {
        self.check_machines().await;
        self.detector.lock().settle(Duration::MAX);
        let Some(property) = self.run.properties().violation() else {
            return Err(self.explain(downgrade_to_unknown(failure)));
        };
        // Each run from the checkpoint would repeat a violation that happened once.
        self.run.forget_formed(&inputs::of(spec));
        let record = Record {
            time_ms: AFTERWARDS_MS,
            broken: Some(ViolationKind::Property),
            property: Some(property.name.clone()),
            ..Record::new(spec, self.run.network().seed().0)
        };
        record
            .write(self.run.folder.path())
            .map_err(|error| Failure::trouble(&error))?;
        Ok(RunResult::Violation(
            ViolationKind::Property,
            property.to_string(),
        ))
    }

    /// Adds the likely cause to a failure of the set-up.
    fn explain(&self, mut failure: Failure) -> Failure {
        let detector = self.detector.lock();
        // A failure that names a service has its last lines already.
        let is_news = |incident: &&Incident| {
            let service = incident.service.as_ref();
            incident.fails && service.is_none_or(|name| !failure.message.contains(name))
        };
        if let Some(cause) = detector
            .trouble()
            .or_else(|| detector.incidents().iter().find(is_news))
        {
            failure.message += &format!("\n{}", cause.explanation().join("\n"));
        }
        failure
    }

    /// Ends the set-up. Its exits do not count, as a unit may be restarted until its peers are up.
    /// Nor does anything that a script has caused.
    pub(super) async fn begin(&self, spec: &Spec) {
        let watched = self.run.machines().map(|machine| async move {
            let name = machine.name();
            match machine.report_crashes().await {
                Some(programs) => self.detector.lock().set_programs(name, programs),
                None => self.run.remark(format!(
                    "could not set kernel.core_pattern on {name}, so a worker's crash may be missed"
                )),
            }
        });
        join_all(watched).await;
        self.sync_journals().await;
        let is_scripted = spec.request.has_script || spec.request.is_prepared;
        let kept = (!is_scripted).then_some(IncidentKind::ForbiddenLog);
        self.detector.lock().forget_all_but(kept);
        for machine in self.run.machines().filter(|_| self.has_default_properties) {
            for property in default_properties(machine.member().config.role()) {
                self.run.properties().record(machine.name(), property);
            }
        }
        if self.has_failure() {
            // A run from the checkpoint would not see the line, and pass.
            self.run.forget_formed(&inputs::of(spec));
        }
    }

    /// Reports failures to `traffic`, and returns if the run cannot continue.
    pub(super) async fn watch(&self, spec: &Spec, traffic: Traffic<'_>) -> Failure {
        loop {
            self.check_machines().await;
            let now = self.run.recorder.elapsed();
            self.settle(now);
            if let Some(trouble) = self.trouble() {
                return unknown(trouble);
            }
            if self.has_failure() {
                traffic.note_violation();
                if final_violation(self.run, spec).now_or_never().is_some() {
                    traffic.note_final_violation();
                }
            }
            if let Some(pool) = traffic.clients()
                && pool.state().checker.has_violation()
            {
                self.anomaly_at_ms.lock().get_or_insert(milliseconds(now));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn finish(self) -> IncidentReport {
        self.check_machines().await;
        if self.trouble().is_none() {
            for machine in self.sync_journals().await {
                self.run.remark(format!(
                    "the journal of {machine} is incomplete, so a crash there may have been missed"
                ));
            }
        }
        self.settle(Duration::MAX);
        let (trouble, anomaly_at_ms) = (self.trouble(), *self.anomaly_at_ms.lock());
        let detector = self.detector.lock();
        let is_later = |trouble: &Incident| anomaly_at_ms.is_some_and(|ms| ms < trouble.at_ms);
        IncidentReport {
            incidents: detector.incidents().to_vec(),
            violated: self.run.properties().violation(),
            trouble,
            is_history_trusted: detector.trouble().is_none_or(is_later),
        }
    }

    fn settle(&self, now: Duration) {
        note_known_failures(
            &self.detector,
            self.run.properties(),
            self.run.began().into(),
        );
        self.detector.lock().settle(now);
        if self.has_default_properties {
            let log = self.run.properties();
            self.detector.lock().excuse(|incident, machine| {
                incident
                    .as_violation(machine.role())
                    .is_some_and(|violation| {
                        let is_known = log.is_known_failure(&violation.name);
                        log.record(&machine.name, violation);
                        is_known
                    })
            });
        }
    }

    fn has_failure(&self) -> bool {
        self.run.properties().violation().is_some()
            || self
                .detector
                .lock()
                .incidents()
                .iter()
                .any(|incident| incident.fails)
    }

    fn trouble(&self) -> Option<String> {
        Some(self.detector.lock().trouble()?.explanation().join("\n"))
    }

    async fn check_machines(&self) {
        let machines = self.run.lab.machines_and_routers();
        join_all(machines.map(|machine| machine.check_emulator())).await;
    }

    /// Returns the machines whose journal could not be read to its end.
    async fn sync_journals(&self) -> Vec<&'r str> {
        let synced = self.run.machines().map(|machine| async move {
            (!machine.sync_journal(JOURNAL_TIMEOUT).await).then(|| machine.name())
        });
        join_all(synced).await.into_iter().flatten().collect()
    }
}

/// Waits for a violated property that ends the run. Cancel safe.
pub(super) async fn final_violation(run: &Run, spec: &Spec) -> Property {
    match &spec.request.until_property {
        _ if !spec.request.keep_going => run.properties().violated().await,
        Some(name) => run.properties().violation_of(name).await,
        None => std::future::pending().await,
    }
}

fn note_known_failures(detector: &Mutex<IncidentDetector>, log: &PropertyLog, origin: Instant) {
    for (machine, at) in log.last_known_failures() {
        detector
            .lock()
            .note_known_failure(at.saturating_duration_since(origin), &machine);
    }
}
