//! Bringing a database to the present schema, through the log, in one transaction.
//!
//! A leader reads [`VERSION_QUERY`] and proposes [`upgrade`]. If two leaders propose it, the second one fails as a whole,
//! on every replica: its first statement adds a view that exists then.
//!
//! To change a procedure, raise [`VERSION`], and add triggers or views that are gone to `RETIRED`.
//! A new argument needs a new procedure name while old nodes may lead.

use super::{
    Statement, Value, lookup,
    schema::{self, RECORDS_VERSION, VERSION},
};
use crate::push::possible_keys;

/// Reads the version of a database: one row `row`, a number as text; `0` for an empty one.
pub const VERSION_QUERY: &str = "SELECT CAST(coalesce(
        (SELECT max(CAST(substr(name, 16) AS INTEGER)) FROM sqlite_master WHERE name GLOB 'schema_version_*'),
        (SELECT count(*) FROM sqlite_master WHERE type = 'table' AND name = 'jobs')) AS TEXT) AS row";

/// The oldest version that can be upgraded: that of the first release.
const VERSION_MIN: i64 = 3;

/// Objects that only earlier versions had. A procedure's trigger goes with its view.
const RETIRED: [&str; 9] = [
    "INDEX jobs_ready_own",
    "TRIGGER requests_forget",
    "TRIGGER jobs_counted",
    "TRIGGER jobs_lane",
    "TRIGGER jobs_ended",
    "VIEW call_cancel",
    "VIEW call_claim",
    "VIEW call_prune",
    "VIEW call_retry",
];

/// A database from before the first release.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "the database has version {0} of the tables; this build needs version {VERSION_MIN} or newer"
)]
pub struct TooOld(i64);

/// Fails if [`upgrade`] cannot bring a database of this version up to date.
pub const fn check_version(version: i64) -> Result<(), TooOld> {
    match version {
        1..VERSION_MIN => Err(TooOld(version)),
        _ => Ok(()),
    }
}

/// The statements that bring a database from version `from` to [`VERSION`]; none if there is nothing to do, or if it is too old.
///
/// They belong into one transaction, and into a proposal of their own.
pub fn upgrade(from: i64) -> Vec<Statement> {
    if from >= VERSION || check_version(from).is_err() {
        return Vec::new();
    }
    let mark = format!("CREATE VIEW schema_version_{VERSION} AS SELECT {VERSION} AS version");
    let mut texts = vec![mark];
    let programs = schema::programs();
    if from == 0 {
        let tables = schema::TABLES.iter().chain(schema::FLOW_TABLES);
        texts.extend(tables.map(|table| (*table).to_owned()));
    } else {
        let replaced = programs.iter().filter_map(|it| it.strip_prefix("CREATE "));
        texts.extend(replaced.chain(RETIRED).filter_map(dropping));
    }
    texts.extend(schema::ADDED_COLUMNS.map(str::to_owned));
    texts.extend(lookup::indexes());
    if from < RECORDS_VERSION {
        texts.push(schema::RECORDS_TABLE.to_owned());
    }
    texts.extend(programs);
    texts
        .into_iter()
        .map(|text| Statement::new(text, Vec::new()))
        .collect()
}

/// Reads the repositories and names of the jobs of pushes, for [`mark_deployments`].
pub fn job_names() -> Statement {
    let names = "json_extract(spec, '$.payload.repository', '$.payload.name')";
    let text = format!(
        "SELECT DISTINCT {names} AS row FROM jobs WHERE {}",
        may_run()
    );
    Statement::new(text, Vec::new())
}

/// Returns the statement that completes an upgrade from version 5, given the rows of
/// [`job_names`]. SQL cannot compute the keys by which deployments are known.
pub fn mark_deployments(rows: &[String]) -> Statement {
    let names = rows.iter().flat_map(|row| serde_json::from_str(row));
    let keys = names.flat_map(|[url, name]: [String; 2]| possible_keys(&url, &name));
    let text = format!(
        "UPDATE jobs SET is_deployment = 1
            WHERE {} AND concurrency_key IN (SELECT value FROM json_each(?1))",
        may_run()
    );
    Statement::new(text, vec![Value::json(Vec::from_iter(keys))])
}

fn may_run() -> String {
    lookup::is_reserved() + " AND kind = 'machine' AND state <> 'completed'"
}

/// The statement that drops what a text names in its first two words, such as `VIEW call_start`.
fn dropping(text: &str) -> Option<String> {
    let mut words = text.split_whitespace();
    let (sort, name) = (words.next()?, words.next()?);
    Some(format!("DROP {sort} IF EXISTS {name}"))
}
