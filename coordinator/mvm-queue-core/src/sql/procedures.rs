//! The procedures: one view with an `INSTEAD OF` trigger for each command. [`crate::sql`] tells how they work.
//!
//! `SELECT RAISE(IGNORE) WHERE ...` leaves a procedure and keeps what it has written.
//!
//! Each procedure begins with the `INSERT` into `requests`. After any read of that table, SQLite would pass the row through a
//! temporary table, which takes longer than the rest of a short procedure.
//!
//! Every node runs every command, so microseconds count:
//!
//! - SQLite makes a temporary table for an `INSERT ... SELECT` into a table with triggers, for `IN`
//!   with more than two constants, and for sorting. So `finished_at_ms` says whether a job has
//!   ended, and JSON is opened only where a plain comparison does not decide.
//! - Each subquery opens its tables again. So one join decides a command, and `changes()` and
//!   `last_insert_rowid()` replace look-ups of the request.
//! - A finish with a claim has its own procedure, so that eight of them can share a statement.
//!
//! Triggers have no `WITH`, and their query plans do not show sorting. The plan tests name the
//! searches instead.

mod claim;
mod flow;
mod log;
mod removal;

pub(super) use self::claim::is_within;
use super::schema::NEXT_RUN_AFTER;
use crate::{
    job::FLOW_KIND,
    limits::{LANES_MAX, RECORD_SET_BYTES_MAX, REQUESTS_KEPT, SCHEDULES_MAX},
    push::{DEPLOYMENT_LOSSES_MIN, OUTCOME_UNKNOWN},
};

/// A procedure.
pub(super) struct Procedure {
    /// The name of its view.
    pub(super) name: &'static str,
    /// What it is called with, after `request`, `digest` and `at`. One that has a `step` is called for several, in turn.
    arguments: &'static [&'static str],
    body: String,
}

/// What every procedure is called with.
const COMMON: [&str; 3] = ["request", "digest", "at"];

impl Procedure {
    /// All that it is called with.
    pub(super) fn columns(&self) -> Vec<&'static str> {
        [&COMMON[..], self.arguments].concat()
    }

    /// Returns a procedure that calls this one, with nulls for the last `omitted` arguments.
    fn alias(&self, name: &'static str, omitted: usize) -> Self {
        let arguments = &self.arguments[..self.arguments.len() - omitted];
        let values = [&COMMON[..], arguments].concat().join(", NEW.") + &", NULL".repeat(omitted);
        Self {
            name,
            arguments,
            body: format!("INSERT INTO {} VALUES (NEW.{values});", self.name),
        }
    }

    fn create(&self) -> [String; 2] {
        let Self { name, body, .. } = self;
        let columns = self.columns();
        let names = columns.join(", ");
        let nulls = vec!["NULL"; columns.len()].join(", ");
        [
            format!("CREATE VIEW {name} ({names}) AS SELECT {nulls}"),
            format!("CREATE TRIGGER {name}_do INSTEAD OF INSERT ON {name} BEGIN {body} END"),
        ]
    }
}

/// The statements that create all procedures.
pub(super) fn all() -> Vec<String> {
    list().iter().flat_map(Procedure::create).collect()
}

/// Every procedure.
pub(super) fn list() -> Vec<Procedure> {
    vec![
        submit(),
        submit_deployment(),
        claim::claim(),
        claim::claim().alias("call_claim_4", 2),
        start(),
        renew(),
        log::log(),
        log::log_chunks(),
        finish(),
        claim::finish_and_claim(),
        claim::finish_and_claim().alias("call_finish_and_claim", 2),
        cancel(),
        retry(),
        ready(),
        due(),
        settle(),
        removal::prune(),
        removal::delete(),
        set_record(),
        set_schedule(),
        skip_tick(),
        remove_schedule(),
        flow::append(),
        flow::send(),
        flow::park(),
        flow::pause(),
        flow::resume(),
        flow::put_chunk(),
        flow::deploy(),
    ]
}

