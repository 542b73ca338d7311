//! The names and values by which nodes talk to each other: routes, headers, and what a node reports about itself.
//!
//! [`crate::http`] serves these routes and [`crate::store`] calls them. Both depend on this module, and it depends on neither.

use std::time::Duration;

use mvm_store_core::{Incarnation, Reach, Record};
use serde::{Deserialize, Serialize};

use crate::{config::RetentionLimits, succession::Succession};

/// Takes commands that a follower forwards, and answers the outcome of each.
pub(crate) const PROPOSE: &str = "/internal/v1/propose";
/// Takes a query, and answers a [`Reading`](crate::consensus::Reading).
pub(crate) const READ: &str = "/internal/v1/read";
/// Takes nothing, and answers the last entry that the node has applied as leader, or why it cannot act as one.
pub(crate) const LEAD: &str = "/internal/v1/lead";
/// Takes nothing, and answers an [`Introduction`]. Served before the node has joined.
pub(crate) const STANDING: &str = "/internal/v1/standing";
/// Takes the sender's [`Introduction`], and answers nothing. Release e267d37b lacks it.
pub(crate) const MEET: &str = "/internal/v1/meet";
/// Takes nothing, and answers a [`mvm_api_core::MemberReport`]. Release b3ee9370 lacks it.
pub(crate) const REPORT: &str = "/internal/v1/report";
/// Takes nothing, makes a backup, and answers the outcome.
pub(crate) const BACK_UP: &str = "/internal/v1/back-up";
/// Takes a [`Request`](crate::artifacts::Request), and answers a list or a piece of a file.
pub(crate) const ARTIFACTS: &str = "/internal/v1/artifacts";
/// Takes and answers the bytes of [`mvm_store_core`]'s messages.
pub(crate) const STORE: &str = "/internal/v2/store";

/// Carries the secret that nodes share.
pub(crate) const SECRET_HEADER: &str = "x-mvm-secret";
/// Carries the milliseconds that the sender still waits for the answer.
pub(crate) const DEADLINE_HEADER: &str = "x-mvm-deadline-ms";
/// Carries the id of the request on whose behalf a node asks.
pub(crate) const REQUEST_ID_HEADER: &str = "x-mvm-request-id";

/// How far a node got.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No data. Its Raft has not been started.
    New,
    /// Node 1 makes a cluster.
    Founding,
    /// The same, from a backup.
    Restoring,
    /// It was told that it may join, and has not finished.
    Joining,
    /// It has been a voter.
    Member,
}

/// What a node says of itself to others, and keeps on its disk.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Standing {
    /// Which node.
    pub node: u64,
    /// How far it got.
    pub phase: Phase,
    /// A name that the founder made up; none for clusters of earlier builds.
    pub cluster: Option<String>,
    /// Distinguishes this directory from one that the node had before; 0 in those of the earlier release.
    #[serde(default)]
    pub incarnation: u64,
}

impl Standing {
    /// Which data directory the node has.
    pub(crate) const fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation)
    }
}

/// A node's report of itself to another node.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Introduction {
    #[serde(flatten)]
    pub(crate) standing: Standing,
    /// Release a8cd51e sends none.
    #[serde(default)]
    pub(crate) condition: Option<Condition>,
}

impl Introduction {
    /// The node's data directory, and those of the voters that it knows.
    pub(crate) fn directories(&self) -> impl Iterator<Item = Incarnation> {
        let voters = self.condition.iter().flat_map(|it| it.electorates.concat());
        voters.map(|it| it.1).chain([self.standing.incarnation()])
    }

    /// The condition that the node reports, or the one that follows from its phase.
    pub(crate) fn condition(&self) -> Condition {
        let data = match self.standing.phase {
            Phase::New => Data::Missing,
            Phase::Founding | Phase::Restoring | Phase::Joining | Phase::Member => Data::Intact,
        };
        let reported = self.condition.clone();
        reported.unwrap_or_else(|| Condition::new(data, None))
    }
}

/// The state of a node's data.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Condition {
    pub(crate) data: Data,
    /// How far a restore from this node's data directory would get.
    pub(crate) reach: Option<Reach>,
    /// The voters that the node's replica knows, if it is open: a leader needs a majority of each set.
    #[serde(default)]
    pub(crate) electorates: Vec<Vec<(u64, Incarnation)>>,
    /// The leader that the node hears now, which may be itself.
    #[serde(default)]
    pub(crate) leader: Option<u64>,
    /// The newest committed record of the members that the node knows.
    #[serde(default)]
    pub(crate) record: Record,
    /// The node's HTTP port by its own `members` and by `listen`, which differ behind a proxy.
    #[serde(default)]
    pub(crate) http_ports: Option<[u16; 2]>,
    /// The node's own limits. Release e267d37b sends none.
    pub(crate) retention: Option<RetentionLimits>,
    /// Its `lease_ms`, likewise.
    pub(crate) lease: Option<Duration>,
    /// The replacement in which the node's cluster is the successor or the predecessor.
    pub(crate) succession: Option<Succession>,
    /// Whether the node waits to restore a backup, so that no other may found a cluster.
    #[serde(default)]
    pub(crate) restores: bool,
}

impl Condition {
    /// That of a node whose replica is not open.
    pub(crate) fn new(data: Data, reach: Option<Reach>) -> Self {
        Self {
            data,
            reach,
            electorates: Vec::new(),
            leader: None,
            record: Record::default(),
            http_ports: None,
            retention: None,
            lease: None,
            succession: None,
            restores: false,
        }
    }
}

/// Whether a node's data is usable.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Data {
    /// No damage is known.
    Intact,
    /// The data directory is empty.
    Missing,
    /// The node has been a voter, and its store is gone.
    StoreMissing,
    /// The node has set its store aside, and does not know yet how much of it is left.
    Checking,
    /// The node has set its store aside, and is not a voter again yet.
    SetAside,
    /// The database is damaged. Any node with an intact one can replace it, also without a majority.
    DatabaseDamaged,
}
