//! The tables, and the triggers that keep everything which follows from where jobs stand: how many there are, which
//! lanes have ready ones, which of a concurrency key may go, who must be told of an end.

use super::procedures;
use crate::job::FLOW_KIND;

/// The version of the schema. The first release had 3, and releases up to b3ee9370 had 4.
pub const VERSION: i64 = 6;

/// The version of release e267d37b, which added records.
pub const RECORDS_VERSION: i64 = 5;

/// The oldest version with which a node serves. It suffices unless a change
/// [needs a later one](crate::Change::version).
pub const SERVING_VERSION_MIN: i64 = 4;

/// The tables and indexes.
///
/// `waits_for` decides about the ready queue: a job is in the partial index of its lane, which is the pair of its
/// kind and its label set, while it waits for a worker and for nothing else.
pub(super) const TABLES: &[&str] = &[
    "CREATE TABLE jobs (
        seq INTEGER PRIMARY KEY AUTOINCREMENT,
        id TEXT NOT NULL UNIQUE,
        spec TEXT NOT NULL,
        spec_digest TEXT NOT NULL,
        kind TEXT NOT NULL,
        labels TEXT NOT NULL,
        lane INTEGER,
        priority INTEGER NOT NULL,
        run_after_ms INTEGER,
        attempts_max INTEGER NOT NULL,
        losses_max INTEGER NOT NULL,
        backoff TEXT NOT NULL,
        timeout_ms INTEGER,
        concurrency_key TEXT,
        concurrency_limit INTEGER,
        on_dependency_failure TEXT NOT NULL,
        dependencies_open INTEGER NOT NULL,
        idempotency_key TEXT UNIQUE,
        schedule TEXT,
        submitted_on INTEGER NOT NULL,
        created_at_ms INTEGER NOT NULL,
        updated_at_ms INTEGER NOT NULL,
        finished_at_ms INTEGER,
        state TEXT NOT NULL,
        waits_for TEXT,
        claimed_by TEXT,
        claimed_on INTEGER,
        token INTEGER NOT NULL,
        failures INTEGER NOT NULL,
        losses INTEGER NOT NULL,
        renewals INTEGER NOT NULL,
        cancel_requested INTEGER NOT NULL,
        paused TEXT,
        error TEXT,
        result TEXT
    ) STRICT",
    "CREATE INDEX jobs_by_state ON jobs (state, seq)",
    // The ready queue.
    "CREATE INDEX jobs_ready ON jobs (lane, priority DESC, seq) WHERE waits_for = 'worker'",
    // Of each concurrency key: those that may go as far as all else is concerned, and those that may go.
    "CREATE INDEX jobs_of_key ON jobs (concurrency_key, lane, priority DESC, seq)
        WHERE concurrency_key IS NOT NULL AND waits_for IN ('concurrency', 'worker')",
    "CREATE INDEX jobs_admitted ON jobs (concurrency_key)
        WHERE concurrency_key IS NOT NULL AND waits_for = 'worker'",
    "CREATE INDEX jobs_resting ON jobs (seq) WHERE waits_for = 'backoff'",
    // Those that wait for a time, and perhaps for a message as well.
    "CREATE INDEX jobs_run_after ON jobs (run_after_ms, seq)
        WHERE waits_for IN ('run_after', 'message') AND run_after_ms IS NOT NULL",
    "CREATE INDEX jobs_finished ON jobs (finished_at_ms, seq) WHERE finished_at_ms IS NOT NULL",
    "CREATE TABLE lanes (
        id INTEGER PRIMARY KEY,
        kind TEXT NOT NULL,
        labels TEXT NOT NULL,
        ready INTEGER NOT NULL,
        unfinished INTEGER NOT NULL,
        UNIQUE (kind, labels)
    ) STRICT",
    "CREATE INDEX lanes_ready ON lanes (id) WHERE ready > 0",
    "CREATE TABLE keys (
        key TEXT PRIMARY KEY,
        maximum INTEGER NOT NULL,
        held INTEGER NOT NULL,
        unfinished INTEGER NOT NULL
    ) STRICT, WITHOUT ROWID",
    "CREATE TABLE state_counts (state TEXT PRIMARY KEY, number INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "INSERT INTO state_counts (state, number) VALUES ('pending', 0), ('claimed', 0), ('in_progress', 0),
        ('completed', 0), ('failed', 0), ('cancelled', 0), ('dead', 0)",
    // `waiting` waits for `on_seq`, which has not ended, or whose end has not been told.
    "CREATE TABLE dependencies (
        on_seq INTEGER NOT NULL,
        waiting INTEGER NOT NULL,
        PRIMARY KEY (on_seq, waiting)
    ) STRICT, WITHOUT ROWID",
    "CREATE INDEX dependencies_of ON dependencies (waiting)",
    "CREATE TABLE settling (on_seq INTEGER PRIMARY KEY) STRICT",
    "CREATE TABLE attempts (
        job_seq INTEGER NOT NULL,
        token INTEGER NOT NULL,
        worker TEXT NOT NULL,
        node INTEGER NOT NULL,
        claimed_at_ms INTEGER NOT NULL,
        started_at_ms INTEGER,
        ended_at_ms INTEGER,
        outcome TEXT,
        error TEXT,
        log_next INTEGER NOT NULL,
        log_bytes INTEGER NOT NULL,
        log_dropped_bytes INTEGER NOT NULL,
        PRIMARY KEY (job_seq, token)
    ) STRICT, WITHOUT ROWID",
    "CREATE TABLE logs (
        seq INTEGER PRIMARY KEY,
        job_seq INTEGER NOT NULL,
        token INTEGER NOT NULL,
        number INTEGER NOT NULL,
        stream TEXT NOT NULL,
        at_ms INTEGER NOT NULL,
        bytes BLOB NOT NULL,
        UNIQUE (job_seq, token, number)
    ) STRICT",
    "CREATE TABLE schedules (
        name TEXT PRIMARY KEY,
        revision INTEGER NOT NULL,
        cron TEXT NOT NULL,
        missed TEXT NOT NULL,
        spec TEXT NOT NULL,
        next_ms INTEGER NOT NULL
    ) STRICT, WITHOUT ROWID",
    // What became of each request. `step` counts the calls of a procedure that is called several times.
    "CREATE TABLE requests (
        seq INTEGER PRIMARY KEY,
        id TEXT NOT NULL UNIQUE,
        digest TEXT NOT NULL,
        verdict TEXT NOT NULL,
        job TEXT,
        before TEXT,
        state TEXT,
        waits_for TEXT,
        number INTEGER,
        flag INTEGER,
        detail TEXT,
        step INTEGER,
        picked INTEGER,
        claims TEXT
    ) STRICT",
    // The first release marked its read barriers here.
    "CREATE TABLE barriers (node INTEGER PRIMARY KEY, mark INTEGER NOT NULL) STRICT",
];

