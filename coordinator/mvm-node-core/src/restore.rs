//! Validates a backup before a node founds a cluster from it, and converts a stopped node's data
//! directory into a backup.
//!
//! [`crate::join`] admits the other nodes, and [`crate::store`] creates backups.

use std::{
    error::Error,
    ffi::OsString,
    fs::{self, File, TryLockError},
    io,
    os::unix::{
        ffi::{OsStrExt as _, OsStringExt as _},
        fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use mvm_push::{DRILL, RESTORED};
use mvm_queue_core::sql;
use mvm_store_core::{Incarnation, Loss, Reach, Salvaged, SetAside};
use rusqlite::{Connection, OpenFlags};

use crate::{
    join::{Directory, LOCK_FILE, STORE},
    protocol::Phase,
    store::rows,
};

/// In the data directory: what could be read of a store that has lost something. The operator
/// decides whether to restore it.
const PARTIAL: &str = "partial.sqlite";

/// A request to found a cluster with the data of another one.
#[derive(Clone, Copy, Debug)]
pub struct Restore<'a> {
    /// A backup, or the data directory of a stopped node.
    pub from: &'a Path,
    /// Whether the nodes of the former cluster must stop serving when they meet the new one.
    pub replaces: bool,
}

/// An error from restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file is not a complete backup.
    #[error("could not restore from {path}: {detail}")]
    Backup {
        /// The file's path.
        path: PathBuf,
        /// The problem with the file.
        detail: String,
    },
    /// Never returned: any node can restore.
    #[error(
        "could not restore on node {node}: a backup is restored on node 1, \
         and the others join it with empty data directories"
    )]
    NotTheFounder {
        /// This node's number.
        node: u64,
    },
    /// The data directory is not empty.
    #[error(
        "could not restore into {path}: there is data in it; stop all nodes and move the contents of their data directories away first"
    )]
    NotEmpty {
        /// The data directory.
        path: PathBuf,
    },
    /// The others have not been stopped.
    #[error(
        "could not restore: the other nodes are a cluster; stop all nodes and move the contents of their data directories away first"
    )]
    ClusterExists,
    /// Never returned: only the store of the first release read such variables.
    #[error(
        "could not start: the environment variable {variable} is set, with which the store {effect}"
    )]
    Environment {
        /// The variable's name.
        variable: &'static str,
        /// The variable's effect.
        effect: &'static str,
    },
}

/// The file that a cluster is founded from. One that was made for this purpose is removed when this
/// is dropped.
#[derive(Debug)]
pub(crate) struct Source {
    path: PathBuf,
    is_temporary: bool,
    /// The data directories of its cluster.
    former: Vec<Incarnation>,
    /// Whether it was moved out of the data directory that it is restored into.
    is_original: bool,
    /// See [`Restore::replaces`].
    pub(crate) replaces: bool,
}

impl Source {
    /// Checks a backup. Writes nothing.
    pub(crate) fn backup(path: &Path) -> Result<Self, RestoreError> {
        let mut wal = path.as_os_str().to_owned();
        wal.push("-wal");
        let has_wal = fs::metadata(wal).is_ok_and(|wal| wal.len() > 0);
        let is_of_store =
            path.extension().is_some_and(|it| it == "db") && path.with_file_name("log").is_dir();
        if has_wal || is_of_store {
            return Err(RestoreError::Backup {
                path: path.to_owned(),
                detail: "it is not a backup, and its newest changes are in other files; if it is a node's database, name the data directory".into(),
            });
        }
        Ok(Self {
            path: path.to_owned(),
            is_temporary: false,
            former: validate(path)?,
            is_original: false,
            replaces: false,
        })
    }

