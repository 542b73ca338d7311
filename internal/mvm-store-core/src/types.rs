//! Identifiers and values that all layers of the store share.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type Membership = openraft::Membership<u64, Incarnation>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, Incarnation>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, Incarnation>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type StorageIoError = openraft::StorageIOError<u64>;

/// Identifies a member's data directory. A node that lost its disk returns with a new incarnation,
/// which inherits no votes or acknowledgements and must be admitted through the log.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Incarnation(pub u64);

/// The last entry of a log or database. A greater reach means newer data, as in an election.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Reach {
    term: u64,
    leader: u64,
    index: u64,
}

impl From<LogId> for Reach {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "entry {} of term {}", self.index, self.term)
    }
}

/// The encoded database operation of a log entry; see [`crate::write`].
#[derive(Clone, PartialEq)]
pub(crate) struct EntryData(pub(crate) Bytes);

impl fmt::Debug for EntryData {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

/// The result of applying an entry on this replica.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// The entry was applied. Holds the rows that the writer requested.
    Done(Vec<String>),
    /// Every replica's database rejected the entry, so it had no effect.
    Refused(String),
}
