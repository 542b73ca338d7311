//! What Raft is told of this store: the kinds of its entries, members, answers and copies.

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

/// Which data directory a member is. One that lost its disk comes back with another, and has no part in what the former
/// one promised until the log says that it is a member again.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Incarnation(pub u64);

/// The last entry that some data has. Of two nodes, the one with the greater reach has the newer data, as in an election.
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

/// What an entry of the log has for the database; see [`crate::write`].
#[derive(Clone, PartialEq)]
pub(crate) struct Data(pub(crate) Bytes);

impl fmt::Debug for Data {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

/// What became of an entry on this replica.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// It was applied. With the rows that the writer asked for.
    Done(Vec<String>),
    /// It was applied, and it was refused by every replica's database alike, without effect.
    Refused(String),
}
