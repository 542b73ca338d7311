//! Queries in SQL. Each row is one text of JSON, named `row`, so that whoever runs the statement needs to know nothing
//! else about it.

use serde::{Deserialize, de::DeserializeOwned};

use super::{
    Corrupt, Statement, Value,
    call::number,
    lookup::Search,
    procedures::is_within,
    schema::{NEXT_RUN_AFTER, VERSION},
    upgrade::VERSION_QUERY,
};
use crate::{
    forms::RawJob,
    job::JobState,
    query::{
        Answer, Cursor, FRAMES_BYTES_MAX, FRAMES_PAGE_MAX, Filter, Order, PAGE_BYTES_MAX, PAGE_MAX,
        PAGE_SCAN_MAX, Query,
    },
};

/// A row of `jobs` as a [`RawJob`].
const JOB: &str = "json_object('id', id, 'spec', json(spec), 'state', state, 'waits_for', waits_for, \
    'run_after_ms', run_after_ms, 'created_at_ms', created_at_ms, 'updated_at_ms', updated_at_ms, 'finished_at_ms', finished_at_ms, \
    'submitted_on', submitted_on, 'schedule', schedule, 'claimed_by', claimed_by, 'claimed_on', claimed_on, \
    'token', token, 'failures', failures, 'losses', losses, 'renewals', renewals, \
    'cancel_requested', json(iif(cancel_requested, 'true', 'false')), 'paused', paused, 'dependencies_open', dependencies_open, \
    'error', error, 'result', json(result))";

/// The bytes that a row of `jobs` counts for in a page. `octet_length` does not load the value.
pub(super) const JOB_BYTES: &str = "octet_length(spec) + coalesce(octet_length(result), 0) + coalesce(octet_length(error), 0) \
    + coalesce(octet_length(paused), 0)";

pub(super) const ATTEMPT: &str = "json_object('token', token, 'worker', worker, 'node', node, 'claimed_at_ms', claimed_at_ms, \
    'started_at_ms', started_at_ms, 'ended_at_ms', ended_at_ms, 'outcome', outcome, 'error', error, \
    'log_next', log_next, 'log_bytes', log_bytes, 'log_dropped_bytes', log_dropped_bytes)";

pub(super) const SCHEDULE: &str = "json_object('name', name, 'revision', revision, 'cron', cron, 'missed', missed, \
    'spec', json(spec), 'next_ms', next_ms)";

const MODULE: &str = "json_object('name', name, 'version', version, 'hash', hash, 'bytes', bytes, 'chunks', chunks, \
    'deployed_at_ms', deployed_at_ms)";

/// The statement that answers a query.
pub fn select(query: &Query) -> Statement {
    select_at(query, VERSION)
}

