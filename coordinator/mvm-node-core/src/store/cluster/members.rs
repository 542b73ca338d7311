//! The members that this node contacts and reports: those of the newest known record of its
//! cluster, together with its configuration.
//!
//! The record normally comes from the node's replica. A node whose replica is closed or far behind
//! may not know its leader from there, so it also takes committed records from other nodes and from
//! its `node.json`. Those serve only to find nodes; who votes is always decided by the log.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use mvm_store_core::{
    Address, Addresses, ChangeOutcome, MemberChange, Record, Stage, removal_notice,
};
use parking_lot::Mutex;

use super::{ClusterStore, POLL_INTERVAL};
use crate::{
    config::{Config, Member},
    protocol::{Introduction, Phase},
    reload::Live,
    store::Store as _,
};

/// The interval at which a node asks the others for their records.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(5);

const CANNOT_GROW: &str = "this node accepts no connections from other nodes; give it `members` \
    with its own host, `secret_raft`, `secret_store` and, if it has a certificate, `tls_ca`, and \
    restart it";

/// A committed record, with the name of its cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Committed {
    pub(crate) cluster: Option<String>,
    pub(crate) record: Arc<Record>,
}

/// This node's knowledge of the members.
pub(crate) struct KnownMembers {
    configured: Vec<Member>,
    accepts_nodes: bool,
    /// Serializes updates of the fields below.
    updating: Mutex<()>,
    /// The newest committed record.
    pub(crate) committed: Live<Committed>,
    /// The members' addresses by the newest record.
    pub(super) recorded: Live<Addresses>,
    /// The recorded addresses that members have left for their configured ones.
    pub(super) moved: Live<Addresses>,
    /// All members, by number.
    pub(crate) all: Live<Vec<Member>>,
    /// The other members, without those that were added and have never voted: anything may answer
    /// at such an address.
    pub(crate) others: Live<Vec<u64>>,
}

impl KnownMembers {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            configured: config.members.clone(),
            accepts_nodes: config.accepts_nodes(),
            updating: Mutex::default(),
            committed: Live::default(),
            recorded: Live::default(),
            moved: Live::default(),
            all: Live::default(),
            others: Live::default(),
        }
    }

    pub(crate) fn configured(&self) -> Addresses {
        let members = self.configured.iter();
        members.map(|it| (it.id, it.address())).collect()
    }
}

