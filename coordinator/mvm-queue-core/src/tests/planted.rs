//! Planted bugs in the SQL: the comparison with the model finds each of them.

use rusqlite::Connection;

use super::{
    database::Database,
    model::{compare, draws},
};
use crate::sql;

/// Replaces a text in the schema that is in it, and has the comparison find it. `seed` is tried first: it found the bug before.
#[track_caller]
fn check(seed: u64, text: &str, planted: &str) {
    let mut statements = sql::upgrade(0);
    let mut count = 0;
    for statement in &mut statements {
        count += statement.sql.matches(text).count();
        statement.sql = statement.sql.replace(text, planted).into();
    }
    assert!(count > 0, "{text:?} is not in the schema");
    let found = std::iter::once(seed).chain(0..60).find_map(|seed| {
        let mut database = Database(Connection::open_in_memory().unwrap());
        database.transact(&statements).unwrap();
        compare(&draws(seed, 120), &mut database).err()
    });
    assert!(
        found.is_some(),
        "{planted:?} in place of {text:?} went unnoticed"
    );
}

#[test]
fn what_a_guard_reads_matters() {
    check(0, "job.token <> NEW.token", "job.token < NEW.token");
    check(
        1,
        "job.state NOT IN ('claimed', 'in_progress')",
        "job.state = 'pending'",
    );
    check(11, "job.renewals <> NEW.renewals", "0");
    check(0, "job.waits_for IS NOT 'backoff'", "0");
    check(0, "AND revision = NEW.revision", "");
}

#[test]
fn order_matters() {
    check(1, "job.submitted_on <> NEW.node", "0");
    check(
        4,
        "ORDER BY first.priority DESC, first.seq LIMIT 1",
        "ORDER BY first.seq LIMIT 1",
    );
    check(
        16,
        "ORDER BY run_after_ms, seq LIMIT 1",
        "ORDER BY seq LIMIT 1",
    );
}

#[test]
fn counting_matters() {
    check(0, "job.losses + 1", "job.losses");
    check(1, "maximum - held", "maximum");
    check(
        0,
        "lane.kind IN (SELECT value FROM json_each(NEW.kinds))",
        "1",
    );
}

#[test]
fn what_a_journal_and_an_inbox_look_at_matters() {
    check(0, "WHEN job.kind <> 'flow' THEN 'not_a_workflow'", "");
    check(
        3,
        "response = coalesce(response, NEW.response)",
        "response = NEW.response",
    );
    check(55, "last_message + 1, NEW.type", "messages + 1, NEW.type");
    check(5, "number > NEW.seen", "number >= NEW.seen");
    check(43, "token = 0 AND run_after_ms", "run_after_ms");
}

#[test]
fn what_keeps_a_job_from_running_matters() {
    check(
        9,
        "waits_for IN ('run_after', 'message') AND run_after_ms <=",
        "waits_for IN ('run_after') AND run_after_ms <=",
    );
    check(4, "WHEN paused IS NOT NULL THEN 'paused'", "");
}

#[test]
fn what_a_module_needs_matters() {
    check(
        41,
        "(stored.chunks, stored.bytes) <> (NEW.chunks, NEW.bytes)",
        "stored.chunks <> NEW.chunks",
    );
    check(
        6,
        "NOT EXISTS (SELECT 1 FROM modules WHERE hash = NEW.hash)",
        "1",
    );
}
