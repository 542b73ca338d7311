//! Checks the clients' history, both during the run and as a whole at its end.
//!
//! Linearizable registers and strings are checked key by key, at each completion. Other models are
//! checked in rounds, each of which covers all events so far without blocking the clients.

mod advice;
mod results;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mvm_check_core::{
    checkers::{Analysis, Level, Limits, Online, Settings, Validity, analyze},
    operations::{
        Builder, Event, Function, History, HistoryLimits, Kind, PairError, Value, mark_final_reads,
        push_named,
    },
};
use mvm_topology::Reads;
use mvm_verdict::Evidence;

use self::results::ResultValidator;
use crate::{
    lost_writes::{self, durability::Durability},
    models::Model,
};

/// The work limit of one online check of a key; about 50 ms.
const WORK_MAX: u64 = 50_000;
/// The limit of [`HistoryChecker::bytes`] before the final reads, which must also fit into
/// [`HistoryLimits`].
pub(crate) const BYTES_MAX: usize = 1000 << 20;
/// A value is in its event, in the history of a round, and in the tables of the check.
const VALUE_COPIES: usize = 3;
/// Checks that only add hints and remarks get the time limit of the verdict divided by this.
const ADVICE_DIVISOR: u32 = 24;

/// An event with its `f`.
type NamedEvent = (Event, &'static str);

/// Collects the events of a run and checks them.
pub struct HistoryChecker {
    model: Arc<Model>,
    settings: Settings,
    results: ResultValidator,
    /// For kinds that can be checked key by key.
    online: Option<Online>,
    /// Whether the history is checked in rounds instead.
    has_rounds: bool,
    /// The events up to the last round, which shares them: clients would wait while a long history
    /// is copied.
    shared: Vec<Arc<Vec<NamedEvent>>>,
    /// The events since.
    new: Vec<NamedEvent>,
    count: u64,
    /// The value of `count` at the last round.
    checked: u64,
    bytes: usize,
    /// The first violation.
    violation: Option<HistoryVerdict>,
}

/// The result of checking a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryVerdict {
    /// Whether a correct system can produce the history.
    pub validity: Validity,
    /// A summary in one line.
    pub reason: String,
    /// The indexes of the events that show the violation.
    pub operations: Vec<u64>,
    /// The lines of the full explanation.
    pub explanation: Vec<String>,
}

impl HistoryChecker {
    /// Creates a checker with an empty history.
    pub fn new(settings: Settings) -> HistoryChecker {
        HistoryChecker::of(Model::of(settings.model), settings)
    }

    pub(crate) fn of(model: Arc<Model>, settings: Settings) -> HistoryChecker {
        let online = Online::new(settings.model, WORK_MAX).ok();
        let is_sequential = settings.level == Level::Sequential;
        HistoryChecker {
            // Without real time, a write that is still to come may explain any read of a register.
            has_rounds: online.is_none(),
            online: online.filter(|_| !is_sequential),
            model,
            settings,
            results: ResultValidator::default(),
            shared: Vec::new(),
            new: Vec::new(),
            count: 0,
            checked: 0,
            bytes: 0,
            violation: None,
        }
    }

    /// Takes the next event.
    ///
    /// # Errors
    ///
    /// With a message, if the event does not fit the model or has a value of the wrong type.
    pub fn push(&mut self, event: Event) -> Result<(), String> {
        let name = self.model.verb(event.function).name;
        self.push_named(event, name)
    }

    /// Like [`HistoryChecker::push`], for a model that may have several operations with a function.
    pub(crate) fn push_named(&mut self, event: Event, name: &'static str) -> Result<(), String> {
        self.results.validate(&self.model, &event)?;
        if let Some(online) = &mut self.online {
            online
                .push(event.clone())
                .map_err(|error| format!("a client's response cannot be checked: {error}"))?;
            let analysis = online.analysis_so_far();
            if self.violation.is_none() && analysis.validity() == Validity::Invalid {
                self.violation = Some(HistoryVerdict::of(analysis));
            }
        }
        self.bytes += VALUE_COPIES * event.value.heap_bytes()
            + event.error.as_ref().map_or(0, Value::heap_bytes);
        if event.kind == Kind::Invoke {
            self.bytes += self.model.operation_bytes;
        }
        self.new.push((event, name));
        self.count += 1;
        Ok(())
    }