/// The same for a schema of at least this version. A look-up scans if that has no index for it.
pub fn select_at(query: &Query, version: i64) -> Statement {
    match query {
        Query::Job { job } => Statement::new(
            format!("SELECT {JOB} AS row FROM jobs WHERE id = ?1"),
            vec![Value::from(&*job.0)],
        ),
        Query::JobOfKey { idempotency_key } => Statement::new(
            format!("SELECT {JOB} AS row FROM jobs WHERE idempotency_key = ?1"),
            vec![Value::from(&**idempotency_key)],
        ),
        Query::List {
            after,
            limit,
            order,
            filter,
        } => page(*after, *limit, *order, filter, "jobs", None),
        Query::Find {
            lookup,
            after,
            limit,
        } => {
            let (search, all) = (Search::of(lookup), Filter::default());
            let jobs = match version >= VERSION {
                true => format!("jobs INDEXED BY {}", search.index),
                false => "jobs".to_owned(),
            };
            let order = Order::NewestFirst;
            page(*after, *limit, order, &all, &jobs, Some(search))
        }
        Query::SchemaVersion => Statement::new(VERSION_QUERY, vec![]),
        Query::Lanes { kind } => Statement::new(
            "SELECT json_array(json(labels), ready) AS row FROM lanes \
             WHERE kind = ?1 AND ready > 0",
            vec![Value::from(&**kind)],
        ),
        Query::Stats => Statement::new(
            "SELECT json_object('state', state, 'number', number) AS row FROM state_counts",
            vec![],
        ),
        Query::Ready {
            labels,
            kinds,
            confined_to,
        } => Statement::new(
            format!(
                "SELECT json_object('count', coalesce(sum(ready), 0)) AS row \
                FROM lanes AS lane WHERE ready > 0 AND {} \
                AND (?2 IS NULL OR kind IN (SELECT value FROM json_each(?2))) \
                AND NOT EXISTS (SELECT 1 FROM json_each(lane.labels) AS need \
                    WHERE need.value NOT IN (SELECT value FROM json_each(?1)))",
                is_within("?3")
            ),
            vec![
                Value::json(labels),
                Value::json(Some(kinds).filter(|kinds| !kinds.is_empty())),
                Value::json(Some(confined_to).filter(|sets| !sets.is_empty())),
            ],
        ),
        Query::Attempts { job } => Statement::new(
            format!(
                "SELECT {ATTEMPT} AS row FROM attempts WHERE job_seq = (SELECT seq FROM jobs WHERE id = ?1) ORDER BY token"
            ),
            vec![Value::from(&*job.0)],
        ),
        Query::Log {
            job,
            token,
            from,
            limit,
        } => Statement::new(
            "SELECT json_object('number', number, 'stream', stream, 'at_ms', at_ms, 'hex', hex(bytes)) AS row \
             FROM logs WHERE job_seq = (SELECT seq FROM jobs WHERE id = ?1) AND token = ?2 AND number >= ?3 \
             ORDER BY number LIMIT ?4",
            vec![
                Value::from(&*job.0),
                Value::from(token.0),
                Value::from(i64::from(*from)),
                Value::from(i64::from(*limit)),
            ],
        ),
        Query::Schedules => Statement::new(
            format!("SELECT {SCHEDULE} AS row FROM schedules ORDER BY name"),
            vec![],
        ),
        Query::Keeper => keeper(SCHEDULE),
        Query::Execution { job } => Statement::new(
            "SELECT json_object('frames', frames, 'bytes', bytes, 'response', response, 'messages', messages, \
                'paused', json(iif(paused IS NULL, 'false', 'true'))) AS row \
             FROM jobs JOIN executions ON job_seq = seq WHERE id = ?1",
            vec![Value::from(&*job.0)],
        ),
        Query::Frames {
            job,
            from,
            bytes_max,
        } => Statement::new(
            format!(
                "SELECT json_object('number', frames.number, 'hex', hex(frames.bytes)) AS row FROM \
                    (SELECT seq, number, sum(size) OVER (ORDER BY number) AS total FROM \
                        (SELECT seq, number, length(bytes) AS size FROM frames \
                            WHERE job_seq = (SELECT seq FROM jobs WHERE id = ?1) AND number >= ?2 \
                            ORDER BY number LIMIT {FRAMES_PAGE_MAX})) AS page \
                    CROSS JOIN frames ON frames.seq = page.seq \
                 WHERE page.total <= ?3 OR page.number = ?2 ORDER BY page.number"
            ),
            vec![
                Value::from(&*job.0),
                Value::from(number(*from)),
                Value::from(number((*bytes_max).min(FRAMES_BYTES_MAX))),
            ],
        ),
        Query::Inbox { job, beyond, limit } => Statement::new(
            "SELECT json_object('number', number, 'type', type, 'data', json(data), 'sent_at_ms', sent_at_ms) AS row \
             FROM messages WHERE job_seq = (SELECT seq FROM jobs WHERE id = ?1) AND number > ?2 \
             ORDER BY number LIMIT ?3",
            vec![
                Value::from(&*job.0),
                Value::from(number(*beyond)),
                Value::from(i64::from(*limit)),
            ],
        ),
        Query::Records { set } => Statement::new(
            "SELECT json_array(key, value) AS row FROM records WHERE set_name = ?1",
            vec![Value::from(&**set)],
        ),
        Query::Record { set, key } => Statement::new(
            "SELECT json_array(key, value) AS row FROM records WHERE set_name = ?1 AND key = ?2",
            vec![Value::from(&**set), Value::from(&**key)],
        ),
        Query::Modules => Statement::new(
            format!("SELECT {MODULE} AS row FROM modules ORDER BY name, seq"),
            vec![],
        ),
        Query::Module { name, version } => Statement::new(
            format!("SELECT {MODULE} AS row FROM modules WHERE name = ?1 AND version = ?2"),
            vec![Value::from(&**name), Value::from(&**version)],
        ),
        Query::Chunk { hash, number } => Statement::new(
            "SELECT json_quote(hex(bytes)) AS row FROM chunks WHERE hash = ?1 AND number = ?2",
            vec![Value::from(&**hash), Value::from(i64::from(*number))],
        ),
    }
}

