//! What the entries of the log have led to: a SQLite database on this node.
//!
//! The log is the truth. A transaction has many entries and is not synced, so after the end of the process or a power loss the
//! database may be some entries behind, and gets them again; before entries are given up, it is synced (`State::sync`).
//!
//! What may wait for the disk, above all a commit, has a thread of its own, and the writer; others who want the writer meanwhile
//! keep no thread.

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

use self::readers::Readers;
pub(crate) use self::{
    digest::Digest,
    files::{exists, first_path, newest, note_damage, noted_damage, place, tidy},
    machine::Machine,
    writer::Writer,
};
use crate::{
    blocking::{aside, blocking, detached},
    database::{Health, OwnCopy, Position, Step, Stuck, copy, reclaim},
    planted::{self, Bug},
    raft_types::{Entry, Payload},
    room,
    types::{Answer, LogId, SnapshotMeta},
    write::Work,
};

/// Statements are prepared once; there are fewer than this.
const STATEMENTS: usize = 256;

/// A write-ahead log that grew during a long read is cut back to this, which is a little more than it takes between checkpoints.
const WAL_BYTES_KEPT: i64 = 24 * 1024 * 1024;

/// More entries at once are applied on a thread of their own, so that a follower goes on answering its leader.
const ENTRIES_HERE_MAX: usize = 4;

/// The database of a node.
#[derive(Debug)]
pub(crate) struct State {
    folder: PathBuf,
    writer: Arc<AsyncMutex<Writer>>,
    readers: Readers,
    /// What those who wrote entries on this node want to know of them.
    questions: Mutex<HashMap<u64, Statement>>,
    backups: Mutex<HashMap<u64, oneshot::Sender<Result<(), String>>>>,
    backup_folder: PathBuf,
    /// The backups that entries up to this index ask for are in the past.
    backlog: AtomicU64,
    /// The names of the backups since the database was last found to be what the others have.
    uncompared: Mutex<Vec<String>>,
    /// Changes with each backup that is written.
    backed_up: watch::Sender<()>,
    applied: watch::Sender<u64>,
    /// What it held when it was last asked to count.
    digest: watch::Sender<Option<Digest>>,
    health: Health,
    copies: copy::Copies,
    /// Whether free pages are being given back.
    is_reclaiming: AtomicBool,
}

impl State {
    /// Opens the database in a folder, or makes an empty one, and says up to where it is. Backups go to another folder.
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

    /// The writer, once nobody else has it.
    async fn writer(&self) -> OwnedMutexGuard<Writer> {
        Arc::clone(&self.writer).lock_owned().await
    }

    /// The same, to change the database. Raft may still want to when another replica has the files.
    async fn open_writer(&self) -> Result<OwnedMutexGuard<Writer>, Stuck> {
        let writer = self.writer().await;
        match writer.is_closed {
            false => Ok(writer),
            true => Err(Stuck::closed()),
        }
    }

    /// Up to where the database is.
    pub(crate) async fn position(&self) -> Position {
        self.writer().await.position().clone()
    }

    /// Changes nothing any more, as after the end of the process.
    #[cfg(test)]
    pub(crate) fn kill(&self) {
        self.writer.try_lock().unwrap().kill();
    }

    /// Lets the database grow no more, as on a full disk; or lets it again.
    #[cfg(test)]
    pub(crate) fn fill(&self, full: bool) {
        self.writer.try_lock().unwrap().fill(full);
    }

    /// Keeps the writer from all others, as a commit does that hangs.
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

    /// Why it applies nothing any more.
    pub(crate) fn stuck(&self) -> watch::Receiver<Option<Stuck>> {
        self.health.subscribe()
    }

    /// Changes each time that this node has written a backup.
    pub(crate) fn backed_up(&self) -> watch::Receiver<()> {
        self.backed_up.subscribe()
    }

    /// Keeps the backups that were made so far, since the database is what the others have.
    pub(crate) fn trust_backups(&self) {
        self.uncompared.lock().clear();
    }

    /// Renames the backups since the last comparison to `NAME.differs`, since the database differs. They are not deleted: where no
    /// majority agrees, they may be the right ones.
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

    /// Gives some free pages back to the file system if there are many, and returns whether to continue at once.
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
            // A step that fails, as on a full disk, is rolled back and takes nothing with it.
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

    /// Lets others than the writer see all that was applied.
    pub(crate) async fn settle(self: &Arc<Self>) -> Result<(), Stuck> {
        let mut writer = self.writer().await;
        if writer.is_settled() {
            return Ok(());
        }
        let state = Arc::clone(self);
        aside(move || state.commit(&mut writer)).await
    }

