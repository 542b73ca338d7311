//! Collects the assertions of a run's programs as they arrive. The runner turns them into a
//! verdict, and `mvm-property` has the values.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use mvm_clock::Instant;
use mvm_property::{Assertion, Kind, LineBuffer, Message, Properties, Property, Rules, Status};
use mvm_verdict::{Code, Evidence};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Further unreadable messages are only counted.
const UNREADABLE_WARNINGS_MAX: u64 = 5;

/// The rest of a killed program's output arrives within this time, which includes a stop's grace.
const KILL_AFTERMATH: Duration = Duration::from_secs(30);

/// The properties of a run. Cheap to clone, and usable from any thread.
#[derive(Clone)]
pub struct PropertyLog(Arc<Shared>);

struct Shared {
    origin: Instant,
    warn: Box<dyn Fn(String) + Send + Sync>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    table: Properties,
    /// The first violation that is no known failure.
    violated: Option<Property>,
    last_checks: BTreeMap<String, Duration>,
    /// When each source last reported a known failure.
    known_failures: BTreeMap<String, Instant>,
    /// When the lab last killed or stopped a process of each machine.
    kills: BTreeMap<String, Instant>,
    /// The number of streams that are within a message, and of messages that a kill cut off.
    unfinished: u64,
    ignored_sources: Vec<String>,
    is_only_printed: bool,
    is_deferred: bool,
    quiet_listener: Option<Weak<QuietListener>>,
    has_ignored_quiet: bool,
}

/// Receives the length of each quiet period that a program asks for.
pub type QuietListener = dyn Fn(Duration) + Send + Sync;

impl PropertyLog {
    /// Creates a log whose times count from `origin`, and whose warnings go to `warn`.
    pub fn new(origin: Instant, warn: impl Fn(String) + Send + Sync + 'static) -> PropertyLog {
        PropertyLog(Arc::new(Shared {
            origin,
            warn: Box::new(warn),
            state: Mutex::default(),
            changed: Notify::new(),
        }))
    }

    /// Handles one message from the machine or client `source`.
    pub fn receive(&self, source: &str, message: &[u8]) {
        if self
            .0
            .state
            .lock()
            .ignored_sources
            .iter()
            .any(|it| it == source)
        {
            return;
        }
        match Message::parse(message) {
            Ok(Message::Assertion(assertion)) => {
                self.change(|it| {
                    let has_checked = it.table.asserting.entry(source.to_owned()).or_default();
                    if assertion.condition.is_some() && assertion.kind != Kind::Reachable {
                        *has_checked |= it.table.setup_complete;
                        let now = self.0.origin.elapsed();
                        it.last_checks.insert(source.to_owned(), now);
                    }
                });
                self.note_known_failure(source, &assertion);
                self.add(source, assertion);
            }
            Ok(Message::SetupComplete) => self.complete_setup(),
            Ok(Message::StopFaults(duration)) => self.request_quiet(source, duration),
            Ok(Message::Ignored) => {}
            Err(_) if self.is_cut_off(source, message) => {
                self.change(|state| state.unfinished += 1)
            }
            Err(error) => {
                let count = self.change(|state| {
                    state.table.unreadable += 1;
                    state.table.unreadable
                });
                if count <= UNREADABLE_WARNINGS_MAX {
                    (self.0.warn)(format!(
                        "could not read an SDK message from {source}: {error}"
                    ));
                }
            }
        }
    }

    /// The same for a message that dates from the set-up, and so shows no later check.
    pub fn receive_from_setup(&self, source: &str, message: &[u8]) {
        match Message::parse(message) {
            Ok(Message::Assertion(it)) if !it.is_violation() => {
                self.change(|state| _ = state.table.record(source, 0, it));
            }
            _ => self.receive(source, message),
        }
    }

    /// Drops the messages of these sources from now on, and of no others.
    pub fn ignore(&self, sources: Vec<String>) {
        self.0.state.lock().ignored_sources = sources;
    }

    /// Returns a function that handles the next bytes of a stream of messages from `source`.
    pub fn receiver(&self, source: &str) -> impl FnMut(&[u8]) + use<> {
        let (log, source, mut lines) = (self.clone(), source.to_owned(), LineBuffer::default());
        move |bytes| {
            let before = u64::from(!lines.is_empty());
            for message in lines.push(bytes) {
                log.receive(&source, &message);
            }
            let after = u64::from(!lines.is_empty());
            log.change(|state| state.unfinished = state.unfinished + after - before);
        }
    }

    /// Records a property of the lab's own, which needs no separate catalog entry.
    pub fn record(&self, source: &str, assertion: Assertion) {
        let entry = Assertion {
            condition: None,
            ..assertion.clone()
        };
        self.add(source, entry);
        self.add(source, assertion);
    }

    /// Notes that the catalog of `machine` is incomplete.
    pub fn note_unread_catalog(&self, machine: &str, reason: &str) {
        self.change(|state| state.table.note_unread_catalog(machine, reason));
    }

