//! The database as Raft uses it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use openraft::{
    AnyError, OptionalSend, RaftSnapshotBuilder, StorageIOError, storage::RaftStateMachine,
};

use super::{Copy, Source, State};
use crate::{
    hang::DATABASE_PATIENCE,
    log::LogStore,
    types::{Answer, Entry, LogId, Snapshot, SnapshotMeta, StorageError, StoredMembership, Types},
};

/// The database of a Raft that runs.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    state: Arc<State>,
    log: LogStore,
    /// Raft looks for a copy when it starts, and none is kept.
    runs: Arc<AtomicBool>,
}

impl Machine {
    pub(crate) fn new(state: Arc<State>, log: LogStore) -> Self {
        Self {
            state,
            log,
            runs: Arc::default(),
        }
    }

    /// From now on a copy is made for whom Raft asks.
    pub(crate) fn runs(&self) {
        self.runs.store(true, Ordering::Relaxed);
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    /// Sees that a power loss takes nothing back, so that the log may be shortened. Copies nothing.
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let synced = self.state.sync().await;
        let position = synced.map_err(|error| {
            StorageError::from(StorageIOError::write_snapshot(None, AnyError::new(&error)))
        })?;
        let index = position.applied.map_or(0, |applied| applied.index);
        Ok(Snapshot {
            meta: SnapshotMeta {
                last_log_id: position.applied,
                last_membership: position.membership,
                snapshot_id: format!("until-{index}"),
            },
            snapshot: Box::new(Copy(Source::Here)),
        })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        let position = self.state.position().await;
        Ok((position.applied, position.membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Answer>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(last) = entries.last() {
            let synced = self.log.wait_synced(last.log_id).await;
            synced.map_err(|detail| StorageIOError::write_logs(AnyError::error(detail)))?;
        }
        // Answers and entries for other nodes go out first, so that those nodes work meanwhile.
        tokio::task::yield_now().await;
        let applying = self.state.apply(entries);
        let applied = self.log.hang().watch(DATABASE_PATIENCE, applying).await;
        applied.map_err(|stuck| StorageIOError::write_state_machine(AnyError::new(&stuck)).into())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Copy>, StorageError> {
        Ok(Box::new(Copy(Source::Here)))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Copy>,
    ) -> Result<(), StorageError> {
        let Copy(Source::Received(path)) = *snapshot else {
            return Ok(());
        };
        let replaced = self.state.replace(path, meta).await;
        replaced.map_err(|stuck| StorageIOError::write_state_machine(AnyError::new(&stuck)).into())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        if !self.runs.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let copy = self.state.copy().await;
        let copy = copy.map_err(|error| {
            StorageError::from(StorageIOError::read_snapshot(None, AnyError::error(error)))
        })?;
        Ok(Some(Snapshot {
            meta: copy.meta(),
            snapshot: Box::new(Copy(Source::Own(copy))),
        }))
    }
}
