//! What is checked before a new cluster is started from a backup, on node 1.
//!
//! What lives elsewhere: how the other nodes join ([`crate::join`]), and making backups ([`crate::store`]).

use std::{
    ffi::OsString,
    fs::File,
    io,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
};

use mvm_queue::sql;
use rusqlite::{Connection, OpenFlags};

use crate::protocol::{Phase, Standing};

/// Why a backup was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file is no backup, or not whole.
    #[error("could not restore from {path}: {detail}")]
    Backup {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// Only node 1 founds clusters.
    #[error(
        "could not restore on node {node}: a backup is restored on node 1, \
         and the others join it with empty data directories"
    )]
    NotTheFounder {
        /// Which node.
        node: u64,
    },
    /// There is something to lose.
    #[error(
        "could not restore into {path}: there is data in it; stop all nodes and empty their data directories first"
    )]
    NotEmpty {
        /// Which directory.
        path: PathBuf,
    },
    /// The others have not been stopped.
    #[error(
        "could not restore: the other nodes are a cluster; stop all nodes and empty their data directories first"
    )]
    ClusterExists,
    /// Never returned: only the store of the first release read such variables.
    #[error(
        "could not start: the environment variable {variable} is set, with which the store {effect}"
    )]
    Environment {
        /// The variable's name.
        variable: &'static str,
        /// What it would do.
        effect: &'static str,
    },
}

/// The environment variable that the first release needed to restore this file. Setting it does no harm.
#[deprecated(note = "`serve_restored` needs no variable")]
pub fn variable(backup: &Path) -> io::Result<(&'static str, String)> {
    let path = std::path::absolute(backup)?;
    Ok(("HQL_BACKUP_RESTORE", format!("file:{}", path.display())))
}

/// Looks at a backup from end to end. Writes nothing.
pub(crate) fn validate(backup: &Path) -> Result<(), RestoreError> {
    let bad = |detail: String| RestoreError::Backup {
        path: backup.to_owned(),
        detail,
    };
    // The system says better than SQLite why a file cannot be read.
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
    }
}

/// Names a file as one that does not change. SQLite makes files beside any other, and the node may not be allowed to.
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

/// Refuses to restore anywhere but on a node 1 that has nothing.
pub(crate) fn check_target(standing: &Standing, path: &Path) -> Result<(), RestoreError> {
    if standing.node != 1 {
        return Err(RestoreError::NotTheFounder {
            node: standing.node,
        });
    }
    if standing.phase != Phase::New {
        return Err(RestoreError::NotEmpty {
            path: path.to_owned(),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
