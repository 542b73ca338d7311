//! The node's interface to the replicated store.
//!
//! ```text
//!   HTTP handler ────────▶ Store
//!                            ├── MemoryStore    one process, for tests
//!                            └── ClusterStore   finds the leader
//!                                  ├── LocalRaft  this node leads: Writer ─▶ mvm-store-core
//!                                  ├── Timekeeper this node leads: leases and times
//!                                  └── Peers      another leads: over HTTP
//! ```
//!
//! The rules for jobs and commands are in [`mvm_queue_core`], and HTTP responses in
//! [`crate::http`].

mod applied;
mod backups;
mod cluster;
mod dial;
mod fallback;
mod forward;
mod handing;
mod memory;
mod noted;
mod peers;
#[cfg(debug_assertions)]
mod properties;
mod raft;
mod retention;
mod room;
mod space;
#[cfg(test)]
mod tests;
mod ticks;
mod timekeeper;
#[cfg(test)]
mod wire_tests;
mod writes;

use std::{
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mvm_store_core::{ChangeOutcome, MemberChange};
use serde::{Deserialize, Serialize};

use self::applied::above;
pub use self::{
    backups::{Backup, BackupContents, BackupMade, BackupsUnread},
    fallback::propose_compatibly,
    memory::{MemoryStore, Outage},
};
pub(crate) use self::{
    backups::{FOLDER as BACKUPS, prepare as prepare_backups},
    cluster::{ClusterStore, Role},
    forward::{FORWARDED_MAX, ForwardedCommand, ForwardedOutcome},
    memory::database::rows,
    peers::{Exchange, Peers},
    room::CUT_REMARKS,
    space::keep as keep_space,
};
use mvm_queue_core::{Command, Query, sql::Part};

use crate::{
    consensus::{Barrier, Glance, Proposal, Reading, Unavailable},
    metrics::Metrics,
    protocol::{Condition, Introduction, Standing},
};

/// After this time, a request that was not handed over fails as not applied (HTTP 503).
///
/// Leaves a margin below the promised two seconds.
pub const REFUSE_AFTER: Duration = Duration::from_millis(1_700);

/// After this time, a request that was handed over has an unknown outcome (HTTP 504).
///
/// Leaves a margin below the promised three seconds.
pub const GIVE_UP_AFTER: Duration = Duration::from_millis(2_700);

const _: () = assert!(REFUSE_AFTER.as_millis() < 2_000 && GIVE_UP_AFTER.as_millis() < 3_000);

/// The time limits of a request, on this process's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// After this, the request is no longer handed to the log.
    pub refuse_at: Instant,
    /// After this, the node stops waiting for a response.
    pub give_up_at: Instant,
}

impl Deadline {
    /// The deadline of a request that has just come in.
    pub fn starting_now() -> Self {
        let now = Instant::now();
        Self {
            refuse_at: now + REFUSE_AFTER,
            give_up_at: now + GIVE_UP_AFTER,
        }
    }

    /// The deadline of a forwarded request, from its remaining time.
    ///
    /// This node does not wait before the hand-over, because the forwarding node does.
    pub fn forwarded(left: Duration) -> Self {
        let now = Instant::now();
        Self {
            refuse_at: now,
            give_up_at: now + left.min(GIVE_UP_AFTER),
        }
    }
}

