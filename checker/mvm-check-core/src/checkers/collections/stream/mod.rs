//! Ordered streams: logs, watches and change feeds.
//!
//! Offsets show the order, so there is no search. [`log`] merges all results into one log,
//! [`polls`] compares each poll with it, and [`sends`] compares it with the order of the sends.
//! A poll may lag without bound, so none of their findings depends on the end of the history.
//! [`kafka`] adds the rules of Jepsen's checker for the histories of its Kafka workload.

mod client;
mod cycles;
mod excerpt;
mod kafka;
mod log;
mod parse;
mod polls;
mod sends;

use mvm_text::counted;

use self::{
    kafka::KafkaRules,
    log::{Log, Senders},
};
use super::{OUT_OF_TIME, doubt_unchecked, in_order};
use crate::{
    checkers::{
        Analysis, CheckError, Limits, Settings, Validity,
        anomalies::{ItemKind, Reached, StreamAnomaly, StreamViolation},
        hashing::QuickSet,
        text::short,
    },
    operations::{Function, History, Operation, Outcome, Value},
};

pub(in crate::checkers) fn check(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = Analysis::of(history.operations.len());
    let streams = parse::streams(history)?;
    let senders = Senders::of(&streams);
    let is_kafka = settings.follows_jepsen
        || (history.operations.iter()).any(|operation| operation.function == Function::Txn);
    let mut kafka = is_kafka.then(|| KafkaRules::new(history, &streams));
    let mut undelivered = Undelivered::default();
    for stream in &streams {
        if limits.is_over() {
            analysis.doubt(&Value::Nil, analysis.operations, OUT_OF_TIME);
            break;
        }
        if let Some(value) = stream.value_sent_twice() {
            let reason = format!("{} was sent twice; send each value once", short(value));
            analysis.doubt(stream.key, stream.sends.len() + stream.polls.len(), reason);
            continue;
        }
        let first = analysis.anomalies.len();
        let mut check = Check {
            stream,
            settings,
            analysis: &mut analysis,
        };
        let log = Log::merge(&mut check, &senders);
        let observed = polls::check(&mut check, &log);
        sends::check(&mut check, &log, observed);
        if let Some(kafka) = &mut kafka {
            kafka.check(&mut check, &log);
        }
        for anomaly in &mut analysis.anomalies[first..] {
            excerpt::add(anomaly, stream, &log);
        }
        undelivered.count(stream);
    }
    if streams
        .iter()
        .all(|stream| stream.items(ItemKind::Event).next().is_none())
    {
        doubt_unchecked("no poll delivered an event", settings, &mut analysis);
    }
    if analysis.validity() == Validity::Invalid {
        return Ok(analysis);
    }
    if let Some(kafka) = kafka {
        kafka.explain(history, &mut analysis);
    }
    if settings.has_ended {
        undelivered.explain(is_kafka, &mut analysis);
    }
    Ok(analysis)
}

/// The sends and the polls of one key, in the order of their invocations.
struct Stream<'a> {
    key: &'a Value,
    sends: Vec<Sent<'a>>,
    /// The successful polls.
    polls: Vec<Poll<'a>>,
    /// The results that Kafka transactions got before they failed or timed out.
    tentative_polls: Vec<Poll<'a>>,
}

struct Sent<'a> {
    operation: &'a Operation,
    value: &'a Value,
    /// The offset in its acknowledgement.
    offset: Option<u64>,
    /// The offset that it got before its transaction failed or timed out.
    tentative_offset: Option<u64>,
    /// The place of the send that Jepsen expects to have a lower offset.
    previous: Option<usize>,
}

struct Poll<'a> {
    operation: &'a Operation,
    /// The name of the subscription within its process.
    subscription: Option<&'a Value>,
    /// The first offset wanted, if the history shows it.
    from: Option<u64>,
    /// The offset at which Jepsen expects it to continue.
    expected: Option<u64>,
    /// Whether it has the first items after a seek to the beginning.
    follows_seek: bool,
    items: Vec<Item<'a>>,
}

#[derive(Clone, Copy)]
struct Item<'a> {
    kind: ItemKind,
    offset: u64,
    /// Nil for a mark.
    value: &'a Value,
}