    /// Like [`is_change`], but knows that generating an id changes the system.
    pub(crate) fn is_change(&self, event: &Event) -> bool {
        self.model.reads_change || is_change(event)
    }

    /// Returns whether a process must stand for one session, because the order of its operations
    /// counts for the verdict or for the weakest violated level.
    pub(crate) fn has_sessions(&self) -> bool {
        self.model.has_sessions && self.settings.level != Level::Linearizable
    }

    /// Returns the number of events.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Returns an estimate of the memory that it takes to keep and check the history.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a much larger history could not be checked.
    pub const fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// The events so far.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        let shared = self.shared.iter().flat_map(|events| events.iter());
        shared.chain(&self.new).map(|(event, _)| event)
    }

    /// Returns whether a violation has been found.
    pub const fn has_violation(&self) -> bool {
        self.violation.is_some()
    }

    /// Returns the first violation in one line.
    pub(crate) fn violation(&self) -> Option<&str> {
        self.violation
            .as_ref()
            .map(|verdict| verdict.reason.as_str())
    }

    /// Returns whether reads may be stale until the system has converged.
    pub(crate) fn allows_late_reads(&self) -> bool {
        self.model.allows_late_reads(self.settings.level)
    }

    /// Returns a snapshot for the next round; `None` if a check could find nothing new.
    pub fn round_snapshot(&mut self) -> Option<HistorySnapshot> {
        let is_checked = std::mem::replace(&mut self.checked, self.count) == self.count;
        if !self.has_rounds || self.has_violation() || is_checked {
            return None;
        }
        Some(self.snapshot(false))
    }

    /// Records the result of a round. Only a violation is kept, since no later event can undo it.
    pub fn record_verdict(&mut self, verdict: HistoryVerdict) {
        if verdict.validity == Validity::Invalid {
            self.violation.get_or_insert(verdict);
        }
    }

    /// Returns a snapshot after the final reads, to test for convergence; `None` if reads may not
    /// be stale, or a violation is already known.
    pub fn convergence_snapshot(&mut self) -> Option<HistorySnapshot> {
        if !self.allows_late_reads() || self.has_violation() {
            return None;
        }
        Some(self.snapshot(true))
    }

    /// Returns a snapshot after the final reads, unless a violation is already known.
    pub(crate) fn durability_snapshot(&mut self) -> Option<HistorySnapshot> {
        (!self.has_violation()).then(|| self.snapshot(true))
    }

    /// Returns the complete history. The events are moved out, because they take much memory.
    pub fn final_snapshot(&mut self) -> HistorySnapshot {
        let snapshot = self.snapshot(true);
        self.shared.clear();
        snapshot
    }

    /// Like [`HistoryChecker::final_snapshot`], for a run that ended before its final reads: a
    /// missing element may only be late.
    pub fn partial_snapshot(&mut self) -> HistorySnapshot {
        let snapshot = self.snapshot(false);
        self.shared.clear();
        snapshot
    }

    pub(crate) fn snapshot(&mut self, has_ended: bool) -> HistorySnapshot {
        self.shared.push(Arc::new(std::mem::take(&mut self.new)));
        let mut settings = self.settings.clone();
        settings.has_ended = has_ended;
        HistorySnapshot {
            model: self.model.clone(),
            settings,
            events: self.shared.clone(),
            violation: self.violation.clone(),
        }
    }
}

/// A snapshot of a history, which can be checked on another thread.
pub struct HistorySnapshot {
    model: Arc<Model>,
    settings: Settings,
    events: Vec<Arc<Vec<NamedEvent>>>,
    violation: Option<HistoryVerdict>,
}

/// The result of checking a whole history.
pub(crate) struct CheckResult {
    pub(crate) verdict: HistoryVerdict,
    /// The findings in the JSON form that the report draws.
    pub(crate) findings: serde_json::Value,
    /// Of an invalid history: the number of acknowledged writes that the final reads miss.
    pub(crate) lost: u64,
    pub(crate) durability: Durability,
    /// Of a valid history: the checker's notes.
    pub(crate) notes: Vec<String>,
    /// Of a valid history: what its level lets pass, as clauses for the verdict line.
    pub(crate) remarks: Vec<Evidence>,
    /// Of an invalid history: likely mistakes in the test.
    pub(crate) hints: Vec<String>,
}