/// Verdicts after which a change goes on to the next one of [`crate::Change::All`].
const EFFECTIVE: &str = " submitted existing claimed started renewed logged log_repeated ended cancelled retried ready \
    due settled schedule_set tick_skipped schedule_removed pruned paused resumed appended sent parked chunk_put deployed \
    deployed_before deleted record_set ";

/// Whether a request was applied and not refused.
pub(super) fn took_effect(request: &str) -> String {
    // With `IN`, SQLite would fill a temporary table with the verdicts each time.
    format!(
        "(SELECT instr('{EFFECTIVE}', ' ' || verdict || ' ') FROM requests WHERE id = {request})"
    )
}

/// Leaves if the last statement changed no row.
const IF_CHANGED: &str = "SELECT RAISE(IGNORE) WHERE changes() = 0;";

/// Finds the request that was just recorded, until the procedure itself inserts into another table with row ids.
const RECORDED: &str = "seq = last_insert_rowid()";

/// Forgets the request that is too old once a new one is recorded. Requests are numbered without gaps.
fn forget(is_new: &str) -> String {
    format!("DELETE FROM requests WHERE {is_new} AND seq = last_insert_rowid() - {REQUESTS_KEPT};")
}

/// Ends the `INSERT` that records a request, and leaves if the request was applied before.
fn once() -> String {
    format!(
        "ON CONFLICT (id) DO NOTHING; {IF_CHANGED} {}",
        forget("true")
    )
}

/// Leaves if the decision was a refusal.
fn unless(verdict: &str) -> String {
    format!("SELECT RAISE(IGNORE) FROM requests WHERE {RECORDED} AND verdict <> '{verdict}';")
}

/// Records a step of a request and the job that it picks. Leaves unless this is the request's next step and `goes_on` holds for
/// the step before.
fn step(verdict: &str, picked: &str, goes_on: &str) -> String {
    format!(
        "INSERT INTO requests (id, digest, verdict, step, number, claims, picked)
            VALUES (NEW.request, NEW.digest, '{verdict}', 1, 0, '[]', {picked})
            ON CONFLICT (id) DO UPDATE SET step = step + 1, picked = excluded.picked
                WHERE digest = NEW.digest AND verdict = '{verdict}' AND step = NEW.step AND {goes_on};
         {IF_CHANGED} {}",
        forget("NEW.step = 0")
    )
}

const PICKED: &str = "(SELECT picked FROM requests WHERE id = NEW.request)";
const JOB: &str = "(SELECT seq FROM jobs WHERE id = NEW.job)";

/// Where a job goes that nothing but its key may keep back.
const ELIGIBLE: &str = "iif(concurrency_key IS NULL, 'worker', 'concurrency')";

/// Decides about a job whose worker shows a token: the verdicts that all such commands share, then `cases`. `values` goes into
/// more `columns`.
fn decide_held(cases: &str, columns: &[(&str, &str)]) -> String {
    let cases = format!(
        "WHEN job.token <> NEW.token THEN 'token_stale'
         WHEN job.state NOT IN ('claimed', 'in_progress') THEN 'lease_ended'
         {cases}"
    );
    decide_with(&cases, columns)
}

/// Decides about a job that is named without a token.
fn decide(cases: &str) -> String {
    decide_with(cases, &[])
}

/// `cases` and `columns` see the `job` and, if it is a workflow, its `execution`. SQLite leaves out a join that nothing uses.
fn decide_with(cases: &str, columns: &[(&str, &str)]) -> String {
    let (names, values): (String, String) = columns
        .iter()
        .map(|(name, value)| (format!(", {name}"), format!(", {value}")))
        .unzip();
    format!(
        "INSERT INTO requests (id, digest, job, before, verdict{names})
            SELECT NEW.request, NEW.digest, NEW.job, job.state,
                CASE WHEN job.seq IS NULL THEN 'unknown_job' {cases} END{values}
            FROM (SELECT NULL) LEFT JOIN jobs AS job ON job.id = NEW.job
                LEFT JOIN executions AS execution ON execution.job_seq = job.seq
            WHERE true {}",
        once()
    )
}

