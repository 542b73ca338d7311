//! One node's replica: its life cycle, reads and writes. The submodules add elections, membership
//! changes, maintenance and the handling of messages.

mod admit;
mod backlog;
mod backpressure;
mod changes;
pub(crate) mod compact;
mod compare;
mod elect;
mod error;
mod hand_over;
mod lead;
mod loan;
mod majority;
mod members;
mod open;
mod propose;
mod reconcile;
mod serve;
mod upgrade;

use async_recursion::async_recursion as boxed;
use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mvm_queue_core::sql::Statement;
use openraft::{
    Config, Instant as _, ServerState, SnapshotPolicy, errors::Fatal, rt::WatchReceiver as _,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, RwLock, watch},
    task::JoinSet,
    time::Instant,
};

use self::{
    backlog::Backlog,
    elect::Silence,
    loan::Loan,
    open::{Opened, open_files},
};
pub use self::{
    compare::Compared,
    error::{Ended, OpenError, WriteError},
    lead::Unconfirmed,
    serve::Rejected,
};
use crate::{
    always,
    blocking::aside,
    disk::{Disk, Folder},
    log::{LOG_FOLDER, LogStore},
    options::Options,
    raft_types::RaftTypes,
    state::{self, Machine, Raft, State},
    types::{Answer, Incarnation, Reach},
    wire::{Contacts, Fetching, Links, Wire},
    write::Work,
};

/// The maximum size of a log entry, which is far above that of a batch of commands.
pub const ENTRY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A vote times out after this plus one heartbeat interval. It covers the round trip and a disk
/// write on an overloaded node.
const VOTE_TIMEOUT_MS: u64 = 10_000;

/// The maximum number of entries per append. [`crate::wire`] limits their size.
const ENTRIES_MAX: u64 = 512;

/// This replica's view of the cluster at one moment.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// The last entry of this node's log.
    pub last_log_index: u64,
    /// The last entry that its database has.
    pub applied_index: u64,
    /// The members that vote. While the membership changes, those that vote both before and after.
    pub voters: Vec<u64>,
    /// On a leader only: how long ago a majority last answered it, or it began to lead if none has.
    pub quorum_age: Option<Duration>,
}

/// One node's replica of the store.
pub struct Replica {
    options: Options,
    raft: Raft,
    log: LogStore,
    state: Arc<State>,
    links: Links,
    fetching: Fetching,
    silence: Silence,
    /// The leader, if one is known, and the term.
    leadership: watch::Sender<(Option<u64>, u64)>,
    /// The last term in which this node led, and since when.
    led: Mutex<(u64, Instant)>,
    questions: AtomicU64,
    /// Keeps entries in order while they wait for Raft to take them.
    proposing: AsyncMutex<()>,
    /// Serializes membership changes.
    pub(crate) admitting: AsyncMutex<()>,
    /// When each member last asked for a vote or about its membership.
    pub(crate) requests: Contacts,
    /// The database copy that another node requested outside Raft.
    loan: Loan,
    backlog: Backlog,
    /// Held exclusively during a hand-over, so that new writes wait.
    write_gate: RwLock<()>,
    /// The node whose reads failed in a way that damage would explain, until the databases have
    /// been compared.
    pub(crate) suspect: watch::Sender<Option<u64>>,
    /// The log index at which a comparison found this database to differ.
    differs: watch::Sender<Option<u64>>,
    /// Set once a comparison has found this database equal to the majority's.
    confirmed: watch::Sender<bool>,
    /// Set by [`Self::close`].
    is_closed: AtomicBool,
    /// Background tasks, which are aborted on drop.
    _tasks: Mutex<JoinSet<()>>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Replica")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl Replica {
    /// Opens a node's files and starts its replica.
    pub async fn open(options: Options, wire: Arc<dyn Wire>) -> Result<Arc<Self>, OpenError> {
        let folder = options.folder.join(LOG_FOLDER);
        let disk = aside(move || Folder::open(&folder)).await?;
        Self::open_on(options, wire, Arc::new(disk)).await
    }

