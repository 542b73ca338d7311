//! From an empty database, and from what earlier versions left.

use rusqlite::Connection;

use super::{both, database::Database, model::consistent, pushes};
use crate::{
    command::{Change, Command, Report},
    effect::Effect,
    id::{FencingToken, JobId, RequestId, UnixMillis},
    sql,
};

/// A database that version 3 made: a held job and one that waits for it, two under one key, one for later, a workflow with a frame and
/// a message, and a cancelled one.
const VERSION_3: &str = include_str!("upgrades/version_3.sql");

/// What a database is made of, but for the marks of its versions.
fn objects(database: &Database) -> Vec<String> {
    let sql = "SELECT type || ' ' || name AS row FROM sqlite_master
        WHERE name NOT GLOB 'schema_version_*' ORDER BY type, name";
    database.rows(&sql::Statement::new(sql, vec![]))
}

fn version(database: &Database) -> String {
    database
        .rows(&sql::Statement::new(sql::VERSION_QUERY, vec![]))
        .pop()
        .unwrap()
}

fn apply(database: &mut Database, request: &str, change: Change) -> crate::Outcome {
    let command = Command {
        request: RequestId(request.into()),
        at: UnixMillis(100),
        change,
    };
    database.apply(&[command]).pop().unwrap()
}

#[test]
fn an_upgrade_is_done_once() {
    let mut database = Database(Connection::open_in_memory().unwrap());
    assert_eq!(version(&database), "0");
    database.transact(&sql::upgrade(0)).unwrap();
    assert_eq!(version(&database), sql::VERSION.to_string());
    assert!(sql::upgrade(sql::VERSION).is_empty());
    // A second leader that proposes it as well changes nothing.
    assert!(database.transact(&sql::upgrade(0)).is_err());
    assert_eq!(version(&database), sql::VERSION.to_string());
}

#[test]
fn versions_before_the_first_release_are_refused() {
    for version in 0..=sql::VERSION + 1 {
        let is_refused = sql::check_version(version).is_err();
        assert_eq!(is_refused, [1, 2].contains(&version), "{version}");
        assert!(!is_refused || sql::upgrade(version).is_empty());
    }
}

#[test]
fn look_ups_need_no_upgrade_and_the_upgrade_finds_the_deployments() {
    let mut database = Database(Connection::open_in_memory().unwrap());
    database.0.execute_batch(VERSION_3).unwrap();
    database
        .0
        .execute_batch("CREATE TABLE records (set_name, key, value)")
        .unwrap();
    for (job, sort) in [("event", 0), ("test", 1), ("deploy", 2)] {
        let spec = pushes::spec(sort, job);
        database
            .transact(&sql::statements_at(
                &pushes::command(job, both::submit(job, spec)),
                5,
            ))
            .unwrap();
    }
    let read = |database: &Database, version| {
        let queries = pushes::queries().into_iter().chain([crate::Query::Keeper]);
        Vec::from_iter(queries.map(|query| database.rows(&sql::select_at(&query, version))))
    };
    let before = read(&database, 5);
    let mark = sql::mark_deployments(&database.rows(&sql::job_names()));
    database.transact(&sql::upgrade(5)).unwrap();
    database.transact(&[mark]).unwrap();
    assert_eq!(read(&database, 6), before);
    let marked = sql::Statement::new("SELECT id AS row FROM jobs WHERE is_deployment", vec![]);
    assert_eq!(database.rows(&marked), ["deploy"]);
}

#[test]
fn jobs_of_version_3_go_on() {
    let mut database = Database(Connection::open_in_memory().unwrap());
    database.0.execute_batch(VERSION_3).unwrap();
    assert_eq!(version(&database), "3");
    database.transact(&sql::upgrade(3)).unwrap();
    assert_eq!(version(&database), sql::VERSION.to_string());
    assert!(database.transact(&sql::upgrade(3)).is_err());
    assert_eq!(objects(&database), objects(&Database::new()));
    consistent(&database);

    let finish = |job: &str| Change::Finish {
        job: JobId(job.into()),
        token: FencingToken(1),
        report: Report::Succeeded {
            result: serde_json::Value::Null,
        },
    };
    let claim = |slots| Change::Claim {
        node: 1,
        worker: "w".into(),
        slots,
        labels: [].into(),
        kinds: [].into(),
        start: false,
        lease_ms: None,
        confined_to: Vec::new(),
    };
    // A claim that found nothing says so again, and one that found a job has it.
    let claimed = |outcome| match outcome {
        Ok(Effect::Claimed { claims }) => claims
            .into_iter()
            .map(|claim| claim.job.0)
            .collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    let nothing = Change::Claim {
        node: 1,
        worker: "w".into(),
        slots: 1,
        labels: [].into(),
        kinds: ["nothing".to_owned()].into(),
        start: false,
        lease_ms: None,
        confined_to: Vec::new(),
    };
    assert_eq!(claimed(apply(&mut database, "r15", nothing)), [""; 0]);

    assert!(apply(&mut database, "n1", finish("held")).is_ok());
    let start = Change::Start {
        job: JobId("keyed".into()),
        token: FencingToken(1),
    };
    assert!(apply(&mut database, "n2", start).is_ok());
    assert!(apply(&mut database, "n6", finish("keyed")).is_ok());
    assert!(apply(&mut database, "n3", Change::Settle { steps: 9 }).is_ok());
    let due = Change::Due {
        now_ms: UnixMillis(50),
        steps: 9,
    };
    assert!(apply(&mut database, "n4", due).is_ok());
    let next = claimed(apply(&mut database, "n5", claim(9)));
    assert_eq!(next, ["behind", "waits", "later"]);
    consistent(&database);
}
