//! The leader's side of a request to join: whether a data directory may become a member, and the
//! membership changes that make it a voter. The requesting side is in [`super::members`].
//!
//! Any host can claim a node's number. The leader therefore admits only the directory that answers
//! at its own address for that number, and only while the member that it replaces shows no activity.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{
    ChangeMembers, membership::RaftMembershipEdit as _, raft::Precondition, rt::WatchReceiver as _,
};

use crate::{
    planted::{self, Bug},
    raft_types::Payload,
    record::{Stage, removal_notice},
    replica::{Replica, members::within, upgrade::runs_older_release},
    sometimes,
    types::{Incarnation, Membership, Seat, directory_in, record_of, seats, votes_in},
};

/// So many entries may be missing when a node becomes a voter; it gets them at once.
const BEHIND_MAX: u64 = 64;

/// A member that the leader does not reach asks for votes within one election timeout, and again
/// within the next. After this many without a request, it is taken to have stopped.
const QUIET_TIMEOUTS: u32 = 2;

impl Replica {
    /// Records that a node has sent a request, unless it came from another data directory than the
    /// member's. Release a8cd51e names none.
    pub(crate) fn note_request(&self, node: u64, incarnation: Option<Incarnation>) {
        if incarnation.is_none() || incarnation == self.directory_of(node) {
            self.requests.note(node);
        }
    }