    /// Makes a backup in `data_dir` of the newest data in the data directory `from` of a stopped
    /// node, or in one store of it.
    pub(crate) fn salvage(from: &Path, data_dir: &Path) -> Result<Self, RestoreError> {
        let bad = |detail: String| RestoreError::Backup {
            path: from.to_owned(),
            detail,
        };
        let lock = File::open(from.join(LOCK_FILE)).map(|lock| lock.try_lock_shared());
        if let Ok(Err(TryLockError::WouldBlock)) = lock {
            return Err(bad("a node is running on it; stop all nodes, and move their data directories away first".into()));
        }
        fs::read_dir(from).map_err(|error| bad(error.to_string()))?;
        let mut stores = SetAside::of(&from.join(STORE)).stores();
        stores.push(from.join(STORE));
        stores.retain(|store| store.is_dir());
        if stores.is_empty() {
            stores.push(from.to_owned());
        }
        let (mut whole, mut partial) = (Vec::new(), Vec::new());
        for (number, store) in stores.iter().enumerate() {
            let source = Self {
                path: data_dir.join(format!("salvaged-{number}.sqlite")),
                is_temporary: true,
                former: Vec::new(),
                is_original: is_original(from, data_dir).unwrap_or(false),
                replaces: false,
            };
            match mvm_store_core::salvage(store, &source.path)
                .map_err(|error| bad(error.to_string()))?
            {
                Salvaged::Whole(reach) => whole.push((reach, source)),
                Salvaged::Partial { had, loss } => partial.push((had, loss, source)),
                Salvaged::Nothing => {}
            }
        }
        let whole = whole.into_iter().max_by_key(|(reach, _)| *reach);
        let reach = whole.as_ref().map(|(reach, _)| *reach);
        partial.retain(|(had, ..)| had.is_none() || *had > reach);
        if let Some((had, loss, source)) = partial.into_iter().max_by_key(|(had, ..)| *had) {
            let file = data_dir.join(PARTIAL);
            fs::rename(&source.path, &file).map_err(|error| bad(error.to_string()))?;
            return Err(bad(last_resort(had, &loss, &file)));
        }
        let (reach, mut source) =
            whole.ok_or_else(|| bad("it is not a data directory, or it has no data".into()))?;
        source.former = validate(&source.path).map_err(|error| match error {
            RestoreError::Backup { detail, .. } => bad(detail),
            other => other,
        })?;
        tracing::info!(from = %from.display(), "restoring the data up to {reach}");
        Ok(source)
    }

    /// Holds the deployments that have not begun, because the former cluster may have run them.
    /// A backup is copied to `data_dir` for that, so that no store ever exists without the holds.
    pub(crate) fn prepare(
        mut self,
        asked: &Restore<'_>,
        data_dir: &Path,
    ) -> Result<Self, RestoreError> {
        self.replaces = asked.replaces;
        self.hold(data_dir).map_err(|error| RestoreError::Backup {
            path: asked.from.to_owned(),
            detail: format!("could not prepare a copy in the data directory: {error}"),
        })?;
        Ok(self)
    }

    fn hold(&mut self, data_dir: &Path) -> Result<(), Box<dyn Error>> {
        if !self.is_temporary {
            let mut backup = File::open(&self.path)?;
            (self.path, self.is_temporary) = (data_dir.join("restoring.sqlite"), true);
            // An interrupted restore may have left one.
            let _ = fs::remove_file(&self.path);
            let mut private = File::options();
            private.write(true).create_new(true).mode(0o600);
            io::copy(&mut backup, &mut private.open(&self.path)?)?;
        }
        let database = Connection::open(&self.path)?;
        database.execute_batch("PRAGMA journal_mode = MEMORY; BEGIN")?;
        let version: String = database.query_row(sql::VERSION_QUERY, (), |row| row.get(0))?;
        for statement in sql::upgrade(version.parse()?) {
            rows(&database, &statement)?;
        }
        let names = rows(&database, &sql::job_names())?;
        rows(&database, &sql::mark_deployments(&names))?;
        let pause =
            "UPDATE jobs SET paused = ?1, waits_for = iif(state = 'pending', 'paused', NULL)
            WHERE is_deployment AND state IN ('pending', 'claimed')";
        if let held @ 1.. = database.execute(pause, [RESTORED])? {
            tracing::warn!(held, "deployments are held; release or cancel each");
        }
        if self.replaces {
            database.execute("DELETE FROM records WHERE set_name = ?1", [DRILL])?;
        } else if !self.is_original {
            let mark = "REPLACE INTO records VALUES (?1, ?1, hex(randomblob(8)))";
            database.execute(mark, [DRILL])?;
        }
        Ok(database.execute_batch("COMMIT; PRAGMA journal_mode = WAL")?)
    }

