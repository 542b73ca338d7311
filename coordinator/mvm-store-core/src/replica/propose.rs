//! Hands entries to Raft. Whether enough members have them is in [`super::majority`].

use std::time::Duration;

use openraft::{
    Instant as _, RaftMetrics, ServerState, impls::ProgressResponder, raft::ClientWriteResponse,
    rt::WatchReceiver as _,
};

use crate::{
    raft_types::RaftTypes,
    replica::{Replica, VOTE_TIMEOUT_MS, WriteError},
    types::EntryData,
};

/// Raft refuses entries if no majority has answered for a heartbeat longer than this.
const LEASE: Duration = Duration::from_millis(VOTE_TIMEOUT_MS);

impl Replica {
    /// Appends an entry, and waits until it is applied. This node must lead. Entries enter the log
    /// in the order of the calls.
    pub(super) async fn propose(
        &self,
        data: EntryData,
    ) -> Result<ClientWriteResponse<RaftTypes>, WriteError> {
        let (responder, response) = ProgressResponder::complete_only();
        let turn = self.proposing.lock().await;
        self.wait_for_lease().await;
        let queued = self.raft.client_write_ff(data, Some(responder)).await;
        drop(turn);
        queued.map_err(unknown)?;
        tokio::select! {
            biased;
            Ok(written) = response => written.map_err(unknown),
            // The database answers for a committed entry, and may hang long after Raft has stopped.
            fatal = self.stopped() => Err(unknown(fatal)),
        }
    }

    /// Waits while this node leads without a lease, as it does right after an election.
    async fn wait_for_lease(&self) {
        // Callers hear of a new leader from the server's metrics, which Raft publishes first.
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let mut metrics = self.raft.metrics();
        let ready = metrics.wait_until(|metrics| metrics.vote >= vote && !lacks_lease(metrics));
        // If Raft has stopped, the write says why.
        drop(ready.await);
    }
}

fn lacks_lease(metrics: &RaftMetrics<RaftTypes>) -> bool {
    let is_alone = || (metrics.membership_config.voter_ids()).all(|id| id == metrics.id);
    let acked = metrics.last_quorum_acked;
    metrics.state == ServerState::Leader
        && acked.is_none_or(|acked| acked.elapsed() >= LEASE)
        && !is_alone()
}

fn unknown(error: impl ToString) -> WriteError {
    WriteError::Unknown(error.to_string())
}
