//! Passes a history to a user's program, and reads its verdict.

use std::fmt::Write as _;

use mvm_text::quoted;
use serde::Deserialize;
use serde_json::json;

use super::CheckerProgram;
use crate::{
    checkers::{Analysis, Limits, anomalies::CustomAnomaly, vocabulary::name},
    operations::{History, Kind, Operation, Outcome, Value},
};

/// So many of the operations that a program names are shown.
const SHOWN_MAX: usize = 12;
/// So many characters of a program's text are shown.
const CHARS_MAX: usize = 500;

/// The last line of a program's output. An exit code cannot tell a violation from a crash.
#[derive(Deserialize)]
struct Report {
    /// Null for unknown.
    #[serde(deserialize_with = "Option::deserialize")]
    valid: Option<bool>,
    reason: Option<String>,
    /// Of the events that show the violation.
    #[serde(default)]
    indexes: Vec<u32>,
}

pub(super) fn check(
    history: &History,
    program: &dyn CheckerProgram,
    limits: &Limits<'_>,
    analysis: &mut Analysis,
) -> Result<(), String> {
    let line = program.run(&lines(history), limits)?;
    let report: Report = serde_json::from_str(&line).map_err(|error| {
        let line = quoted(printable(&line)).to_string();
        format!(r#"the checker's last line is {line}, and not like {{"valid": true}}: {error}"#)
    })?;
    let reason = printable(report.reason.as_deref().unwrap_or("it gave no reason"));
    if !(report.valid).ok_or_else(|| format!("the checker could not decide: {reason}"))? {
        let is_named = |it: &&Operation| {
            report.indexes.contains(&it.called) || report.indexes.contains(&it.returned)
        };
        let shown = history.operations.iter().filter(is_named).take(SHOWN_MAX);
        analysis.report(CustomAnomaly::Rejected { reason }, &Value::Nil, shown);
    }
    Ok(())
}

/// Returns the events as a run's `history.jsonl` has them, whatever their format was.
fn lines(history: &History) -> String {
    let mut events = Vec::new();
    for (operation, source) in history.operations.iter().zip(&history.sources) {
        let event = |index: u32, kind: Kind, value: &Value, time: Option<u64>| {
            json!({
                "index": index, "time": time, "process": operation.process, "type": kind.as_str(),
                "f": name(operation, source), "key": operation.key, "value": value,
                "node": source.node.as_deref(),
            })
        };
        let (called, time) = (operation.called, source.invocation.time);
        events.push((called, event(called, Kind::Invoke, &operation.given, time)));
        if let Some(position) = &source.completion {
            let kind = match operation.outcome {
                Outcome::Ok => Kind::Ok,
                Outcome::Fail => Kind::Fail,
                Outcome::Info => Kind::Info,
            };
            let mut completion = event(operation.returned, kind, &operation.answer, position.time);
            completion["error"] = json!(source.error.as_deref());
            events.push((operation.returned, completion));
        }
    }
    events.sort_by_key(|(index, _)| *index);
    let mut lines = String::new();
    for (_, event) in events {
        // A string takes any text.
        let _ = writeln!(lines, "{event}");
    }
    lines
}

fn printable(text: &str) -> String {
    String::from_iter(text.chars().take(CHARS_MAX)).replace(char::is_control, " ")
}