    /// Returns the time of the run at which `source` last reported the result of a condition.
    pub fn last_check(&self, source: &str) -> Option<Duration> {
        self.0.state.lock().last_checks.get(source).copied()
    }

    /// Returns the properties so far.
    pub fn snapshot(&self) -> Properties {
        self.0.state.lock().table.clone()
    }

    /// Returns the first violated property that is no known failure.
    pub fn violation(&self) -> Option<Property> {
        self.0.state.lock().violated.clone()
    }

    /// Returns whether the property `name` may be violated.
    pub fn is_known_failure(&self, name: &str) -> bool {
        self.0.state.lock().table.rules().is_known_failure(name)
    }

    /// Returns when each source last reported a known failure, which may explain a crash there.
    pub fn last_known_failures(&self) -> BTreeMap<String, Instant> {
        self.0.state.lock().known_failures.clone()
    }

    /// Waits for a [violation](PropertyLog::violation). Cancel safe.
    pub async fn violated(&self) -> Property {
        self.wait_for(|state| state.violated.clone()).await
    }

    /// Waits until the property `name` is violated, and is no known failure. Cancel safe.
    pub async fn violation_of(&self, name: &str) -> Property {
        self.wait_for(|state| {
            let mut violated = state.table.with_status(Status::Violated);
            violated.find(|property| property.name == name).cloned()
        })
        .await
    }

    /// Notes that the system is ready.
    pub fn complete_setup(&self) {
        self.change(|state| state.table.setup_complete = true);
    }

    /// Waits until a program has reported that the system is ready. Cancel safe.
    pub async fn setup_complete(&self) {
        self.wait_for(|state| state.table.setup_complete.then_some(()))
            .await;
    }

    /// Passes requests to stop faults to `listener`, until the result is dropped.
    pub fn on_stop_faults(
        &self,
        listener: impl Fn(Duration) + Send + Sync + 'static,
    ) -> Arc<QuietListener> {
        let listener: Arc<QuietListener> = Arc::new(listener);
        self.0.state.lock().quiet_listener = Some(Arc::downgrade(&listener));
        listener
    }

    /// Adds rules, which also apply to earlier results.
    pub fn add_rules(&self, rules: &Rules) {
        self.change(|state| {
            state.table.add_rules(rules);
            state.violated = state.table.first_violated().cloned();
        });
    }

    /// Lets the steps continue after a violation. It still fails the run when they have ended.
    pub fn defer_verdict(&self) {
        self.change(|state| state.is_deferred = true);
    }

    /// Makes violations mere warnings, for interactive use.
    pub fn print_only(&self) {
        self.change(|state| state.is_only_printed = true);
    }

    pub(crate) fn is_only_printed(&self) -> bool {
        self.0.state.lock().is_only_printed
    }

    /// Waits for a violation that must end the steps at once. Cancel safe.
    pub(crate) async fn ends_run(&self) {
        self.wait_for(|state| {
            let is_immediate = !state.is_deferred && !state.is_only_printed;
            (is_immediate && state.violated.is_some()).then_some(())
        })
        .await;
    }

    /// Returns the violations, and the loss of messages that may have been one.
    pub(crate) fn evidence(&self) -> Vec<Evidence> {
        let state = self.0.state.lock();
        if state.is_only_printed {
            return Vec::new();
        }
        let first = state.violated.as_ref();
        let others = state.table.with_status(Status::Violated);
        let others = others.filter(|it| first.is_some_and(|first| first.name != it.name));
        // The first stays decisive, even if its consequences follow within a millisecond.
        let later_ms = first
            .and_then(Property::violation)
            .map_or(0, |it| it.at_ms + 1);
        let all = first
            .map(|it| (it, 0))
            .into_iter()
            .chain(others.map(|it| (it, later_ms)));
        let violated = all.map(|(property, earliest_ms)| {
            let evidence =
                Evidence::new(Code::Property, property.to_string()).about(&property.name);
            match &property.first_false {
                Some(example) => evidence
                    .on(&example.machine)
                    .at(example.at_ms.max(earliest_ms)),
                None => evidence,
            }
        });
        let unreadable = state.table.remark();
        let unreadable = unreadable.map(|text| Evidence::new(Code::Unobserved, text).about("sdk"));
        let unfinished = (state.unfinished > 0).then(|| {
            let text = "an SDK message was cut off by the end of its program or of the run";
            Evidence::new(Code::PartialCoverage, text).about("sdk")
        });
        violated.chain(unreadable).chain(unfinished).collect()
    }

    /// Forgets the state of machines that a checkpoint replaces. Their results stay.
    pub(crate) fn forget_machines(&self) {
        self.change(|state| state.table.setup_complete = false);
    }

    /// Adds the results of a checkpoint, which its processes will not report again.
    pub(crate) fn restore(&self, saved: &Properties) {
        self.update(|table, at_ms| table.restore(saved, at_ms));
    }