fn page(
    after: Option<Cursor>,
    limit: u32,
    order: Order,
    filter: &Filter,
    jobs: &str,
    search: Option<Search>,
) -> Statement {
    let mut parameters = vec![Value::from(i64::from(limit.min(PAGE_MAX)) + 1)];
    let mut place = |value: Value| {
        parameters.push(value);
        format!("?{}", parameters.len())
    };
    let (beyond, direction) = match order {
        Order::OldestFirst => (">", "ASC"),
        Order::NewestFirst => ("<", "DESC"),
    };
    // What an index leads to, and what is looked at in each row then.
    let mut bounds = vec!["1".to_owned()];
    if let Some(after) = after {
        bounds.push(format!("seq {beyond} {}", place(Value::from(after.0))));
    }
    if let Some(state) = filter.state {
        bounds.push(format!("state = {}", place(Value::from(state.as_str()))));
    }
    if let Some(search) = search {
        let places = Vec::from_iter(search.values.into_iter().map(&mut place));
        bounds.push(format!("({}) = ({})", search.columns, places.join(", ")));
        bounds.push(search.condition);
    }
    let mut checks = Vec::new();
    if let Some(label) = &filter.label {
        checks.push(format!(
            "EXISTS (SELECT 1 FROM json_each(labels) WHERE value = {})",
            place(Value::from(&**label))
        ));
    }
    for (column, operator, value) in [
        (
            "submitted_on",
            "=",
            filter.submitted_on.map(u64::cast_signed),
        ),
        ("claimed_on", "=", filter.claimed_on.map(u64::cast_signed)),
        (
            "created_at_ms",
            ">=",
            filter.created_from_ms.map(|time| time.0),
        ),
        (
            "created_at_ms",
            "<",
            filter.created_before_ms.map(|time| time.0),
        ),
    ] {
        if let Some(value) = value {
            checks.push(format!("{column} {operator} {}", place(Value::from(value))));
        }
    }
    let bounds = bounds.join(" AND ");
    let sorted = format!("ORDER BY seq {direction}");
    // Only the jobs that are on the page are loaded. Of those beyond it, one at least has a row that says so.
    let rows_of = |candidates: String| {
        format!(
            "SELECT iif(place < ?1 AND before < {PAGE_BYTES_MAX}, \
                    (SELECT json_object('seq', seq, 'job', {JOB}) FROM jobs WHERE seq = page.seq), \
                    json_object('seq', seq)) AS row \
             FROM (SELECT seq, count(*) OVER so_far AS place, sum(size) OVER so_far - size AS before \
                FROM ({candidates} {sorted} LIMIT ?1) WINDOW so_far AS ({sorted} ROWS UNBOUNDED PRECEDING)) AS page"
        )
    };
    if checks.is_empty() {
        let candidates = format!("SELECT seq, {JOB_BYTES} AS size FROM {jobs} WHERE {bounds}");
        return Statement::new(rows_of(candidates), parameters);
    }
    let checks = checks.join(" AND ");
    let rows = rows_of(format!(
        "SELECT seq, size FROM \
            (SELECT seq, {JOB_BYTES} AS size, {checks} AS fits FROM jobs WHERE {bounds} {sorted} LIMIT {PAGE_SCAN_MAX}) \
         WHERE fits"
    ));
    let last = PAGE_SCAN_MAX - 1;
    Statement::new(
        format!(
            "{rows} UNION ALL SELECT json_object('seq', max(seq * {sign}) * {sign}, 'ends_scan', json('true')) FROM \
                (SELECT seq FROM jobs WHERE {bounds} {sorted} LIMIT 2 OFFSET {last}) \
                HAVING count(*) = 2",
            sign = match order {
                Order::OldestFirst => "-1",
                Order::NewestFirst => "1",
            },
        ),
        parameters,
    )
}

/// The facts for the keeper; `schedule` is the expression for a row of `schedules`.
pub(super) fn keeper(schedule: &str) -> Statement {
    // Before version 6, `jobs` has no `lease_ms`, and the name means the null around it.
    Statement::new(
        format!(
            "SELECT json_object('fact', 'lease', 'job', id, 'token', token, 'renewals', renewals, \
                'started', json(iif(state = 'in_progress', 'true', 'false')), 'timeout_ms', timeout_ms, \
                'lease_ms', (SELECT (SELECT lease_ms FROM jobs WHERE seq = held.seq) \
                    FROM (SELECT NULL AS lease_ms)), \
                'cancel', json(iif(cancel_requested, 'true', 'false'))) AS row \
             FROM jobs AS held WHERE state IN ('claimed', 'in_progress') \
             UNION ALL SELECT json_object('fact', 'backoff', 'job', id, 'token', token, 'failures', failures, \
                'backoff', json(backoff)) FROM jobs WHERE waits_for = 'backoff' \
             UNION ALL SELECT json_object('fact', 'run_after', 'next_ms', {NEXT_RUN_AFTER}) \
             UNION ALL SELECT json_object('fact', 'settling', 'more', \
                json(iif(EXISTS (SELECT 1 FROM settling), 'true', 'false'))) \
             UNION ALL SELECT json_object('fact', 'schedule', 'schedule', {schedule}) FROM schedules"
        ),
        vec![],
    )
}

