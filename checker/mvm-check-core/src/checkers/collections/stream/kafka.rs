//! The rules that Jepsen's Kafka checker has beyond those of any stream.
//!
//! A violation that successful operations prove is an anomaly. Jepsen also trusts the results of
//! other operations, and assumes how clients behave; a violation that rests on this is a doubt.

use std::collections::BTreeMap;

use super::{Check, Log, Sighting, Stream, cycles};
use crate::{
    checkers::{
        Analysis,
        anomalies::{ItemKind, StreamViolation},
        hashing::{QuickMap, QuickSet},
        text::reference,
    },
    operations::{History, Operation, Outcome, Value},
};

/// A reason for which Jepsen rejects a history, but which proves no anomaly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suspicion {
    ConflictingOffset,
    Duplicate,
    Unsent,
    FailedSend,
    OwnSend,
    Skip,
    StepBack,
    ReorderedSends,
    PartialTransaction,
    Cycle,
}

impl Suspicion {
    const fn reason(self) -> &'static str {
        match self {
            Self::ConflictingOffset => {
                "an offset has two values, if the results of unsuccessful operations count \
                 (Jepsen's inconsistent-offsets)"
            }
            Self::Duplicate => {
                "a value has two offsets, if the results of unsuccessful operations count \
                 (Jepsen's duplicate)"
            }
            Self::Unsent => "an unsuccessful operation polled a value that was never sent",
            Self::FailedSend => {
                "a polled value was sent twice, and may be that of the failed send (Jepsen's \
                 G1a); send each value once"
            }
            Self::OwnSend => {
                "an unsuccessful transaction polled its own send (Jepsen's precommitted-read)"
            }
            Self::Skip => {
                "a poll skipped an event (Jepsen's poll-skip), but an unsuccessful operation, a \
                 seek or a rebalance may explain that"
            }
            Self::StepBack => {
                "a poll went back (Jepsen's nonmonotonic-poll), but an unsuccessful operation, a \
                 seek or a rebalance may explain that"
            }
            Self::ReorderedSends => {
                "the offsets of a process's sends fall (Jepsen's nonmonotonic-send), but an \
                 unsuccessful operation may explain that"
            }
            Self::PartialTransaction => {
                "polls delivered one send of a transaction of unknown outcome, and passed over \
                 another (Jepsen's lost-write)"
            }
            Self::Cycle => {
                "a poll depends on a cycle of transactions that polled uncommitted sends (G1c), \
                 which Jepsen allows only with :ww-deps"
            }
        }
    }
}

/// The known events of a stream, including those that only unsuccessful operations show.
#[derive(Default)]
struct PresumedLog<'a> {
    values: BTreeMap<u64, &'a Value>,
    offsets: QuickMap<&'a Value, u64>,
}

/// The check of all streams of a history. Operations are identified by their invocations.
#[derive(Default)]
pub(super) struct KafkaRules {
    /// The operations that were acknowledged, or of which a send was delivered.
    committed: QuickSet<u32>,
    /// The first operation with each suspicion.
    suspects: BTreeMap<Suspicion, u32>,
}

impl KafkaRules {
    pub(super) fn new(history: &History, streams: &[Stream<'_>]) -> KafkaRules {
        let mut rules = KafkaRules::default();
        for stream in streams {
            let delivered = stream.delivered();
            for sent in &stream.sends {
                match (sent.operation.outcome, delivered.contains(sent.value)) {
                    (Outcome::Fail, true) => rules.suspect(Suspicion::FailedSend, sent.operation),
                    (Outcome::Fail | Outcome::Info, false) => {}
                    (Outcome::Ok, _) | (Outcome::Info, true) => {
                        rules.committed.insert(sent.operation.called);
                    }
                }
            }
        }
        if let Some(operation) = cycles::find(history, streams) {
            rules.suspect(Suspicion::Cycle, operation);
        }
        rules
    }

    pub(super) fn check<'a>(&mut self, check: &mut Check<'a, '_>, log: &Log<'a>) {
        let presumed = self.merge(check);
        self.check_origins(check, log);
        self.check_positions(check, &presumed);
        self.check_send_order(check, log, &presumed);
        if check.settings.has_ended {
            let delivered = check.stream.delivered();
            self.check_atomicity(check.stream, &presumed, &delivered);
            check_seeks(check, log, &delivered);
        }
    }

    /// Records one doubt for each kind of suspicion.
    pub(super) fn explain(&self, history: &History, analysis: &mut Analysis) {
        for (suspicion, called) in &self.suspects {
            let place = (history.operations).partition_point(|other| other.called < *called);
            let place = reference(&history.sources[place]);
            let reason = format!("{place}: {}", suspicion.reason());
            analysis.doubt(&Value::Nil, analysis.operations, reason);
        }
    }

    fn suspect(&mut self, suspicion: Suspicion, operation: &Operation) {
        let first = self.suspects.entry(suspicion).or_insert(operation.called);
        *first = operation.called.min(*first);
    }

