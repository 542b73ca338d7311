//! The state machine: this node's SQLite database, to which log entries are applied.
//!
//! The log is authoritative. A transaction holds many entries and is not synced, so after a crash
//! or power loss the database may lag, and the entries are applied again. `State::sync` syncs it
//! before entries are purged.
//!
//! Work that may block on the disk, such as a commit, takes the writer to a separate thread. Tasks
//! that wait for the writer do not block a thread.

mod digest;
mod files;
mod machine;
mod readers;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::HashMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use mvm_queue_core::sql::Statement;
use parking_lot::Mutex;
use rusqlite::Connection;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, oneshot, watch};

pub use self::files::database_bytes;
use self::readers::Readers;
pub(crate) use self::{
    digest::Digest,
    files::{exists, first_path, newest, note_damage, noted_damage, place, tidy},
    machine::{Machine, Raft},
    writer::Writer,
};
use crate::{
    always,
    blocking::{aside, blocking, detached},
    database::{Health, OwnCopy, Position, Step, Stuck, copy, reclaim},
    planted::{self, Bug},
    raft_types::{Entry, Payload},
    room, sometimes,
    types::{Answer, LogId, SnapshotMeta},
    write::Work,
};

/// Statements are prepared once; there are fewer than this.
const STATEMENT_CACHE_CAPACITY: usize = 256;

/// A write-ahead log that grew during a long read is cut back to this, which is a little more than
/// it takes between checkpoints.
const WAL_BYTES_KEPT: i64 = 24 * 1024 * 1024;

/// Larger batches are applied on a separate thread, so that a follower keeps responding.
const INLINE_ENTRIES_MAX: usize = 4;

/// The database of a node.
#[derive(Debug)]
pub(crate) struct State {
    folder: PathBuf,
    writer: Arc<AsyncMutex<Writer>>,
    readers: Readers,
    /// The queries to run after entries that this node proposed.
    questions: Mutex<HashMap<u64, Statement>>,
    backups: Mutex<HashMap<u64, oneshot::Sender<Result<(), String>>>>,
    backup_folder: PathBuf,
    /// Backup requests in entries up to this index are skipped.
    backlog: AtomicU64,
    /// The names of the backups since the last successful comparison with other replicas.
    uncompared: Mutex<Vec<String>>,
    /// Changes with each backup that is written.
    backed_up: watch::Sender<()>,
    applied: watch::Sender<u64>,
    /// The latest digest of the contents.
    digest: watch::Sender<Option<Digest>>,
    health: Health,
    copies: copy::Copies,
    /// Whether free pages are being given back.
    is_reclaiming: AtomicBool,
}

impl State {
    /// Opens or creates the database in a folder, and returns it with its position. Backups go to
    /// another folder.
    pub(crate) fn open(
        folder: &Path,
        backup_folder: &Path,
    ) -> Result<(Arc<Self>, Position), rusqlite::Error> {
        // First, since they may fill the disk.
        copy::remove_all(folder);
        let path = match newest(folder) {
            Some((_, path)) => path,
            None => first_path(folder),
        };
        let writer = Writer::open(&path)?;
        if let Err(reason) = reclaim::make_shrinkable(writer.connection(), room::free_bytes(folder))
        {
            tracing::warn!(reason, "the database cannot release free space yet");
        }
        let position = writer.position().clone();
        let applied = position.applied.map_or(0, |applied| applied.index);
        let state = Self {
            readers: Readers::new(path),
            folder: folder.to_owned(),
            writer: Arc::new(AsyncMutex::new(writer)),
            questions: Mutex::default(),
            backups: Mutex::default(),
            backup_folder: backup_folder.to_owned(),
            applied: watch::Sender::new(applied),
            digest: watch::Sender::default(),
            backlog: AtomicU64::new(0),
            uncompared: Mutex::default(),
            backed_up: watch::Sender::default(),
            health: Health::default(),
            copies: copy::Copies::default(),
            is_reclaiming: AtomicBool::new(false),
        };
        Ok((Arc::new(state), position))
    }

