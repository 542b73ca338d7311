//! The type configuration of openraft, and the types that depend on it.

use crate::{
    database::Copy,
    types::{Answer, EntryData, LeaderId, Membership, Seat},
};

openraft::declare_raft_types!(
    /// The types of the Raft group.
    pub(crate) RaftTypes:
        D = EntryData,
        R = Answer,
        NodeId = u64,
        Node = Seat,
        LeaderId = LeaderId,
);

pub(crate) type Entry = openraft::Entry<LeaderId, Payload>;
pub(crate) type Payload = openraft::EntryPayload<EntryData, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, Copy>;
pub(crate) type RaftError = openraft::errors::RaftError<RaftTypes>;