/// The tables and indexes of workflows.
pub(super) const FLOW_TABLES: &[&str] = &[
    // One for each job of the kind `flow`.
    "CREATE TABLE executions (
        job_seq INTEGER PRIMARY KEY,
        frames INTEGER NOT NULL,
        bytes INTEGER NOT NULL,
        response INTEGER,
        messages INTEGER NOT NULL,
        message_bytes INTEGER NOT NULL,
        last_message INTEGER NOT NULL
    ) STRICT",
    "CREATE TABLE frames (
        seq INTEGER PRIMARY KEY,
        job_seq INTEGER NOT NULL,
        number INTEGER NOT NULL,
        bytes BLOB NOT NULL,
        UNIQUE (job_seq, number)
    ) STRICT",
    // Removed jobs that have left frames behind.
    "CREATE TABLE leftovers (job_seq INTEGER PRIMARY KEY) STRICT",
    "CREATE TABLE messages (
        seq INTEGER PRIMARY KEY,
        job_seq INTEGER NOT NULL,
        number INTEGER NOT NULL,
        type TEXT NOT NULL,
        data TEXT NOT NULL,
        bytes INTEGER NOT NULL,
        sent_at_ms INTEGER NOT NULL,
        UNIQUE (job_seq, number)
    ) STRICT",
    "CREATE TABLE modules (
        seq INTEGER PRIMARY KEY,
        name TEXT NOT NULL,
        version TEXT NOT NULL,
        hash TEXT NOT NULL,
        bytes INTEGER NOT NULL,
        chunks INTEGER NOT NULL,
        deployed_at_ms INTEGER NOT NULL,
        UNIQUE (name, version)
    ) STRICT",
    "CREATE INDEX modules_of_hash ON modules (hash)",
    "CREATE TABLE chunks (
        seq INTEGER PRIMARY KEY,
        hash TEXT NOT NULL,
        number INTEGER NOT NULL,
        bytes BLOB NOT NULL,
        UNIQUE (hash, number)
    ) STRICT",
    // Hashes that have chunks and no module.
    "CREATE TABLE strays (hash TEXT PRIMARY KEY, at_ms INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE INDEX strays_by_age ON strays (at_ms, hash)",
];

