//! The rules of deployments, confined claims, and the cost of finding the jobs of pushes.

use rusqlite::StatementStatus;
use serde_json::json;

use super::{
    both::{Both, submit},
    database::Database,
};
use crate::{
    Change, Command, Concurrency, Cursor, Effect, Expiry, FencingToken, JobId, JobSpec, JobState,
    Lookup, PUSH_KIND, Query, Report, RequestId, UnixMillis, deployment_key, push_key, sql,
};

/// Makes a job an event (sort 0), an ordinary job of a push (1) or a deployment.
pub(super) fn reserve(spec: &mut JobSpec, sort: u16, id: &str) {
    spec.kind = if sort == 0 { PUSH_KIND } else { "machine" }.into();
    spec.payload =
        json!({"task": "tag", "branch": "b", "before": "c", "repository": "r.git/", "name": "n"});
    spec.idempotency_key = Some(match sort {
        0 => push_key(&[id]),
        _ => format!("{}:{id}", push_key(&["b"])),
    });
    let key = if sort < 2 {
        push_key(&[id])
    } else {
        deployment_key("r", "n")
    };
    spec.concurrency = Some(Concurrency { key, limit: 1 });
}

pub(super) fn spec(sort: u16, id: &str) -> JobSpec {
    let mut spec = JobSpec::new("", ().into());
    (spec.attempts_max, spec.losses_max, spec.timeout_ms) = (2, 1, Some(9));
    reserve(&mut spec, sort, id);
    spec
}

pub(super) fn queries() -> Vec<Query> {
    let lookups = [
        Lookup::Group(push_key(&["b"])),
        Lookup::UnfinishedOfGroup(push_key(&["b"])),
        Lookup::Concurrency(deployment_key("r", "n")),
        Lookup::UnfinishedOfConcurrency(deployment_key("r", "n")),
        Lookup::Events("b".into()),
        Lookup::UnfinishedEvents("b".into()),
        Lookup::Left("c".into()),
        Lookup::State(JobState::Pending),
        Lookup::Ready {
            kind: "machine".into(),
            labels: [].into(),
        },
    ];
    let mut queries = vec![
        Query::Lanes {
            kind: "machine".into(),
        },
        Query::Record {
            set: "other".into(),
            key: "node1".into(),
        },
    ];
    for after in [None, Some(Cursor(9))] {
        queries.extend(lookups.clone().map(|lookup| Query::Find {
            lookup,
            after,
            limit: 2,
        }));
    }
    queries
}

pub(super) fn command(request: &str, change: Change) -> Command {
    Command {
        request: RequestId(request.into()),
        at: UnixMillis(1),
        change,
    }
}

fn claim(confined_to: crate::Confinement) -> Change {
    Change::Claim {
        node: 1,
        worker: "w".into(),
        slots: 1,
        labels: ["a".into(), "b".into()].into(),
        kinds: ["machine".into()].into(),
        start: false,
        lease_ms: Some(7),
        confined_to,
    }
}