    fn merge<'a>(&mut self, check: &Check<'a, '_>) -> PresumedLog<'a> {
        let sent: Vec<_> = (check.stream.sends.iter())
            .filter(|sent| self.committed.contains(&sent.operation.called))
            .filter_map(|sent| Some(sent.at(sent.offset.or(sent.tentative_offset)?)))
            .collect();
        let mut log = PresumedLog::default();
        for Sighting { offset, value, by } in sent.into_iter().chain(polled(check.stream)) {
            if *log.values.entry(offset).or_insert(value) != value {
                self.suspect(Suspicion::ConflictingOffset, by);
            }
            let lowest = log.offsets.entry(value).or_insert(offset);
            if *lowest != offset && !check.settings.at_least_once {
                self.suspect(Suspicion::Duplicate, by);
            }
            *lowest = offset.min(*lowest);
        }
        log
    }

    /// Requires that each polled value was sent by another operation.
    fn check_origins<'a>(&mut self, check: &mut Check<'a, '_>, log: &Log<'a>) {
        for Sighting { offset, value, by } in polled(check.stream) {
            match log.sends.get(value) {
                None => self.suspect(Suspicion::Unsent, by),
                Some(send) if send.called != by.called => {}
                Some(_) if by.outcome != Outcome::Ok => self.suspect(Suspicion::OwnSend, by),
                Some(_) => {
                    let value = value.clone();
                    check.report(StreamViolation::PrecommittedRead { offset, value }, by, []);
                }
            }
        }
    }

    fn check_positions(&mut self, check: &Check<'_, '_>, log: &PresumedLog<'_>) {
        for poll in check.stream.all_polls() {
            let mut expected = poll.expected;
            for item in &poll.items {
                let next = expected.unwrap_or(item.offset);
                expected = Some(next.max(item.end()));
                if item.kind != ItemKind::Event {
                    continue;
                }
                if item.offset < next && !check.settings.at_least_once {
                    self.suspect(Suspicion::StepBack, poll.operation);
                }
                if next < item.offset && log.values.range(next..item.offset).next().is_some() {
                    self.suspect(Suspicion::Skip, poll.operation);
                }
            }
        }
    }

    /// Compares each send with the one before it in its process.
    fn check_send_order<'a>(
        &mut self,
        check: &mut Check<'a, '_>,
        log: &Log<'a>,
        presumed: &PresumedLog<'a>,
    ) {
        let sends = &check.stream.sends;
        let pairs = (sends.iter()).filter_map(|sent| Some([&sends[sent.previous?], sent]));
        for pair @ [earlier, later] in pairs {
            let offsets = pair.map(|sent| presumed.offsets.get(sent.value));
            if !matches!(offsets, [Some(first), Some(second)] if second < first) {
                continue;
            }
            self.suspect(Suspicion::ReorderedSends, later.operation);
            // If a value may have several offsets, its lowest one may not be known.
            if earlier.operation.called == later.operation.called
                && !check.settings.at_least_once
                && let [Some(first), Some(second)] = pair.map(|sent| log.lowest.get(sent.value))
                && second.offset < first.offset
            {
                let violation = StreamViolation::ReorderedSteps {
                    offset: second.offset,
                    value: second.value.clone(),
                    other_offset: first.offset,
                    other_value: first.value.clone(),
                };
                check.report(violation, second.by, [first.by, later.operation]);
            }
        }
    }

    fn check_atomicity(
        &mut self,
        stream: &Stream<'_>,
        log: &PresumedLog<'_>,
        delivered: &QuickSet<&Value>,
    ) {
        let offsets = stream.items(ItemKind::Event).map(|event| event.offset);
        let highest = offsets.max().unwrap_or(0);
        for sent in &stream.sends {
            if sent.operation.outcome == Outcome::Info
                && self.committed.contains(&sent.operation.called)
                && !delivered.contains(sent.value)
                && (log.offsets.get(sent.value)).is_some_and(|offset| *offset < highest)
            {
                self.suspect(Suspicion::PartialTransaction, sent.operation);
            }
        }
    }
}

/// Reports the events that a poll from the beginning passed over, and that no poll delivered.
/// Retention may remove delivered events.
fn check_seeks<'a>(check: &mut Check<'a, '_>, log: &Log<'a>, delivered: &QuickSet<&Value>) {
    let starts = (check.stream.polls.iter())
        .filter(|poll| poll.follows_seek && poll.items[0].kind != ItemKind::Gap)
        .map(|poll| (poll.operation, poll.items[0]));
    let Some((poll, start)) = starts.max_by_key(|(_, start)| start.offset) else {
        return;
    };
    let passed = log.within(0..start.offset);
    for lost in passed.split(|event| delivered.contains(event.value)) {
        if let [first, ..] = lost {
            let violation = StreamViolation::LostEvent {
                offset: first.offset,
                value: first.value.clone(),
                count: lost.len(),
                reached: start.reached(),
            };
            check.report(violation, poll, [first.by]);
        }
    }
}

/// Returns the events of all polls, whatever their outcomes.
fn polled<'a>(stream: &Stream<'a>) -> impl Iterator<Item = Sighting<'a>> {
    (stream.all_polls()).flat_map(|poll| poll.sightings(ItemKind::Event))
}
