//! Copies of the database as it was after one entry: for other nodes, and for the day when all are lost.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use rusqlite::{Connection, backup::Backup};

use super::{Position, lock};
use crate::{
    blocking::detached,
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
    path: PathBuf,
    /// The database as it was, until it is copied.
    made: Mutex<Making>,
}

#[derive(Debug)]
enum Making {
    Pinned(Connection),
    Done(CopyInfo),
    Failed(String),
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
            snapshot_id: self.number.to_string(),
        }
    }

    /// Copies the database if that is not done. Takes as long as reading and writing it.
    pub(crate) fn make(&self) -> Result<CopyInfo, String> {
        let mut made = lock(&self.made);
        if let Making::Pinned(pinned) = &*made {
            *made = match write(pinned, &self.path, self.number) {
                Ok(info) => Making::Done(info),
                Err(error) => Making::Failed(error),
            };
        }
        match &*made {
            Making::Done(info) => Ok(info.clone()),
            Making::Failed(error) => Err(error.clone()),
            Making::Pinned(_) => Err("it was not made".into()),
        }
    }

    /// A piece of a copy that has been made.
    pub(crate) fn read(&self, offset: u64, bytes: usize) -> io::Result<Bytes> {
        let file = File::open(&self.path)?;
        let left = file.metadata()?.len().saturating_sub(offset);
        let mut piece = vec![0; bytes.min(usize::try_from(left).unwrap_or(usize::MAX))];
        file.read_exact_at(&mut piece, offset)?;
        Ok(Bytes::from(piece))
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
pub(super) struct Copies {
    latest: Mutex<Weak<OwnCopy>>,
    /// Entries up to here may have been given up, so that an older copy leads nowhere.
    synced: Mutex<Option<LogId>>,
}

impl Copies {
    pub(super) fn synced(&self, upto: Option<LogId>) {
        *lock(&self.synced) = upto;
    }

    /// One that another node is fetching, if it is new enough, or a new one.
    pub(super) fn current(
        &self,
        folder: &Path,
        pin: impl FnOnce() -> Result<Connection, rusqlite::Error>,
    ) -> Result<Arc<OwnCopy>, rusqlite::Error> {
        let mut latest = lock(&self.latest);
        let synced = *lock(&self.synced);
        if let Some(copy) = latest.upgrade()
            && copy.position.applied >= synced
        {
            return Ok(copy);
        }
        let pinned = pin()?;
        let number = next_number();
        let copy = Arc::new(OwnCopy {
            number,
            position: Position::look(&pinned)?,
            path: folder.join(format!("copy-{number}")),
            made: Mutex::new(Making::Pinned(pinned)),
        });
        *latest = Arc::downgrade(&copy);
        Ok(copy)
    }

    pub(super) fn are_used(&self) -> bool {
        lock(&self.latest).strong_count() > 0
    }

    pub(super) fn numbered(&self, number: u64) -> Option<Arc<OwnCopy>> {
        let latest = lock(&self.latest).upgrade();
        latest.filter(|copy| copy.number == number)
    }
}

/// Removes the copies that a process had when it was killed.
pub(super) fn remove_all(folder: &Path) {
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

fn write(pinned: &Connection, path: &Path, number: u64) -> Result<CopyInfo, String> {
    copy(pinned, path).map_err(|error| error.to_string())?;
    let (hash, bytes) = hashed(path).map_err(|error| error.to_string())?;
    Ok(CopyInfo {
        number,
        bytes,
        hash,
    })
}

fn copy(pinned: &Connection, path: &Path) -> Result<(), rusqlite::Error> {
    const PAGES: i32 = 1024;
    let mut copy = Connection::open(path)?;
    copy.execute_batch("PRAGMA synchronous = OFF")?;
    let backup = Backup::new(pinned, &mut copy)?;
    backup.run_to_completion(PAGES, Duration::ZERO, None)
}

/// Notes in a copy that came from elsewhere that the log need not have what led to it. Returns up to where it is.
pub(crate) fn settle(received: &Path) -> Result<Position, rusqlite::Error> {
    let connection = Connection::open(received)?;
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

/// Writes a backup under its final name only when it is whole.
pub(super) fn back_up(pinned: &Connection, folder: &Path, name: &str) -> Result<(), String> {
    let (path, fresh) = (folder.join(name), folder.join(format!("{name}~")));
    let made = copy(pinned, &fresh).map_err(|error| error.to_string());
    let made = made.and_then(|()| {
        let renamed = File::open(&fresh)
            .and_then(|file| file.sync_all())
            .and_then(|()| fs::rename(&fresh, &path))
            .and_then(|()| File::open(folder)?.sync_all());
        renamed.map_err(|error| error.to_string())
    });
    if made.is_err() {
        let _ = fs::remove_file(&fresh);
    }
    made
}
