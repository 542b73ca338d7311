//! The databases of simulated nodes, which are real files: the one that all begin with, and what faults do to them.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use mvm_queue_core::sql::{self, Statement};
use rusqlite::Connection;

use crate::{
    Incarnation,
    database::Position,
    state,
    types::{LogId, Membership, StoredMembership, log_id, seats},
};

/// Gives the statements that drop what never runs here: clients only submit and cancel, without concurrency keys. Each connection
/// parses all procedures of a database, which would take a third of a run.
const DROP_UNUSED: &str = "
    SELECT group_concat(format('DROP %s %s', type, name), ';') FROM sqlite_schema
    WHERE name GLOB 'jobs_key_*' AND type = 'trigger'
       OR name = 'admit'
       OR name GLOB 'call_*' AND type = 'view' AND name NOT GLOB 'call_submit*' AND name NOT GLOB 'call_cancel*'";

/// `applied` shows what is applied twice, which the queue itself does not mind. No write touches the other two: clients read
/// `archive`, and only a look at the whole database meets `unread`.
const TABLES: &str = "
    CREATE TABLE applied (number INTEGER NOT NULL) STRICT; INSERT INTO applied VALUES (0);
    CREATE TABLE archive (text TEXT); INSERT INTO archive VALUES ('old');
    CREATE TABLE unread (text TEXT); INSERT INTO unread VALUES ('older')";
pub(super) const COUNT_ENTRY: &str = "UPDATE applied SET number = number + 1";
pub(super) const READ_ARCHIVE: &str = "SELECT text FROM archive";

/// Less is written with small pages, and a full disk is met sooner.
const PAGE_BYTES: usize = 1024;

pub(super) fn statement(sql: &'static str) -> Statement {
    Statement {
        sql: sql.into(),
        parameters: Vec::new(),
    }
}

/// The entry that stands for all that the first database has.
pub(super) fn first_entry() -> LogId {
    log_id(1, 1, 1)
}

/// Makes the database with the queue's tables that a cluster of so many nodes begins with.
pub(super) fn make_template(folder: &Path, size: u64) {
    let connection = Connection::open(template(folder, size)).unwrap();
    let set_up = format!("PRAGMA page_size = {PAGE_BYTES}; PRAGMA auto_vacuum = INCREMENTAL");
    connection.execute_batch(&set_up).unwrap();
    for statement in sql::upgrade(0) {
        connection.execute_batch(&statement.sql).unwrap();
    }
    let unused = connection.query_row(DROP_UNUSED, (), |row| row.get::<_, String>(0));
    connection.execute_batch(&unused.unwrap()).unwrap();
    connection.execute_batch(TABLES).unwrap();
    let members: BTreeMap<u64, Incarnation> =
        (1..=size).map(|node| (node, Incarnation(node))).collect();
    let seats = seats(members, &std::sync::Arc::default());
    let position = Position {
        applied: Some(first_entry()),
        membership: StoredMembership::new(Some(first_entry()), Membership::from(seats)),
        log_from: 1,
    };
    Position::read(&connection).unwrap();
    position.write(&connection).unwrap();
    connection.execute_batch("VACUUM").unwrap();
}

pub(super) fn template(folder: &Path, size: u64) -> PathBuf {
    folder.join(format!("template-{size}.db"))
}

/// The database files of a store at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Files(BTreeMap<String, Vec<u8>>);

impl Files {
    pub(super) fn of(store: &Path) -> Self {
        let files = fs::read_dir(store).into_iter().flatten().flatten();
        let named = files.map(|file| (file.file_name().into_string().unwrap(), file.path()));
        let kept = named.filter(|(name, _)| name.starts_with("state-") && !name.ends_with("-shm"));
        Self(
            kept.map(|(name, path)| (name, fs::read(path).unwrap()))
                .collect(),
        )
    }

    /// Makes them the only files of a store.
    pub(super) fn write(&self, store: &Path) {
        let _ = fs::remove_dir_all(store);
        fs::create_dir_all(store).unwrap();
        for (name, bytes) in &self.0 {
            fs::write(store.join(name), bytes).unwrap();
        }
    }
}

/// The number of the database that a store uses.
pub(super) fn number(store: &Path) -> Option<u64> {
    state::newest(store).map(|(number, _)| number)
}

/// Whether the database of a stopped node has entries that came by its log.
pub(super) fn has_applied_from_log(store: &Path) -> bool {
    state::newest(store).is_some_and(|(_, path)| {
        let position = Position::look(&Connection::open(path).unwrap()).unwrap();
        position
            .applied
            .is_some_and(|applied| applied.index > position.log_from)
    })
}

/// Zeroes the page of a table in the database of a stopped node.
pub(super) fn zero_page(store: &Path, table: &str) {
    // New files, which no connection of the stopped node has open.
    Files::of(store).write(store);
    let (_, path) = state::newest(store).unwrap();
    let root = "SELECT rootpage FROM sqlite_schema WHERE name = ?1";
    let connection = Connection::open(&path).unwrap();
    let page: u32 = connection
        .query_row(root, [table], |row| row.get(0))
        .unwrap();
    // That moves the write-ahead log into the file.
    drop(connection);
    let file = fs::File::options().write(true).open(path).unwrap();
    let offset = u64::from(page - 1) * PAGE_BYTES as u64;
    file.write_all_at(&[0; PAGE_BYTES], offset).unwrap();
}
