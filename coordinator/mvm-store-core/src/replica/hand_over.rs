//! Passes the leadership to another voter without waiting for an election timeout.
//!
//! ```text
//!  leader                                 successor            other members
//!    Room (to choose a successor) ──────▶ free bytes ────────▶ free bytes
//!    pauses writes, until the successor has the whole log
//!    Append with the successor's vote ───────────────────────▶ stop following
//!    Lead ──────────────────────────────▶ stands for election
//! ```
//!
//! A node of 0.1.0 does not report its free space, and ranks after those known to have enough.

use std::{cmp::Reverse, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use openraft::{RaftMetrics, rt::WatchReceiver as _};
use tokio::time::{Instant, timeout};

use crate::{
    raft_types::RaftTypes,
    replica::{Replica, lead::promise},
    room::SHORT_BYTES,
    sometimes,
    types::{Incarnation, Vote, directory_in},
    wire::{Request, Response},
};

/// The time that a follower gets to receive the last entries. Writes wait meanwhile.
const CATCH_UP: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// A voter that answers.
#[derive(Clone, Copy, Debug)]
struct Successor {
    node: u64,
    /// Release b3ee9370 does not report it.
    free_bytes: Option<u64>,
}

impl Replica {
    /// Lets another node lead if this one does, preferably one with free space. Returns whether
    /// there was one to take over.
    #[boxed]
    pub async fn hand_over(&self) -> bool {
        let successors = self.successors().await;
        let (roomy, all) = (
            with_room(&successors, SHORT_BYTES),
            with_room(&successors, 0),
        );
        self.hand_over_to_any(&roomy).await || roomy != all && self.hand_over_to_any(&all).await
    }

    /// Like [`Self::hand_over`], but never to a node that reports less than `needed` bytes free.
    #[boxed]
    pub async fn hand_over_for_room(&self, needed: u64) -> bool {
        let roomy = with_room(&self.successors().await, needed);
        self.hand_over_to_any(&roomy).await
    }

    /// Like [`Self::hand_over`], but only to `next`. This node stays the leader if `next` is no
    /// voter, does not answer, or does not catch up in time.
    #[boxed]
    pub(crate) async fn hand_over_to(&self, next: u64) -> bool {
        let successors = self.successors().await;
        successors.iter().any(|it| it.node == next) && self.hand_over_to_any(&[next]).await
    }

    /// Returns the other voters that answer this leader, ordered by descending free space.
    async fn successors(&self) -> Vec<Successor> {
        let Ok(leading) = self.leading(Instant::now() + CATCH_UP).await else {
            return Vec::new();
        };
        let asked = leading.members.nodes().filter(|(node, _)| {
            // Asking a host that is down would take the whole timeout.
            let silence = self.links().answered.age(**node);
            silence.is_some_and(|silence| silence < self.options().election_max)
                && leading.members.voter_ids().any(|voter| voter == **node)
        });
        let asking = asked.map(|(node, seat)| self.ask_for_room(*node, seat.incarnation));
        let asking: Vec<_> = asking.collect();
        let mut successors: Vec<_> = join_all(asking).await.into_iter().flatten().collect();
        successors.sort_by_key(|successor| Reverse(successor.free_bytes));
        successors
    }

    async fn ask_for_room(&self, node: u64, incarnation: Incarnation) -> Option<Successor> {
        let ask = |request| self.ask_member(node, incarnation, request, ANSWER_TIMEOUT);
        // Every release answers the second request, which has no effect.
        let free_bytes = match tokio::join!(ask(Request::Room), ask(Request::Digest { index: 0 })) {
            (Some(Response::Room(free_bytes)), _) => Some(free_bytes),
            // In an upgraded cluster, the likely cause is a disk that does not respond.
            (_, Some(_)) => self.is_upgraded().then_some(0),
            (_, None) => return None,
        };
        Some(Successor { node, free_bytes })
    }

    /// Hands over to the first of these voters that has the whole log.
    async fn hand_over_to_any(&self, voters: &[u64]) -> bool {
        if voters.is_empty() {
            return false;
        }
        // An entry that the successor lacks would cost it the election.
        let _paused = self.write_gate.write().await;
        let Ok(leading) = self.leading(Instant::now() + CATCH_UP).await else {
            return false;
        };
        let Ok(Some(next)) = timeout(CATCH_UP, self.first_with_whole_log(voters)).await else {
            return false;
        };
        let (term, leader) = (leading.vote.leader_id.term, self.node());
        let vote = Vote::new(term + 1, next);
        let ask = |node: u64, request| {
            let incarnation = directory_in(&leading.members, node).unwrap_or_default();
            self.ask_member(node, incarnation, request, ANSWER_TIMEOUT)
        };
        // Voters refuse their vote while they hear a leader, unless they are released first.
        let others = leading.members.nodes().map(|(node, _)| *node);
        let others = others.filter(|node| *node != leader && *node != next);
        let released = others.map(|node| ask(node, Request::Append(promise(vote))));
        drop(timeout(ANSWER_TIMEOUT, join_all(released)).await);
        // From here on this node no longer leads, whatever the outcome.
        if self.adopt(vote).await.is_err() {
            return false;
        }
        let asked = ask(next, Request::Lead).await;
        sometimes!("store: a leader hands over");
        tracing::info!(node = leader, next, "another node is now the leader");
        matches!(asked, Some(Response::Done(Ok(()))))
    }

    async fn first_with_whole_log(&self, voters: &[u64]) -> Option<u64> {
        // The metrics may not have the last entries yet.
        let last = self.log().lock().await.last();
        let mut metrics = self.raft().metrics();
        let first = |metrics: &RaftMetrics<RaftTypes>| {
            let matching = |node: &u64| *metrics.replication.as_ref()?.get(node)?;
            voters.iter().copied().find(|node| matching(node) >= last)
        };
        let found = metrics.wait_until(|metrics| first(metrics).is_some());
        first(&found.await.ok()?)
    }
}

/// Leaves out the successors that report less than `needed` bytes free.
fn with_room(successors: &[Successor], needed: u64) -> Vec<u64> {
    let has_room = |it: &&Successor| it.free_bytes.is_none_or(|free| free >= needed);
    successors
        .iter()
        .filter(has_room)
        .map(|it| it.node)
        .collect()
}
