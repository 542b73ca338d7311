//! The rule that a write is acknowledged only when a majority of the members has it.
//!
//! Raft counts voters, and there are fewer of those while a node replaces its disk or the cluster
//! grows. Its quorum can then be too small: two of four members, or one of three. In that case the
//! leader waits for further copies. Otherwise a commit proves the majority, and nothing is added.
//!
//! Elections and reads use Raft's quorum, so that members can join.

use std::time::Duration;

use openraft::{RaftMetrics, ServerState, rt::WatchReceiver as _};

use crate::{
    raft_types::RaftTypes,
    replica::{Replica, WriteError},
    types::{LogId, Membership, StoredMembership, record_of},
};

impl Replica {
    /// The smallest majority of the members.
    pub(crate) fn majority(&self, members: &Membership) -> usize {
        record_of(members).majority(&self.links().wire.configured())
    }

    /// Whether every quorum of this membership is a majority of the members.
    fn has_full_quorum(&self, members: &Membership) -> bool {
        let mut sets = members.get_joint_config().iter();
        sets.any(|voters| voters.len() / 2 + 1 >= self.majority(members))
    }

    /// Waits until a majority of the members has a committed entry. `proposed_in` is the
    /// membership from before the entry was proposed.
    pub(crate) async fn wait_for_majority(
        &self,
        entry: LogId,
        proposed_in: &StoredMembership,
    ) -> Result<(), WriteError> {
        let mut metrics = self.raft().metrics();
        let is_unchanged = {
            let metrics = metrics.borrow_watched();
            // Metrics that lack the entry may also lack a change before it.
            metrics.last_log_index >= Some(entry.index)
                && metrics.membership_config.log_id() == proposed_in.log_id()
        };
        if is_unchanged && self.has_full_quorum(proposed_in.membership()) {
            return Ok(());
        }
        let is_stored = |metrics: &RaftMetrics<RaftTypes>| {
            let followers = metrics.replication.iter().flatten();
            let copies = followers
                .filter(|(node, matching)| **node != self.node() && **matching >= Some(entry));
            1 + copies.count() >= self.majority(metrics.membership_config.membership())
        };
        let decided = metrics.wait_until(|all| is_stored(all) || all.state != ServerState::Leader);
        // An error means that the store has stopped.
        if decided.await.is_ok_and(|all| is_stored(&all)) {
            Ok(())
        } else {
            Err(WriteError::Unknown(
                "the leader changed before a majority of the members had the write".into(),
            ))
        }
    }

    /// On a leader whose Raft quorum is too small: for how long no majority of the configured
    /// members has answered it as voters, if that is more than `allowed`.
    pub fn lacks_majority(&self, allowed: Duration) -> Option<Duration> {
        let members = self.members();
        if self.has_full_quorum(members.membership()) {
            return None;
        }
        let followers = members.voter_ids().filter(|node| *node != self.node());
        let answers = followers.filter_map(|node| self.links().answered.age(node));
        let mut ages: Vec<Duration> = answers.chain([Duration::ZERO]).collect();
        ages.sort();
        match ages.get(self.majority(members.membership()) - 1) {
            Some(age) => (*age > allowed).then_some(*age),
            None => Some(self.led_for(self.view().term)),
        }
    }

    /// Whether this leader can acknowledge nothing, while another voter might reach enough members.
    /// A node that joins ends the shortage too, and needs its leader to stay.
    pub(crate) fn may_block_majority(&self) -> bool {
        let members = self.members();
        self.lacks_majority(self.options().election_min).is_some()
            && members.voter_ids().count() >= self.majority(members.membership())
            && self.admitting.try_lock().is_ok()
    }
}
