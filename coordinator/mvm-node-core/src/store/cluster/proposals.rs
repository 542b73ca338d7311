//! Hands commands to the leader, and again to each new leader until the deadline.

use std::time::Instant;

use mvm_queue_core::Command;
use mvm_store_core::sometimes;

use super::{ClusterStore, RETRY_PAUSE};
use crate::{
    consensus::{Proposal, Unavailable},
    store::{Deadline, propose_compatibly, raft::LocalRaft},
};

impl ClusterStore {
    pub(super) async fn propose_to_leader(&self, command: Command, deadline: Deadline) -> Proposal {
        // The leader and term that may have the command already.
        let mut handed_to: Option<(u64, u64)> = None;
        loop {
            let refusal = match self.open() {
                Err(cause) => cause,
                Ok(local) => {
                    let view = local.view();
                    match view.leader {
                        None => Unavailable::NoLeader,
                        Some(leader) if handed_to == Some((leader, view.term)) => {
                            Unavailable::NoLeader
                        }
                        Some(leader) => {
                            let proposal = tokio::select! {
                                proposal = self.propose_to(&local, leader, &command, deadline) => proposal,
                                () = local.superseded(&view) => Proposal::Unknown,
                            };
                            match proposal {
                                Proposal::Unavailable { cause } => cause,
                                Proposal::Unknown => {
                                    handed_to = Some((leader, view.term));
                                    Unavailable::NoLeader
                                }
                                decided => {
                                    sometimes!(
                                        handed_to.is_some(),
                                        "queue: the next leader decides a command"
                                    );
                                    return decided;
                                }
                            }
                        }
                    }
                }
            };
            let now = Instant::now();
            if handed_to.is_some() {
                if now + RETRY_PAUSE >= deadline.give_up_at {
                    return Proposal::Unknown;
                }
            } else if self.gives_up(&refusal) || now + RETRY_PAUSE >= deadline.refuse_at {
                return Proposal::Unavailable { cause: refusal };
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Hands a command to the leader, which is this node or another.
    async fn propose_to(
        &self,
        local: &LocalRaft,
        leader: u64,
        command: &Command,
        deadline: Deadline,
    ) -> Proposal {
        let propose = |command: Command| async move {
            if leader == self.node {
                return local.propose(command, deadline.give_up_at).await;
            }
            match self.forwarder.propose(leader, &command, deadline).await {
                Proposal::Unavailable { cause } => Proposal::Unavailable {
                    cause: cause.of_leader(leader),
                },
                proposal => proposal,
            }
        };
        let version = local.leader_version();
        if command.change.version() > version {
            let read = |query| async move {
                self.read_from(local, leader, &query, deadline.refuse_at)
                    .await
            };
            return Box::pin(propose_compatibly(version, command.clone(), propose, read)).await;
        }
        propose(command.clone()).await
    }

    fn gives_up(&self, cause: &Unavailable) -> bool {
        match cause {
            Unavailable::Forming
            | Unavailable::Waiting { .. }
            | Unavailable::Recovering { .. }
            | Unavailable::ShuttingDown
            | Unavailable::NoRoom { .. } => true,
            Unavailable::Behind { .. }
            | Unavailable::NoLeader
            | Unavailable::NoQuorum { .. }
            | Unavailable::LeaderUnreachable { .. }
            | Unavailable::NotLeader { .. } => self.is_hopeless(),
        }
    }
}
