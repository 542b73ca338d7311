//! Makes a backup of what a store that cannot take part any more still has: its database, and the entries of its log that follow.
//!
//! The last of those entries may never have been committed. Their clients got no answer, so they may count.

mod rows;

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use rusqlite::{Connection, OpenFlags};

use crate::{
    database::{self, Check, Position, check, create_private},
    hiqlite::ImportError,
    log::{LOG_FOLDER, read_intact},
    raft_types::Entry,
    state::{self, Writer},
    types::{LogId, Reach},
};

/// How far [`salvage`] would get with the store in this folder without losing rows. Takes as long as checking the database. The
/// folder must be writable, for the files that SQLite keeps beside a database.
pub fn reach(store: &Path) -> Option<Reach> {
    let applied = state::newest(store).and_then(|(_, path)| {
        let connection =
            Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).ok()?;
        match damage(store, &connection) {
            Ok(None) => Position::look(&connection).ok()?.applied,
            Ok(Some(_)) | Err(_) => None,
        }
    });
    follow(store, applied, drop).map(Reach::from)
}

/// The outcome of [`salvage`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Salvaged {
    /// The file has all that the store shows any trace of, which ends with this entry.
    Whole(Reach),
    /// The store has no data.
    Nothing,
    /// The file lacks something that the store had.
    Partial {
        /// The last entry that the store had, if that is known.
        had: Option<Reach>,
        /// What the file lacks.
        loss: Loss,
    },
}

/// What could not be salvaged.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Loss {
    /// The log has a gap after this entry, and the entries after the gap cannot be applied.
    Entries(Option<Reach>),
    /// The database is damaged, and the log cannot take its place. The file has the rows that could be read.
    Rows {
        /// What is wrong with the database.
        damage: String,
        /// The tables that have lost rows.
        incomplete: Vec<String>,
    },
}

/// Writes a backup of the closed store in this folder to the file `to`. Only reads the store.
///
/// If the database is damaged, the log takes its place, provided that it still has all entries from the first.
pub fn salvage(store: &Path, to: &Path) -> Result<Salvaged, ImportError> {
    copy_database(store, to)?;
    let connection = Connection::open(to)?;
    let damage = damage(store, &connection)?;
    let applied = Position::look(&connection)
        .ok()
        .and_then(|position| position.applied);
    drop(connection);
    let had = applied.max(read_intact(&store.join(LOG_FOLDER), drop));
    let partial = |loss: Loss| Salvaged::Partial {
        had: had.map(Reach::from),
        loss,
    };
    if let Some(damage) = damage {
        if had.is_none() || follow(store, None, drop) < had {
            let incomplete = keep_readable_rows(to)?;
            apply_log(store, to)?;
            return Ok(partial(Loss::Rows { damage, incomplete }));
        }
        remove_database(to)?;
        create_private(to)?;
    }
    Ok(match apply_log(store, to)? {
        last if last < had => partial(Loss::Entries(last.map(Reach::from))),
        Some(last) => Salvaged::Whole(last.into()),
        None => Salvaged::Nothing,
    })
}

/// What is wrong with the store's database, to which or to a copy of which this is a connection.
fn damage(store: &Path, connection: &Connection) -> Result<Option<String>, rusqlite::Error> {
    match check(connection, Check::Everything) {
        Ok(()) => Ok(state::noted_damage(store)),
        Err(error) if database::is_broken(&error) => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

/// Copies the database with its write-ahead log, if there is one.
fn copy_database(store: &Path, to: &Path) -> io::Result<()> {
    remove_database(to)?;
    create_private(to)?;
    // A folder that cannot be listed would count as one without a database or a log.
    for folder in [store, &store.join(LOG_FOLDER)] {
        unless_missing(fs::read_dir(folder).map(drop))?;
    }
    let Some((_, from)) = state::newest(store) else {
        return Ok(());
    };
    ["", "-wal"].into_iter().try_for_each(|ending| {
        // Without its mode: the directory may be read-only.
        let copied = File::open(beside(&from, ending))
            .and_then(|mut file| io::copy(&mut file, &mut create_private(&beside(to, ending))?));
        unless_missing(copied.map(drop))
    })
}

/// Replaces a damaged database by one with the rows that can be read, and returns the tables that have lost some.
fn keep_readable_rows(path: &Path) -> Result<Vec<String>, ImportError> {
    let fresh = beside(path, "~");
    remove_database(&fresh)?;
    create_private(&fresh)?;
    let copied = rows::copy_readable(&Connection::open(path)?, &Connection::open(&fresh)?);
    remove_database(path)?;
    fs::rename(fresh, path)?;
    Ok(copied?)
}

/// Applies the entries of the store's log that follow the database `to`, and returns the last entry that it then has.
fn apply_log(store: &Path, to: &Path) -> Result<Option<LogId>, ImportError> {
    let mut writer = Writer::open(to)?;
    let mut applied = Ok(());
    let last = follow(store, writer.position().applied, |entry| {
        if applied.is_ok() {
            applied = writer.apply(&[entry]).map(drop);
        }
    });
    applied?;
    // Dropping the writer moves the write-ahead log into the file.
    writer.commit()?;
    Ok(last)
}

fn remove_database(path: &Path) -> io::Result<()> {
    let mut endings = ["", "-wal", "-shm"].into_iter();
    endings.try_for_each(|ending| unless_missing(fs::remove_file(beside(path, ending))))
}

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

fn beside(database: &Path, ending: &str) -> std::path::PathBuf {
    let mut name = database.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Passes the entries of the log that follow `last` without a gap to `each`, and returns the last of them, or `last`.
fn follow(store: &Path, mut last: Option<LogId>, mut each: impl FnMut(Entry)) -> Option<LogId> {
    read_intact(&store.join(LOG_FOLDER), |entry| {
        let next = last.map_or(0, |last| last.index + 1);
        // An entry of an earlier term is left over from before the database came from another node.
        if entry.log_id.index == next && Some(entry.log_id) > last {
            last = Some(entry.log_id);
            each(entry);
        }
    });
    last
}
