//! Identifiers and values that all layers of the store share.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::record::Record;

/// Ordered by term and then by node, as in every release. A term may have several leaders in turn.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Membership = openraft::Membership<u64, Seat>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;

pub(crate) const fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
    let leader_id = LeaderId { term, node_id };
    LogId { leader_id, index }
}

/// Identifies a member's data directory. A node that lost its disk returns with a new incarnation,
/// which inherits no votes or acknowledgements and must be admitted through the log.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Incarnation(pub u64);

/// A node in Raft's membership. openraft has no place for data about the whole membership, so all
/// seats have the same record, which is encoded once.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Seat {
    pub(crate) incarnation: Incarnation,
    pub(crate) record: Arc<Record>,
}

pub(crate) fn seats(
    directories: impl IntoIterator<Item = (u64, Incarnation)>,
    record: &Arc<Record>,
) -> BTreeMap<u64, Seat> {
    let seat = |(node, incarnation)| {
        let record = Arc::clone(record);
        (
            node,
            Seat {
                incarnation,
                record,
            },
        )
    };
    directories.into_iter().map(seat).collect()
}

pub(crate) fn record_of(members: &Membership) -> Arc<Record> {
    let first = members.nodes().next();
    first.map_or_else(Arc::default, |(_, seat)| Arc::clone(&seat.record))
}

pub(crate) fn directory_in(members: &Membership, node: u64) -> Option<Incarnation> {
    members.get_node(&node).map(|seat| seat.incarnation)
}

pub(crate) fn votes_in(members: &Membership, node: u64) -> bool {
    members.voter_ids().any(|voter| voter == node)
}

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

impl fmt::Display for EntryData {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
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
