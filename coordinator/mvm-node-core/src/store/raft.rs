//! What this node does when it leads, kept within our deadlines: [`mvm_store_core::Replica`], with the queue's words.
//!
//! A linearizable read waits until a majority has said that this node still leads; reads that come at the same time share
//! one such question.

mod claims;
mod schema;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use mvm_queue_core::{Answer, Command, Effect, Query, sql};
use mvm_store_core::{Ended, Replica, View};
use tokio::{
    sync::{RwLock, mpsc, oneshot},
    task::JoinSet,
};

use super::{
    BackupMade, backups,
    peers::until,
    propose_compatibly,
    room::{Room, lead_with_room},
    writes::{Applied, Writer},
};
use crate::{
    consensus::{Proposal, Reading, Unavailable},
    metrics::{Entry, Metrics},
};

/// Reads that may wait for the next question; more than that wait before the queue.
const BARRIER_QUEUE_MAX: usize = 1_024;

/// How long a majority may take to say that this node leads.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// What is under way when a node stops may take so long.
const LAST_WRITES: Duration = Duration::from_millis(500);

/// This node's part in the Raft group.
pub(super) struct LocalRaft {
    pub(super) replica: Arc<Replica>,
    /// A leader that has not heard from a majority for so long proposes nothing.
    lease: Duration,
    barriers: mpsc::Sender<oneshot::Sender<()>>,
    writer: Writer,
    closing: AtomicBool,
    /// The last version of the schema that was seen. A schema never goes back.
    schema: AtomicI64,
    /// Each proposal holds it, so that the marking of deployments can wait for earlier ones.
    upgrading: RwLock<()>,
    backups: PathBuf,
    room: Arc<Room>,
    /// Drops, and so ends, the barrier task with this.
    _tasks: JoinSet<()>,
}

impl LocalRaft {
    /// Takes over a replica. `lease` is the shortest election timeout; `applied` is told of every command that goes through
    /// here.
    pub(super) fn new(
        replica: Arc<Replica>,
        lease: Duration,
        backups: PathBuf,
        room: Arc<Room>,
        applied: mpsc::UnboundedSender<Vec<Applied>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (barriers, waiting) = mpsc::channel(BARRIER_QUEUE_MAX);
        let writer = Writer::new(Arc::clone(&replica), applied, Arc::clone(&metrics));
        let mut tasks = JoinSet::new();
        tasks.spawn(serve_barriers(Arc::clone(&replica), waiting, metrics));
        tasks.spawn(lead_with_room(Arc::clone(&replica), Arc::clone(&room)));
        Self {
            replica,
            lease,
            barriers,
            writer,
            closing: AtomicBool::new(false),
            schema: AtomicI64::new(0),
            upgrading: RwLock::default(),
            backups,
            room,
            _tasks: tasks,
        }
    }

    /// Looks at the local Raft state. Asks nobody.
    pub(super) fn view(&self) -> View {
        self.replica.view()
    }

    /// Returns once the group has a leader or a term other than in `view`: a caller that waits for the old leader's answer may
    /// as well ask the new one.
    pub(super) async fn superseded(&self, view: &View) {
        let is_other = |leader: Option<u64>, term| {
            leader.is_some() && (leader, term) != (view.leader, view.term)
        };
        self.replica.wait_for_leader(is_other).await;
    }

    /// Waits until this replica reflects the log beyond an index, and returns how far it does.
    pub(super) async fn applied(&self, beyond: u64) -> u64 {
        super::above(self.replica.applied(), beyond).await
    }

    /// Says whether this node leads and has lately heard from a majority.
    ///
    /// The answer may be out of date when it arrives. That is harmless: it only decides between "not applied" and
    /// "unknown", never whether something is applied.
    pub(super) fn lead(&self) -> Result<(), Unavailable> {
        self.holds_lease(&self.view())
    }

    /// Whether this node leads, and enough members answer for a write to be acknowledged. Reads need
    /// less, so that a missing member can still find the leader and join.
    pub(super) fn takes_writes(&self) -> Result<(), Unavailable> {
        self.lead()?;
        match self.replica.lacks_majority(self.lease) {
            Some(age) => Err(no_quorum(age)),
            None => Ok(()),
        }
    }

    /// [`Self::lead`], of a view that was taken before.
    pub(super) fn holds_lease(&self, view: &View) -> Result<(), Unavailable> {
        let node = self.replica.node();
        if view.leader != Some(node) || self.closing.load(Ordering::Relaxed) {
            return Err(Unavailable::NotLeader { node });
        }
        match view.quorum_age {
            Some(age) if age <= self.lease => Ok(()),
            // It begins or ceases to lead at this moment.
            None => Ok(()),
            Some(age) => Err(no_quorum(age)),
        }
    }

    /// Applies a command if this node leads.
    pub(super) async fn propose(&self, command: Command, give_up_at: Instant) -> Proposal {
        if self.is_empty_claim(&command, give_up_at).await {
            return Ok(Effect::Claimed { claims: Vec::new() }).into();
        }
        let settled = async { (self.upgrading.read().await, self.version().await) };
        let Some((_no_upgrade, Ok(version))) = until(give_up_at, settled).await else {
            let cause = Unavailable::NoQuorum { since_ms: 0 };
            return Proposal::Unavailable { cause };
        };
        let write = |command| self.write(command, version, give_up_at);
        if command.change.version() <= version {
            return write(command).await;
        }
        let read = |query| async move {
            match self.query(&query).await {
                Ok(answer) => Reading::Done {
                    answer,
                    log_index: 0,
                },
                Err(detail) => self.failed_read(detail),
            }
        };
        Box::pin(propose_compatibly(version, command, write, read)).await
    }

