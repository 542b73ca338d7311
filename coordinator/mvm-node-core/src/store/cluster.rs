//! The store of a cluster's node. It finds the leader and hands each request to it once, within the
//! deadlines and guarantees of [`super::Store`].
//!
//! ```text
//!  follower                                   leader
//!   propose ── POST /internal/v1/propose ──▶ LocalRaft::propose ──▶ log
//!      │  connect failed, or refused: not handed over; find the leader again until refuse_at
//!      │  written, no answer: handed over; only a *new* leader is retried, with the same request
//!      │                      id, until give_up_at; then the outcome is unknown
//! ```

mod members;
mod moved;
mod presence;
mod proposals;
mod reads;
mod settings;
mod strangers;

use std::{
    collections::{BTreeMap, HashMap},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use mvm_queue_core::{Command, Query, sql};
use mvm_store_core::{ChangeOutcome, Ended, MemberChange, Replica, View, Wire};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

pub(crate) use self::presence::Role;
use self::reads::read_by;
use super::{
    Backup, BackupContents, BackupMade, BackupsUnread, Deadline, MemberStatus, Status, Store,
    backups,
    forward::Forwarder,
    peers::{Exchange, PeerWire, Peers, until},
    raft::LocalRaft,
    room::Room,
    timekeeper::Timekeeper,
};
use crate::{
    config::Config,
    consensus::{Barrier, Glance, Proposal, RaftGlance, Reading, Unavailable},
    metrics::Metrics,
    protocol::{self, Condition, Introduction, Standing},
    reload::Live,
    succession::Succession,
    tls::ClientTls,
};

/// The pause between attempts to find a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The interval between checks that a leader is reachable and the tables exist.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// After this time without a quorum, requests are refused at once. An election takes less.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(4);

/// The time that a follower waits for the leader to confirm its quorum.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_millis(700);

/// The time limit of a backup that is forwarded to another node.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(600);

/// A follower that lags by at most this time counts as up to date.
const LAG_MAX: Duration = Duration::from_millis(500);

/// Lets a node stop even if its disk hangs. Its log has the entries that its database lacks.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node's handle to the replicated store.
pub(crate) struct ClusterStore {
    node: u64,
    pub(crate) members: members::KnownMembers,
    /// When another node last tried in vain to reach this node's replica.
    contacted: Mutex<Option<Instant>>,
    pub(crate) peers: Arc<Peers>,
    forwarder: Forwarder,
    /// The configuration in use.
    pub(crate) config: Live<Arc<Config>>,
    /// The standing that this node reports; see [`crate::join`].
    standing: Mutex<Standing>,
    /// The reason why this node does not participate, unless it has just started.
    absent: Mutex<Option<Unavailable>>,
    /// Whether this node waits to restore a backup.
    pub(crate) restores: Live<bool>,
    /// The replacement in which this node's cluster is the successor or the predecessor.
    pub(crate) succession: Live<Option<Succession>>,
    /// The report of each node of another cluster, with the time of the last meeting.
    strangers: Mutex<BTreeMap<String, Instant>>,
    settings: settings::SharedSettings,
    /// Any damage to this node's data.
    damage: Mutex<Option<Condition>>,
    /// The reason why the cluster needs an operator, if it does.
    lost: Mutex<Option<String>>,
    /// This node's part in the group, while it has one.
    local: watch::Sender<Option<Arc<LocalRaft>>>,
    /// The replica that other nodes reach. It is set before this node becomes a voter.
    replica: Mutex<Option<Arc<Replica>>>,
    /// Set once the tables are on this replica.
    has_schema: AtomicBool,
    shutting_down: AtomicBool,
    /// The last time at which a leader with a quorum was reachable.
    last_good: Mutex<Instant>,
    backups: PathBuf,
    /// The free disk space.
    room: Arc<Room>,
    metrics: Arc<Metrics>,
}

impl ClusterStore {
    /// Creates a store that has not joined yet. It uses `tls`, if given, to reach other nodes.
    pub(crate) fn new(
        config: &Config,
        standing: Standing,
        tls: Option<Arc<ClientTls>>,
    ) -> Arc<Self> {
        let metrics = Arc::new(Metrics::default());
        let secret = config.secret_store.clone();
        let peers = Arc::new(Peers::new(
            HashMap::new(),
            secret,
            tls,
            Arc::clone(&metrics),
        ));
        Arc::new(Self {
            node: config.node_id,
            members: members::KnownMembers::new(config),
            contacted: Mutex::default(),
            forwarder: Forwarder::new(Arc::clone(&peers)),
            peers,
            config: Live::new(Arc::new(config.clone())),
            standing: Mutex::new(standing),
            absent: Mutex::default(),
            restores: Live::default(),
            succession: Live::default(),
            strangers: Mutex::default(),
            settings: settings::SharedSettings::default(),
            damage: Mutex::default(),
            lost: Mutex::default(),
            local: watch::Sender::default(),
            replica: Mutex::default(),
            has_schema: AtomicBool::new(false),
            shutting_down: AtomicBool::new(false),
            last_good: Mutex::new(Instant::now()),
            backups: config.data_dir.join(backups::FOLDER),
            room: Arc::new(Room::new(&config.data_dir)),
            metrics,
        })
    }

    /// Returns the transport between replicas.
    pub(crate) fn wire(&self) -> Arc<dyn Wire> {
        Arc::new(PeerWire {
            peers: Arc::clone(&self.peers),
            configured: Arc::new(self.members.configured()),
            moved: self.members.moved.clone(),
        })
    }

    /// Sets or clears the replica that handles messages from other nodes.
    pub(crate) fn answers(&self, replica: Option<Arc<Replica>>) {
        *self.replica.lock() = replica;
    }

    /// Serves with a voting replica until it ends or this is dropped. Returns why it ended.
    pub(crate) async fn serve(&self, replica: Arc<Replica>, config: &Config) -> Ended {
        let (tell, applied) = mpsc::unbounded_channel();
        let mut backed_up = replica.backed_up();
        let local = Arc::new(LocalRaft::new(
            replica,
            config.election_min,
            self.backups.clone(),
            Arc::clone(&self.room),
            tell,
            Arc::clone(&self.metrics),
        ));
        *self.absent.lock() = None;
        self.local.send_replace(Some(Arc::clone(&local)));
        let limits = self.settings.retention.clone();
        let timekeeper = Timekeeper::new(config, limits, applied, Arc::clone(&self.metrics));
        let keeping = async {
            self.settle_schema(&local).await;
            tokio::join!(timekeeper.keep(&local), local.upgrade_schema());
            std::future::pending::<()>().await;
        };
        let expiring = async {
            // The sender lives as long as the replica.
            while backed_up.changed().await.is_ok() {
                backups::forget(&self.backups, self.config.get().backup_keep).await;
            }
        };
        let ended = tokio::select! {
            ended = local.ended() => ended,
            _ = async { tokio::join!(keeping, expiring) } => Ended::Stopped,
        };
        self.withdraw();
        ended
    }

    /// Takes the replica out of service. One whose [`ClusterStore::serve`] was dropped stays in
    /// service, so that it can hand over.
    pub(crate) fn withdraw(&self) {
        self.has_schema.store(false, Ordering::Relaxed);
        self.local.send_replace(None);
    }

    /// Refuses all new client requests. Other nodes are still served.
    pub(crate) fn refuse_clients(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    /// Closes the store, see [`LocalRaft::shut_down`]. Does nothing on a node that never joined.
    pub(crate) async fn shut_down(&self) {
        let (local, replica) = (self.part(), self.replica.lock().clone());
        let closing = async {
            match (local, replica) {
                (Some(local), _) => local.shut_down().await,
                (None, Some(replica)) => replica.close().await,
                (None, None) => {}
            }
        };
        if until(Instant::now() + CLOSE_TIMEOUT, closing)
            .await
            .is_none()
        {
            tracing::warn!(
                node = self.node,
                "stopped without closing the store, since the disk does not respond"
            );
        }
    }

    /// Remembers when a quorum was last seen, and looks after backups. Runs until dropped.
    pub(crate) async fn keep(&self) {
        let looking = async {
            loop {
                if let Some(local) = self.part()
                    && self.is_good(&local, &local.view())
                {
                    self.mark_good();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let daily = async {
            loop {
                backups::due(&self.backups).await;
                if let Some(local) = self.part() {
                    local.look_after_itself().await;
                }
                backups::forget(&self.backups, self.config.get().backup_keep).await;
            }
        };
        tokio::join!(looking, daily, self.room.keep());
    }

    /// Compares the replicas if this node leads, and returns whether all are equal.
    pub(crate) async fn compare(&self) -> bool {
        match self.part() {
            Some(local) => local.compare().await,
            None => false,
        }
    }

    async fn settle_schema(&self, local: &LocalRaft) {
        if let Err(old) = local.reach_schema(sql::SERVING_VERSION_MIN).await {
            tracing::error!(node = self.node, "{old}");
            self.wait_for(old.to_string());
            std::future::pending::<()>().await;
        }
        self.has_schema.store(true, Ordering::Relaxed);
        tracing::info!(node = self.node, "the store is ready");
    }

    fn is_good(&self, local: &LocalRaft, view: &View) -> bool {
        match view.leader {
            None => false,
            Some(leader) if leader == self.node => local.holds_lease(view).is_ok(),
            Some(_) => true,
        }
    }

    fn mark_good(&self) {
        *self.last_good.lock() = Instant::now();
    }

    fn is_hopeless(&self) -> bool {
        self.last_good.lock().elapsed() > QUORUM_TIMEOUT
    }

    fn part(&self) -> Option<Arc<LocalRaft>> {
        self.local.borrow().clone()
    }

    fn local(&self) -> Result<Arc<LocalRaft>, Unavailable> {
        let ready = self.has_schema.load(Ordering::Relaxed);
        self.part()
            .filter(|_| ready)
            .ok_or_else(|| self.absent.lock().clone().unwrap_or(Unavailable::Forming))
    }

    /// The local part, unless clients are not served at all.
    fn open(&self) -> Result<Arc<LocalRaft>, Unavailable> {
        if self.shutting_down.load(Ordering::Relaxed) {
            return Err(Unavailable::ShuttingDown);
        }
        if let Some(detail) = self
            .replacement_notice()
            .or_else(|| self.lost.lock().clone())
        {
            return Err(Unavailable::Recovering { detail });
        }
        self.local()
    }
}

impl Store for ClusterStore {
    async fn read_part(&self, part: &sql::Part) -> Reading {
        match self.local() {
            Ok(local) => read_by(&local, local.query_part(part)).await,
            Err(cause) => Reading::Unavailable { cause },
        }
    }

    async fn propose(&self, command: Command, deadline: Deadline) -> Proposal {
        self.propose_to_leader(command, deadline).await
    }

    async fn read(&self, barrier: Barrier, query: Query, deadline: Deadline) -> Reading {
        match barrier {
            Barrier::Linearizable => self.read_linearizable(&query, deadline.refuse_at).await,
            Barrier::Local => match self.local() {
                Ok(local) => self.read_local(&local, &query).await,
                Err(cause) => Reading::Unavailable { cause },
            },
        }
    }

    async fn status(&self) -> Status {
        let view = self.part().map(|local| local.view());
        let voters = view
            .as_ref()
            .map(|view| view.voters.as_slice())
            .unwrap_or_default();
        let members = self.members().into_iter().map(|member| MemberStatus {
            id: member.id,
            http: member.http(),
            raft: member.raft(),
            store: member.store(),
            voter: voters.contains(&member.id),
        });
        Status {
            node: self.node,
            members: members.collect(),
            leader: view.as_ref().and_then(|view| view.leader),
            term: view.as_ref().map_or(0, |view| view.term),
            last_log_index: view.as_ref().map_or(0, |view| view.last_log_index),
            applied_index: view.as_ref().map_or(0, |view| view.applied_index),
            unavailable: self.check_quorum().await.err(),
        }
    }

    async fn change_members(&self, change: MemberChange) -> ChangeOutcome {
        self.request_change(change).await
    }

    async fn glance(&self) -> Glance {
        let raft = match self.part() {
            Some(local) => {
                let view = local.view();
                Some(RaftGlance {
                    leader: view.leader,
                    leads: local.takes_writes().is_ok(),
                    term: view.term,
                    last_log_index: view.last_log_index,
                    applied_index: view.applied_index,
                    voters: view.voters.len() as u64,
                    quorum_age: view.quorum_age,
                })
            }
            None => None,
        };
        Glance {
            closed: if self.shutting_down.load(Ordering::Relaxed) {
                Some(Unavailable::ShuttingDown)
            } else {
                self.local().err()
            },
            raft,
        }
    }

    fn other_leader(&self) -> Option<u64> {
        self.part()?
            .view()
            .leader
            .filter(|leader| *leader != self.node)
    }

    fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    async fn propose_forwarded(&self, command: Command, deadline: Deadline) -> Proposal {
        match self.local() {
            Ok(local) => local.propose(command, deadline.give_up_at).await,
            Err(cause) => Proposal::Unavailable { cause },
        }
    }

    async fn read_forwarded(&self, query: Query, deadline: Deadline) -> Reading {
        match self.local() {
            Ok(local) => {
                self.read_from(&local, self.node, &query, deadline.give_up_at)
                    .await
            }
            Err(cause) => Reading::Unavailable { cause },
        }
    }

    async fn applied(&self, beyond: u64) -> u64 {
        let mut part = self.local.subscribe();
        loop {
            part.mark_unchanged();
            if let Ok(local) = self.local() {
                tokio::select! {
                    index = local.applied(beyond) => return index,
                    // A replica that has ended applies nothing more. The next one does.
                    _ = part.changed() => {}
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn lead(&self) -> Result<(), Unavailable> {
        self.local()?.takes_writes()
    }

    async fn answer(&self, message: Bytes) -> Result<Bytes, String> {
        let replica = self.replica.lock().clone();
        let Some(replica) = replica else {
            self.note_contact();
            return Err("this node has not joined yet".into());
        };
        let answered = replica.answer(message).await;
        answered.map_err(|away| away.to_string())
    }

    async fn back_up(&self) -> BackupMade {
        let asked = async {
            let local = self.open()?;
            let leader = local.view().leader.ok_or(Unavailable::NoLeader)?;
            if leader == self.node {
                return Ok(local.back_up().await);
            }
            let give_up_at = Instant::now() + BACKUP_TIMEOUT;
            match self
                .peers
                .call(leader, protocol::BACK_UP, &(), give_up_at)
                .await
            {
                Exchange::Answered(BackupMade::Unavailable { cause }) => {
                    Err(cause.of_leader(leader))
                }
                Exchange::Answered(made) => {
                    if let BackupMade::Done { made, is_new: true } = &made {
                        // The client may fetch it from this node next.
                        until(give_up_at, backups::written(&self.backups, &made.name)).await;
                    }
                    Ok(made)
                }
                Exchange::NotSent { detail } => {
                    Err(Unavailable::LeaderUnreachable { leader, detail })
                }
                Exchange::Lost => Ok(BackupMade::Unknown {
                    detail: format!("no answer from the leader, node {leader}"),
                }),
            }
        };
        asked
            .await
            .unwrap_or_else(|cause| BackupMade::Unavailable { cause })
    }

    async fn back_up_forwarded(&self) -> BackupMade {
        match self.local() {
            Ok(local) => local.back_up().await,
            Err(cause) => BackupMade::Unavailable { cause },
        }
    }

    async fn backups(&self) -> Result<Vec<Backup>, BackupsUnread> {
        self.local()?;
        Ok(backups::list(&self.backups).await?)
    }

    async fn open_backup(&self, name: &str) -> Result<Option<BackupContents>, BackupsUnread> {
        self.local()?;
        Ok(backups::open(&self.backups, name).await?)
    }

    fn standing(&self) -> Standing {
        self.standing.lock().clone()
    }

    fn longest_lease(&self) -> Option<Duration> {
        self.settings.longest_lease(&self.members.others.get())
    }

    fn meet(&self, other: &Introduction) {
        self.note_node(other, strangers::Contact::Call);
    }

    fn complete_report(&self, report: &mut mvm_api_core::MemberReport) {
        report.cluster_name = self.standing().cluster;
        report.settings.extend(self.shared_settings());
        report.problems.extend(self.settings.problem.get());
        report
            .problems
            .extend(self.strangers.lock().keys().cloned());
    }

    fn condition(&self) -> Option<Condition> {
        Some(self.own_condition())
    }
}

impl ClusterStore {
    /// Whether a linearizable request would be served now, asking the leader if that is another
    /// node.
    async fn check_quorum(&self) -> Result<(), Unavailable> {
        let local = self.open()?;
        let leader = local.view().leader.ok_or(Unavailable::NoLeader)?;
        if leader == self.node {
            return local.takes_writes();
        }
        let give_up_at = Instant::now() + LEADER_CHECK_TIMEOUT;
        match self
            .peers
            .call::<_, Result<u64, Unavailable>>(leader, protocol::LEAD, &(), give_up_at)
            .await
        {
            Exchange::Answered(Ok(index)) => keeps_up(&local, index).await,
            Exchange::Answered(Err(cause)) => Err(cause.of_leader(leader)),
            Exchange::NotSent { detail } => Err(Unavailable::LeaderUnreachable { leader, detail }),
            Exchange::Lost => Err(Unavailable::LeaderUnreachable {
                leader,
                detail: "no answer".into(),
            }),
        }
    }
}

/// Waits briefly for the replica to reach the leader's `index`.
async fn keeps_up(local: &LocalRaft, index: u64) -> Result<(), Unavailable> {
    let reached = local.applied(index.saturating_sub(1));
    match tokio::time::timeout(LAG_MAX, reached).await {
        Ok(_) => Ok(()),
        Err(_) => Err(Unavailable::Behind {
            entries: index.saturating_sub(local.view().applied_index),
        }),
    }
}
