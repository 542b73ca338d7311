//! Local reads of this node's replica, and linearizable reads through the leader.

use std::time::Instant;

use mvm_queue_core::{Answer, Query};

use super::{ClusterStore, LAG_MAX, RETRY_PAUSE, keeps_up};
use crate::{
    consensus::{Reading, Unavailable},
    protocol,
    store::{
        peers::{Exchange, until},
        raft::LocalRaft,
    },
};

impl ClusterStore {
    pub(super) async fn read_from(
        &self,
        local: &LocalRaft,
        leader: u64,
        query: &Query,
        give_up_at: Instant,
    ) -> Reading {
        if leader == self.node {
            return match local.barrier(give_up_at).await {
                Ok(()) => read_replica(local, query).await,
                Err(cause) => Reading::Unavailable { cause },
            };
        }
        let unreachable = |detail| Reading::Unavailable {
            cause: Unavailable::LeaderUnreachable { leader, detail },
        };
        // An older leader cannot answer this query, but can say how far this replica must be.
        let reads_here = query.version() > local.leader_version();
        let forwarded = if reads_here { &Query::Stats } else { query };
        match self
            .peers
            .call(leader, protocol::READ, forwarded, give_up_at)
            .await
        {
            Exchange::Answered(Reading::Unavailable { cause }) => Reading::Unavailable {
                cause: cause.of_leader(leader),
            },
            Exchange::Answered(Reading::Done { log_index, .. }) if reads_here => {
                match keeps_up(local, log_index).await {
                    Ok(()) => read_replica(local, query).await,
                    Err(cause) => Reading::Unavailable { cause },
                }
            }
            Exchange::Answered(reading) => reading,
            Exchange::NotSent { detail } => unreachable(detail),
            Exchange::Lost => unreachable("no answer".into()),
        }
    }

    /// Reads this replica once it has all changes that this node acknowledged. The leader's
    /// response arrives before the new commit index does.
    pub(super) async fn read_local(&self, local: &LocalRaft, query: &Query) -> Reading {
        // Only this node's worker and engine ask for these. They ask again after later entries, or
        // ask the leader.
        let may_be_late = matches!(
            query,
            Query::Ready { .. } | Query::Inbox { .. } | Query::Modules | Query::Chunk { .. }
        );
        if !may_be_late && let Some((index, at)) = self.forwarder.answered() {
            until(at + LAG_MAX, local.applied(index.saturating_sub(1))).await;
        }
        read_replica(local, query).await
    }

    pub(super) async fn read_linearizable(&self, query: &Query, refuse_at: Instant) -> Reading {
        loop {
            let local = match self.open() {
                Ok(local) => local,
                Err(cause) => return Reading::Unavailable { cause },
            };
            let view = local.view();
            let reading = match view.leader {
                None => Reading::Unavailable {
                    cause: Unavailable::NoLeader,
                },
                Some(leader) => tokio::select! {
                    reading = self.read_from(&local, leader, query, refuse_at) => reading,
                    () = local.superseded(&view) => {
                        Reading::Unavailable { cause: Unavailable::NotLeader { node: leader } }
                    }
                },
            };
            let unavailable = matches!(reading, Reading::Unavailable { .. });
            if !unavailable || self.is_hopeless() || Instant::now() + RETRY_PAUSE >= refuse_at {
                return reading;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

async fn read_replica(local: &LocalRaft, query: &Query) -> Reading {
    read_by(local, local.query(query)).await
}

pub(super) async fn read_by(
    local: &LocalRaft,
    query: impl Future<Output = Result<Answer, String>>,
) -> Reading {
    // Taken before the read: the answer reflects at least this much.
    let log_index = local.view().applied_index;
    tokio::select! {
        biased;
        answered = query => match answered {
            Ok(answer) => Reading::Done { answer, log_index },
            Err(detail) => local.failed_read(detail),
        },
        () = local.hangs() => Reading::Unavailable {
            cause: Unavailable::Recovering { detail: "its disk does not respond".into() },
        },
    }
}