    /// Like [`Self::open`], with the log on `disk`.
    #[boxed]
    pub async fn open_on(
        options: Options,
        wire: Arc<dyn Wire>,
        disk: Arc<dyn Disk>,
    ) -> Result<Arc<Self>, OpenError> {
        if cfg!(test) {
            disk.answers().await;
        }
        let opening = {
            let options = options.clone();
            move || open_files(&options, disk)
        };
        let Opened {
            log,
            state,
            has_led,
            leads_on,
        } = aside(opening).await?;
        let log = LogStore::new(options.node, log);
        let machine = Machine::new(Arc::clone(&state), log.clone());
        let links = Links {
            node: options.node,
            incarnation: options.incarnation,
            copy_failures: Arc::default(),
            answered: Arc::default(),
            wire: Arc::clone(&wire),
            heartbeat: options.heartbeat,
            election_max: options.election_max,
            log: log.clone(),
        };
        let config = raft_config(&options).map_err(OpenError::Host)?;
        let raft = Raft::new(
            options.node,
            Arc::new(config),
            links.clone(),
            log.clone(),
            machine.clone(),
        );
        let raft = raft
            .await
            .map_err(|error| OpenError::Host(error.to_string()))?;
        machine.runs();
        let fetching = Fetching::new(options.node, options.folder.clone(), wire);
        let replica = Arc::new(Self {
            questions: AtomicU64::new(first_question(options.node)),
            options,
            raft,
            log,
            state,
            links,
            fetching,
            silence: Silence::default(),
            leadership: watch::Sender::default(),
            led: Mutex::new((0, Instant::now())),
            proposing: AsyncMutex::default(),
            admitting: AsyncMutex::default(),
            requests: Contacts::default(),
            loan: Loan::default(),
            backlog: Backlog::default(),
            write_gate: RwLock::default(),
            suspect: watch::Sender::default(),
            differs: watch::Sender::default(),
            confirmed: watch::Sender::default(),
            is_closed: AtomicBool::new(false),
            _tasks: Mutex::default(),
        });
        if let Some(vote) = leads_on {
            drop(replica.adopt(vote).await);
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(replica.log.clone().keep_synced());
        tasks.spawn(compact::keep_small(Arc::downgrade(&replica)));
        tasks.spawn(upgrade::open_gate(Arc::downgrade(&replica)));
        tasks.spawn(reconcile::finish_changes(Arc::downgrade(&replica)));
        tasks.spawn(compare::on_suspicion(Arc::downgrade(&replica)));
        tasks.spawn(elect::stand_when_silent(Arc::downgrade(&replica)));
        tasks.spawn(Self::watch_leadership(Arc::downgrade(&replica)));
        if has_led {
            tasks.spawn(elect::lead_again(Arc::downgrade(&replica)));
        }
        *replica._tasks.lock() = tasks;
        Ok(replica)
    }

    /// The node's number.
    pub const fn node(&self) -> u64 {
        self.options.node
    }

    pub(crate) const fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) const fn silence(&self) -> &Silence {
        &self.silence
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        self.options.incarnation
    }