/// The table that version 5 added.
pub(super) const RECORDS_TABLE: &str = "CREATE TABLE records (
    set_name TEXT NOT NULL,
    key TEXT NOT NULL,
    value TEXT NOT NULL,
    PRIMARY KEY (set_name, key)
) STRICT, WITHOUT ROWID";

/// The columns that version 6 added.
pub(super) const ADDED_COLUMNS: [&str; 2] = [
    "ALTER TABLE jobs ADD COLUMN lease_ms INTEGER",
    "ALTER TABLE jobs ADD COLUMN is_deployment INTEGER NOT NULL DEFAULT 0",
];

/// The next time that a job waits for.
pub(super) const NEXT_RUN_AFTER: &str = "(SELECT run_after_ms FROM jobs
    WHERE waits_for IN ('run_after', 'message') AND run_after_ms IS NOT NULL ORDER BY run_after_ms LIMIT 1)";

const ELIGIBLE: &str = "('concurrency', 'worker')";

/// The triggers on tables and the procedures. Replaced as a whole by every upgrade.
pub(super) fn programs() -> Vec<String> {
    let mut programs = triggers();
    programs.extend(procedures::all());
    programs
}

fn triggers() -> Vec<String> {
    let is_held = |row: &str| format!("({row}.state = 'claimed' OR {row}.state = 'in_progress')");
    let (held, was_held) = (is_held("NEW"), is_held("OLD"));
    vec![
        "CREATE TRIGGER messages_added AFTER INSERT ON messages BEGIN
            UPDATE executions SET messages = messages + 1, message_bytes = message_bytes + NEW.bytes,
                last_message = NEW.number WHERE job_seq = NEW.job_seq;
        END"
            .into(),
        "CREATE TRIGGER messages_removed AFTER DELETE ON messages BEGIN
            UPDATE executions SET messages = messages - 1, message_bytes = message_bytes - OLD.bytes
                WHERE job_seq = OLD.job_seq;
        END"
            .into(),
        format!(
            "CREATE TRIGGER jobs_added AFTER INSERT ON jobs BEGIN
                UPDATE state_counts SET number = number + 1 WHERE state = NEW.state;
                UPDATE lanes SET unfinished = unfinished + (NEW.finished_at_ms IS NULL),
                    ready = ready + (NEW.waits_for IS 'worker') WHERE id = NEW.lane;
                INSERT INTO executions (job_seq, frames, bytes, messages, message_bytes, last_message)
                    SELECT NEW.seq, 0, 0, 0, 0, 0 WHERE NEW.kind = '{FLOW_KIND}';
            END"
        ),
        "CREATE TRIGGER jobs_removed AFTER DELETE ON jobs BEGIN
            UPDATE state_counts SET number = number - 1 WHERE state = OLD.state;
        END"
            .into(),
        "CREATE TRIGGER jobs_moved AFTER UPDATE OF state, waits_for ON jobs BEGIN
            UPDATE state_counts SET number = number - 1 WHERE state = OLD.state AND NEW.state <> OLD.state;
            UPDATE state_counts SET number = number + 1 WHERE state = NEW.state AND NEW.state <> OLD.state;
            UPDATE lanes SET
                ready = ready + (NEW.waits_for IS 'worker') - (OLD.waits_for IS 'worker'),
                unfinished = unfinished + (NEW.finished_at_ms IS NULL) - (OLD.finished_at_ms IS NULL)
                WHERE id = NEW.lane AND ((NEW.waits_for IS 'worker') <> (OLD.waits_for IS 'worker')
                    OR (NEW.finished_at_ms IS NULL) <> (OLD.finished_at_ms IS NULL));
            DELETE FROM lanes WHERE id = NEW.lane AND unfinished = 0 AND NEW.finished_at_ms IS NOT NULL;
            INSERT INTO settling (on_seq) SELECT NEW.seq
                WHERE NEW.finished_at_ms IS NOT NULL AND OLD.finished_at_ms IS NULL
                    AND EXISTS (SELECT 1 FROM dependencies WHERE on_seq = NEW.seq);
        END"
            .into(),
        "CREATE TRIGGER jobs_key_added AFTER INSERT ON jobs
         WHEN NEW.concurrency_key IS NOT NULL AND NEW.state = 'pending'
         BEGIN
            INSERT INTO keys (key, maximum, held, unfinished)
                VALUES (NEW.concurrency_key, NEW.concurrency_limit, 0, 1)
                ON CONFLICT (key) DO UPDATE SET maximum = excluded.maximum, unfinished = unfinished + 1;
            INSERT INTO admit VALUES (NEW.concurrency_key);
         END"
            .into(),
        // Not run by what itself does, since admission changes neither who is held nor who is eligible.
        format!(
            "CREATE TRIGGER jobs_key_moved AFTER UPDATE OF state, waits_for ON jobs
             WHEN NEW.concurrency_key IS NOT NULL
              AND ({held} <> {was_held}
                OR (NEW.finished_at_ms IS NULL) <> (OLD.finished_at_ms IS NULL)
                OR coalesce(NEW.waits_for IN {ELIGIBLE}, 0) <> coalesce(OLD.waits_for IN {ELIGIBLE}, 0))
             BEGIN
                INSERT INTO keys (key, maximum, held, unfinished)
                    SELECT NEW.concurrency_key, NEW.concurrency_limit, 0, 0
                    WHERE OLD.finished_at_ms IS NOT NULL
                    ON CONFLICT (key) DO NOTHING;
                UPDATE keys SET
                    held = held + {held} - {was_held},
                    unfinished = unfinished + (NEW.finished_at_ms IS NULL) - (OLD.finished_at_ms IS NULL)
                    WHERE key = NEW.concurrency_key;
                DELETE FROM keys WHERE key = NEW.concurrency_key AND unfinished = 0;
                INSERT INTO admit VALUES (NEW.concurrency_key);
             END"
        ),
        "CREATE VIEW admit (key) AS SELECT NULL".into(),
        admit(),
    ]
}

/// Lets the first jobs of a key into the ready queue, in each lane as many as the key has room for. A procedure of its own: the
/// triggers that call it run for each change of a job, and what they take grows with their text.
fn admit() -> String {
    let admitted = format!(
        "SELECT job.seq FROM lanes AS lane CROSS JOIN jobs AS job WHERE job.seq IN (
            SELECT first.seq FROM jobs AS first
            WHERE first.concurrency_key = NEW.key AND first.lane = lane.id AND first.waits_for IN {ELIGIBLE}
            ORDER BY first.priority DESC, first.seq
            LIMIT coalesce((SELECT max(0, maximum - held) FROM keys WHERE key = NEW.key), 0))"
    );
    format!(
        "CREATE TRIGGER admit_do INSTEAD OF INSERT ON admit BEGIN
            UPDATE jobs SET waits_for = 'concurrency'
                WHERE concurrency_key = NEW.key AND waits_for = 'worker' AND seq NOT IN ({admitted});
            UPDATE jobs SET waits_for = 'worker' WHERE seq IN ({admitted}) AND waits_for = 'concurrency';
         END"
    )
}
