//! The log as Raft uses it.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use openraft::{
    LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use tokio::sync::{Mutex, MutexGuard, Notify, watch};

use super::Log;
use crate::{
    always,
    blocking::aside,
    disk::Disk,
    hang::{Hang, LOG_PATIENCE},
    raft_types::{Entry, RaftTypes},
    sometimes,
    types::{LogId, Vote},
};

/// What a follower is sent at once, at most; a larger entry goes alone.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

/// One log for Raft and those who send from it.
///
/// A leader's disk and its followers' write at the same time: its own entries are told as written at once, and synced beside
/// ([`LogStore::keep_synced`]). So that nothing follows from them before that, nobody applies an entry that the leader's disk
/// does not have: neither the leader ([`crate::state::Machine`]) nor, since it tells them of no more, its followers
/// ([`crate::wire`]).
///
/// What waits for the disk has a thread of its own, and the log; others who want the log meanwhile keep no thread.
#[derive(Clone, Debug)]
pub(crate) struct LogStore(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node: u64,
    log: Arc<Mutex<Log>>,
    /// Up to where the disk has the log, or why it does not take it.
    synced: watch::Sender<Synced>,
    /// The reason alone, so that a task that waits for it is not woken by every sync.
    failure: watch::Sender<Option<String>>,
    dirty: Notify,
    /// The last entry that this node appended as leader.
    proposed: watch::Sender<Option<LogId>>,
    /// Whether the disk is writing what a leader appended.
    is_syncing: AtomicBool,
    hang: Hang,
    disk: Arc<dyn Disk>,
}

type Synced = Result<Option<LogId>, String>;

impl Shared {
    /// A failure stays: what the disk has after one is known when the log is opened again.
    fn set_synced(&self, upto: Synced) {
        self.synced.send_if_modified(|synced| {
            let goes_on = synced.is_ok();
            if goes_on {
                if let Err(reason) = &upto {
                    self.failure.send_replace(Some(reason.clone()));
                }
                *synced = upto;
            }
            goes_on
        });
    }

    /// Whether entries are this node's own, as leader.
    fn is_own(&self, log: &Log, entries: &[Entry]) -> bool {
        let leads = |vote: Vote| vote.committed && vote.leader_id.node_id == self.node;
        log.vote().is_some_and(|vote| {
            let newest = entries.last().map(|entry| entry.log_id.leader_id);
            leads(vote) && newest == Some(vote.leader_id)
        })
    }

    fn append(&self, log: &mut Log, entries: Vec<Entry>) -> io::Result<()> {
        always!(
            entries
                .iter()
                .zip(log.next()..)
                .all(|(entry, index)| entry.log_id.index == index),
            "store: the log has no gap",
            log.last(),
            entries.first().map(|entry| entry.log_id)
        );
        let is_own = self.is_own(log, &entries);
        log.append(entries)?;
        if is_own {
            self.dirty.notify_one();
            self.proposed.send_replace(log.last());
            return Ok(());
        }
        log.sync()?;
        self.set_synced(Ok(log.last()));
        Ok(())
    }
}

impl LogStore {
    /// Takes over a log that was just opened.
    pub(crate) fn new(node: u64, log: Log) -> Self {
        Self(Arc::new(Shared {
            node,
            synced: watch::Sender::new(Ok(log.last())),
            failure: watch::Sender::default(),
            hang: Hang::new(Arc::clone(&log.disk)),
            disk: Arc::clone(&log.disk),
            log: Arc::new(Mutex::new(log)),
            dirty: Notify::new(),
            proposed: watch::Sender::default(),
            is_syncing: AtomicBool::new(false),
        }))
    }

