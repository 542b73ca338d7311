//! Confirms with a majority that this node leads. Giving up the lead is in [`super::hand_over`].

use async_recursion::async_recursion as boxed;
use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{ServerState, raft::AppendEntriesRequest};
use tokio::time::{Instant, timeout_at};

use crate::{
    raft_types::RaftTypes,
    replica::Replica,
    types::{Incarnation, LogId, Membership, Vote, log_id},
    wire::{AppendEntriesResponse, Envelope, Request, Response, ask, heartbeat_request},
};

/// Why a read cannot be certain to see everything that was acknowledged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Unconfirmed {
    /// Another leads, or nobody does.
    #[error("this node is not the leader")]
    NotLeading,
    /// No majority has said in time that it still leads.
    #[error("no majority answered in time")]
    NoMajority,
}

/// Frees a voter from the leader that it has, for this candidate alone.
pub(crate) fn promise(vote: Vote) -> AppendEntriesRequest<RaftTypes> {
    let term = vote.leader_id.term.saturating_sub(1);
    AppendEntriesRequest {
        vote,
        // Past every end, so that it changes no log.
        prev_log_id: Some(log_id(term, vote.leader_id.node_id, u64::MAX - 1)),
        entries: Vec::new(),
        leader_commit: None,
    }
}

pub(super) struct Leading {
    pub(super) vote: Vote,
    committed: Option<LogId>,
    pub(super) members: Membership,
}

impl Replica {
    /// Waits until this replica has everything that was acknowledged anywhere before the call.
    ///
    /// A majority says that this node leads; nothing is written.
    #[boxed]
    pub async fn catch_up(&self, give_up_at: Instant) -> Result<(), Unconfirmed> {
        let leading = self.leading(give_up_at).await?;
        let index = leading.committed.map_or(0, |committed| committed.index);
        self.hear_majority(leading.vote, &leading.members, give_up_at)
            .await?;
        let mut applied = self.applied();
        let applied = applied.wait_for(|applied| *applied >= index);
        match timeout_at(give_up_at, applied).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Unconfirmed::NoMajority),
        }
    }

    /// What this node knows as leader, once it has committed something as such: before, it may not know of the last
    /// acknowledged entries that they are.
    pub(super) async fn leading(&self, give_up_at: Instant) -> Result<Leading, Unconfirmed> {
        let mut applied = self.applied();
        loop {
            let look = self.raft().with_raft_state(|state| {
                let members = state.membership_state.effective().membership().clone();
                let leads = state.server_state == ServerState::Leader;
                let committed = state.local_committed().copied();
                (leads, *state.vote_ref(), committed, members)
            });
            // Raft itself may wait for the disk.
            let look = timeout_at(give_up_at, look).await;
            let look = look.map_err(|_late| Unconfirmed::NoMajority)?;
            let (leads, vote, committed, members) = look.map_err(|_| Unconfirmed::NotLeading)?;
            if !leads || !vote.committed {
                return Err(Unconfirmed::NotLeading);
            }
            if committed.is_some_and(|committed| committed.leader_id == vote.leader_id) {
                return Ok(Leading {
                    vote,
                    committed,
                    members,
                });
            }
            match timeout_at(give_up_at, applied.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return Err(Unconfirmed::NoMajority),
            }
        }
    }

    /// Sends heartbeats as the leader with this vote, and waits until a majority has accepted them.
    pub(crate) async fn hear_majority(
        &self,
        vote: Vote,
        members: &Membership,
        give_up_at: Instant,
    ) -> Result<(), Unconfirmed> {
        let within = give_up_at.saturating_duration_since(Instant::now());
        let asked = || Request::Append(heartbeat_request(vote));
        let heard = self.ask_majority(members, asked, within, |response| match response {
            Response::Append(AppendEntriesResponse::Success) => Ok(true),
            Response::Append(AppendEntriesResponse::HigherVote(_)) => Err(Unconfirmed::NotLeading),
            _ => Ok(false),
        });
        match heard.await? {
            true => Ok(()),
            false => Err(Unconfirmed::NoMajority),
        }
    }

    /// Asks all other members, and returns whether a majority says yes, this node being one that does. An error of
    /// `judge` ends it.
    pub(crate) async fn ask_majority<E>(
        &self,
        members: &Membership,
        asked: impl Fn() -> Request,
        within: Duration,
        judge: impl Fn(&Response) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let mut agree = BTreeSet::from([self.node()]);
        let is_majority = |agree: &BTreeSet<u64>| {
            let mut configs = members.get_joint_config().iter();
            configs.all(|voters| 2 * voters.intersection(agree).count() > voters.len())
        };
        let others = members.nodes().filter(|(node, _)| **node != self.node());
        let mut asking: FuturesUnordered<_> = others
            .map(async |(node, seat)| {
                let answer = self.ask_member(*node, seat.incarnation, asked(), within);
                (*node, answer.await)
            })
            .collect();
        while !is_majority(&agree) {
            match asking.next().await {
                Some((node, Some(response))) => {
                    if judge(&response)? {
                        agree.insert(node);
                    }
                }
                Some((_, None)) => {}
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    pub(crate) async fn ask_member(
        &self,
        node: u64,
        incarnation: Incarnation,
        asked: Request,
        within: Duration,
    ) -> Option<Response> {
        let envelope = Envelope {
            from: self.node(),
            to: Some(incarnation),
            asked,
        };
        ask(&self.links().wire, node, envelope, within).await.ok()
    }
}
