//! Bounds the memory of a follower whose database is slower than its log.
//!
//! Raft queues committed entries for the database in memory, whatever their size. So the follower delays new entries
//! while that queue is long, and they wait in the leader's log. Heartbeats are not delayed.
//!
//! It never waits for uncommitted entries, which only further entries may commit.

use crate::replica::Replica;

/// The size of a few transactions, so that the database never waits for entries.
const UNAPPLIED_BYTES_MAX: u64 = 16 * 1024 * 1024;

impl Replica {
    /// Waits until the database is close enough to the end of the log, or the replica has ended.
    pub(super) async fn wait_for_database(&self) {
        let mut applied = self.applied();
        loop {
            let index = *applied.borrow_and_update();
            if self.log().lock().await.bytes_after(index) <= UNAPPLIED_BYTES_MAX {
                return;
            }
            // Uncommitted entries are not queued, and only further entries may commit them.
            let committed = self
                .raft()
                .with_raft_state(|state| state.local_committed().copied());
            if !matches!(committed.await, Ok(Some(committed)) if committed.index > index) {
                return;
            }
            tokio::select! {
                biased;
                _ = self.ended() => return,
                _ = applied.changed() => {}
            }
        }
    }
}