/// Notes whether an end is to be told.
const NOTE_DEPENDENTS: &str = "UPDATE requests SET flag =
    EXISTS (SELECT 1 FROM settling WHERE on_seq = (SELECT seq FROM jobs WHERE id = NEW.job)) WHERE id = NEW.request;";

/// Whether the tick of the arguments is not the one that its schedule waits for.
const TICK_TAKEN: &str = "NOT EXISTS (SELECT 1 FROM schedules
    WHERE name = NEW.schedule AND revision = NEW.revision AND next_ms = NEW.tick_ms)";

const MOVE_TICK: &str = "UPDATE schedules SET next_ms = NEW.next_ms
    WHERE NEW.schedule IS NOT NULL AND name = NEW.schedule;";

fn submit() -> Procedure {
    Procedure {
        name: "call_submit",
        arguments: &[
            "job",
            "submitted_on",
            "spec",
            "spec_digest",
            "kind",
            "labels",
            "priority",
            "run_after_ms",
            "attempts_max",
            "losses_max",
            "backoff",
            "timeout_ms",
            "concurrency_key",
            "concurrency_limit",
            "dependencies",
            "on_dependency_failure",
            "idempotency_key",
            "schedule",
            "revision",
            "tick_ms",
            "next_ms",
        ],
        body: format!(
            "INSERT INTO requests (id, digest, verdict, job, state, waits_for, detail)
                SELECT NEW.request, NEW.digest, CASE
                    WHEN known.spec_digest = NEW.spec_digest THEN 'existing'
                    WHEN known.seq IS NOT NULL THEN 'key_reused'
                    WHEN NEW.schedule IS NOT NULL AND {TICK_TAKEN} THEN 'tick_taken'
                    WHEN EXISTS (SELECT 1 FROM jobs WHERE id = NEW.job) THEN 'id_taken'
                    WHEN missing IS NOT NULL THEN 'unknown_dependency'
                    WHEN NOT EXISTS (SELECT 1 FROM lanes WHERE kind = NEW.kind AND labels = NEW.labels)
                        AND (SELECT count(*) FROM lanes) >= {LANES_MAX} THEN 'too_many_label_sets'
                    ELSE 'submitted' END,
                    coalesce(known.id, NEW.job), iif(known.seq IS NULL, 'pending', known.state),
                    iif(known.seq IS NULL, {waits_for_no_other}, known.waits_for), missing
                FROM (SELECT iif({IS_FREE}, NULL, (SELECT named.value FROM json_each(NEW.dependencies) AS named
                        WHERE NOT EXISTS (SELECT 1 FROM jobs WHERE id = named.value)
                        ORDER BY named.key LIMIT 1)) AS missing)
                LEFT JOIN jobs AS known ON known.idempotency_key = NEW.idempotency_key
                WHERE true {once}
            {unless_submitted}
            UPDATE requests SET
                number = (SELECT count(*) FROM json_each(NEW.dependencies) AS named JOIN jobs AS it ON it.id = named.value
                    WHERE it.finished_at_ms IS NULL),
                claims = (SELECT 'dependency ' || it.id || ' ended as ' || it.state
                    FROM json_each(NEW.dependencies) AS named JOIN jobs AS it ON it.id = named.value
                    WHERE NEW.on_dependency_failure = 'cancel'
                        AND it.state IN ('failed', 'cancelled', 'dead')
                    ORDER BY named.key LIMIT 1)
                WHERE id = NEW.request AND NOT {IS_FREE};
            INSERT INTO lanes (kind, labels, ready, unfinished) VALUES (NEW.kind, NEW.labels, 0, 0)
                ON CONFLICT (kind, labels) DO NOTHING;
            INSERT INTO jobs (id, spec, spec_digest, kind, labels, lane, priority, run_after_ms, attempts_max,
                    losses_max, backoff, timeout_ms, concurrency_key, concurrency_limit, on_dependency_failure,
                    dependencies_open, idempotency_key, schedule, submitted_on, created_at_ms, updated_at_ms,
                    finished_at_ms, state, waits_for, token, failures, losses, renewals, cancel_requested, error)
                VALUES (NEW.job, NEW.spec, NEW.spec_digest, NEW.kind, NEW.labels,
                    (SELECT id FROM lanes WHERE kind = NEW.kind AND labels = NEW.labels),
                    NEW.priority, NEW.run_after_ms, NEW.attempts_max, NEW.losses_max, NEW.backoff, NEW.timeout_ms,
                    NEW.concurrency_key, NEW.concurrency_limit, NEW.on_dependency_failure,
                    iif({doom} IS NULL, {open}, 0), NEW.idempotency_key, NEW.schedule, NEW.submitted_on, NEW.at, NEW.at,
                    iif({doom} IS NULL, NULL, NEW.at), iif({doom} IS NULL, 'pending', 'cancelled'),
                    CASE WHEN {doom} IS NOT NULL THEN NULL
                        WHEN {open} > 0 THEN 'dependencies'
                        ELSE {waits_for_no_other} END,
                    0, 0, 0, 0, 0, {doom});
            SELECT RAISE(IGNORE) WHERE {IS_FREE} AND NEW.concurrency_key IS NULL AND NEW.schedule IS NULL;
            INSERT INTO dependencies (on_seq, waiting)
                SELECT it.seq, added.seq FROM jobs AS added
                    JOIN json_each(NEW.dependencies) AS named JOIN jobs AS it ON it.id = named.value
                WHERE NOT {IS_FREE} AND added.id = NEW.job AND added.state = 'pending' AND it.finished_at_ms IS NULL;
            DELETE FROM lanes WHERE NOT {IS_FREE} AND kind = NEW.kind AND labels = NEW.labels AND unfinished = 0;
            UPDATE requests SET (state, waits_for, number, claims) =
                    (SELECT state, waits_for, NULL, NULL FROM jobs WHERE id = NEW.job)
                WHERE id = NEW.request AND NOT ({IS_FREE} AND NEW.concurrency_key IS NULL);
            {MOVE_TICK}",
            once = once(),
            unless_submitted = unless("submitted"),
            open = of_dependencies("0", "number"),
            doom = of_dependencies("NULL", "claims"),
            waits_for_no_other = "CASE WHEN NEW.run_after_ms IS NOT NULL THEN 'run_after'
                        WHEN NEW.concurrency_key IS NOT NULL THEN 'concurrency'
                        ELSE 'worker' END",
        ),
    }
}

