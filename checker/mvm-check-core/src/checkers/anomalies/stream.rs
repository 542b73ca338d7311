//! The anomalies of streams.

use serde::Serialize;

use super::Origin;
use crate::operations::Value;

/// An anomaly of a stream. Its operations are in the order of their invocations.
#[derive(Clone, Debug, Serialize)]
pub(in crate::checkers) struct StreamAnomaly {
    #[serde(flatten)]
    pub(in crate::checkers) violation: StreamViolation,
    /// The place of the operation whose result is impossible.
    #[serde(skip)]
    pub(in crate::checkers) at: usize,
    /// The offsets around the violation, for the picture.
    pub(in crate::checkers) excerpt: Vec<ExcerptRow>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(in crate::checkers) enum StreamViolation {
    /// A poll skipped `count` events, of which this is the first, on its way to `reached`.
    LostEvent {
        offset: u64,
        value: Value,
        count: usize,
        reached: Reached,
    },
    /// A send was acknowledged without an offset, and is at none of the offsets `from..before`.
    #[serde(rename = "lost-event")]
    LostSend {
        value: Value,
        from: u64,
        before: u64,
    },
    /// A subscription delivered an event after it had passed its offset.
    ReorderedEvent {
        offset: u64,
        value: Value,
        reached: Reached,
    },
    /// A poll delivered an offset twice.
    RepeatedEvent { offset: u64, value: Value },
    /// A poll delivered an event before the first offset that it wanted.
    RewoundSubscription {
        offset: u64,
        value: Value,
        from: u64,
    },
    /// A progress mark is below an earlier item of its poll.
    RewoundProgress { offset: u64, reached: Reached },
    /// A poll delivered a value that had not been sent to its stream.
    InventedEvent {
        offset: u64,
        value: Value,
        origin: Origin,
        other_key: Option<Value>,
    },
    /// An offset has two values.
    ConflictingOffset {
        offset: u64,
        value: Value,
        other_value: Value,
    },
    /// A value has two offsets.
    DuplicateEvent {
        offset: u64,
        value: Value,
        other_offset: u64,
    },
    /// A value has a lower offset than one that was in the stream before its send began.
    ReorderedSends {
        offset: u64,
        value: Value,
        other_offset: u64,
        other_value: Value,
    },
    /// A value has a lower offset than one that its transaction sent before it.
    #[serde(rename = "reordered-sends")]
    ReorderedSteps {
        offset: u64,
        value: Value,
        other_offset: u64,
        other_value: Value,
    },
    /// A transaction polled its own send.
    PrecommittedRead { offset: u64, value: Value },
    /// A gap covers an event whose send began after the gap was announced.
    FalseGap { offset: u64, value: Value, gap: u64 },
}

/// An item of a poll, without its value.
#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::checkers) struct Reached {
    pub(in crate::checkers) kind: ItemKind,
    pub(in crate::checkers) offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::checkers) enum ItemKind {
    Event,
    /// The events before the offset are gone.
    Gap,
    /// The events up to and including the offset were delivered.
    Progress,
}

/// One view of some offsets.
#[derive(Clone, Debug, Serialize)]
pub(in crate::checkers) struct ExcerptRow {
    /// A place among the anomaly's operations, or `None` for the events of the whole history.
    pub(in crate::checkers) operation: Option<usize>,
    /// In the order received.
    pub(in crate::checkers) cells: Vec<ExcerptCell>,
}

#[derive(Clone, Debug, Serialize)]
pub(in crate::checkers) struct ExcerptCell {
    pub(in crate::checkers) kind: ItemKind,
    pub(in crate::checkers) offset: u64,
    /// The value of an event, shortened; `None` for a mark, or an event that the poll skipped.
    pub(in crate::checkers) text: Option<String>,
    pub(in crate::checkers) is_culprit: bool,
}
