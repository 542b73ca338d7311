//! Where an operation stands in its file, and what the file says of it beyond what checkers need.

use std::{collections::BTreeMap, sync::Arc};

use serde::Serialize;

use super::Value;

/// A name that many operations share.
pub(crate) type Name = Arc<String>;

/// Keeps one copy of each name.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeMap<Box<[u8]>, (u64, Name)>);

impl Names {
    /// The number of a name, in the order of first use from 0, and its shared copy.
    pub(super) fn share(&mut self, bytes: &[u8]) -> (u64, Name) {
        if let Some(known) = self.0.get(bytes) {
            return known.clone();
        }
        let name = Name::new(String::from_utf8_lossy(bytes).into_owned());
        let new = (self.0.len() as u64, name);
        self.0.insert(bytes.into(), new.clone());
        new
    }
}

/// Keeps the beginning of each error, within a bound of memory.
#[derive(Debug, Default)]
pub(crate) struct ErrorTexts(Names);

impl ErrorTexts {
    /// An exception may come with its whole stack.
    const BYTES_MAX: usize = 160;
    /// Errors that have an address or a time are all different.
    const COUNT_MAX: usize = 100_000;

    pub(super) fn share(&mut self, error: &[u8]) -> Option<Name> {
        let error = match error.split_at_checked(Self::BYTES_MAX) {
            Some((first, [_, ..])) => &[first, b"..."].concat()[..],
            _ => error,
        };
        let has_room = self.0.0.len() < Self::COUNT_MAX || self.0.0.contains_key(error);
        (has_room && !error.is_empty()).then(|| self.0.share(error).1)
    }

    pub(crate) fn share_value(&mut self, error: &Value) -> Option<Name> {
        match error {
            Value::Text(text) => self.share(text.as_bytes()),
            other => self.share(other.to_string().as_bytes()),
        }
    }
}

/// The place of one event in its file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Position {
    /// The file's own `index`. Without one, where events share a line: the place among all entries of the file, from 0.
    pub(crate) index: Option<u64>,
    /// The line on which the event begins, from 1.
    pub(crate) line: Option<u32>,
    /// The file's own `time` or time stamp, in nanoseconds. Absolute times count from the earliest.
    pub(crate) time: Option<u64>,
}

/// The origin of one operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) invocation: Position,
    pub(crate) completion: Option<Position>,
    /// The node that its completion names, or else its invocation.
    pub(crate) node: Option<Name>,
    /// Whether its completion names no node. The client may then have used another than its own.
    pub(crate) is_node_uncertain: bool,
    /// The error of its completion, shortened.
    pub(crate) error: Option<Name>,
    /// The name of its process, if that is not a number.
    pub(crate) process: Option<Name>,
    /// Its `f`, if that is not the name of a [`super::Function`]. The operation's function then means nothing.
    pub(crate) function: Option<Name>,
    /// Whether the file marks it as a final read.
    pub(crate) is_final: bool,
    /// Whether it moves a Kafka consumer to the beginning of its partitions.
    pub(crate) seeks_to_beginning: bool,
    /// The `rebalance-log` of a Kafka consumer: a list of maps with `keys`.
    pub(crate) rebalances: Option<Box<Value>>,
}

/// Who defined the format of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// JSON objects one after another, and events that a program gave to a [`super::Builder`].
    #[default]
    Own,
    /// EDN, logs, history.txt and JSON arrays.
    Jepsen,
}