    pub(crate) const fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) const fn state(&self) -> &Arc<State> {
        &self.state
    }

    pub(crate) const fn log(&self) -> &LogStore {
        &self.log
    }

    pub(crate) const fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) const fn fetching(&self) -> &Fetching {
        &self.fetching
    }

    const fn loan(&self) -> &Loan {
        &self.loan
    }

    const fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// The last entry that this node has on its disk.
    pub fn reach(&self) -> Option<Reach> {
        self.log.synced().map(Reach::from)
    }

    /// Changes each time that this node has written a backup.
    pub fn backed_up(&self) -> watch::Receiver<()> {
        self.state.backed_up()
    }

    /// Returns this replica's view of the cluster, without contacting other nodes.
    pub fn view(&self) -> View {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let runs = metrics.running_state.is_ok();
        // A candidate's vote names itself, and a leader that was removed does not lead.
        let leader = metrics.current_leader.filter(|_| runs);
        let leads = metrics.state == ServerState::Leader;
        let members = metrics.membership_config.membership();
        let configs = members.get_joint_config();
        let is_in_all = |node: &u64| configs.iter().all(|voters| voters.contains(node));
        let is_alone = members.voter_ids().eq([self.node()]);
        View {
            leader,
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index: *self.state.applied().borrow(),
            voters: members.voter_ids().filter(is_in_all).collect(),
            quorum_age: (runs && leads).then(|| match metrics.last_quorum_acked {
                _ if is_alone => Duration::ZERO,
                Some(acked) => acked.elapsed(),
                None => self.led_for(metrics.current_term),
            }),
        }
    }

    /// Returns how long this node has led in a term. The first call for a term marks its start.
    pub(crate) fn led_for(&self, term: u64) -> Duration {
        let mut led = self.led.lock();
        if led.0 != term {
            *led = (term, Instant::now());
        }
        led.1.elapsed()
    }

    /// Waits until `wanted` accepts the known leader and the term. It avoids Raft's metrics, which
    /// would wake every waiter for every entry.
    pub async fn wait_for_leader(&self, mut wanted: impl FnMut(Option<u64>, u64) -> bool) {
        let mut leadership = self.leadership.subscribe();
        let reached = leadership.wait_for(|(leader, term)| wanted(*leader, *term));
        // This cannot fail, because `self` owns the sender.
        let _ = reached.await;
    }

    /// Publishes changes of leadership until Raft stops.
    async fn watch_leadership(replica: Weak<Self>) {
        // The full metrics change with every entry, the server metrics of a leader only with its
        // members.
        let both = replica
            .upgrade()
            .map(|replica| (replica.raft.server_metrics(), replica.raft.metrics()));
        let Some((mut server_metrics, mut metrics)) = both else {
            return;
        };
        let mut has_ended = false;
        loop {
            let latest = server_metrics.borrow_and_update().clone();
            // The view reads the full metrics, which Raft updates just after the server metrics.
            let followed = metrics.wait_until(|all| {
                let is_same =
                    (all.vote, all.current_leader) == (latest.vote, latest.current_leader);
                is_same || all.running_state.is_err()
            });
            tokio::select! {
                _ = followed => {}
                Ok(()) = server_metrics.changed() => continue,
            }
            let Some(replica) = replica.upgrade() else {
                return;
            };
            replica.publish_leadership();
            drop(replica);
            if has_ended {
                return;
            }
            has_ended = server_metrics.changed().await.is_err();
        }
    }

    fn publish_leadership(&self) {
        let view = self.view();
        let now = (view.leader, view.term);
        if view.leader == Some(self.node()) {
            self.led_for(view.term);
        }
        self.leadership.send_if_modified(|known| {
            let has_changed = *known != now;
            if has_changed && let Some(leader) = view.leader {
                tracing::info!(
                    node = self.node(),
                    leader,
                    term = view.term,
                    "a leader is known"
                );
            }
            *known = now;
            has_changed
        });
    }

    /// The index of the last entry that reads here see.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.state.applied()
    }

    /// Runs statements on every replica, in one transaction, and then `question` on this one. This
    /// node must lead.
    ///
    /// A cancelled write may still be applied.
    #[boxed]
    pub async fn write(
        &self,
        statements: Vec<Statement>,
        question: Option<Statement>,
    ) -> Result<Answer, WriteError> {
        let number = self.questions.fetch_add(1, Ordering::Relaxed);
        let data = Work::Write {
            question: number,
            statements,
        }
        .encode();
        if data.0.len() > ENTRY_BYTES_MAX {
            return Err(WriteError::TooLarge(data.0.len()));
        }
        let _asked = question.map(|question| {
            self.state.ask(number, question);
            PendingQuestion(&self.state, number)
        });
        drop(self.write_gate.read().await);
        let members = self.members();
        let written = self.propose(data).await?;
        self.wait_for_majority(written.log_id, &members).await?;
        // A log that has been closed meanwhile reports no position.
        always!(
            self.log.synced().is_none_or(|last| last >= written.log_id),
            "store: an acknowledged write is on the leader's disk",
            written.log_id,
            self.log.synced()
        );
        always!(
            *self.applied().borrow() >= written.log_id.index,
            "store: an acknowledged write is visible to reads",
            written.log_id
        );
        Ok(written.data)
    }

    /// Writes a backup on every node. This node must be the leader; the inner result is its own.
    #[boxed]
    pub async fn back_up(&self, name: String) -> Result<Result<(), String>, WriteError> {
        let question = self.questions.fetch_add(1, Ordering::Relaxed);
        let made = self.state.hear_of_backup(question);
        let _asked = PendingQuestion(&self.state, question);
        let data = Work::BackUp { question, name }.encode();
        self.propose(data).await?;
        made.await
            .map_err(|_| WriteError::Unknown("the store has stopped".into()))
    }

    /// Queries the local database. Each row is one string.
    pub async fn read(&self, statement: &Statement) -> Result<Vec<String>, String> {
        self.state.read(statement).await
    }

    /// Like [`Self::read`], for short queries such as one row: cheaper under write load, but no
    /// entry is applied meanwhile.
    pub async fn glance(&self, statement: &Statement) -> Result<Vec<String>, String> {
        self.state.glance(statement).await
    }

    /// Waits until the disk has been unresponsive for too long.
    pub async fn hangs(&self) {
        self.log.hang().begun().await;
    }

    /// Waits until the replica has stopped, and returns the reason.
    #[boxed]
    pub async fn ended(&self) -> Ended {
        let (mut stuck, mut differs) = (self.state.stuck(), self.differs.subscribe());
        tokio::select! {
            biased;
            Ok(stuck) = stuck.wait_for(Option::is_some) => match &*stuck {
                Some(stuck) if stuck.is_broken => Ended::Damaged(stuck.to_string()),
                Some(stuck) => Ended::Failed(stuck.to_string()),
                None => Ended::Stopped,
            },
            detail = self.log.failed() => Ended::Failed(format!("could not write the log to the disk: {detail}")),
            since = self.log.hang().begun() => Ended::Hangs(since),
            fatal = self.stopped() => match fatal {
                Fatal::Stopped if self.is_closed.load(Ordering::Relaxed) => Ended::Stopped,
                // Raft also just stops when the task that applies entries is gone.
                Fatal::Stopped | Fatal::Panicked => Ended::Failed("Raft has panicked".into()),
                error => Ended::Failed(error.to_string()),
            },
            Ok(index) = differs.wait_for(Option::is_some) => {
                Ended::Damaged(difference((*index).unwrap_or_default()))
            }
        }
    }

    /// Waits until Raft has stopped, and returns the cause.
    async fn stopped(&self) -> Fatal<RaftTypes> {
        let mut server_metrics = self.raft.server_metrics();
        // The channel closes just after Raft has published its last metrics.
        while server_metrics.changed().await.is_ok() {}
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        // Any other cause would be in the last metrics.
        state.err().unwrap_or(Fatal::Panicked)
    }

    pub(crate) fn renew(&self, index: u64) {
        self.state.distrust_backups();
        self.differs.send_replace(Some(index));
    }

    pub(crate) fn confirm(&self) {
        self.state.trust_backups();
        self.confirmed.send_replace(true);
    }

    /// Waits until a comparison has found this database equal to the majority's.
    pub async fn confirmed(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.confirmed.subscribe().wait_for(|is| *is).await;
    }

    /// Stops the replica, after which its files may be opened again. Waits for a hanging disk.
    #[boxed]
    pub async fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::debug!(%error, "the store had ended");
        }
        self.log.close();
        // If this commit fails, the next start is slower, because it replays the log.
        if let Err(error) = self.state.close().await {
            tracing::debug!(%error, "the database had failed");
        }
        if let Some(detail) = self.damage() {
            let folder = self.options.folder.clone();
            if let Err(error) = aside(move || state::note_damage(&folder, &detail)).await {
                tracing::warn!(%error, "could not record that the database is damaged");
            }
        }
    }

    /// Describes the database's damage, if any. A damaged replica ends as [`Ended::Damaged`].
    pub fn damage(&self) -> Option<String> {
        let stuck = self.state.stuck().borrow().clone();
        let broken = stuck.filter(|stuck| stuck.is_broken);
        let differs = self.differs.borrow().map(difference);
        broken.map(|stuck| stuck.to_string()).or(differs)
    }
}

