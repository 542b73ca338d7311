//! Copies of the database as it was after one entry: for other nodes, and for the day when all are lost.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rusqlite::{Connection, backup::Backup};

use super::{Check, Health, Position, Size, check};
use crate::{
    blocking::detached,
    planted::{self, Bug},
    room,
    types::{LogId, SnapshotMeta},
};

/// What Raft hands on when it speaks of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Copy(pub(crate) Source);

#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// The database itself, where nobody needs a copy.
    Here,
    /// One to send.
    Own(Arc<OwnCopy>),
    /// One that came, whole.
    Received(PathBuf),
}

/// A copy that other nodes may fetch. Its file goes with it.
#[derive(Debug)]
pub(crate) struct OwnCopy {
    pub(crate) number: u64,
    pub(crate) position: Position,
    /// The size of the database.
    pub(crate) bytes: u64,
    path: PathBuf,
    health: Health,
    /// The database as it was, until it is copied.
    made: Mutex<Making>,
}

#[derive(Debug)]
enum Making {
    Pinned(Connection),
    Ended(Result<CopyInfo, String>),
}

/// What a node must know to fetch a copy.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct CopyInfo {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    pub(crate) hash: [u8; 32],
}

impl OwnCopy {
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.position.applied,
            last_membership: self.position.membership.clone(),
        }
    }

    /// Copies and checks the database if that is not done, on a disk with so many bytes free. Takes as long as reading it twice
    /// and writing it.
    pub(crate) fn make(&self, free_bytes: u64) -> Result<CopyInfo, String> {
        let mut making = self.made.lock();
        let interrupted = Making::Ended(Err("the copy was interrupted".into()));
        let made = match std::mem::replace(&mut *making, interrupted) {
            Making::Pinned(pinned) => self.write(pinned, free_bytes),
            Making::Ended(made) => made,
        };
        *making = Making::Ended(made.clone());
        made
    }

    fn write(&self, pinned: Connection, free_bytes: u64) -> Result<CopyInfo, String> {
        room::check_for_copy(self.bytes, free_bytes)?;
        create_private(&self.path).map_err(|error| error.to_string())?;
        copy(pinned, &self.path).map_err(|error| self.health.examine(&error))?;
        let (hash, bytes) = hashed(&self.path).map_err(|error| error.to_string())?;
        Ok(CopyInfo {
            number: self.number,
            bytes,
            hash,
        })
    }

    /// Fills `piece` from a copy that has been made, and shortens it at the end of the file.
    pub(crate) fn read(&self, offset: u64, piece: &mut Vec<u8>) -> io::Result<()> {
        let file = File::open(&self.path)?;
        let left = file.metadata()?.len().saturating_sub(offset);
        piece.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        file.read_exact_at(piece, offset)
    }
}

impl Drop for OwnCopy {
    fn drop(&mut self) {
        // That takes seconds for a large file. Where it fails, the next start does it.
        let path = std::mem::take(&mut self.path);
        detached(move || drop(fs::remove_file(path)));
    }
}

/// The copies that somebody fetches.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The oldest first.
    made: Mutex<Vec<Weak<OwnCopy>>>,
    /// Entries up to here may have been given up, so that an older copy leads nowhere.
    synced: Mutex<Option<LogId>>,
}

impl Copies {
    pub(crate) fn synced(&self, upto: Option<LogId>) {
        *self.synced.lock() = upto;
    }

    /// One that another node is fetching, if it is new enough, or a new one.
    pub(crate) fn current(
        &self,
        folder: &Path,
        health: &Health,
        with: Option<LogId>,
        pin: impl FnOnce() -> Result<Connection, rusqlite::Error>,
    ) -> Result<Arc<OwnCopy>, rusqlite::Error> {
        let mut made = self.made.lock();
        made.retain(|copy| copy.strong_count() > 0);
        let synced = *self.synced.lock();
        if let Some(copy) = made.last().and_then(Weak::upgrade)
            && copy.position.applied >= synced.max(with)
        {
            return Ok(copy);
        }
        let pinned = pin()?;
        let number = next_number();
        let copy = Arc::new(OwnCopy {
            number,
            position: Position::look(&pinned)?,
            bytes: Size::of(&pinned)?.bytes(),
            path: folder.join(format!("copy-{number}")),
            health: health.clone(),
            made: Mutex::new(Making::Pinned(pinned)),
        });
        made.push(Arc::downgrade(&copy));
        Ok(copy)
    }