impl CheckResult {
    /// Counts absent writes as lost, once they have had their time to arrive. A level without real
    /// time lets reads be stale, but does not let a system forget what it has acknowledged.
    /// `doubt` is a reason why they may still exist. Only with `Reads::Local` may a member stay
    /// behind the others, as a replica that is delayed on purpose does.
    pub(crate) fn require_durability(&mut self, reads: Reads, doubt: Option<String>) {
        let waited = "the level allows stale reads, so the final reads were repeated for the whole \
                      time of a recovery";
        let Durability {
            example,
            example_of_member,
            disagreement,
            absent,
            ..
        } = &self.durability;
        let of_member = example_of_member.clone().filter(|_| reads != Reads::Local);
        let of_member =
            of_member.map(|(text, events)| (format!("the members never agreed: {text}"), events));
        self.verdict = match (example.clone().or(of_member), doubt, disagreement) {
            _ if self.verdict.validity == Validity::Invalid => return,
            (Some((reason, operations)), None, _) => {
                self.lost = *absent;
                HistoryVerdict {
                    validity: Validity::Invalid,
                    explanation: vec![reason.clone(), waited.to_owned()],
                    reason,
                    operations,
                }
            }
            (Some((example, _)), Some(doubt), _) => {
                HistoryVerdict::unknown(format!("{example}; but {doubt}"))
            }
            (None, _, Some(difference)) => HistoryVerdict::unknown(format!(
                "the members never agreed: {difference}; if a replica is only slow or delayed, \
                 raise recovery in [faults]"
            )),
            (None, _, None) => return,
        };
        self.notes.clear();
    }
}

impl From<HistoryVerdict> for CheckResult {
    fn from(verdict: HistoryVerdict) -> CheckResult {
        let findings = serde_json::Value::Null;
        CheckResult {
            verdict,
            findings,
            lost: 0,
            durability: Durability::default(),
            notes: Vec::new(),
            remarks: Vec::new(),
            hints: Vec::new(),
        }
    }
}

impl HistorySnapshot {
    /// Checks the history within a time limit.
    pub fn verdict(self, allowed: Duration) -> HistoryVerdict {
        self.check(allowed, u64::MAX).verdict
    }

    /// Like [`HistorySnapshot::verdict`], with more details. The final reads begin at the event
    /// `finals_from`.
    pub(crate) fn check(self, allowed: Duration, finals_from: u64) -> CheckResult {
        self.check_and_advise(allowed, finals_from, None)
    }

    /// Returns the history and its settings, for checks of the checker itself.
    pub(crate) fn into_parts(self) -> Result<(History, Settings), PairError> {
        Ok((history(self.events, u64::MAX)?, self.settings))
    }

    /// See [`lost_writes::suspects::find`].
    pub(crate) fn suspects(self, before: u64) -> Vec<(u64, Value)> {
        let history = history(self.events, u64::MAX).unwrap_or_default();
        lost_writes::suspects::find(
            self.model.contents,
            &self.settings,
            history.operations(),
            before,
        )
    }

    /// Returns what the final reads lack, if further ones could change the verdict.
    pub(crate) fn unconverged(self, allowed: Duration, finals_from: u64) -> Option<Durability> {
        if self.model.allows_late_reads(self.settings.level) {
            let checked = self.check(allowed, finals_from);
            return (checked.verdict.validity != Validity::Valid).then_some(checked.durability);
        }
        let history = history(self.events.clone(), u64::MAX).ok()?;
        let durability = Durability::of(
            self.model.contents,
            &self.settings,
            history.operations(),
            finals_from,
        );
        drop(history);
        let is_over =
            durability.is_complete() || self.verdict(allowed).validity == Validity::Invalid;
        (!is_over).then_some(durability)
    }

    /// Like [`HistorySnapshot::check`], with the hints and remarks for the end of a run.
    pub(crate) fn conclude(self, allowed: Duration, finals_from: u64) -> CheckResult {
        self.check_and_advise(allowed, finals_from, Some(allowed / ADVICE_DIVISOR))
    }