/// A job on a page, a job beyond it, or the last job that a filter examined. Not an enum, for which serde would buffer the job.
#[derive(Deserialize)]
struct PageRow {
    seq: i64,
    job: Option<Box<RawJob>>,
    #[serde(default)]
    ends_scan: bool,
}

#[derive(Deserialize)]
struct CountRow {
    state: JobState,
    number: u64,
}

#[derive(Deserialize)]
struct ReadyRow {
    count: u64,
}

/// Turns the rows of [`select`] into the answer.
pub fn answer(query: &Query, rows: impl IntoIterator<Item = String>) -> Result<Answer, Corrupt> {
    let rows: Vec<String> = rows.into_iter().collect();
    Ok(match query {
        Query::Job { .. } | Query::JobOfKey { .. } => Answer::Job {
            job: parse(rows)?.pop().map(Box::new),
        },
        Query::List { order, .. } => jobs(parse(rows)?, *order),
        Query::Find { .. } => jobs(parse(rows)?, Order::NewestFirst),
        Query::SchemaVersion => Answer::SchemaVersion {
            version: parse(rows)?.pop().unwrap_or(0),
        },
        Query::Lanes { .. } => {
            let mut lanes = parse(rows)?;
            lanes.sort();
            Answer::Lanes { lanes }
        }
        Query::Stats => {
            let counts: Vec<CountRow> = parse(rows)?;
            let of = |state| {
                let found = counts.iter().find(|count| count.state == state);
                (state, found.map_or(0, |count| count.number))
            };
            Answer::Stats {
                counts: JobState::ALL.map(of).into(),
            }
        }
        Query::Ready { .. } => Answer::Ready {
            count: parse::<ReadyRow>(rows)?.iter().map(|row| row.count).sum(),
        },
        Query::Attempts { .. } => Answer::Attempts {
            attempts: parse(rows)?,
        },
        Query::Log { .. } => Answer::Log {
            chunks: parse(rows)?,
        },
        Query::Schedules => Answer::Schedules {
            schedules: parse(rows)?,
        },
        Query::Keeper => Answer::Keeper {
            facts: parse(rows)?,
        },
        Query::Execution { .. } => Answer::Execution {
            execution: parse(rows)?.pop(),
        },
        Query::Frames { .. } => Answer::Frames {
            frames: parse(rows)?,
        },
        Query::Inbox { .. } => Answer::Inbox {
            messages: parse(rows)?,
        },
        Query::Records { .. } | Query::Record { .. } => Answer::Records {
            records: parse::<(String, String)>(rows)?.into_iter().collect(),
        },
        Query::Modules => Answer::Modules {
            modules: parse(rows)?,
        },
        Query::Module { .. } => Answer::Module {
            module: parse(rows)?.pop(),
        },
        Query::Chunk { .. } => Answer::Chunk {
            chunk: parse(rows)?.pop(),
        },
    })
}

fn jobs(mut rows: Vec<PageRow>, order: Order) -> Answer {
    // Sorted here, because SQLite would copy the rows to sort them.
    rows.sort_by_key(|row| row.seq);
    if order == Order::NewestFirst {
        rows.reverse();
    }
    let is_full = rows.iter().any(|row| row.job.is_none() && !row.ends_scan);
    let last = match is_full {
        true => rows.iter().rfind(|row| row.job.is_some()),
        false => rows.iter().find(|row| row.ends_scan),
    };
    let next = last.map(|row| Cursor(row.seq));
    let jobs = rows.into_iter().filter_map(|row| row.job);
    Answer::Jobs {
        jobs: jobs.map(|job| *job).collect(),
        next,
    }
}

pub(super) fn parse<T: DeserializeOwned>(rows: Vec<String>) -> Result<Vec<T>, Corrupt> {
    rows.iter()
        .map(|row| serde_json::from_str(row).map_err(|error| Corrupt::row(&error, row)))
        .collect()
}