/// A replicated store of jobs.
pub trait Store: Send + Sync + 'static {
    /// Asks the cluster to apply a command, and answers before the deadline, whatever happens.
    ///
    /// Dropping the future leaves the outcome unknown.
    fn propose(
        &self,
        command: Command,
        deadline: Deadline,
    ) -> impl Future<Output = Proposal> + Send;

    /// Reads, and answers before the deadline.
    fn read(
        &self,
        barrier: Barrier,
        query: Query,
        deadline: Deadline,
    ) -> impl Future<Output = Reading> + Send;

    /// Returns this node's view of the cluster, within a second.
    fn status(&self) -> impl Future<Output = Status> + Send;

    /// Returns this node's local state at once, without asking other nodes.
    fn glance(&self) -> impl Future<Output = Glance> + Send;

    /// Returns the leader, if that is another node and known.
    fn other_leader(&self) -> Option<u64> {
        None
    }

    /// Returns this node's metrics.
    fn metrics(&self) -> &Arc<Metrics>;

    /// Applies a command that another node forwarded to this one as its leader.
    fn propose_forwarded(
        &self,
        command: Command,
        deadline: Deadline,
    ) -> impl Future<Output = Proposal> + Send;

    /// Serves a linearizable read that another node forwarded to this one as its leader.
    fn read_forwarded(
        &self,
        query: Query,
        deadline: Deadline,
    ) -> impl Future<Output = Reading> + Send;

    /// Waits until this node's applied index exceeds `beyond`, and returns it.
    ///
    /// The new entries need not have changed any job. It has no timeout, and is cancel safe.
    fn applied(&self, beyond: u64) -> impl Future<Output = u64> + Send;

    /// Checks for another node that this one is the leader and has a quorum.
    fn lead(&self) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Answers a message of another node's replica. An error means that it was rejected unread.
    fn answer(&self, _message: Bytes) -> impl Future<Output = Result<Bytes, String>> + Send {
        async { Err("this store has no replicas".into()) }
    }

    /// Starts or continues a change of the members or the leader. Safe to drop and to repeat.
    fn change_members(&self, _change: MemberChange) -> impl Future<Output = ChangeOutcome> + Send {
        async { ChangeOutcome::Refused("this store has no replicas".into()) }
    }

    /// Makes a backup on every node. Takes as long as copying the database twice; writes continue
    /// meanwhile.
    fn back_up(&self) -> impl Future<Output = BackupMade> + Send;

    /// Makes a backup that another node requested from this one as its leader.
    fn back_up_forwarded(&self) -> impl Future<Output = BackupMade> + Send;

    /// This node's backups, the newest first.
    fn backups(&self) -> impl Future<Output = Result<Vec<Backup>, BackupsUnread>> + Send;

    /// Opens this node's backup of that name, if there is one.
    fn open_backup(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Option<BackupContents>, BackupsUnread>> + Send;

    /// Reports to another node how far this one has come in joining its cluster.
    fn standing(&self) -> Standing;

    /// Reports the state of this node's data, for another node that asks.
    fn condition(&self) -> Option<Condition> {
        None
    }

    /// Returns the longest `lease_ms` that another member has reported.
    fn longest_lease(&self) -> Option<Duration> {
        None
    }

    /// Takes note of a node that introduces itself.
    fn meet(&self, _other: &Introduction) {}

    /// Adds the store's settings and problems to this node's report.
    fn complete_report(&self, _report: &mut mvm_api_core::MemberReport) {}

    /// Reads a part of an answer from this node's replica.
    fn read_part(&self, part: &Part) -> impl Future<Output = Reading> + Send {
        async move {
            let whole = self.read(Barrier::Local, part.whole(), Deadline::starting_now());
            match whole.await {
                Reading::Done { answer, log_index } => Reading::Done {
                    answer: part.of(answer),
                    log_index,
                },
                failed => failed,
            }
        }
    }
}

/// One node of the cluster. Its addresses are empty if they are not known.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct MemberStatus {
    /// The node's number.
    pub id: u64,
    /// The address of its HTTP interface.
    pub http: String,
    /// The address of its Raft port.
    pub raft: String,
    /// The address of its store port.
    pub store: String,
    /// Whether the log counts it as a voter already.
    pub voter: bool,
}

/// A node's view of its cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Status {
    /// The reporting node.
    pub node: u64,
    /// All voters, and the nodes that are still to join.
    pub members: Vec<MemberStatus>,
    /// The leader, if this node knows one.
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// The last entry of this node's log.
    pub last_log_index: u64,
    /// The last entry this node's replica reflects.
    pub applied_index: u64,
    /// The reason why this node cannot serve linearizable requests, if there is one.
    pub unavailable: Option<Unavailable>,
}
