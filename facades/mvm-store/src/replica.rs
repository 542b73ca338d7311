//! The released methods of a replica.

use std::{collections::BTreeMap, fmt, sync::Arc};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use mvm_queue_core::sql::Statement;
use mvm_store_core::{
    Answer, Compared, Disk, Ended, Incarnation, OpenError, Options, Rejected,
    Replica as CoreReplica, Unconfirmed, View, WriteError,
};
use tokio::{sync::watch, time::Instant};

use crate::wire::{Wire, to_core};

/// One node's replica of the store.
pub struct Replica {
    core: Arc<CoreReplica>,
    /// A `const fn` cannot dereference the `Arc`.
    node: u64,
}

impl Replica {
    /// Opens a node's files and starts its replica.
    pub async fn open(options: Options, wire: Arc<dyn Wire>) -> Result<Arc<Self>, OpenError> {
        CoreReplica::open(options, to_core(wire))
            .await
            .map(Self::wrap)
    }

    /// Like [`Self::open`], with the log on `disk`.
    #[boxed]
    pub async fn open_on(
        options: Options,
        wire: Arc<dyn Wire>,
        disk: Arc<dyn Disk>,
    ) -> Result<Arc<Self>, OpenError> {
        CoreReplica::open_on(options, to_core(wire), disk)
            .await
            .map(Self::wrap)
    }

    fn wrap(core: Arc<CoreReplica>) -> Arc<Self> {
        let node = core.node();
        Arc::new(Self { core, node })
    }

    /// Returns the node's number.
    pub const fn node(&self) -> u64 {
        self.node
    }

    /// Returns this replica's view of the cluster, without contacting other nodes.
    pub fn view(&self) -> View {
        self.core.view()
    }

    /// Watches the index of the last entry that local reads see.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.core.applied()
    }

    /// Returns whether this incarnation votes in a committed membership that is not joint.
    pub fn is_voter(&self) -> bool {
        self.core.is_voter()
    }

    /// Creates a cluster of these members, including this node, once a majority responds. Does
    /// nothing if this node has entries or a vote.
    #[boxed]
    pub async fn initialize(&self, members: BTreeMap<u64, Incarnation>) -> Result<(), String> {
        self.core.initialize(members).await
    }

    /// Asks the leader to make this node a voter.
    #[boxed]
    pub async fn request_membership(&self, leader: u64) -> Result<(), String> {
        self.core.request_membership(leader).await
    }

    /// Starts an election and waits a while for its result. Does nothing on the leader.
    pub async fn campaign(&self) {
        self.core.campaign().await;
    }

    /// Tries to transfer leadership to another voter, and returns whether that succeeded. The
    /// caller must not write on this node afterwards.
    #[boxed]
    pub async fn hand_over(&self) -> bool {
        self.core.hand_over().await
    }

    /// Waits until `wanted` accepts the known leader and the term.
    pub async fn wait_for_leader(&self, wanted: impl FnMut(Option<u64>, u64) -> bool) {
        self.core.wait_for_leader(wanted).await;
    }

    /// Handles a message from another node.
    #[boxed]
    pub async fn answer(&self, message: Bytes) -> Result<Bytes, Rejected> {
        self.core.answer(message).await
    }

    /// Runs statements in one transaction on every replica, then `question` on this one, which
    /// must be the leader. A cancelled write may still be applied.
    #[boxed]
    pub async fn write(
        &self,
        statements: Vec<Statement>,
        question: Option<Statement>,
    ) -> Result<Answer, WriteError> {
        self.core.write(statements, question).await
    }

    /// Waits until this replica has every write that was acknowledged before the call. A majority
    /// must confirm that it is the leader.
    #[boxed]
    pub async fn catch_up(&self, give_up_at: Instant) -> Result<(), Unconfirmed> {
        self.core.catch_up(give_up_at).await
    }

    /// Queries the local database. Each row is one string.
    pub async fn read(&self, statement: &Statement) -> Result<Vec<String>, String> {
        self.core.read(statement).await
    }

    /// Like [`Self::read`], for short queries: cheaper under write load, but blocks writes.
    pub async fn glance(&self, statement: &Statement) -> Result<Vec<String>, String> {
        self.core.glance(statement).await
    }

    /// Writes a backup on every node. This node must be the leader; the inner result is its own.
    #[boxed]
    pub async fn back_up(&self, name: String) -> Result<Result<(), String>, WriteError> {
        self.core.back_up(name).await
    }

    /// Compares the databases of all members. This node must be the leader.
    #[boxed]
    pub async fn compare(&self) -> Result<Compared, WriteError> {
        self.core.compare().await
    }

    /// Waits until a comparison has found this database equal to the majority's.
    pub async fn confirmed(&self) {
        self.core.confirmed().await;
    }

    /// Waits until the disk has been unresponsive for too long.
    pub async fn hangs(&self) {
        self.core.hangs().await;
    }

    /// Waits until the replica has stopped, and returns the reason.
    #[boxed]
    pub async fn ended(&self) -> Ended {
        self.core.ended().await
    }

    /// Stops the replica, after which its files may be opened again. Waits for a hanging disk.
    #[boxed]
    pub async fn close(&self) {
        self.core.close().await;
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.core.fmt(formatter)
    }
}

// The impl is part of the released API. Dropping `core` closes the files.
impl Drop for Replica {
    fn drop(&mut self) {}
}

/// Fetches the database from the first of these nodes whose copy fits this node's log.
#[boxed]
pub async fn rebuild(
    options: &Options,
    wire: &Arc<dyn Wire>,
    others: &[u64],
) -> Result<(), String> {
    mvm_store_core::rebuild(options, &to_core(Arc::clone(wire)), others).await
}