    /// The copies that are still in use.
    pub(crate) fn in_use(&self) -> Vec<Arc<OwnCopy>> {
        self.made.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// Removes the copies that a process had when it was killed.
pub(crate) fn remove_all(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("copy-") {
            // Another try comes with the next start.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Unlike those of this node's earlier lives.
fn next_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let micros = since.map_or(0, |since| since.as_micros());
    let now = u64::try_from(micros).unwrap_or_default();
    let next = NEXT.fetch_max(now, Ordering::Relaxed).max(now) + 1;
    NEXT.fetch_max(next, Ordering::Relaxed);
    next
}

/// SQLite copies pages without looking into them, so the copy is checked. Damage in it is the database's.
fn copy(pinned: Connection, path: &Path) -> Result<(), rusqlite::Error> {
    const PAGES: i32 = 1024;
    let mut copy = Connection::open(path)?;
    copy.execute_batch("PRAGMA synchronous = OFF")?;
    Backup::new(&pinned, &mut copy)?.run_to_completion(PAGES, Duration::ZERO, None)?;
    // The write-ahead log grows for as long as the database is pinned.
    drop(pinned);
    match planted::has(Bug::SpreadsDamage) {
        true => Ok(()),
        false => check(&copy, Check::Everything),
    }
}

/// Checks a copy that came from elsewhere, and notes in it that the log need not have what led to it. Returns up to where it is.
pub(crate) fn settle(received: &Path) -> Result<Position, rusqlite::Error> {
    let connection = Connection::open(received)?;
    // A node of release a8cd51e sends its copies unchecked.
    if !planted::has(Bug::SpreadsDamage) {
        check(&connection, Check::Pages)?;
    }
    let mut position = Position::look(&connection)?;
    position.log_from = position.applied.map_or(0, |applied| applied.index);
    position.write(&connection)?;
    connection.close().map_err(|(_connection, error)| error)?;
    let synced = File::open(received).and_then(|file| file.sync_all());
    synced.map_err(|error| rusqlite::Error::ToSqlConversionFailure(Box::new(error)))?;
    Ok(position)
}

/// The hash of a file, and its size.
pub(crate) fn hashed(path: &Path) -> io::Result<([u8; 32], u64)> {
    const PIECE: usize = 256 * 1024;
    let mut file = File::open(path)?;
    let mut hasher = blake3::Hasher::new();
    let (mut piece, mut bytes) = (vec![0; PIECE], 0);
    loop {
        match file.read(&mut piece)? {
            0 => return Ok((hasher.finalize().into(), bytes)),
            count => {
                hasher.update(&piece[..count]);
                bytes += count as u64;
            }
        }
    }
}

/// Writes a private backup without deleted values, under its final name only when it is whole.
pub(crate) fn back_up(
    pinned: Connection,
    health: &Health,
    folder: &Path,
    name: &str,
) -> Result<(), String> {
    let size = Size::of(&pinned).map_err(|error| health.examine(&error))?;
    room::check_for_copy(2 * size.bytes(), room::free_bytes(folder))?;
    let [path, fresh, pages] = ["", "~", "~pages"].map(|end| folder.join(format!("{name}{end}")));
    let write = || {
        let file = create_private(&fresh)?;
        create_private(&pages)?;
        // VACUUM cannot run in the transaction that pins the database.
        copy(pinned, &pages).map_err(|error| io::Error::other(health.examine(&error)))?;
        rewrite(&pages, &fresh).map_err(io::Error::other)?;
        file.sync_all()?;
        fs::rename(&fresh, &path)?;
        File::open(folder)?.sync_all()
    };
    let made = write();
    for temporary in [fresh, pages] {
        // The next start tries again.
        let _ = fs::remove_file(temporary);
    }
    made.map_err(|error| error.to_string())
}

/// Creates an empty file that only its owner can read. SQLite gives its journals the same mode.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)
}

/// Copies only the rows: free pages, and the gaps in others, still have deleted values.
fn rewrite(from: &Path, to: &Path) -> Result<(), rusqlite::Error> {
    let copy = Connection::open(from)?;
    copy.execute_batch("PRAGMA synchronous = OFF")?;
    // The queue removes the journal of a pruned workflow in several steps.
    if copy.table_exists(None, "leftovers")? {
        copy.execute_batch("DELETE FROM frames WHERE job_seq IN leftovers")?;
    }
    let to = to.as_os_str().as_bytes();
    copy.execute("VACUUM INTO CAST(?1 AS TEXT)", [to]).map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_backup_is_private_and_has_no_deleted_value() {
        let folder = tempfile::tempdir().unwrap();
        let database = Connection::open_in_memory().unwrap();
        let fill = "CREATE TABLE frames (job_seq, bytes);
            CREATE TABLE leftovers AS SELECT 4 AS job_seq;
            INSERT INTO frames VALUES
                (1, 'a short secret'), (2, hex(zeroblob(9000)) || 'secret'), (3, 'kept'),
                (4, 'a pruned secret');
            DELETE FROM frames WHERE job_seq < 3";
        database.execute_batch(fill).unwrap();
        back_up(database, &Health::default(), folder.path(), "backup").unwrap();
        let path = folder.path().join("backup");
        let text = fs::read(&path).unwrap().escape_ascii().to_string();
        assert!(text.contains("kept") && !text.contains("secret"));
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    }
}