/// The caller recognises a deployment, since SQL cannot compute its key.
fn submit_deployment() -> Procedure {
    let mut procedure = submit().alias("call_submit_deployment", 0);
    procedure.body += "UPDATE jobs SET is_deployment = 1
        WHERE idempotency_key = NEW.idempotency_key AND spec_digest = NEW.spec_digest;";
    procedure
}

/// Whether the row of `jobs` is a deployment in progress whose outcome is unknown.
fn is_unknown() -> String {
    format!("(is_deployment AND jobs.state = 'in_progress' AND error GLOB '{OUTCOME_UNKNOWN}*')")
}

/// The reason with which the row of `jobs` was asked to stop, or null.
fn cancel_reason() -> String {
    let (is_unknown, length) = (is_unknown(), OUTCOME_UNKNOWN.len());
    format!("iif(cancel_requested, iif({is_unknown}, substr(error, {length} + 1), error), NULL)")
}

/// Whether the job that is submitted waits for no other.
const IS_FREE: &str = "(NEW.dependencies = '[]')";

/// What a submission has noted of the jobs that its job waits for.
fn of_dependencies(none: &str, column: &str) -> String {
    format!("iif({IS_FREE}, {none}, (SELECT {column} FROM requests WHERE id = NEW.request))")
}

fn start() -> Procedure {
    Procedure {
        name: "call_start",
        arguments: &["job", "token"],
        body: format!(
            "{decide} {unless}
            UPDATE attempts SET started_at_ms = NEW.at WHERE job_seq = {JOB} AND token = NEW.token;
            UPDATE jobs SET state = 'in_progress', updated_at_ms = NEW.at WHERE id = NEW.job;",
            decide = decide_held(
                "WHEN job.state <> 'claimed'
                    OR (job.is_deployment AND (job.cancel_requested OR job.paused IS NOT NULL))
                    THEN 'illegal_transition' ELSE 'started'",
                &[]
            ),
            unless = unless("started"),
        ),
    }
}