    async fn write(&self, command: Command, version: i64, give_up_at: Instant) -> Proposal {
        if let Err(cause) = self.takes_writes() {
            return Proposal::Unavailable { cause };
        }
        match self.room.has_for(&command.change) {
            Ok(()) => {
                let statements = sql::statements_at(&command, version);
                self.writer.propose(command, statements, give_up_at).await
            }
            Err(free_bytes) => {
                let node = self.replica.node();
                let cause = Unavailable::NoRoom { node, free_bytes };
                Proposal::Unavailable { cause }
            }
        }
    }

    /// Waits until this replica reflects everything that was acknowledged before the call.
    pub(super) async fn barrier(&self, give_up_at: Instant) -> Result<(), Unavailable> {
        self.lead()?;
        let (done, passed) = oneshot::channel();
        let wait = async {
            self.barriers.send(done).await.ok()?;
            passed.await.ok()
        };
        match until(give_up_at, wait).await.flatten() {
            Some(()) => Ok(()),
            None => {
                // The lease may lapse only now; a leader that still holds it was merely too slow.
                self.lead()?;
                Err(Unavailable::NoQuorum { since_ms: 0 })
            }
        }
    }

    /// Reads this replica; an error is a defect.
    pub(super) async fn query(&self, query: &Query) -> Result<Answer, String> {
        let version = self.version().await?;
        if let Some(answer) = query.fallback(version) {
            return Ok(answer);
        }
        let statement = sql::select_at(query, version);
        let rows = match query {
            Query::Job { .. }
            | Query::Stats
            | Query::Ready { .. }
            | Query::Records { .. }
            | Query::Record { .. }
            | Query::Lanes { .. }
            | Query::Execution { .. }
            | Query::Inbox { .. } => self.replica.glance(&statement).await?,
            _ => self.replica.read(&statement).await?,
        };
        sql::answer(query, rows).map_err(|error| error.to_string())
    }

    /// The same for a part of an answer.
    pub(super) async fn query_part(&self, part: &sql::Part) -> Result<Answer, String> {
        let rows = self.replica.read(&part.select()).await?;
        sql::answer(&part.whole(), rows).map_err(|error| error.to_string())
    }

    /// The outcome of a read that failed with `detail`. If SQLite has found damage, the replica ends and another node can answer.
    /// Otherwise damage is still a possible cause, and the databases are compared.
    pub(super) fn failed_read(&self, detail: String) -> Reading {
        if let Some(cause) = self.damaged() {
            return Reading::Unavailable { cause };
        }
        self.replica.suspect_damage();
        Reading::Broken { detail }
    }

    fn damaged(&self) -> Option<Unavailable> {
        let detail = format!("its database is damaged ({})", self.replica.damage()?);
        Some(Unavailable::Recovering { detail })
    }

    /// Makes a backup on every node if this node leads.
    pub(super) async fn back_up(&self) -> BackupMade {
        match self.lead() {
            Ok(()) => {
                let made = backups::make(&self.replica, &self.backups).await;
                self.damaged()
                    .map_or(made, |cause| BackupMade::Unavailable { cause })
            }
            Err(cause) => BackupMade::Unavailable { cause },
        }
    }

    /// Compares the replicas if this node leads; says whether all have answered, and were the same.
    pub(super) async fn compare(&self) -> bool {
        if self.lead().is_err() {
            return false;
        }
        match self.replica.compare().await {
            Ok(compared) => {
                tracing::info!(
                    index = compared.index,
                    same = ?compared.same,
                    differ = ?compared.differ,
                    silent = ?compared.silent,
                    "the nodes' databases were compared"
                );
                compared.differ.is_empty() && compared.silent.is_empty()
            }
            Err(error) => {
                tracing::warn!(%error, "the nodes' databases could not be compared");
                false
            }
        }
    }

    /// What a leader does every day: makes a backup, and sees that all nodes hold the same.
    pub(super) async fn look_after_itself(&self) {
        if self.lead().is_err() {
            return;
        }
        match self.back_up().await {
            BackupMade::Done { made, .. } => {
                tracing::info!(name = made.name, "made the daily backup")
            }
            other => tracing::error!(?other, "could not make the daily backup"),
        }
        self.compare().await;
    }

    /// Waits until the disk has given no answer for too long. What is read then may have none for as long.
    pub(super) async fn hangs(&self) {
        self.replica.hangs().await;
    }

    /// Waits until the replica takes no part any more, and says why.
    pub(super) async fn ended(&self) -> Ended {
        self.replica.ended().await
    }

    /// Lets another node lead if this one does, and closes the files.
    pub(super) async fn shut_down(&self) {
        self.closing.store(true, Ordering::Relaxed);
        // Callers that wait for an answer get it, if it comes soon.
        until(Instant::now() + LAST_WRITES, self.writer.idle()).await;
        self.replica.hand_over().await;
        self.replica.close().await;
    }
}

fn no_quorum(age: Duration) -> Unavailable {
    Unavailable::NoQuorum {
        since_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Asks one question for all who wait, again and again. Who comes while it is under way waits for the next one, since some
/// write that he must see may have been acknowledged after it began.
async fn serve_barriers(
    replica: Arc<Replica>,
    mut waiting: mpsc::Receiver<oneshot::Sender<()>>,
    metrics: Arc<Metrics>,
) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, BARRIER_QUEUE_MAX).await > 0 {
        let asked = Instant::now();
        match replica.catch_up((asked + BARRIER_TIMEOUT).into()).await {
            Ok(()) => {
                metrics.store.written(Entry::Barrier, asked.elapsed());
                for waiter in batch.drain(..) {
                    // A waiter whose deadline has passed is gone.
                    let _ = waiter.send(());
                }
            }
            Err(error) => tracing::debug!(%error, "could not confirm leadership for a read"),
        }
        batch.clear();
    }
}