    /// Makes a node a voter, if this one leads. An error gives the reason why the node is no voter
    /// yet, and it may ask again.
    pub(crate) async fn admit(&self, node: u64, incarnation: Incarnation) -> Result<(), String> {
        if !self.leads() {
            return Err(match self.view().leader.filter(|_| !self.misses_leader()) {
                Some(leader) if leader == node => still_runs(node),
                Some(leader) => {
                    format!("it is not the leader, and follows a running node {leader}")
                }
                None => "it is not the leader".into(),
            });
        }
        self.check_listed(node)?;
        // Without the lock, so that a silent address does not delay other nodes.
        let known = self.directory_of(node);
        if known != Some(incarnation) && !planted::has(Bug::AdmitsAnyHost) {
            self.check_host(node, incarnation, known).await?;
        }
        let _one_at_a_time = self.admitting.lock().await;
        let members = self.update_record(Some(node)).await?;
        let members = members.membership();
        self.check_listed(node)?;
        match directory_in(members, node) {
            Some(member) if member == incarnation && votes_in(members, node) => return Ok(()),
            Some(member) if member == incarnation => {}
            member if member != known => return Err("the membership is changing".into()),
            member => {
                if member.is_some() {
                    self.remove(node, members).await?;
                }
                let basis = self.members();
                let learner = seats([(node, incarnation)], &record_of(basis.membership()));
                self.check_unchanged(&basis).await?;
                self.check_listed(node)?;
                self.change(ChangeMembers::AddNodes(learner)).await?;
            }
        }
        let caught_up = self.wait_for_log_of(node).await;
        caught_up.map_err(|late| self.links().copy_failures.reason(node).unwrap_or(late))?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([node])))
            .await?;
        sometimes!("store: a learner becomes a voter");
        tracing::info!(node, "the node has caught up and is a voter");
        Ok(())
    }

    /// Checks that the record or this node's configuration makes a number a member.
    fn check_listed(&self, node: u64) -> Result<(), String> {
        let configured = self.links().wire.configured();
        match self.record().stage(node) {
            Some(Stage::Leaving | Stage::Removed) if !planted::has(Bug::AdmitsRemoved) => {
                Err(removal_notice(node))
            }
            None if !configured.is_empty() && !configured.contains_key(&node) => Err(format!(
                "node {node} is not a member; add it with `mvm-ci cluster add`"
            )),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn directory_of(&self, node: u64) -> Option<Incarnation> {
        directory_in(self.members().membership(), node)
    }

    /// Checks that the new directory answers at this node's address for it, and that the `known`
    /// one has stopped.
    async fn check_host(
        &self,
        node: u64,
        new: Incarnation,
        known: Option<Incarnation>,
    ) -> Result<(), String> {
        let probe = |directory| self.version_of(node, Some(directory));
        let known_answer = async { probe(known?).await.ok() };
        let (new_answer, known_answer) = tokio::join!(probe(new), known_answer);
        let quiet = QUIET_TIMEOUTS * self.options().election_max;
        let has_asked = self.requests.age(node).is_some_and(|age| age < quiet);
        if known_answer.is_some() || known.is_some() && has_asked {
            return Err(still_runs(node));
        }
        let version = new_answer.map_err(|cause| {
            format!(
                "it does not reach this host at its address for node {node} ({cause}); \
                 set the address with `mvm-ci cluster replace`"
            )
        })?;
        if version < self.record().version {
            return Err(runs_older_release(node));
        }
        // A member asks nothing while it hears a leader: this one, or the one before.
        let has_answered = self
            .links()
            .answered
            .age(node)
            .is_some_and(|age| age < quiet);
        if known.is_some() && (has_answered || self.led_for(self.view().term) < quiet) {
            return Err(format!(
                "it waits to see whether the earlier node {node} has stopped"
            ));
        }
        Ok(())
    }

    /// Removes a member whose data directory is gone.
    async fn remove(&self, node: u64, members: &Membership) -> Result<(), String> {
        let gone = BTreeSet::from([node]);
        if !votes_in(members, node) {
            return self.change(ChangeMembers::RemoveNodes(gone)).await;
        }
        if members.voter_ids().count() <= self.majority(members)
            && !planted::has(Bug::AdmitsAnyHost)
        {
            return Err(format!(
                "without node {node}, the voters would be no majority of the members; \
                 the other members must join first"
            ));
        }
        tracing::info!(
            node,
            "the node has lost its disk and does not vote until it has caught up"
        );
        self.change(ChangeMembers::RemoveVoters(gone)).await
    }

    pub(crate) async fn change(&self, change: ChangeMembers<u64, Seat>) -> Result<(), String> {
        // A removed voter does not stay as a learner.
        let retain = !matches!(change, ChangeMembers::RemoveVoters(_));
        within(async {
            self.enter_joint(change.clone()).await?;
            let changed = self.raft().change_membership(change, retain).await;
            changed.map(drop).map_err(|error| error.to_string())
        })
        .await
    }

    /// Commits the joint membership for a change of voters. Raft would skip it for a single voter,
    /// but leaders of all releases are to change voters in the same way.
    pub(crate) async fn enter_joint(&self, change: ChangeMembers<u64, Seat>) -> Result<(), String> {
        let failed = |error: &dyn std::error::Error| error.to_string();
        let raft = self.raft();
        let basis = raft.with_raft_state(|state| state.membership_state.effective().clone());
        let basis = basis.await.map_err(|error| failed(&error))?;
        let goal = change.apply(basis.membership(), true);
        let goal = goal.map_err(|error| failed(&error))?;
        let (old, new) = (
            basis.membership().get_joint_config(),
            goal.get_joint_config(),
        );
        if old.ends_with(new) {
            return Ok(());
        }
        let nodes = goal.nodes().map(|(node, seat)| (*node, seat.clone()));
        let joint = Membership::new([&old[..], new].concat(), BTreeMap::from_iter(nodes));
        let joint = joint.map_err(|error| failed(&error))?;
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *basis.log_id(),
        };
        let entered = raft.append_membership(joint, Payload::Blank, [unchanged]);
        entered.await.map(drop).map_err(|error| failed(&error))
    }

    pub(crate) async fn wait_for_log_of(&self, node: u64) -> Result<(), String> {
        let mut metrics = self.raft().metrics();
        let caught_up = metrics.wait_until(|metrics| {
            let last = metrics.last_log_index.unwrap_or(0);
            let replication = metrics.replication.as_ref();
            let matching = replication.and_then(|nodes| nodes.get(&node).copied().flatten());
            matching.is_some_and(|matching| matching.index + BEHIND_MAX >= last)
        });
        within(async { caught_up.await.map(drop).map_err(|error| error.to_string()) }).await
    }
}

fn still_runs(node: u64) -> String {
    format!(
        "node {node} still runs on another host; to replace it, stop it first, \
         and run `mvm-ci cluster replace`"
    )
}
