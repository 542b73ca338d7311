//! The type configuration of openraft, and the types that depend on it.

use crate::{
    database::Copy,
    types::{Answer, Data, Incarnation},
};

openraft::declare_raft_types!(
    /// The types of the Raft group.
    pub(crate) Types:
        D = Data,
        R = Answer,
        NodeId = u64,
        Node = Incarnation,
        SnapshotData = Copy,
);

pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type Payload = openraft::EntryPayload<Types>;
pub(crate) type Snapshot = openraft::Snapshot<Types>;
pub(crate) type Raft = openraft::Raft<Types>;