    /// Locks the writer.
    async fn writer(&self) -> OwnedMutexGuard<Writer> {
        Arc::clone(&self.writer).lock_owned().await
    }

    /// Locks the writer for a change. Fails once it is closed, because Raft may still apply entries
    /// when another replica has the files.
    async fn open_writer(&self) -> Result<OwnedMutexGuard<Writer>, Stuck> {
        let writer = self.writer().await;
        if writer.is_closed {
            Err(Stuck::closed())
        } else {
            Ok(writer)
        }
    }

    /// Returns the position of the last applied entry.
    pub(crate) async fn position(&self) -> Position {
        self.writer().await.position().clone()
    }

    /// Stops all changes, as if the process had died.
    #[cfg(test)]
    pub(crate) fn kill(&self) {
        self.writer.try_lock().unwrap().kill();
    }

    /// Starts or stops simulating a full disk.
    #[cfg(test)]
    pub(crate) fn fill(&self, full: bool) {
        self.writer.try_lock().unwrap().fill(full);
    }

    /// Holds the writer, to simulate a hanging commit.
    #[cfg(test)]
    pub(crate) fn hang(&self) -> Box<dyn std::any::Any> {
        Box::new(Arc::clone(&self.writer).try_lock_owned().unwrap())
    }

    /// The index of the last entry that reads see.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub(crate) fn digest(&self) -> watch::Receiver<Option<Digest>> {
        self.digest.subscribe()
    }

    /// Watches the error that stops entries from being applied.
    pub(crate) fn stuck(&self) -> watch::Receiver<Option<Stuck>> {
        self.health.subscribe()
    }

    /// Changes each time that this node has written a backup.
    pub(crate) fn backed_up(&self) -> watch::Receiver<()> {
        self.backed_up.subscribe()
    }

    /// Keeps the backups so far, because the database matches the other replicas.
    pub(crate) fn trust_backups(&self) {
        self.uncompared.lock().clear();
    }

    /// Renames the backups since the last comparison to `NAME.differs`, since the database differs.
    /// They are not deleted: where no majority agrees, they may be the right ones.
    pub(crate) fn distrust_backups(&self) {
        let names = std::mem::take(&mut *self.uncompared.lock());
        let folder = self.backup_folder.clone();
        detached(move || {
            for name in names {
                // One that is still being written then never gets its name.
                let _ = std::fs::remove_file(folder.join(format!("{name}~")));
                let renamed = folder.join(format!("{name}.differs"));
                if std::fs::rename(folder.join(&name), renamed).is_ok() {
                    tracing::warn!(name, "renamed a backup of a database that differs");
                }
            }
        });
    }

    /// Makes no backups for the entries up to `index`, which this node only catches up on.
    pub(crate) fn skip_backups(&self, index: u64) {
        self.backlog.fetch_max(index, Ordering::Relaxed);
    }

    /// Gives some free pages back to the file system if there are many, and returns whether to
    /// continue at once.
    pub(crate) async fn reclaim(self: &Arc<Self>, is_short_of_room: bool) -> bool {
        let Ok(mut writer) = self.open_writer().await else {
            return false;
        };
        if !self.is_reclaiming.load(Ordering::Relaxed)
            && !reclaim::is_due(writer.connection(), is_short_of_room)
        {
            return false;
        }
        let state = Arc::clone(self);
        let stepping = aside(move || {
            state.commit(&mut writer).ok()?;
            // A failed step, as on a full disk, is rolled back without losing other changes.
            let step = reclaim::step(writer.connection());
            let step = step.map_err(|error| state.health.examine(&error));
            step.inspect_err(|detail| tracing::debug!(detail, "could not shrink the database"))
                .ok()
        });
        let step = stepping.await;
        self.is_reclaiming
            .store(step != Some(Step::Done), Ordering::Relaxed);
        step == Some(Step::Freed)
    }

    /// Makes all applied entries visible to readers.
    pub(crate) async fn settle(self: &Arc<Self>) -> Result<(), Stuck> {
        let mut writer = self.writer().await;
        if writer.is_settled() {
            return Ok(());
        }
        let state = Arc::clone(self);
        aside(move || state.commit(&mut writer)).await
    }

    /// Commits for the last time. The database may be opened again afterwards.
    pub(crate) async fn close(self: &Arc<Self>) -> Result<(), Stuck> {
        let mut writer = self.writer().await;
        writer.is_closed = true;
        let state = Arc::clone(self);
        aside(move || state.commit(&mut writer)).await
    }

    /// Like [`Self::close`], for callers that cannot wait.
    pub(crate) fn let_go(self: &Arc<Self>) {
        // The task that has the writer commits, or waits for a disk that hangs.
        if let Ok(mut writer) = Arc::clone(&self.writer).try_lock_owned() {
            writer.is_closed = true;
            let state = Arc::clone(self);
            detached(move || drop(state.commit(&mut writer)));
        }
    }

    fn commit(&self, writer: &mut Writer) -> Result<(), Stuck> {
        let index = writer.position().applied.map_or(0, |applied| applied.index);
        let committed = writer.commit();
        committed.map_err(|error| self.fail(index, &error))
    }

    /// Registers a query to run after the entry with this number is applied.
    pub(crate) fn ask(&self, question: u64, statement: Statement) {
        self.questions.lock().insert(question, statement);
    }

    /// Removes an unanswered query.
    pub(crate) fn forget(&self, question: u64) {
        self.questions.lock().remove(&question);
        self.backups.lock().remove(&question);
    }

    /// Returns a receiver for the result of the backup entry with this number.
    pub(crate) fn hear_of_backup(&self, question: u64) -> oneshot::Receiver<Result<(), String>> {
        let (sender, told) = oneshot::channel();
        self.backups.lock().insert(question, sender);
        told
    }

    /// Queries the applied state. Each row is one string.
    pub(crate) async fn read(
        self: &Arc<Self>,
        statement: &Statement,
    ) -> Result<Vec<String>, String> {
        self.settle().await.map_err(|stuck| stuck.to_string())?;
        let read = self.readers.read(statement).await;
        read.map_err(|error| self.read_error(&error))
    }

    /// Queries on the writer's connection, which avoids a commit but blocks new entries.
    pub(crate) async fn glance(&self, statement: &Statement) -> Result<Vec<String>, String> {
        let writer = self.writer().await;
        // The task that had the writer before may have failed, and lost what was not committed.
        if let Some(stuck) = self.health.failure() {
            return Err(stuck.to_string());
        }
        let read = writer.read(statement);
        read.map_err(|error| self.read_error(&error))
    }

    fn read_error(&self, error: &rusqlite::Error) -> String {
        if planted::has(Bug::IgnoresReadDamage) {
            error.to_string()
        } else {
            self.health.examine(error)
        }
    }

    /// Applies entries in their order.
    pub(crate) async fn apply(self: &Arc<Self>, entries: Vec<Entry>) -> Result<Vec<Answer>, Stuck> {
        let mut writer = self.open_writer().await?;
        let commits = writer.is_filled_by(&entries) || entries.iter().any(pins);
        // Without a commit all of it is in memory.
        let is_quick = !commits && entries.len() <= INLINE_ENTRIES_MAX;
        let state = Arc::clone(self);
        let applying = move || state.apply_now(&mut writer, &entries);
        if is_quick {
            blocking(applying)
        } else {
            aside(applying).await
        }
    }

    fn apply_now(
        self: &Arc<Self>,
        writer: &mut Writer,
        entries: &[Entry],
    ) -> Result<Vec<Answer>, Stuck> {
        always!(
            entries
                .first()
                .zip(writer.position().applied)
                .is_none_or(|(entry, last)| entry.log_id.index == last.index + 1),
            "store: each entry is applied once, in order",
            writer.position().applied,
            entries.first().map(|entry| entry.log_id)
        );
        let mut answers = Vec::with_capacity(entries.len());
        for part in entries.split_inclusive(pins) {
            let applied = writer.apply(part);
            let index = part.first().map_or(0, |entry| entry.log_id.index);
            let refusals = applied.map_err(|error| self.fail(index, &error))?;
            for (entry, refusal) in part.iter().zip(refusals) {
                answers.push(match refusal {
                    Some(detail) => Answer::Refused(detail),
                    None => Answer::Done(self.answer(writer, entry)),
                });
            }
            let last = part.last().filter(|entry| pins(entry));
            if let Some(entry) = last {
                self.commit(writer)?;
                self.look_back(entry);
            }
        }
        if let Some(entry) = entries.last() {
            self.applied.send_replace(entry.log_id.index);
        }
        Ok(answers)
    }

    /// Returns the first error: later ones follow from it.
    fn fail(&self, index: u64, error: &rusqlite::Error) -> Stuck {
        self.health.fail(Stuck::at(index, error))
    }

    /// Runs the query that this node registered for an entry. Most replicas have none.
    fn answer(&self, writer: &Writer, entry: &Entry) -> Vec<String> {
        let Payload::Normal(data) = &entry.payload else {
            return Vec::new();
        };
        let Some(statement) =
            Work::question(data).and_then(|question| self.questions.lock().remove(&question))
        else {
            return Vec::new();
        };
        writer.read(&statement).unwrap_or_else(|error| {
            let error = self.read_error(&error);
            tracing::warn!(error, "applied, but its outcome could not be read");
            Vec::new()
        })
    }

    /// Runs an entry's task on the state right after that entry, while later ones are applied.
    fn look_back(self: &Arc<Self>, entry: &Entry) {
        let Payload::Normal(data) = &entry.payload else {
            return;
        };
        let index = entry.log_id.index;
        match Work::decode(data) {
            Ok(Work::Compare) => self.count(index),
            Ok(Work::BackUp { question, name }) if index > self.backlog.load(Ordering::Relaxed) => {
                self.back_up(question, name);
            }
            Ok(Work::BackUp { name, .. }) => {
                tracing::debug!(name, "skipped an outdated backup request")
            }
            Ok(Work::Write { .. }) | Err(_) => {}
        }
    }

    fn count(self: &Arc<Self>, index: u64) {
        let (state, pinned) = (Arc::clone(self), self.readers.pin());
        detached(
            move || match pinned.and_then(|pinned| digest::count(&pinned)) {
                Ok(hash) => drop(state.digest.send_replace(Some(Digest { index, hash }))),
                Err(error) => {
                    let error = state.read_error(&error);
                    tracing::warn!(error, "the database could not be compared");
                }
            },
        );
    }

    fn back_up(self: &Arc<Self>, question: u64, name: String) {
        self.uncompared.lock().push(name.clone());
        let (state, pinned) = (Arc::clone(self), self.readers.pin());
        detached(move || {
            let made = pinned
                .map_err(|error| state.health.examine(&error))
                .and_then(|pinned| {
                    copy::back_up(pinned, &state.health, &state.backup_folder, &name)
                });
            match &made {
                Ok(()) => state.backed_up.send_replace(()),
                Err(detail) => tracing::error!(name, detail, "could not make a backup"),
            }
            if let Some(sender) = state.backups.lock().remove(&question) {
                // The caller may have given up.
                let _ = sender.send(made);
            }
        });
    }

    /// Syncs the database, and returns the position that will survive a power loss.
    pub(crate) async fn sync(self: &Arc<Self>) -> io::Result<Position> {
        let (state, writer) = (Arc::clone(self), self.writer().await);
        aside(move || state.sync_now(writer)).await
    }

    fn sync_now(&self, mut writer: OwnedMutexGuard<Writer>) -> io::Result<Position> {
        self.commit(&mut writer).map_err(io::Error::other)?;
        let position = writer.position().clone();
        drop(writer);
        let wal = self.readers.path().with_extension("db-wal");
        match File::open(&wal) {
            // SQLite holds no lock on this file that closing it could end.
            Ok(file) => file.sync_data()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        File::open(&self.folder)?.sync_all()?;
        self.copies.synced(position.applied);
        Ok(position)
    }

    /// A copy of what has been applied, for another node. One that is in use is shared if it has
    /// the entry `with`.
    pub(crate) async fn copy(
        self: &Arc<Self>,
        with: Option<LogId>,
    ) -> Result<Arc<OwnCopy>, String> {
        self.settle().await.map_err(|stuck| stuck.to_string())?;
        let pin = || self.readers.pin();
        let copy = self.copies.current(&self.folder, &self.health, with, pin);
        copy.map_err(|error| self.health.examine(&error))
    }

    /// The index of the last entry in each copy that another node is fetching.
    pub(crate) fn copied_indexes(&self) -> Vec<u64> {
        let copies = self.copies.in_use().into_iter();
        copies
            .filter_map(|copy| Some(copy.position.applied?.index))
            .collect()
    }

    /// The copy with this number, if it is still kept.
    pub(crate) fn copy_numbered(&self, number: u64) -> Option<Arc<OwnCopy>> {
        self.copies
            .in_use()
            .into_iter()
            .find(|copy| copy.number == number)
    }

    /// Replaces the database with a copy from another node.
    pub(crate) async fn replace(
        self: &Arc<Self>,
        received: PathBuf,
        meta: &SnapshotMeta,
    ) -> Result<(), Stuck> {
        let index = meta.last_log_id.map_or(0, |last| last.index);
        let (state, mut writer) = (Arc::clone(self), self.open_writer().await?);
        aside(move || state.replace_now(&mut writer, &received, index)).await
    }

    fn replace_now(&self, writer: &mut Writer, received: &Path, index: u64) -> Result<(), Stuck> {
        let replaced = place(&self.folder, received).and_then(|path| {
            *writer = Writer::open(&path)?;
            self.readers.move_to(path);
            Ok(())
        });
        replaced.map_err(|error| Stuck::at(index, &error))?;
        tidy(&self.folder);
        self.copies.synced(writer.position().applied);
        always!(
            index >= *self.applied.borrow(),
            "store: a snapshot undoes no applied entry",
            index,
            *self.applied.borrow()
        );
        sometimes!("store: a snapshot is installed");
        self.applied.send_replace(index);
        Ok(())
    }
}

/// Returns whether the state right after this entry is read later.
fn pins(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if Work::pins(data))
}

/// Opens a database to read it.
fn connect(path: &Path) -> Result<Connection, rusqlite::Error> {
    set_up(Connection::open(path)?)
}

/// Applies the settings of all connections. None of them waits for the writer.
fn set_up(connection: Connection) -> Result<Connection, rusqlite::Error> {
    connection.execute_batch(
        "PRAGMA journal_mode = WAL;
         PRAGMA synchronous = NORMAL;
         PRAGMA foreign_keys = ON;
         PRAGMA wal_autocheckpoint = 4000;",
    )?;
    connection.pragma_update(None, "journal_size_limit", WAL_BYTES_KEPT)?;
    connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE_CAPACITY);
    Ok(connection)
}

/// Reads rows of one string each.
fn rows(connection: &Connection, statement: &Statement) -> Result<Vec<String>, rusqlite::Error> {
    let mut prepared = connection.prepare_cached(&statement.sql)?;
    writer::bind(&mut prepared, statement)?;
    let mut found = prepared.raw_query();
    let mut rows = Vec::new();
    while let Some(row) = found.next()? {
        rows.push(row.get(0)?);
    }
    Ok(rows)
}