fn renew() -> Procedure {
    Procedure {
        name: "call_renew",
        arguments: &["job", "token"],
        body: format!(
            "{decide} {unless}
            UPDATE jobs SET renewals = renewals + 1, error = iif({is_unknown}, {reason}, error)
                WHERE id = NEW.job;",
            is_unknown = is_unknown(),
            reason = cancel_reason(),
            decide = decide_held(
                "ELSE 'renewed'",
                &[
                    ("number", "job.renewals + 1"),
                    (
                        "flag",
                        "job.cancel_requested + 2 * (job.paused IS NOT NULL AND NOT job.is_deployment)"
                    )
                ]
            ),
            unless = unless("renewed"),
        ),
    }
}

/// Ends an attempt, for its worker and for the leader, which gives a cause.
fn finish() -> Procedure {
    let next = &format!(
        "CASE
        WHEN NEW.outcome = 'succeeded' THEN 'completed'
        WHEN job.is_deployment AND job.state = 'in_progress'
            AND (NEW.outcome = 'lost' OR NEW.cause IS NOT NULL)
            THEN iif(NEW.outcome = 'lost', 'in_progress', 'dead')
        WHEN job.cancel_requested OR NEW.outcome = 'cancelled' THEN 'cancelled'
        WHEN NEW.outcome = 'lost' THEN iif(job.losses + 1
            >= max(job.losses_max, job.is_deployment * {DEPLOYMENT_LOSSES_MIN}), 'dead', 'pending')
        WHEN NEW.permanent THEN 'failed'
        WHEN job.failures + 1 < job.attempts_max THEN 'pending'
        ELSE iif(job.attempts_max = 1, 'failed', 'dead') END"
    );
    let reason = cancel_reason();
    let unknown = format!("'{OUTCOME_UNKNOWN}' || coalesce({reason}, NEW.error)");
    Procedure {
        name: "call_finish",
        arguments: &["job", "token", "outcome", "permanent", "error", "result", "cause", "renewals"],
        body: format!(
            "{decide} {unless}
            UPDATE jobs SET error = {unknown}, updated_at_ms = NEW.at WHERE NEW.outcome = 'lost'
                AND id = NEW.job AND is_deployment AND state = 'in_progress';
            SELECT RAISE(IGNORE) WHERE changes() > 0;
            UPDATE attempts SET outcome = NEW.outcome, ended_at_ms = NEW.at, error = NEW.error
                WHERE job_seq = {JOB} AND token = NEW.token;
            UPDATE jobs SET
                failures = failures + (NEW.outcome IN ('failed', 'timed_out')),
                losses = losses + (NEW.outcome = 'lost'),
                result = NEW.result,
                updated_at_ms = NEW.at,
                (state, waits_for, finished_at_ms, paused, error) = (SELECT ended.state,
                    CASE WHEN ended.state <> 'pending' THEN NULL
                        WHEN paused IS NOT NULL THEN 'paused'
                        WHEN NEW.outcome = 'lost' THEN {ELIGIBLE}
                        ELSE 'backoff' END,
                    iif(ended.state = 'pending', NULL, NEW.at),
                    iif(ended.state = 'pending', paused, NULL),
                    CASE WHEN NEW.cause IS NOT NULL AND is_deployment AND jobs.state = 'in_progress'
                            THEN {unknown}
                        WHEN ended.state = 'cancelled' THEN coalesce({reason}, NEW.error)
                        ELSE NEW.error END
                    FROM requests AS ended WHERE ended.{RECORDED})
                WHERE id = NEW.job;
            UPDATE requests SET (waits_for, number, detail, flag) =
                (SELECT waits_for, failures, json_object('token', token, 'backoff', json(backoff)),
                    EXISTS (SELECT 1 FROM settling WHERE on_seq = jobs.seq) FROM jobs WHERE id = NEW.job)
                WHERE {RECORDED} AND (state = 'pending' OR EXISTS (SELECT 1 FROM settling));
            SELECT RAISE(IGNORE) WHERE NEW.cause IS NULL;
            {expiry_notice}",
            expiry_notice = log::expiry_notice(),
            decide = decide_held(
                "WHEN NEW.cause = 'lease' AND job.renewals <> NEW.renewals THEN 'renewed_since'
                WHEN NEW.cause = 'timeout' AND (job.state <> 'in_progress' OR job.timeout_ms IS NULL) THEN 'not_due'
                WHEN NEW.cause = 'cancel' AND NOT job.cancel_requested THEN 'not_due'
                WHEN NEW.cause IS NULL AND NEW.outcome IN ('succeeded', 'timed_out') AND job.state = 'claimed'
                    THEN 'illegal_transition'
                ELSE 'ended'",
                &[("state", next)]
            ),
            unless = unless("ended"),
        ),
    }
}

