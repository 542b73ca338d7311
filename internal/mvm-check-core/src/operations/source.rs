//! Where an operation stands in its file, and what the file says of it beyond what checkers need.

use std::{collections::BTreeMap, sync::Arc};

use serde::Serialize;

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
    pub(crate) node: Option<Name>,
    /// The name of its process, if that is not a number.
    pub(crate) process: Option<Name>,
    /// Its `f`, if that is not the name of a [`super::Function`]. The operation's function then means nothing.
    pub(crate) function: Option<Name>,
    /// Whether the file marks it as a final read.
    pub(crate) is_final: bool,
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