/// Applies steps to a claimed deployment. Those that end with `!` must be refused.
#[track_caller]
fn check(steps: &str, expected: &str) {
    let (mut both, id) = (Both::new(), JobId("d".into()));
    both.submit("d", spec(2, "d")).unwrap();
    both.apply(claim(Vec::new())).unwrap();
    for step in steps.split(' ') {
        let crate::Job {
            token, renewals, ..
        } = *both.queue.job(&id).unwrap();
        let expire = |cause| Change::Expire {
            job: id.clone(),
            token,
            cause,
        };
        let finish = |report| Change::Finish {
            job: id.clone(),
            token,
            report,
        };
        let (job, reason) = (id.clone(), Some("asked".into()));
        let outcome = both.apply(match step.trim_end_matches('!') {
            "claim" => claim(Vec::new()),
            "start" => Change::Start { job, token },
            "renew" => Change::Renew { job, token },
            "pause" => Change::Pause { job, reason },
            "cancel" => Change::Cancel { job, reason },
            "lease" => expire(Expiry::Lease { renewals }),
            "timeout" => expire(Expiry::Timeout),
            "grace" => expire(Expiry::Cancel),
            "lost" => finish(Report::Lost),
            "stopped" => finish(Report::Cancelled),
            "done" => finish(Report::Succeeded { result: 1.into() }),
            other => panic!("{other}"),
        });
        assert_eq!(outcome.is_err(), step.ends_with('!'), "{step}");
        both.ask(&Query::Job { job: id.clone() });
    }
    let job = both.queue.job(&id).unwrap();
    let paused = job.paused.as_ref().map_or("", |_| "paused ");
    let found = format!(
        "{paused}{} {}",
        job.state,
        job.error.as_deref().unwrap_or("-")
    );
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn a_deployment_is_tried_again_or_withdrawn_before_its_start() {
    check("lease claim lost", "pending");
    check("lease claim lost claim lease", "dead the worker");
    check("pause lease", "paused pending");
    check("pause start!", "paused claimed");
    check("start pause!", "in_progress -");
    check("pause cancel start! grace", "cancelled asked");
}

#[test]
fn a_started_deployment_outlasts_its_worker() {
    check("start lease lost", "in_progress outcome unknown: the");
    check("start lease renew", "in_progress -");
    check("start lost done", "completed -");
    check("start timeout", "dead outcome unknown: the attempt");
    check("start lease cancel", "in_progress outcome unknown: asked");
    check("start cancel lease grace", "dead outcome unknown: asked");
    check("start lease cancel stopped", "cancelled asked");
}

#[test]
fn a_confined_claim_passes_over_other_jobs() {
    let mut both = Both::new();
    let labels = |id: &str| id.chars().skip(1).map(String::from).collect();
    for id in ["j", "ja", "jab"] {
        both.submit(
            id,
            JobSpec {
                labels: labels(id),
                ..spec(2, id)
            },
        )
        .unwrap();
    }
    let Ok(Effect::Claimed { claims }) = both.apply(claim(vec![labels("jc"), labels("jab")]))
    else {
        panic!("refused")
    };
    assert_eq!(claims[0].job.0, "jab");
    assert!(claims[0].is_deployment && claims[0].lease_ms == Some(7));
}

/// Returns SQLite's steps for each statement of a push, after copies of jobs have been added.
fn costs(copies: u32) -> Vec<i32> {
    let mut database = Database::new();
    let cancel = |id: &str| Change::Cancel {
        job: JobId(id.into()),
        reason: None,
    };
    let plain = JobSpec::new("machine", ().into());
    let history = [
        submit("e", spec(0, "e")),
        submit("d", spec(2, "d")),
        cancel("e"),
        cancel("d"),
        submit("p", plain),
    ];
    database.apply(&[command(
        "history",
        Change::All {
            changes: history.into(),
        },
    )]);
    let columns = "SELECT group_concat(name) AS row FROM pragma_table_info('jobs')
        WHERE name NOT IN ('seq', 'id', 'idempotency_key')";
    let columns = database
        .rows(&sql::Statement::new(columns, vec![]))
        .concat();
    let copy = format!(
        "WITH RECURSIVE copies (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM copies LIMIT {copies})
        INSERT INTO jobs (id, idempotency_key, {columns})
            SELECT id || n, idempotency_key || n, {columns} FROM copies CROSS JOIN jobs
            WHERE id = 'p' OR n <= 10 + {copies} / 20"
    );
    database.0.execute_batch(&copy).unwrap();
    let deployment = JobSpec {
        priority: 1,
        ..spec(2, "x")
    };
    let lose = Change::Finish {
        job: JobId("x".into()),
        token: FencingToken(1),
        report: Report::Lost,
    };
    let changes = vec![
        submit("x", deployment),
        claim(Vec::new()),
        lose,
        submit("y", spec(1, "y")),
        cancel("y"),
    ];
    let mut statements = sql::statements(&[command("push", Change::All { changes })]);
    statements.extend(queries().iter().map(sql::select));
    let cost = |statement: &sql::Statement| {
        database.rows(statement);
        let prepared = database.0.prepare_cached(&statement.sql).unwrap();
        prepared.reset_status(StatementStatus::VmStep)
    };
    statements.iter().map(cost).collect()
}

#[test]
fn a_push_costs_the_same_behind_a_hundred_thousand_jobs() {
    let few = costs(10);
    assert!(!few.contains(&0));
    assert_eq!(costs(100_000), few);
}