fn cancel() -> Procedure {
    let is_unknown = is_unknown();
    Procedure {
        name: "call_cancel_3",
        arguments: &["job", "reason"],
        body: format!(
            "{decide} {unless}
            UPDATE jobs SET updated_at_ms = NEW.at, cancel_requested = iif(state = 'pending', 0, 1),
                error = coalesce(iif({is_unknown}, '{OUTCOME_UNKNOWN}', '') || NEW.reason,
                    iif(state = 'pending' OR cancel_requested OR {is_unknown}, error, NULL)),
                paused = iif(state = 'pending', NULL, paused),
                waits_for = NULL, finished_at_ms = iif(state = 'pending', NEW.at, NULL),
                state = iif(state = 'pending', 'cancelled', state)
                WHERE id = NEW.job;
            UPDATE requests SET state = (SELECT state FROM jobs WHERE id = NEW.job) WHERE id = NEW.request;
            {NOTE_DEPENDENTS}",
            decide = decide(
                "WHEN job.finished_at_ms IS NOT NULL THEN 'illegal_transition' ELSE 'cancelled'"
            ),
            unless = unless("cancelled"),
        ),
    }
}

/// Whether a job was cancelled because one that it waited for did not complete, and all of them are kept and none stands so now.
const GIVEN_UP: &str =
    "job.state = 'cancelled' AND job.token = 0 AND job.on_dependency_failure = 'cancel'
    AND coalesce(job.error GLOB 'dependency * ended as *', 0)
    AND NOT EXISTS (SELECT 1 FROM json_each(job.spec, '$.dependencies') AS named
        LEFT JOIN jobs AS it ON it.id = named.value
        WHERE it.id IS NULL OR (it.finished_at_ms IS NOT NULL AND it.state <> 'completed'))";