impl ClusterStore {
    /// Returns all members, also those that do not vote yet. One without a known address has an
    /// empty host.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.refresh_members();
        self.members.all.get()
    }

    /// Returns [`KnownMembers::others`].
    pub(crate) fn others(&self) -> Vec<u64> {
        self.refresh_members();
        self.members.others.get()
    }

    /// Whether this node knows that it was removed from its cluster.
    pub(crate) fn is_removed(&self) -> bool {
        self.members.committed.get().record.stage(self.node) == Some(Stage::Removed)
    }

    /// Records that another node has tried in vain to reach this node's replica.
    pub(crate) fn note_contact(&self) {
        *self.contacted.lock() = Some(Instant::now());
    }

    /// The time since the last [`Self::note_contact`].
    pub(crate) fn contact_age(&self) -> Option<Duration> {
        self.contacted.lock().map(|at| at.elapsed())
    }

    /// Asks the leader for a change of the members.
    pub(crate) async fn request_change(&self, change: MemberChange) -> ChangeOutcome {
        if let MemberChange::Add(node, address) | MemberChange::Replace(node, address) = &change {
            if let Err(problem) = Member::at_address(*node, address.clone()).check() {
                return ChangeOutcome::Refused(problem);
            }
            if !self.members.accepts_nodes {
                return ChangeOutcome::Refused(CANNOT_GROW.into());
            }
        }
        if self.is_removed() {
            return match change {
                MemberChange::Remove(node) if node == self.node && self.confirm_removal().await => {
                    ChangeOutcome::Done
                }
                _ => ChangeOutcome::Unavailable(removal_notice(self.node)),
            };
        }
        let replica = self.replica.lock().clone();
        let outcome = match (self.open(), replica) {
            (Ok(_), Some(replica)) => replica.request_change(change.clone()).await,
            (Ok(_), None) => ChangeOutcome::Unavailable("this node's store has stopped".into()),
            (Err(cause), _) => ChangeOutcome::Unavailable(cause.to_string()),
        };
        if outcome == ChangeOutcome::Done
            && let MemberChange::Add(node, address) | MemberChange::Replace(node, address) = change
            && let Some(reason) = self.http_port_mismatch(node, address).await
        {
            return ChangeOutcome::Pending(reason);
        }
        outcome
    }

    /// Compares an address with the node's own configuration. Only clients use the HTTP port, so a
    /// node also joins with a wrong one.
    async fn http_port_mismatch(&self, node: u64, address: Address) -> Option<String> {
        let condition = if node == self.node {
            self.own_condition()
        } else {
            self.introduction_of(node).await.ok()?.condition?
        };
        let given = address.http_port;
        let [http_port, _] = condition.http_ports.filter(|own| !own.contains(&given))?;
        let member = Member::at_address(
            node,
            Address {
                http_port,
                ..address
            },
        );
        Some(format!(
            "node {node} votes, but its HTTP port is {http_port}, not {given}; \
             run `mvm-ci cluster replace {node}={}:{}:{}`",
            member.http(),
            member.raft_port,
            member.store_port
        ))
    }

    /// Asks whether the leader still has this node as removed: it may have been added again.
    async fn confirm_removal(&self) -> bool {
        let asking = self.others().into_iter().map(|it| self.introduction_of(it));
        join_all(asking).await.into_iter().flatten().any(|other| {
            let condition = other.condition();
            condition.leader == Some(other.standing.node)
                && condition.record.stage(self.node) == Some(Stage::Removed)
        })
    }

    /// Follows the records of the replica and of the other nodes. Runs until dropped.
    pub(crate) async fn follow_members(&self) {
        let own = async {
            loop {
                self.refresh_members();
                self.refresh_strangers();
                let others = self.members.others.get();
                self.settings
                    .combine(self.config.get().retention(), &others, self.room.is_ample());
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let of_others = async {
            let mut pause = EXCHANGE_INTERVAL;
            loop {
                tokio::time::sleep(pause).await;
                let began = tokio::time::Instant::now();
                let others = self.members().into_iter().filter(|it| it.id != self.node);
                join_all(others.map(|member| self.introduction_of(member.id))).await;
                self.check_retention();
                pause = self.round_pause(EXCHANGE_INTERVAL, began.elapsed());
            }
        };
        tokio::join!(own, of_others, self.announce_settings(), self.find_moved());
    }

    /// Replaces the committed record, whatever its revision.
    pub(crate) fn reset_record(&self, record: Record) {
        let updating = self.members.updating.lock();
        let (cluster, record) = (self.standing().cluster, Arc::new(record));
        self.members.committed.set(Committed { cluster, record });
        drop(updating);
        self.refresh_members();
    }

    /// Takes another node's record if it is a newer one of this node's cluster. A node without a
    /// cluster takes the first that it hears of.
    pub(super) fn learn_from(&self, other: &Introduction) {
        let Some(condition) = &other.condition else {
            return;
        };
        let updating = self.members.updating.lock();
        let (own, known) = (self.standing(), self.members.committed.get());
        let takes_any =
            own.phase == Phase::New && own.cluster.is_none() && known.record.revision == 0;
        if other.standing.phase != Phase::New
            && (takes_any || other.standing.cluster == known.cluster)
            && condition.record.revision > known.record.revision
        {
            self.members.committed.set(Committed {
                cluster: other.standing.cluster.clone(),
                record: Arc::new(condition.record.clone()),
            });
            drop(updating);
            self.refresh_members();
        }
    }

    pub(super) fn refresh_members(&self) {
        let known = &self.members;
        let _updating = known.updating.lock();
        let replica = self.replica.lock().clone();
        let mut newest = known.committed.get().record;
        let mut voters = Vec::new();
        if let Some(replica) = replica {
            if let Some(record) = replica.committed_record()
                && record.revision > newest.revision
            {
                let cluster = self.standing().cluster;
                known.committed.set(Committed { cluster, record });
            }
            let logged = replica.record();
            if logged.revision > newest.revision {
                newest = logged;
            }
            if newest.revision == 0 {
                voters = replica.view().voters;
            }
        }
        let listings = newest.members(&known.configured()).into_iter();
        let mut addresses: Addresses = listings.map(|(id, it)| (id, it.address)).collect();
        known.recorded.set(addresses.clone());
        for (node, left) in known.moved.get() {
            if addresses.get(&node) == Some(&left) {
                addresses.extend(known.configured().remove_entry(&node));
            }
        }
        for voter in voters {
            addresses.entry(voter).or_default();
        }
        let is_other = |id: &u64| *id != self.node && newest.stage(*id) != Some(Stage::Joining);
        let others: Vec<u64> = addresses.keys().copied().filter(is_other).collect();
        let all = addresses.into_iter().map(|(id, address)| {
            let mut configured = known.configured.iter();
            let same = configured.find(|it| it.id == id && it.address() == address);
            same.cloned()
                .unwrap_or_else(|| Member::at_address(id, address))
        });
        let all: Vec<Member> = all.collect();
        if all != known.all.get() {
            let reachable = all.iter().filter(|it| !it.host.is_empty());
            let reachable = reachable.map(|it| (it.id, (it.host.clone(), it.raft_port)));
            self.peers.set_addresses(reachable.collect());
            self.warn_of_differences(&all);
            known.all.set(all);
        }
        if others != known.others.get() {
            known.others.set(others);
        }
    }

    fn warn_of_differences(&self, all: &[Member]) {
        let configured = &self.members.configured;
        if all.len() != configured.len() || !all.iter().all(|it| configured.contains(it)) {
            let list: Vec<_> = all
                .iter()
                .map(|it| format!("{}={}:{}:{}", it.id, it.http(), it.raft_port, it.store_port))
                .collect();
            tracing::warn!(
                node = self.node,
                members = list.join(","),
                "the cluster's members differ from the setting `members`; update the setting, or \
                 change the cluster with `mvm-ci cluster add`, `remove` or `replace`"
            );
        }
    }
}
