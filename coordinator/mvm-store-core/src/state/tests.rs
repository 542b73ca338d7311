//! The database of one node, without a log.

use std::pin::pin;

use futures_util::FutureExt as _;
use mvm_queue_core::sql::Statement;

use super::State;
use crate::{
    raft_types::{Entry, Payload},
    types::{Answer, log_id},
    write::Work,
};

fn statement(sql: &'static str) -> Statement {
    Statement {
        sql: sql.into(),
        parameters: Vec::new(),
    }
}

fn entry(index: u64, sql: &'static str) -> Entry {
    let work = Work::Write {
        question: 0,
        statements: vec![statement(sql)],
    };
    Entry {
        log_id: log_id(1, 1, index),
        payload: Payload::Normal(work.encode()),
    }
}

/// What it had applied since the last commit is gone, and was acknowledged.
#[tokio::test]
async fn a_database_that_could_not_commit_answers_and_applies_nothing() {
    const CREATE: &str = "CREATE TABLE t (n INTEGER PRIMARY KEY,
         other INTEGER REFERENCES t (n) DEFERRABLE INITIALLY DEFERRED)";
    let folder = tempfile::tempdir().unwrap();
    let (state, _position) = State::open(folder.path(), folder.path()).unwrap();
    state.apply(vec![entry(1, CREATE)]).await.unwrap();
    state.settle().await.unwrap();
    // SQLite looks for the other row when it commits, and fails as on a full disk.
    let orphan = entry(2, "INSERT INTO t VALUES (1, 7)");
    state.apply(vec![orphan]).await.unwrap();
    let count = statement("SELECT CAST(count(*) AS TEXT) FROM t");
    assert_eq!(state.glance(&count).await.unwrap(), ["1"]);

    let mut writer = state.writer().await;
    let mut waiting = pin!(state.glance(&count));
    assert_eq!(waiting.as_mut().now_or_never(), None);
    state.commit(&mut writer).unwrap_err();
    drop(writer);
    waiting.await.unwrap_err();
    let next = entry(3, "INSERT INTO t VALUES (1, NULL)");
    state.apply(vec![next]).await.unwrap_err();
}

/// A connection that wants to write waits for five seconds, and is then refused.
#[tokio::test]
async fn a_new_reader_does_not_wait_for_the_writer() {
    let folder = tempfile::tempdir().unwrap();
    let (state, _position) = State::open(folder.path(), folder.path()).unwrap();
    let create = entry(1, "CREATE TABLE t (n INTEGER PRIMARY KEY)");
    state.apply(vec![create]).await.unwrap();
    assert!(
        !state.writer().await.is_settled(),
        "nothing is being written"
    );
    state.readers.pin().unwrap();
}

/// Each is as large as the database.
#[tokio::test]
async fn copies_of_a_process_that_was_killed_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    let (state, _position) = State::open(folder.path(), folder.path()).unwrap();
    // It is not dropped, as in a process that is killed.
    let copy = state.copy(None).await.unwrap();
    copy.make(u64::MAX).unwrap();
    copy.read(0, &mut vec![0]).unwrap();
    drop(state);
    State::open(folder.path(), folder.path()).unwrap();
    copy.read(0, &mut vec![0]).unwrap_err();
}

#[tokio::test]
async fn a_refused_entry_leaves_nothing_and_takes_nothing_from_others() {
    let folder = tempfile::tempdir().unwrap();
    let (state, _position) = State::open(folder.path(), folder.path()).unwrap();
    let create = entry(1, "CREATE TABLE t (n INTEGER PRIMARY KEY)");
    state.apply(vec![create]).await.unwrap();
    state.settle().await.unwrap();
    let open = entry(2, "INSERT INTO t VALUES (1)");
    state.apply(vec![open]).await.unwrap();
    let entries = vec![
        entry(3, "INSERT INTO t VALUES (2)"),
        entry(4, "INSERT OR FAIL INTO t VALUES (3), (1)"),
        entry(5, "INSERT INTO t VALUES (4)"),
        entry(6, "INSERT OR ROLLBACK INTO t VALUES (5), (4)"),
    ];
    let answers = state.apply(entries).await.unwrap();
    let refused = answers.iter().map(|it| matches!(it, Answer::Refused(_)));
    assert_eq!(refused.collect::<Vec<_>>(), [false, true, false, true]);
    let all = statement("SELECT CAST(n AS TEXT) FROM t ORDER BY n");
    assert_eq!(state.read(&all).await.unwrap(), ["1", "2", "4"]);
    assert_eq!(state.position().await.applied.unwrap().index, 6);
}

/// Some databases of the first release were made without `auto_vacuum`.
#[tokio::test]
async fn a_database_that_could_not_shrink_does_after_it_was_opened() {
    let folder = tempfile::tempdir().unwrap();
    let path = super::first_path(folder.path());
    let fill = "PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT zeroblob(8000000) AS bytes";
    rusqlite::Connection::open(&path)
        .unwrap()
        .execute_batch(fill)
        .unwrap();
    let (state, _position) = State::open(folder.path(), folder.path()).unwrap();
    state.apply(vec![entry(1, "DELETE FROM t")]).await.unwrap();
    while state.reclaim(false).await {}
    assert!(path.metadata().unwrap().len() < 100_000);
}
