//! Calls of procedures: their text, and that what a command says reaches the parameter of that name.

use std::collections::BTreeMap;

use serde_json::Value;

use super::database::Database;
use crate::{
    command::Command,
    id::{RequestId, UnixMillis},
    sql::{self, Statement},
};

/// Changes, and how they are in the log. Bytes are empty, since commands have them in base64.
const CALLS: [(&str, &str); 29] = [
    (
        r#"{"change":"submit","job":"j","submitted_on":1,"spec":{"kind":"k","payload":{"x":2},"labels":["l"],"priority":3,"run_after_ms":4,"attempts_max":5,"losses_max":6,"backoff":{"base_ms":7,"max_ms":8},"timeout_ms":9,"concurrency":{"key":"c","limit":10},"dependencies":["d"],"on_dependency_failure":"run","idempotency_key":"i"},"tick":{"schedule":"s","revision":11,"tick_ms":12,"next_ms":13}}"#,
        "INSERT OR FAIL INTO call_submit VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20, ?21, ?22, ?23, ?24)",
    ),
    (
        r#"{"change":"claim","node":2,"worker":"w","slots":1,"labels":["l"],"kinds":["k"],"start":true}"#,
        "INSERT OR FAIL INTO call_claim_4 VALUES (?1, ?2, ?3, 0, ?4, ?5, ?6, ?7, ?8)",
    ),
    (
        r#"{"change":"claim","node":2,"worker":"w","slots":3,"labels":["l"],"kinds":["k"],"start":true}"#,
        "INSERT OR FAIL INTO call_claim_4 SELECT ?1, ?2, ?3, step.value, ?4, ?5, ?6, ?7, ?8 FROM json_each(?9) AS step",
    ),
    (
        r#"{"change":"claim","node":2,"worker":"w","slots":1,"labels":["l"],"kinds":["k"],"lease_ms":7,"confined_to":[["c"]]}"#,
        "INSERT OR FAIL INTO call_claim_6 VALUES (?1, ?2, ?3, 0, ?4, ?5, ?6, ?7, ?8, ?9, ?10)",
    ),
    (
        r#"{"change":"start","job":"j","token":1}"#,
        "INSERT OR FAIL INTO call_start VALUES (?1, ?2, ?3, ?4, ?5)",
    ),
    (
        r#"{"change":"renew","job":"j","token":1}"#,
        "INSERT OR FAIL INTO call_renew VALUES (?1, ?2, ?3, ?4, ?5)",
    ),
    (
        r#"{"change":"log","job":"j","token":1,"number":2,"stream":"stderr","bytes":""}"#,
        "INSERT OR FAIL INTO call_log VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
    ),
    (
        r#"{"change":"finish","job":"j","token":2,"report":{"report":"failed","error":"e","permanent":true}}"#,
        "INSERT OR FAIL INTO call_finish VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
    ),
    (
        r#"{"change":"finish","job":"j","token":2,"report":{"report":"succeeded","result":{"x":1}}}"#,
        "INSERT OR FAIL INTO call_finish VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
    ),
    (
        r#"{"change":"expire","job":"j","token":1,"cause":{"cause":"lease","renewals":2}}"#,
        "INSERT OR FAIL INTO call_finish VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
    ),
    (
        r#"{"change":"cancel","job":"j","reason":"r"}"#,
        "INSERT OR FAIL INTO call_cancel_3 VALUES (?1, ?2, ?3, ?4, ?5)",
    ),
    (
        r#"{"change":"retry","job":"j","keep_frames":1}"#,
        "INSERT OR FAIL INTO call_retry_3 VALUES (?1, ?2, ?3, ?4, ?5)",
    ),
    (
        r#"{"change":"pause","job":"j","reason":"r"}"#,
        "INSERT OR FAIL INTO call_pause VALUES (?1, ?2, ?3, ?4, ?5)",
    ),
    (
        r#"{"change":"resume","job":"j"}"#,
        "INSERT OR FAIL INTO call_resume VALUES (?1, ?2, ?3, ?4)",
    ),
    (
        r#"{"change":"ready","job":"j","token":1}"#,
        "INSERT OR FAIL INTO call_ready VALUES (?1, ?2, ?3, ?4, ?5)",
    ),
    (
        r#"{"change":"due","now_ms":5,"steps":1}"#,
        "INSERT OR FAIL INTO call_due SELECT ?1, ?2, ?3, step.value, ?4 FROM json_each(?5) AS step",
    ),
    (
        r#"{"change":"settle","steps":1}"#,
        "INSERT OR FAIL INTO call_settle SELECT ?1, ?2, ?3, step.value FROM json_each(?4) AS step",
    ),
    (
        r#"{"change":"prune","keep":1,"before_ms":2,"chunks_before_ms":3,"steps":1}"#,
        "INSERT OR FAIL INTO call_prune_3 SELECT ?1, ?2, ?3, step.value, ?4, ?5, ?6 FROM json_each(?7) AS step",
    ),
    (
        r#"{"change":"set_schedule","name":"s","cron":"* * * * *","missed":"all","spec":{"kind":"k","payload":1},"next_ms":2}"#,
        "INSERT OR FAIL INTO call_set_schedule VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
    ),
    (
        r#"{"change":"skip_tick","tick":{"schedule":"s","revision":1,"tick_ms":2,"next_ms":3}}"#,
        "INSERT OR FAIL INTO call_skip_tick VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
    ),
    (
        r#"{"change":"remove_schedule","name":"s"}"#,
        "INSERT OR FAIL INTO call_remove_schedule VALUES (?1, ?2, ?3, ?4)",
    ),
    (
        r#"{"change":"append","job":"j","token":1,"first":2,"frames":["eA=="],"consumed":[3],"response":4}"#,
        "INSERT OR FAIL INTO call_append VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)",
    ),
    (
        r#"{"change":"send","job":"j","type":"t","data":{"x":1}}"#,
        "INSERT OR FAIL INTO call_send VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
    ),
    (
        r#"{"change":"park","job":"j","token":1,"until_ms":2,"seen":3,"reason":"r"}"#,
        "INSERT OR FAIL INTO call_park VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
    ),
    (
        r#"{"change":"put_chunk","hash":"h","number":1,"bytes":""}"#,
        "INSERT OR FAIL INTO call_put_chunk VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
    ),
    (
        r#"{"change":"deploy","name":"m","version":"v","hash":"h","bytes":1,"chunks":2}"#,
        "INSERT OR FAIL INTO call_deploy VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
    ),
    (
        r#"{"change":"log_chunks","job":"j","token":1,"first":2,"chunks":[]}"#,
        "INSERT OR FAIL INTO call_log_chunks VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
    ),
    (
        r#"{"change":"delete","job":"j"}"#,
        "INSERT OR FAIL INTO call_delete VALUES (?1, ?2, ?3, ?4)",
    ),
    (
        r#"{"change":"set_record","set":"s","key":"k","value":"v"}"#,
        "INSERT OR FAIL INTO call_set_record VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
    ),
];