impl<'a> Stream<'a> {
    /// Returns the items of one kind, each with its poll.
    fn items(&self, kind: ItemKind) -> impl Iterator<Item = Sighting<'a>> {
        self.polls.iter().flat_map(move |poll| poll.sightings(kind))
    }

    fn all_polls(&self) -> impl Iterator<Item = &Poll<'a>> {
        self.polls.iter().chain(&self.tentative_polls)
    }

    fn delivered(&self) -> QuickSet<&'a Value> {
        self.items(ItemKind::Event)
            .map(|event| event.value)
            .collect()
    }

    fn acknowledged(&self) -> impl Iterator<Item = &Sent<'a>> {
        (self.sends.iter()).filter(|sent| sent.operation.outcome == Outcome::Ok)
    }

    fn value_sent_twice(&self) -> Option<&'a Value> {
        let mut values = QuickSet::default();
        let sends = (self.sends.iter()).filter(|sent| sent.operation.outcome != Outcome::Fail);
        sends
            .map(|sent| sent.value)
            .find(|value| !values.insert(*value))
    }
}

impl<'a> Poll<'a> {
    fn sightings(&self, kind: ItemKind) -> impl Iterator<Item = Sighting<'a>> {
        let items = self.items.iter().filter(move |item| item.kind == kind);
        items.map(|item| Sighting {
            offset: item.offset,
            value: item.value,
            by: self.operation,
        })
    }
}

impl<'a> Sent<'a> {
    fn at(&self, offset: u64) -> Sighting<'a> {
        Sighting {
            offset,
            value: self.value,
            by: self.operation,
        }
    }
}

impl Item<'_> {
    /// Returns the first offset that may follow. Offsets fit an `i64`, so this cannot overflow.
    fn end(self) -> u64 {
        self.offset + u64::from(self.kind != ItemKind::Gap)
    }

    fn reached(self) -> Reached {
        Reached {
            kind: self.kind,
            offset: self.offset,
        }
    }
}

/// An offset and its value, with the operation that shows them.
#[derive(Clone, Copy)]
struct Sighting<'a> {
    offset: u64,
    value: &'a Value,
    by: &'a Operation,
}

/// The check of one stream.
struct Check<'a, 'r> {
    stream: &'a Stream<'a>,
    settings: &'a Settings,
    analysis: &'r mut Analysis,
}

impl<'a> Check<'a, '_> {
    fn report(
        &mut self,
        violation: StreamViolation,
        culprit: &'a Operation,
        others: impl IntoIterator<Item = &'a Operation>,
    ) {
        let (operations, at) = in_order(culprit, others);
        let anomaly = StreamAnomaly {
            violation,
            at,
            excerpt: Vec::new(),
        };
        self.analysis.report(anomaly, self.stream.key, operations);
    }
}

/// Counts the acknowledged events that no poll delivered.
#[derive(Default)]
struct Undelivered {
    acknowledged: usize,
    all: usize,
    in_gaps: usize,
    /// Those before a poll whose start is not known, and which may thus have skipped them.
    suspect: usize,
}

impl Undelivered {
    fn count(&mut self, stream: &Stream<'_>) {
        let delivered = stream.delivered();
        let gap = stream.items(ItemKind::Gap).max_by_key(|gap| gap.offset);
        let unanchored = stream.polls.iter().filter(|poll| poll.from.is_none());
        let start = unanchored
            .filter_map(|poll| Some(poll.items.first()?.offset))
            .max();
        self.acknowledged += stream.acknowledged().count();
        for sent in stream
            .acknowledged()
            .filter(|sent| !delivered.contains(sent.value))
        {
            let may_precede = |end: u64| sent.offset.is_none_or(|offset| offset < end);
            let covers = |gap: Sighting<'_>| {
                may_precede(gap.offset) && sent.operation.called < gap.by.returned
            };
            self.all += 1;
            self.in_gaps += usize::from(gap.is_some_and(covers));
            self.suspect += usize::from(start.is_some_and(may_precede));
        }
    }

    fn explain(&self, is_kafka: bool, analysis: &mut Analysis) {
        let events = |count: usize| counted(count, "acknowledged event", "acknowledged events");
        if self.suspect > 0 {
            let reason = format!(
                "polls delivered later offsets, but never {}; that is a loss if a consumer read \
                 from the beginning, which the history does not show",
                events(self.suspect)
            );
            analysis.doubt(&Value::Nil, self.suspect, reason);
        } else if is_kafka && self.all > 0 {
            let reason = format!(
                "no poll delivered {} of {}: either lost or late (Jepsen's unseen); end the test \
                 with polls until all have arrived, or check history.txt if the final polls have \
                 no results here",
                self.all,
                events(self.acknowledged)
            );
            return analysis.doubt(&Value::Nil, self.all, reason);
        }
        if self.all > 0 {
            analysis.note(format!(
                "no poll delivered {} of {}; announced gaps excuse {} of them",
                self.all,
                events(self.acknowledged),
                self.in_gaps
            ));
        }
    }
}
