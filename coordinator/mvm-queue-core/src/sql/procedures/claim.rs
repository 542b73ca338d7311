//! The procedure that chooses a job for a worker.
//!
//! If no job is ready, the leader answers by a linearizable read instead, unless an earlier try of
//! that request is in its log. A try that arrives even later may take a job that no worker hears
//! of; its lease then runs out.

use super::{IF_CHANGED, PICKED, Procedure, step, took_effect};
use crate::{command::DRAINED_WORKERS, limits::OWN_JOB_HEAD_START};

/// Whether the worker has the name of [`crate::node_worker_name`].
const IS_NODE: &str = "NEW.worker = 'node' || NEW.node";

/// Whether the `lane` is within a confinement, which is JSON or null.
pub(in crate::sql) fn is_within(confined_to: &str) -> String {
    format!(
        "({confined_to} IS NULL OR EXISTS (SELECT 1 FROM json_each({confined_to}) AS trusted
            WHERE NOT EXISTS (SELECT 1 FROM json_each(trusted.value) AS label
                WHERE label.value NOT IN (SELECT value FROM json_each(lane.labels)))))"
    )
}

pub(super) fn claim() -> Procedure {
    // Where the plain comparison decides, nothing is read out of JSON.
    let permitted = "lane.ready > 0
        AND (NEW.kinds IS NULL OR NEW.kinds = json_array(lane.kind)
            OR lane.kind IN (SELECT value FROM json_each(NEW.kinds)))
        AND (lane.labels = '[]' OR NOT EXISTS (SELECT 1 FROM json_each(lane.labels) AS need
            WHERE need.value NOT IN (SELECT value FROM json_each(NEW.labels))))";
    // A lane offers its first job, or one of the node's own that is close behind it.
    let first = format!(
        "(SELECT coalesce(iif({IS_NODE}, (SELECT own.seq FROM jobs AS own
                WHERE own.lane = lane.id AND own.submitted_on = NEW.node
                    AND own.waits_for = 'worker' AND own.priority = first.priority
                    AND own.seq BETWEEN first.seq AND first.seq + {OWN_JOB_HEAD_START}
                ORDER BY own.seq LIMIT 1), NULL), first.seq)
            FROM jobs AS first WHERE first.lane = lane.id AND first.waits_for = 'worker'
            ORDER BY first.priority DESC, first.seq LIMIT 1)"
    );
    // Ranks as a text, since `ORDER BY` would make a temporary table. `seq` comes from the row that
    // has the minimum. Places are doubled, so that no two jobs have the same rank.
    let picked = format!(
        "(SELECT seq FROM (SELECT job.seq, min(printf('%010d%019d', {top} - job.priority,
                2 * job.seq + {handicap} * ({IS_NODE} AND job.submitted_on <> NEW.node)))
            FROM lanes AS lane CROSS JOIN jobs AS job ON job.seq = {first}
            WHERE {permitted} AND {within} AND NOT EXISTS (SELECT 1 FROM records
                WHERE set_name = '{DRAINED_WORKERS}' AND key = NEW.worker)))",
        within = is_within("NEW.confined_to"),
        top = i32::MAX,
        handicap = 2 * OWN_JOB_HEAD_START + 1,
    );
    Procedure {
        name: "call_claim_6",
        arguments: &["step", "node", "worker", "labels", "kinds", "start", "lease_ms", "confined_to"],
        body: format!(
            "{step}
            UPDATE jobs SET state = iif(NEW.start, 'in_progress', 'claimed'), waits_for = NULL, token = token + 1, renewals = 0,
                claimed_by = NEW.worker, claimed_on = NEW.node, updated_at_ms = NEW.at,
                lease_ms = NEW.lease_ms
                WHERE seq = {PICKED};
            {IF_CHANGED}
            INSERT INTO attempts (job_seq, token, worker, node, claimed_at_ms, started_at_ms, log_next, log_bytes,
                    log_dropped_bytes)
                SELECT seq, token, NEW.worker, NEW.node, NEW.at, iif(NEW.start, NEW.at, NULL), 0, 0, 0
                FROM jobs WHERE seq = {PICKED};
            UPDATE requests SET claims = json_insert(claims, '$[#]',
                    json((SELECT json_array(seq, token, lease_ms, is_deployment)
                        FROM jobs WHERE seq = picked)))
                WHERE id = NEW.request;",
            step = step("claimed", &picked, "picked IS NOT NULL"),
        ),
    }
}

/// Calls both procedures, as [`crate::Change::All`] does. It takes their parameters in a row.
pub(super) fn finish_and_claim() -> Procedure {
    Procedure {
        name: "call_finish_and_claim_6",
        arguments: &[
            "job",
            "token",
            "outcome",
            "permanent",
            "error",
            "result",
            "cause",
            "renewals",
            "claim_request",
            "claim_digest",
            "claim_at",
            "node",
            "worker",
            "labels",
            "kinds",
            "start",
            "lease_ms",
            "confined_to",
        ],
        body: format!(
            "INSERT INTO call_finish VALUES (NEW.request, NEW.digest, NEW.at, NEW.job, NEW.token,
                NEW.outcome, NEW.permanent, NEW.error, NEW.result, NEW.cause, NEW.renewals);
            SELECT RAISE(IGNORE) WHERE NOT {finished};
            INSERT INTO call_claim_6 VALUES (NEW.claim_request, NEW.claim_digest, NEW.claim_at, 0,
                NEW.node, NEW.worker, NEW.labels, NEW.kinds, NEW.start, NEW.lease_ms,
                NEW.confined_to);",
            finished = took_effect("NEW.request"),
        ),
    }
}