    /// Returns the data directories that the restored cluster replaces.
    ///
    /// Restoring a node's own directory in its place is the recovery from a lost majority, so it
    /// needs no request. A copy may be a drill.
    pub(crate) fn replaced(&self) -> Option<&[Incarnation]> {
        (self.replaces || self.is_original).then_some(&self.former)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if self.is_temporary {
            // It is not there if nothing could be salvaged.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns the contents of a lock file, which fit neither a copy of it nor another `data_dir`.
pub(crate) fn lock_mark(lock: &File, data_dir: &Path) -> io::Result<String> {
    let (file, place) = (lock.metadata()?, data_dir.canonicalize()?);
    let created = file.created().unwrap_or(UNIX_EPOCH);
    let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (inode, nanos) = (file.ino(), created.as_nanos());
    Ok(format!("{inode} {nanos} {}\n", place.display()))
}

fn is_original(from: &Path, data_dir: &Path) -> io::Result<bool> {
    let lock = File::open(from.join(LOCK_FILE))?;
    Ok(io::read_to_string(&lock)? == lock_mark(&lock, data_dir)?)
}

fn last_resort(had: Option<Reach>, loss: &Loss, file: &Path) -> String {
    let entry =
        |reach: Option<Reach>| reach.map_or("its beginning".to_owned(), |reach| reach.to_string());
    let loss = match loss {
        Loss::Entries(last) => format!(
            "its log reaches {}, but can be applied only up to {}",
            entry(had),
            entry(*last)
        ),
        Loss::Rows { damage, incomplete } if incomplete.is_empty() => {
            format!(
                "its database is damaged ({damage}); all rows could be read, but values may be wrong"
            )
        }
        Loss::Rows { damage, incomplete } => format!(
            "its database is damaged ({damage}), and these tables have lost rows: {}",
            incomplete.join(", ")
        ),
    };
    format!(
        "{loss}; prefer another node's directory or a backup; as a last resort, restore {}, which has what could be read",
        file.display()
    )
}

/// Checks a whole backup. Writes nothing.
fn validate(backup: &Path) -> Result<Vec<Incarnation>, RestoreError> {
    let bad = |detail: String| RestoreError::Backup {
        path: backup.to_owned(),
        detail,
    };
    // The operating system's errors are clearer than SQLite's.
    let found = File::open(backup).and_then(|_file| backup.canonicalize());
    let found = found.map_err(|error| bad(error.to_string()))?;
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY
        | OpenFlags::SQLITE_OPEN_NO_MUTEX
        | OpenFlags::SQLITE_OPEN_URI;
    let connection = Connection::open_with_flags(unchanging(&found), flags)
        .map_err(|error| bad(error.to_string()))?;
    let text = |query: &str| {
        connection
            .query_row(query, (), |row| row.get::<_, String>(0))
            .map_err(|error| bad(error.to_string()))
    };
    let problem = text("PRAGMA integrity_check")?;
    if problem != "ok" {
        return Err(bad(problem));
    }
    // Those of the first release have another mark.
    let marks = text(
        "SELECT CAST(count(*) AS TEXT) FROM sqlite_schema
         WHERE type = 'table' AND name IN ('_position', '_metadata')",
    )?;
    if marks == "0" {
        return Err(bad("it is a database, but not a backup of a node".into()));
    }
    let version = text(sql::VERSION_QUERY)?;
    match version.parse::<i64>() {
        Ok(0) | Err(_) => Err(bad("it has no jobs table".into())),
        Ok(version) if version > sql::VERSION => Err(bad(format!(
            "it has version {version} of the tables, and this build knows {}",
            sql::VERSION
        ))),
        Ok(version) => sql::check_version(version).map_err(|old| bad(old.to_string())),
    }?;
    Ok(mvm_store_core::members_of_backup(&connection))
}

/// Names a file as one that does not change. SQLite makes files beside any other, and the node may
/// not be allowed to.
fn unchanging(path: &Path) -> PathBuf {
    let mut name = b"file:".to_vec();
    for byte in path.as_os_str().as_bytes() {
        match byte {
            b'%' | b'?' | b'#' => name.extend(format!("%{byte:02x}").into_bytes()),
            _ => name.push(*byte),
        }
    }
    name.extend(b"?immutable=1");
    OsString::from_vec(name).into()
}

/// Refuses to restore anywhere but on a node that has nothing.
pub(crate) fn check_target(directory: &Directory, path: &Path) -> Result<(), RestoreError> {
    let standing = directory.standing();
    if standing.phase != Phase::New || directory.had_data() {
        return Err(RestoreError::NotEmpty {
            path: path.to_owned(),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::{deployment_key, push_key};

    use super::*;

    #[test]
    fn a_restore_holds_the_unbegun_deployments_of_an_old_schema() {
        let directory = tempfile::tempdir().unwrap();
        let from = &directory.path().join("backup");
        let old = Connection::open(from).unwrap();
        let dump = include_str!("../../mvm-queue-core/src/tests/upgrades/version_3.sql");
        old.execute_batch(dump).unwrap();
        old.execute_batch("CREATE TABLE _position (id)").unwrap();
        let deploy = "UPDATE jobs SET kind = 'machine', idempotency_key = ?1 || id,
            spec = json_set(spec, '$.payload', json_object('repository', 'r', 'name', 'n')),
            concurrency_key = ?2 WHERE seq IN (SELECT min(seq) FROM jobs GROUP BY state)";
        old.execute(deploy, [push_key(&[]), deployment_key("r", "n")])
            .unwrap();
        let before = fs::read(from).unwrap();
        for replaces in [false, true] {
            let source = Source::backup(from).unwrap();
            let source = source
                .prepare(&Restore { from, replaces }, directory.path())
                .unwrap();
            let copy = Connection::open(source.path()).unwrap();
            let query = "SELECT group_concat(state ORDER BY state), (SELECT count(*) FROM records)
                FROM jobs WHERE paused = ?1";
            let found = copy.query_row(query, [RESTORED], |row| row.try_into());
            assert_eq!(found, Ok(("claimed,pending".to_owned(), !replaces)));
        }
        assert_eq!(fs::read(from).unwrap(), before);
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn only_a_moved_directory_in_its_former_place_is_the_original() {
        let [data, moved, copy] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let [data, moved, copy] = [data.path(), moved.path(), copy.path()];
        let lock = data.join(LOCK_FILE);
        let mark = lock_mark(&File::create(&lock).unwrap(), data).unwrap();
        fs::write(&lock, mark).unwrap();
        fs::copy(&lock, copy.join(LOCK_FILE)).unwrap();
        fs::rename(&lock, moved.join(LOCK_FILE)).unwrap();
        assert!(is_original(moved, data).unwrap());
        assert!(!is_original(copy, data).unwrap());
        assert!(!is_original(moved, copy).unwrap());
    }

    /// The service can write almost nowhere.
    #[test]
    fn nothing_is_written_beside_a_backup() {
        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("100%?#.sqlite");
        Connection::open(&backup)
            .unwrap()
            .execute_batch(
                "PRAGMA journal_mode = WAL;
                 CREATE TABLE _position (id INTEGER);
                 CREATE VIEW schema_version_3 AS SELECT 3;",
            )
            .unwrap();
        validate(&backup).unwrap();
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn what_is_no_backup_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, bytes: &[u8]| {
            let path = directory.path().join(name);
            std::fs::write(&path, bytes).unwrap();
            path
        };
        let database = directory.path().join("database");
        Connection::open(&database)
            .unwrap()
            .execute_batch("CREATE TABLE jobs (id TEXT)")
            .unwrap();
        for path in [
            directory.path().join("missing"),
            file("empty", b""),
            file("garbage", &[b'x'; 8_192]),
            database,
        ] {
            let before: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
            assert!(
                matches!(validate(&path), Err(RestoreError::Backup { .. })),
                "{path:?}"
            );
            let after: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
            assert_eq!(before.len(), after.len(), "{path:?}");
        }
    }
}