    /// The log, once nobody changes it.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.log.lock().await
    }

    /// Whether the disk hangs.
    pub(crate) fn hang(&self) -> &Hang {
        &self.0.hang
    }

    /// The free space of the disk that holds the store.
    pub(crate) async fn free_bytes(&self) -> u64 {
        let disk = Arc::clone(&self.0.disk);
        aside(move || disk.free_bytes()).await
    }

    /// Changes the log and waits for the disk.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Shared, &mut Log) -> T + Send + 'static,
    ) -> T {
        let shared = Arc::clone(&self.0);
        let changing = async move {
            let mut log = Arc::clone(&shared.log).lock_owned().await;
            aside(move || change(&shared, &mut log)).await
        };
        self.0.hang.watch(LOG_PATIENCE, changing).await
    }

    /// Up to where the disk has the log.
    pub(crate) fn synced(&self) -> Option<LogId> {
        self.0.synced.borrow().clone().ok().flatten()
    }

    /// Waits until the disk has an entry.
    pub(crate) async fn wait_synced(&self, id: LogId) -> Result<(), String> {
        let mut synced = self.0.synced.subscribe();
        let reached = synced.wait_for(|synced| match synced {
            Ok(last) => *last >= Some(id),
            Err(_) => true,
        });
        match reached.await {
            Ok(synced) => synced.clone().map(drop),
            Err(_) => Err("the log is closed".into()),
        }
    }

    /// Waits until this node, as leader, has appended an entry after this one.
    pub(crate) async fn wait_proposed(&self, after: Option<LogId>) {
        let mut proposed = self.0.proposed.subscribe();
        // The sender lives as long as this.
        let _ = proposed.wait_for(|last| *last > after).await;
    }

    /// Waits until the disk has refused something, and says what it said.
    pub(crate) async fn failed(&self) -> String {
        let mut failure = self.0.failure.subscribe();
        // The sender lives as long as this.
        let _ = failure.wait_for(Option::is_some).await;
        let said = failure.borrow().clone();
        said.unwrap_or_default()
    }

    /// Lets nobody wait any more, and nothing more be applied.
    pub(crate) fn close(&self) {
        self.0.set_synced(Err("the log is closed".into()));
    }

    /// Syncs what a leader appends, as much at once as there is. Runs until dropped, or until the disk fails.
    pub(crate) async fn keep_synced(self) {
        loop {
            self.0.dirty.notified().await;
            if cfg!(test) {
                // Simulated disks take their time, too.
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            let Some(tail) = self.lock().await.tail() else {
                continue;
            };
            self.0.is_syncing.store(true, Ordering::Relaxed);
            let syncing = aside(move || {
                let result = tail.sync();
                (tail, result)
            });
            let (tail, result) = self.0.hang.watch(LOG_PATIENCE, syncing).await;
            self.0.is_syncing.store(false, Ordering::Relaxed);
            match result {
                Ok(()) => {
                    let log = self.lock().await;
                    // Entries of another leader may have followed, and been synced.
                    if log.goes_on(&tail) && self.synced() < Some(tail.last) {
                        self.0.set_synced(Ok(Some(tail.last)));
                    }
                }
                Err(error) => {
                    self.0.set_synced(Err(error.to_string()));
                    return;
                }
            }
        }
    }

    /// Returns when the entries are in the log; those of others also on the disk.
    pub(super) async fn append_now(&self, entries: Vec<Entry>) -> io::Result<()> {
        {
            let mut log = self.lock().await;
            // Where a sync hangs, a write into memory may do so, too.
            let is_quick = !self.0.is_syncing.load(Ordering::Relaxed)
                && self.0.is_own(&log, &entries)
                && log.has_room_for(&entries);
            if is_quick {
                return self.0.append(&mut log, entries);
            }
        }
        self.change(move |shared, log| shared.append(log, entries))
            .await
    }

    async fn cut(
        &self,
        cut: impl FnOnce(&mut Log) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        self.change(move |shared, log| {
            cut(log)?;
            log.sync()?;
            shared.set_synced(Ok(log.last()));
            Ok(())
        })
        .await
    }

    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        self.lock().await.read(from, to, bytes_max)
    }
}

impl RaftLogReader<RaftTypes> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // The first of all goes alone, so that what a slow link takes long for has one before it (`wire::link`).
        let end = if start == 0 { end.min(1) } else { end };
        self.read(start, end, MESSAGE_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.lock().await.vote())
    }
}

impl RaftLogStorage<RaftTypes> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<RaftTypes>> {
        let log = self.lock().await;
        Ok(LogState {
            last_purged_log_id: log.purged(),
            last_log_id: log.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        let saving = self.change(move |_, log| {
            always!(
                log.vote().is_none_or(|old| old.leader_id <= vote.leader_id),
                "store: a vote never goes back",
                log.vote(),
                vote
            );
            log.save_vote(vote)
        });
        saving.await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().collect();
        // Raft stops at once for a returned error, but only later for one given to the callback.
        self.append_now(entries).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        sometimes!("store: entries of a deposed leader are removed");
        self.cut(move |log| log.truncate(last.next_index())).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.cut(move |log| log.purge(upto)).await
    }
}
