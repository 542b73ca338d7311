//! Finds members that have moved from their recorded address to the configured one.
//!
//! Changing the record takes a leader, which a cluster that has moved as a whole does not have.

use std::time::Duration;

use futures_util::future::join_all;
use mvm_store_core::Address;

use super::ClusterStore;
use crate::store::Peers;

const PAUSE: Duration = Duration::from_secs(1);

impl ClusterStore {
    /// Runs until dropped. Sends nothing while the configuration agrees with the record.
    pub(super) async fn find_moved(&self) {
        let configured = self.members.configured();
        let (old, new) = (
            self.peers.without_addresses(),
            self.peers.without_addresses(),
        );
        loop {
            tokio::time::sleep(PAUSE).await;
            let mut recorded = self.members.recorded.get();
            recorded.retain(|node, at| configured.get(node).is_some_and(|it| it != at));
            for (peers, all) in [(&old, &recorded), (&new, &configured)] {
                let address = |id: &u64| (*id, (all[id].host.clone(), all[id].raft_port));
                peers.set_addresses(recorded.keys().map(address).collect());
            }
            let asking = recorded
                .keys()
                .map(|it| self.locate(*it, &recorded[it], &old, &new));
            let moved = join_all(asking).await.into_iter().flatten();
            self.members
                .moved
                .set(moved.map(|it| (it, recorded[&it].clone())).collect());
        }
    }

    /// Returns the node if it has moved. The configuration may be outdated, so the recorded address
    /// comes first, and a directory that was replaced does not count.
    async fn locate(&self, node: u64, from: &Address, old: &Peers, new: &Peers) -> Option<u64> {
        if old.standing_of(node).await.is_some() {
            return None;
        }
        let Some(found) = new.standing_of(node).await else {
            return (self.members.moved.get().get(&node) == Some(from)).then_some(node);
        };
        let voters = self.own_condition().electorates.concat();
        let is_voter = voters.is_empty() || voters.contains(&(node, found.incarnation()));
        (is_voter && found.cluster == self.members.committed.get().cluster).then_some(node)
    }
}