fn retry() -> Procedure {
    Procedure {
        name: "call_retry_3",
        arguments: &["job", "keep_frames"],
        body: format!(
            "{decide} {unless} {cut}
            INSERT INTO lanes (kind, labels, ready, unfinished)
                SELECT kind, labels, 0, 0 FROM jobs WHERE id = NEW.job
                ON CONFLICT (kind, labels) DO NOTHING;
            DELETE FROM settling WHERE on_seq = {JOB};
            DELETE FROM dependencies WHERE waiting = {JOB};
            INSERT INTO dependencies (on_seq, waiting)
                SELECT it.seq, job.seq FROM jobs AS job
                    CROSS JOIN json_each(job.spec, '$.dependencies') AS named
                    CROSS JOIN jobs AS it ON it.id = named.value
                WHERE job.id = NEW.job AND job.state = 'cancelled' AND it.finished_at_ms IS NULL;
            UPDATE jobs SET state = 'pending', failures = 0, losses = 0, cancel_requested = 0,
                waits_for = CASE WHEN state <> 'cancelled' THEN {ELIGIBLE}
                    WHEN EXISTS (SELECT 1 FROM dependencies WHERE waiting = jobs.seq) THEN 'dependencies'
                    WHEN run_after_ms IS NOT NULL THEN 'run_after'
                    ELSE {ELIGIBLE} END,
                dependencies_open = (SELECT count(*) FROM dependencies WHERE waiting = jobs.seq),
                error = NULL, finished_at_ms = NULL, updated_at_ms = NEW.at,
                lane = (SELECT lanes.id FROM lanes WHERE lanes.kind = jobs.kind AND lanes.labels = jobs.labels)
                WHERE id = NEW.job;",
            decide = decide(&format!(
                "WHEN job.state NOT IN ('failed', 'dead') AND NOT ({GIVEN_UP}) THEN 'illegal_transition'
                WHEN NEW.keep_frames IS NOT NULL AND job.kind <> '{FLOW_KIND}' THEN 'not_a_workflow'
                WHEN NOT EXISTS (SELECT 1 FROM lanes WHERE kind = job.kind AND labels = job.labels)
                    AND (SELECT count(*) FROM lanes) >= {LANES_MAX} THEN 'too_many_label_sets'
                ELSE 'retried'"
            )),
            unless = unless("retried"),
            cut = flow::CUT,
        ),
    }
}

fn ready() -> Procedure {
    Procedure {
        name: "call_ready",
        arguments: &["job", "token"],
        body: format!(
            "{decide} {unless}
            UPDATE jobs SET waits_for = {ELIGIBLE}, updated_at_ms = NEW.at WHERE id = NEW.job;",
            decide = decide(
                "WHEN job.token <> NEW.token THEN 'token_stale'
                WHEN job.waits_for IS NOT 'backoff' THEN 'not_due' ELSE 'ready'"
            ),
            unless = unless("ready"),
        ),
    }
}

fn due() -> Procedure {
    let picked = "(SELECT seq FROM jobs
        WHERE waits_for IN ('run_after', 'message') AND run_after_ms <= NEW.now_ms
        ORDER BY run_after_ms, seq LIMIT 1)";
    Procedure {
        name: "call_due",
        arguments: &["step", "now_ms"],
        body: format!(
            "{step}
            UPDATE jobs SET waits_for = {ELIGIBLE}, updated_at_ms = NEW.at WHERE seq = {PICKED};
            UPDATE requests SET number = number + (picked IS NOT NULL),
                flag = {NEXT_RUN_AFTER}
                WHERE id = NEW.request;",
            step = step("due", picked, "true"),
        ),
    }
}

/// Tells one end to one that waits: `picked` is who waits, and the first of `settling` is what has ended.
fn settle() -> Procedure {
    let on = "(SELECT min(on_seq) FROM settling)";
    let helps = format!(
        "((SELECT state FROM jobs WHERE seq = {on}) = 'completed' OR on_dependency_failure = 'run')"
    );
    let picked = format!(
        "(SELECT waiting FROM dependencies
        WHERE on_seq = {on} ORDER BY waiting LIMIT 1)"
    );
    Procedure {
        name: "call_settle",
        arguments: &["step"],
        body: format!(
            "{step}
            UPDATE jobs SET
                dependencies_open = dependencies_open - {helps},
                error = iif({helps}, error,
                    (SELECT 'dependency ' || it.id || ' ended as ' || it.state FROM jobs AS it WHERE it.seq = {on})),
                finished_at_ms = iif({helps}, NULL, NEW.at),
                updated_at_ms = iif({helps} AND dependencies_open > 1, updated_at_ms, NEW.at),
                state = iif({helps}, 'pending', 'cancelled'),
                paused = iif({helps}, paused, NULL),
                waits_for = CASE WHEN NOT {helps} THEN NULL
                    WHEN dependencies_open > 1 OR paused IS NOT NULL THEN waits_for
                    WHEN run_after_ms IS NOT NULL THEN 'run_after'
                    ELSE {ELIGIBLE} END
                WHERE seq = {PICKED} AND state = 'pending';
            DELETE FROM dependencies WHERE on_seq = {on} AND waiting = {PICKED};
            DELETE FROM settling WHERE on_seq = {on}
                AND NOT EXISTS (SELECT 1 FROM dependencies WHERE dependencies.on_seq = settling.on_seq);
            UPDATE requests SET number = number + (picked IS NOT NULL), flag = EXISTS (SELECT 1 FROM settling),
                detail = CAST({NEXT_RUN_AFTER} AS TEXT)
                WHERE id = NEW.request;",
            step = step("settled", &picked, "true"),
        ),
    }
}