fn rows(database: &Database, sql: &str) -> Vec<String> {
    database.rows(&Statement::new(sql.to_owned(), vec![]))
}

fn procedures(database: &Database) -> Vec<String> {
    let sql = "SELECT name AS row FROM sqlite_master WHERE type = 'view' AND name GLOB 'call_*'";
    rows(database, sql)
}

/// A database whose procedures write down what they are called with, and do nothing else.
fn listening() -> Database {
    let database = Database::new();
    let mut script = "CREATE TABLE calls (arguments TEXT);".to_owned();
    for name in procedures(&database) {
        let columns = format!("SELECT name AS row FROM pragma_table_info('{name}')");
        let said = |column: &String| format!("'{column}', CAST(NEW.{column} AS TEXT)");
        let arguments: Vec<String> = rows(&database, &columns).iter().map(said).collect();
        script += &format!(
            "DROP TRIGGER {name}_do;
             CREATE TRIGGER {name}_do INSTEAD OF INSERT ON {name} BEGIN
                INSERT INTO calls VALUES (json_object({}));
             END;",
            arguments.join(", ")
        );
    }
    database.0.execute_batch(&script).unwrap();
    database
}

/// The fields of an object and of those in it. Of two with one name the inner one counts.
fn fields(object: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        found.insert(name.clone(), value.clone());
        found.extend(fields(value));
    }
    found
}

/// Words are arguments as they are, what is true is 1, and all else is JSON.
fn says(argument: &str, field: &Value) -> bool {
    match field {
        Value::String(word) => argument == word,
        Value::Bool(yes) => argument == u8::from(*yes).to_string(),
        other => serde_json::from_str::<Value>(argument).is_ok_and(|said| said == *other),
    }
}

#[test]
fn each_field_reaches_the_parameter_of_its_name() {
    let mut database = listening();
    for (change, call) in CALLS {
        let command = Command {
            request: RequestId("r".into()),
            at: UnixMillis(0),
            change: serde_json::from_str(change).unwrap(),
        };
        let statements = sql::statements(&[command]);
        assert_eq!(statements[0].sql, call);
        database.transact(&statements).unwrap();
        let last = "SELECT arguments AS row FROM calls ORDER BY rowid DESC LIMIT 1";
        let last = rows(&database, last).pop().unwrap();
        let arguments: BTreeMap<String, Option<String>> = serde_json::from_str(&last).unwrap();
        for (name, field) in fields(&serde_json::from_str(change).unwrap()) {
            if let Some(argument) = arguments.get(&name) {
                let reached = argument.as_ref().is_some_and(|it| says(it, &field));
                assert!(reached, "{name} is {argument:?} in the call of {change}");
            }
        }
    }
    let is_called = |name: &String| CALLS.iter().any(|(_, call)| call.contains(name.as_str()));
    let mut procedures = procedures(&database);
    procedures.retain(|name| !is_called(name));
    assert_eq!(
        procedures,
        [
            "call_submit_deployment",
            "call_finish_and_claim_6",
            "call_finish_and_claim"
        ],
        "they only call others"
    );
}

#[test]
fn calls_that_share_a_statement_are_the_same_calls() {
    const ALL: &str = "SELECT arguments AS row FROM calls ORDER BY rowid";
    for (change, call) in CALLS {
        let command = |number| Command {
            request: RequestId(format!("r{number}")),
            at: UnixMillis(number),
            change: serde_json::from_str(change).unwrap(),
        };
        let commands: Vec<_> = (0..11).map(command).collect();
        let (mut one_by_one, mut together) = (listening(), listening());
        for command in commands.chunks(1) {
            one_by_one.transact(&sql::statements(command)).unwrap();
        }
        let statements = sql::statements(&commands);
        together.transact(&statements).unwrap();
        assert_eq!(rows(&together, ALL), rows(&one_by_one, ALL), "{change}");
        let expected = if call.contains(" VALUES ") { 2 } else { 11 };
        assert_eq!(statements.len(), expected, "{change}");
    }
}
