//! Hands entries to Raft. Whether enough members have them is in [`super::majority`].

use openraft::{
    ServerState,
    errors::{ClientWriteError, ForwardReason, RaftError},
    raft::ClientWriteResponse,
    rt::WatchReceiver as _,
};

use crate::{
    raft_types::RaftTypes,
    replica::{Replica, WriteError},
    types::EntryData,
};

impl Replica {
    /// Appends an entry, and waits until it is applied. This node must lead.
    pub(super) async fn propose(
        &self,
        data: EntryData,
    ) -> Result<ClientWriteResponse<RaftTypes>, WriteError> {
        let mut metrics = self.raft.metrics();
        loop {
            let acked = metrics.borrow_watched().last_quorum_acked;
            let written = tokio::select! {
                biased;
                written = self.raft.client_write(data.clone()) => written,
                // The database answers for a committed entry, and may hang long after Raft has stopped.
                fatal = self.stopped() => Err(fatal.into()),
            };
            match written {
                // Raft appends nothing until a majority has answered, as right after an election.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                    if refusal.reason == ForwardReason::LeaseExpired => {}
                written => return written.map_err(|error| WriteError::Unknown(error.to_string())),
            }
            let changed = metrics.wait_until(|metrics| {
                metrics.last_quorum_acked != acked || metrics.state != ServerState::Leader
            });
            // If Raft has stopped, the next try says why.
            drop(changed.await);
        }
    }
}