impl Drop for Replica {
    /// Raft's remaining tasks would otherwise wait for the disk forever and keep the database
    /// locked.
    fn drop(&mut self) {
        self.log.close();
        self.state.let_go();
    }
}

/// Unregisters a question when its caller returns or is cancelled.
struct PendingQuestion<'a>(&'a State, u64);

impl Drop for PendingQuestion<'_> {
    fn drop(&mut self) {
        self.0.forget(self.1);
    }
}

fn difference(index: u64) -> String {
    format!("after entry {index} it differs from the other nodes")
}

/// Question numbers are replicated to all nodes, so each node needs its own range.
fn first_question(node: u64) -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let micros = since.map_or(0, |since| since.as_micros());
    (node << 52) ^ u64::try_from(micros).unwrap_or_default()
}

fn raft_config(options: &Options) -> Result<Config, String> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let heartbeat = millis(options.heartbeat);
    let config = Config {
        cluster_name: "mvm-ci".into(),
        heartbeat_interval: heartbeat,
        // `elect` starts elections, so Raft's election timeout only limits a vote's duration.
        enable_elect: false,
        election_timeout_min: heartbeat + VOTE_TIMEOUT_MS,
        election_timeout_max: heartbeat + VOTE_TIMEOUT_MS + 1,
        enable_pre_vote: Some(false),
        enable_leader_restore: Some(false),
        // A follower may have lost entries, as after the restore of a disk image. It gets them again.
        allow_log_reversion: Some(true),
        // A slow database must not hold up heartbeats and votes. `backpressure` limits its backlog.
        enable_unbounded_state_machine_buffer: Some(true),
        max_payload_entries: ENTRIES_MAX,
        // `compact` truncates the log by its size on disk.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        ..Config::default()
    };
    config.validate().map_err(|error| error.to_string())
}