    fn check_and_advise(
        self,
        allowed: Duration,
        finals_from: u64,
        advice_timeout: Option<Duration>,
    ) -> CheckResult {
        let is_marked =
            self.settings.has_ended && self.model.allows_late_reads(self.settings.level);
        let marked_from = if is_marked { finals_from } else { u64::MAX };
        let begun = Instant::now();
        let left = || allowed.saturating_sub(begun.elapsed());
        let history = history(self.events, marked_from).map_err(|error| error.to_string());
        let analysis = history.as_ref().map_err(String::clone).and_then(|history| {
            analyze(history, &self.settings, &Limits::new(&left)).map_err(|error| error.to_string())
        });
        let mut checked: CheckResult = match (&analysis, self.violation) {
            // A violation must be beyond doubt.
            (Ok(analysis), Some(_)) if analysis.validity() == Validity::Valid => {
                let why = "the history as a whole is valid, and a part of it is not: this is a bug in mvm-ci";
                HistoryVerdict::unknown(why.to_owned()).into()
            }
            (Ok(analysis), _) if analysis.validity() == Validity::Invalid => CheckResult {
                findings: analysis.to_json()["findings"].take(),
                ..HistoryVerdict::of(analysis).into()
            },
            // The history may have grown too large or too hard since.
            (_, Some(earlier)) => earlier.into(),
            (Err(error), None) => {
                HistoryVerdict::unknown(format!("the history cannot be checked: {error}")).into()
            }
            (Ok(analysis), None) => CheckResult {
                notes: analysis.notes().to_vec(),
                ..HistoryVerdict::of(analysis).into()
            },
        };
        if let Some(history) = history.as_ref().ok().filter(|_| finals_from < u64::MAX) {
            let (contents, level, all) = (
                self.model.contents,
                self.settings.level,
                history.operations(),
            );
            checked.durability =
                Durability::of(self.model.contents, &self.settings, all, finals_from);
            checked.lost = match (checked.verdict.validity, level) {
                (Validity::Invalid, Level::Linearizable | Level::StrongSnapshotIsolation) => {
                    lost_writes::count(contents, all, finals_from).max(checked.durability.absent)
                }
                (Validity::Invalid, _) => checked.durability.absent,
                (Validity::Valid | Validity::Unknown, _) => 0,
            };
        }
        if let (Ok(history), Ok(analysis), Some(allowed)) = (&history, &analysis, advice_timeout) {
            let begun = Instant::now();
            let left = || allowed.saturating_sub(begun.elapsed());
            let (settings, limits) = (&self.settings, &Limits::new(&left));
            match checked.verdict.validity {
                Validity::Valid | Validity::Unknown => advice::qualify_pass(
                    &mut checked,
                    self.model.contents,
                    history,
                    settings,
                    finals_from,
                    limits,
                ),
                Validity::Invalid => {
                    checked.hints =
                        advice::hints(self.model.contents, analysis, history, settings, limits)
                }
            }
        }
        checked
    }
}

fn history(events: Vec<Arc<Vec<NamedEvent>>>, finals_from: u64) -> Result<History, PairError> {
    let mut builder = Builder::new(HistoryLimits::default());
    for events in events {
        // The events of the last snapshot are not shared, so they are not copied.
        for (event, name) in Arc::unwrap_or_clone(events) {
            push_named(&mut builder, event, name)?;
        }
    }
    mark_final_reads(&mut builder, finals_from);
    Ok(builder.finish())
}

impl HistoryVerdict {
    /// Returns an unknown result with this reason.
    pub fn unknown(reason: String) -> HistoryVerdict {
        HistoryVerdict {
            validity: Validity::Unknown,
            explanation: vec![reason.clone()],
            reason,
            operations: Vec::new(),
        }
    }

    pub(crate) fn of(analysis: &Analysis) -> HistoryVerdict {
        let validity = analysis.validity();
        HistoryVerdict {
            validity,
            reason: analysis.summary(),
            operations: analysis.events().into_iter().map(u64::from).collect(),
            explanation: match validity {
                Validity::Valid => Vec::new(),
                Validity::Unknown | Validity::Invalid => analysis.explanation(),
            },
        }
    }
}

/// Whether an event is about an operation that adds or changes something.
pub fn is_change(event: &Event) -> bool {
    let writes = |part: &Value| {
        let function = part.as_list().and_then(<[Value]>::first);
        matches!(function.and_then(Value::as_text), Some("append" | "w"))
    };
    match event.function {
        Function::Read | Function::Get | Function::Dequeue | Function::Drain => false,
        Function::Txn => {
            let parts = event.value.as_list().unwrap_or_default();
            parts.iter().any(writes)
        }
        _ => true,
    }
}

#[cfg(test)]
pub(crate) mod tests;
