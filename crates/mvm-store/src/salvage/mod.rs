//! Makes a backup of what a store that cannot take part any more still has: its database, and the entries of its log that follow.
//!
//! The last of those entries may never have been committed. Their clients got no answer, so they may count.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use rusqlite::{Connection, OpenFlags};

use crate::{
    hiqlite::ImportError,
    log::read_intact,
    replica::LOG,
    state::{self, Check, Position, Writer, check},
    types::{Entry, LogId, Reach},
};

/// How far [`salvage`] would get with the store in this folder. Does not check the database, and so is quick.
#[doc(hidden)]
pub fn reach(store: &Path) -> Option<Reach> {
    let applied = state::newest(store).and_then(|(_, path)| {
        let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY);
        Position::look(&connection.ok()?).ok()?.applied
    });
    let applied = applied.filter(|_| state::noted_damage(store).is_none());
    follow(store, applied, drop).map(Reach::from)
}

/// Writes a backup of the closed store in this folder to the file `to`, and returns how far it reaches. Leaves the store as it is.
///
/// If the database is damaged, the log takes its place, provided that it still begins with the first entry.
#[doc(hidden)]
pub fn salvage(store: &Path, to: &Path) -> Result<Reach, ImportError> {
    let damage = match copy_database(store, to) {
        Ok(()) => None,
        Err(ImportError::Database(error)) if state::is_broken(&error) => Some(error),
        Err(error) => return Err(error),
    };
    if damage.is_some() {
        remove_database(to)?;
    }
    let mut writer = Writer::open(to)?;
    let mut applied = Ok(());
    let last = follow(store, writer.position().applied, |entry| {
        if applied.is_ok() {
            applied = writer.apply(&[entry]).map(drop);
        }
    });
    applied?;
    writer.commit()?;
    // Closing it moves the write-ahead log into the file.
    drop(writer);
    let problem = match (last, damage) {
        (Some(last), _) => return Ok(last.into()),
        (None, Some(damage)) => format!("its database is damaged ({damage})"),
        (None, None) => "it has no database".to_owned(),
    };
    Err(io::Error::other(format!(
        "{problem}, and its log does not begin with the first entry"
    ))
    .into())
}

/// Copies the database with its write-ahead log, if there is one, and checks the copy.
fn copy_database(store: &Path, to: &Path) -> Result<(), ImportError> {
    remove_database(to)?;
    let Some((_, from)) = state::newest(store) else {
        return Ok(());
    };
    io::copy(&mut File::open(&from)?, &mut File::create(to)?)?;
    match File::open(beside(&from, "-wal")) {
        Ok(mut wal) => drop(io::copy(&mut wal, &mut File::create(beside(to, "-wal"))?)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error.into()),
    }
    Ok(check(&Connection::open(to)?, Check::Everything)?)
}

fn remove_database(path: &Path) -> io::Result<()> {
    for ending in ["", "-wal", "-shm"] {
        match fs::remove_file(beside(path, ending)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

fn beside(database: &Path, ending: &str) -> std::path::PathBuf {
    let mut name = database.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Passes the entries of the log that follow `last` without a gap to `each`, and returns the last of them, or `last`.
fn follow(store: &Path, mut last: Option<LogId>, mut each: impl FnMut(Entry)) -> Option<LogId> {
    read_intact(&store.join(LOG), |entry| {
        let next = last.map_or(0, |last| last.index + 1);
        // An entry of an earlier term is left over from before the database came from another node.
        if entry.log_id.index == next && Some(entry.log_id) > last {
            last = Some(entry.log_id);
            each(entry);
        }
    });
    last
}
