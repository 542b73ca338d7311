//! Settings of SQLite that must be made for the whole process, before it opens a database: no connection has them, so they
//! take calls of SQLite's own interface.
//!
//! `PRAGMA temp_store = MEMORY` in each transaction would not do. It fails on a connection whose
//! temporary database is open, as after an upgrade, so one replica would refuse what the others
//! apply.
#![allow(unsafe_code)]

use std::{ffi::c_int, ptr, sync::Once};

use rusqlite::ffi;

use crate::memory::METHODS;

/// What it takes to undo a statement stays in memory, however much it is.
///
/// SQLite's default is 64 KiB, which is 15 pages, and a single command changes about so many: one more, and SQLite makes,
/// writes and removes a file, which takes longer than all else it does. Any other bound is what it asks memory for each time.
const UNDO_IN_MEMORY: c_int = -1;

/// Keeps in memory what undoing takes, gives SQLite quick memory, and counts none of it, for which all threads would wait for one
/// another.
///
/// Has an effect only before the first database of the process is opened; later it changes nothing.
pub fn tune() {
    static DONE: Once = Once::new();
    DONE.call_once(|| {
        let methods = METHODS;
        // SAFETY: The option takes a pointer to methods, which SQLite copies; for when it may be called see below.
        let code = unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods) };
        if code != ffi::SQLITE_OK {
            tracing::warn!(code, "SQLite keeps its own memory; commands will be slower");
        }
        // Otherwise each temporary table begins by taking memory for 20 pages. A refusal has the same cause as the one above.
        // SAFETY: The option takes a pointer, which may be null, and two `int`s; for when it may be called see below.
        unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_PAGECACHE, ptr::null_mut::<u8>(), 0, 0) };
        for (option, value) in [
            (ffi::SQLITE_CONFIG_STMTJRNL_SPILL, UNDO_IN_MEMORY),
            (ffi::SQLITE_CONFIG_MEMSTATUS, 0),
        ] {
            // SAFETY: Both options take one `int`, and SQLite refuses the call once it is initialized. It must not run
            // beside another call of SQLite: this one runs once, before anything here opens a database.
            let code = unsafe { ffi::sqlite3_config(option, value) };
            if code != ffi::SQLITE_OK {
                tracing::warn!(
                    code,
                    "SQLite is in use already and keeps its settings; commands will be slower"
                );
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rusqlite::Connection;

    use super::tune;

    /// The temporary files that SQLite has open in this process.
    fn temporary_files() -> usize {
        let files = std::fs::read_dir("/proc/self/fd").unwrap();
        files
            .filter_map(|file| std::fs::read_link(file.ok()?.path()).ok())
            .filter(|target| target.to_string_lossy().contains("etilqs"))
            .count()
    }

    /// Set in a process of its own, where no other test has opened a database before.
    const ALONE: &str = "MVM_CI_TEST_ALONE";

    #[test]
    fn undoing_a_statement_of_many_pages_takes_no_file() {
        if std::env::var_os(ALONE).is_none() {
            let alone = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", "--nocapture"])
                .arg("tune::tests::undoing_a_statement_of_many_pages_takes_no_file")
                .env(ALONE, "1")
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&alone.stdout);
            assert!(
                alone.status.success() && said.contains("1 passed"),
                "{said}"
            );
            return;
        }
        tune();
        let folder = tempfile::tempdir().unwrap();
        let database = Connection::open(folder.path().join("queue.db")).unwrap();
        database
            .execute_batch(
                "PRAGMA journal_mode = WAL;
                 CREATE TABLE pages (id INTEGER PRIMARY KEY, number INTEGER UNIQUE, bytes BLOB);
                 WITH RECURSIVE counted(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM counted WHERE i < 100)
                    INSERT INTO pages SELECT i, i, zeroblob(4000) FROM counted;
                 BEGIN;
                 UPDATE pages SET number = -number, bytes = zeroblob(4001);",
            )
            .unwrap();
        assert_eq!(temporary_files(), 0);
    }
}