fn set_schedule() -> Procedure {
    Procedure {
        name: "call_set_schedule",
        arguments: &["schedule", "cron", "missed", "spec", "next_ms"],
        body: format!(
            "INSERT INTO requests (id, digest, verdict) VALUES (NEW.request, NEW.digest, iif(
                NOT EXISTS (SELECT 1 FROM schedules WHERE name = NEW.schedule)
                    AND (SELECT count(*) FROM schedules) >= {SCHEDULES_MAX},
                'too_many_schedules', 'schedule_set')) {once}
            {unless}
            INSERT INTO schedules (name, revision, cron, missed, spec, next_ms)
                SELECT NEW.schedule, seq, NEW.cron, NEW.missed, NEW.spec, NEW.next_ms
                FROM requests WHERE id = NEW.request
                ON CONFLICT (name) DO UPDATE SET revision = excluded.revision, cron = excluded.cron,
                    missed = excluded.missed, spec = excluded.spec, next_ms = excluded.next_ms;
            UPDATE requests SET number = seq WHERE id = NEW.request;",
            once = once(),
            unless = unless("schedule_set"),
        ),
    }
}

fn skip_tick() -> Procedure {
    Procedure {
        name: "call_skip_tick",
        arguments: &["schedule", "revision", "tick_ms", "next_ms"],
        body: format!(
            "INSERT INTO requests (id, digest, verdict)
                VALUES (NEW.request, NEW.digest, iif({TICK_TAKEN}, 'tick_taken', 'tick_skipped')) {once}
            {unless}
            {MOVE_TICK}",
            once = once(),
            unless = unless("tick_skipped"),
        ),
    }
}

fn remove_schedule() -> Procedure {
    Procedure {
        name: "call_remove_schedule",
        arguments: &["schedule"],
        body: format!(
            "INSERT INTO requests (id, digest, verdict) VALUES (NEW.request, NEW.digest,
                iif(EXISTS (SELECT 1 FROM schedules WHERE name = NEW.schedule), 'schedule_removed', 'unknown_schedule')) {once}
            DELETE FROM schedules WHERE name = NEW.schedule;",
            once = once(),
        ),
    }
}

fn set_record() -> Procedure {
    let record = "set_name = NEW.set_name AND key = NEW.key";
    Procedure {
        name: "call_set_record",
        arguments: &["set_name", "key", "value"],
        body: format!(
            "INSERT INTO requests (id, digest, verdict, flag) VALUES (NEW.request, NEW.digest,
                iif(octet_length(NEW.key) + octet_length(NEW.value)
                    + (SELECT coalesce(sum(octet_length(key) + octet_length(value)), 0) FROM records
                        WHERE set_name = NEW.set_name AND key <> NEW.key) > {RECORD_SET_BYTES_MAX},
                    'records_full', 'record_set'),
                EXISTS (SELECT 1 FROM records WHERE {record})) {once}
            {unless}
            DELETE FROM records WHERE {record};
            INSERT INTO records (set_name, key, value)
                SELECT NEW.set_name, NEW.key, NEW.value WHERE NEW.value IS NOT NULL;",
            once = once(),
            unless = unless("record_set"),
        ),
    }
}
