//! The database as Raft uses it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};

use super::{
    State,
    writer::{self, BYTES_OPEN_MAX, ENTRIES_OPEN_MAX},
};
use crate::{
    database::{Copy, Source},
    hang::DATABASE_PATIENCE,
    log::LogStore,
    raft_types::{Entry, RaftTypes, Snapshot},
    types::{LogId, SnapshotMeta, StoredMembership},
};

pub(crate) type Raft = openraft::Raft<RaftTypes, Machine>;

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

/// Takes as many entries as a transaction may have. A node that catches up gets its whole backlog from Raft at once, and the time
/// limit for the disk is meant for one commit.
fn one_transaction(entries: &mut impl Iterator<Item = Entry>) -> Vec<Entry> {
    let (mut part, mut bytes) = (Vec::new(), 0);
    while part.len() < ENTRIES_OPEN_MAX
        && bytes < BYTES_OPEN_MAX
        && let Some(entry) = entries.next()
    {
        bytes += writer::bytes(&entry);
        part.push(entry);
    }
    part
}

impl RaftSnapshotBuilder<RaftTypes> for Machine {
    type SnapshotData = Copy;

    /// Sees that a power loss takes nothing back, so that the log may be shortened. Copies nothing.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let position = self.state.sync().await?;
        Ok(Snapshot {
            meta: SnapshotMeta {
                last_log_id: position.applied,
                last_membership: position.membership,
            },
            snapshot: Copy(Source::Here),
        })
    }
}

impl RaftStateMachine<RaftTypes> for Machine {
    type SnapshotData = Copy;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.state.position().await;
        Ok((position.applied, position.membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<Entry>, Vec<_>) = entries.try_collect().await?;
        if let Some(last) = entries.last() {
            let synced = self.log.wait_synced(last.log_id).await;
            synced.map_err(io::Error::other)?;
        }
        // Answers and entries for other nodes go out first, so that those nodes work meanwhile.
        tokio::task::yield_now().await;
        let mut responders = responders.into_iter();
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let applying = self.state.apply(one_transaction(&mut entries));
            let applied = self.log.hang().watch(DATABASE_PATIENCE, applying).await;
            let answers = applied.map_err(io::Error::other)?;
            for (answer, responder) in answers.into_iter().zip(&mut responders) {
                if let Some(responder) = responder {
                    responder.send(answer);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Copy) -> io::Result<()> {
        let Copy(Source::Received(path)) = snapshot else {
            return Ok(());
        };
        let replaced = self.state.replace(path, meta).await;
        replaced.map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if !self.runs.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let copy = self.state.copy(None).await.map_err(io::Error::other)?;
        Ok(Some(Snapshot {
            meta: copy.meta(),
            snapshot: Copy(Source::Own(copy)),
        }))
    }
}