    /// Notes that the lab is about to end a process, which may be within a message.
    pub fn note_kill(&self, machine: &str) {
        self.0
            .state
            .lock()
            .kills
            .insert(machine.to_owned(), Instant::now());
    }

    fn is_cut_off(&self, source: &str, message: &[u8]) -> bool {
        let kill = self.0.state.lock().kills.get(source).copied();
        kill.is_some_and(|at| at.elapsed() < KILL_AFTERMATH)
            && serde_json::from_slice::<serde_json::Value>(message).is_err_and(|it| it.is_eof())
    }

    fn request_quiet(&self, source: &str, duration: Duration) {
        if let Some(listener) = self.change(|state| state.quiet_listener.as_ref()?.upgrade()) {
            listener(duration);
        } else if !self.change(|state| std::mem::replace(&mut state.has_ignored_quiet, true)) {
            (self.0.warn)(format!(
                "{source} asked to stop faults, which works only during a workload of test commands"
            ));
        }
    }

    fn note_known_failure(&self, source: &str, assertion: &Assertion) {
        let mut state = self.0.state.lock();
        if assertion.is_violation() && state.table.rules().is_known_failure(&assertion.name) {
            state
                .known_failures
                .insert(source.to_owned(), Instant::now());
        }
    }

    fn add(&self, source: &str, assertion: Assertion) {
        self.update(|table, at_ms| Vec::from_iter(table.record(source, at_ms, assertion).cloned()));
    }

    /// Applies `edit`, which returns new violations, and prints those that no verdict will report.
    fn update(&self, edit: impl FnOnce(&mut Properties, u64) -> Vec<Property>) {
        let at_ms = u64::try_from(self.0.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        let printed = self.change(|state| {
            let mut new = edit(&mut state.table, at_ms);
            if state.violated.is_none() {
                state.violated = new.iter().find(|it| it.status == Status::Violated).cloned();
            }
            // A hunt lists a known failure once for all of its episodes.
            new.retain(|it| {
                state.is_only_printed || it.status == Status::KnownFailure && !state.is_deferred
            });
            new
        });
        for property in printed {
            (self.0.warn)(property.to_string().replace('\n', "\n    "));
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.0.state.lock());
        self.0.changed.notify_waiters();
        result
    }

    async fn wait_for<T>(&self, probe: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.0.changed.notified();
            let found = probe(&mut self.0.state.lock());
            if let Some(found) = found {
                return found;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_result_after_the_set_up_is_a_check_and_checkpoints_keep_it() {
        let [log, restored] = [(); 2].map(|()| PropertyLog::new(Instant::now(), drop));
        let checks = [true, false, true].map(|hit| {
            let message = serde_json::json!({ "antithesis_assert": {
                "assert_type": "always", "hit": hit, "condition": true, "message": "a",
            }});
            log.receive("n1", message.to_string().as_bytes());
            log.complete_setup();
            restored.restore(&log.snapshot());
            assert!(log.last_check("n1").is_some() && restored.last_check("n1").is_none());
            restored.snapshot().asserting["n1"]
        });
        assert_eq!(checks, [false, false, true]);
    }

    #[test]
    fn each_violated_property_is_evidence_and_the_first_is_the_earliest() {
        let log = PropertyLog::new(Instant::now(), drop);
        for name in ["b", "a"] {
            let message = serde_json::json!({ "antithesis_assert": {
                "assert_type": "always", "hit": true, "condition": false, "message": name,
            }});
            log.receive("n1", message.to_string().as_bytes());
        }
        let mut all = log.evidence();
        all.sort();
        assert!(all.iter().flat_map(|it| &it.subject).eq(["b", "a"]));
    }

    #[test]
    fn a_message_that_the_lab_cut_off_is_not_unreadable() {
        for (killed, rest, expected) in [
            ("b", "", Code::PartialCoverage),
            ("a", "\n", Code::PartialCoverage),
            ("b", "\n", Code::Unobserved),
            ("a", "\"}}\n", Code::Unobserved),
        ] {
            let log = PropertyLog::new(Instant::now(), drop);
            log.note_kill(killed);
            log.receiver("a")(format!("{{\"antithesis_assert\":{{\"mess{rest}").as_bytes());
            assert_eq!(log.evidence()[0].code, expected, "{killed} {rest}");
        }
    }

    #[test]
    fn a_request_to_stop_faults_reaches_its_listener_or_warns_once() {
        let (sender, seen) = std::sync::mpsc::channel();
        let warned = sender.clone();
        let log = PropertyLog::new(Instant::now(), move |_| warned.send(None).unwrap());
        let request = || log.receive("a", br#"{"mvm_ci_stop_faults":{"seconds":2}}"#);
        let listener = log.on_stop_faults(move |lasts| sender.send(Some(lasts.as_secs())).unwrap());
        request();
        drop(listener);
        request();
        request();
        assert_eq!(Vec::from_iter(seen.try_iter()), [Some(2), None]);
    }
}