    /// The same for the last time: the database may be opened again after this.
    pub(crate) async fn close(self: &Arc<Self>) -> Result<(), Stuck> {
        let mut writer = self.writer().await;
        writer.is_closed = true;
        let state = Arc::clone(self);
        aside(move || state.commit(&mut writer)).await
    }

    /// The same where nobody can wait for it.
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

    /// Remembers what is to be read once the entry with this number has been applied.
    pub(crate) fn ask(&self, question: u64, statement: Statement) {
        self.questions.lock().insert(question, statement);
    }

    /// Takes a question back that was not answered.
    pub(crate) fn forget(&self, question: u64) {
        self.questions.lock().remove(&question);
        self.backups.lock().remove(&question);
    }

    /// Hears what became of the backup of the entry with this number.
    pub(crate) fn hear_of_backup(&self, question: u64) -> oneshot::Receiver<Result<(), String>> {
        let (tell, told) = oneshot::channel();
        self.backups.lock().insert(question, tell);
        told
    }

    /// Reads what has been applied. Each row is one text.
    pub(crate) async fn read(
        self: &Arc<Self>,
        statement: &Statement,
    ) -> Result<Vec<String>, String> {
        self.settle().await.map_err(|stuck| stuck.to_string())?;
        let read = self.readers.read(statement).await;
        read.map_err(|error| self.read_error(&error))
    }

    /// The same by the writer itself, which then need not commit for it. New entries wait meanwhile.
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
        match planted::has(Bug::IgnoresReadDamage) {
            true => error.to_string(),
            false => self.health.examine(error),
        }
    }

    /// Applies entries in their order.
    pub(crate) async fn apply(self: &Arc<Self>, entries: Vec<Entry>) -> Result<Vec<Answer>, Stuck> {
        let mut writer = self.open_writer().await?;
        let commits = writer.is_filled_by(&entries) || entries.iter().any(pins);
        // Without a commit all of it is in memory.
        let is_quick = !commits && entries.len() <= ENTRIES_HERE_MAX;
        let state = Arc::clone(self);
        let applying = move || state.apply_now(&mut writer, &entries);
        match is_quick {
            true => blocking(applying),
            false => aside(applying).await,
        }
    }

    fn apply_now(
        self: &Arc<Self>,
        writer: &mut Writer,
        entries: &[Entry],
    ) -> Result<Vec<Answer>, Stuck> {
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

    /// Answers what was asked on this node about an entry; most replicas were asked nothing.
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

    /// Does with the database as it is after an entry what the entry asks for, while other entries follow.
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
            if let Some(tell) = state.backups.lock().remove(&question) {
                // The caller may have given up.
                let _ = tell.send(made);
            }
        });
    }

    /// Returns up to where the database is for good: no power loss takes it back behind that.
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

    /// A copy of what has been applied, for another node. One that is in use is shared if it has the entry `with`.
    pub(crate) async fn copy(
        self: &Arc<Self>,
        with: Option<LogId>,
    ) -> Result<Arc<OwnCopy>, String> {
        self.settle().await.map_err(|stuck| stuck.to_string())?;
        let pin = || self.readers.pin();
        let copy = self.copies.current(&self.folder, &self.health, with, pin);
        copy.map_err(|error| self.health.examine(&error))
    }

    /// The size of the copy that another node is getting, if one is.
    pub(crate) fn copied_bytes(&self) -> Option<u64> {
        self.copies.latest().map(|copy| copy.bytes)
    }

    /// The copy with this number, if it is still kept.
    pub(crate) fn copy_numbered(&self, number: u64) -> Option<Arc<OwnCopy>> {
        self.copies.latest().filter(|copy| copy.number == number)
    }

    /// Takes a database that came from another node in the place of this one.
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
        self.applied.send_replace(index);
        Ok(())
    }
}

/// Whether what the database holds right after an entry is looked at later.
fn pins(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if Work::pins(data))
}

/// Opens a database to read it.
fn connect(path: &Path) -> Result<Connection, rusqlite::Error> {
    set_up(Connection::open(path)?)
}

/// Makes the settings that all connections have. None of them waits for the writer.
fn set_up(connection: Connection) -> Result<Connection, rusqlite::Error> {
    connection.execute_batch(
        "PRAGMA journal_mode = WAL;
         PRAGMA synchronous = NORMAL;
         PRAGMA foreign_keys = ON;
         PRAGMA wal_autocheckpoint = 4000;",
    )?;
    connection.pragma_update(None, "journal_size_limit", WAL_BYTES_KEPT)?;
    connection.set_prepared_statement_cache_capacity(STATEMENTS);
    Ok(connection)
}

/// Reads rows of one text each.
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
