//! One operation as a row: who did what, where it stands in the file, on which node and when.

use super::short;
use crate::{
    checkers::{anomalies::Witness, vocabulary},
    operations::{Function, Operation, Outcome, Position, Source, Value},
};

/// A longer action does not widen the first column: its row is not aligned.
const ALIGNED_MAX: usize = 90;

/// The operations as aligned rows.
pub(in crate::checkers) fn rows(operations: &[Witness], has_labels: bool) -> Vec<String> {
    let cells: Vec<[String; 4]> = (operations.iter().enumerate())
        .map(|(place, witness)| {
            let Witness {
                operation, source, ..
            } = witness;
            let follows = |before: &Witness| {
                before.operation.outcome != Outcome::Info
                    && before.operation.returned < operation.called
            };
            let (label, then) = match has_labels {
                true => (format!("T{}: ", place + 1), ""),
                false if operations[..place].last().is_some_and(follows) => {
                    (String::new(), "then ")
                }
                false => (String::new(), ""),
            };
            let client_of = if source.is_node_uncertain {
                "client of "
            } else {
                ""
            };
            let node = source
                .node
                .as_deref()
                .map(|node| client_of.to_owned() + &bare(node));
            let seconds = source
                .invocation
                .time
                .map(|time| format!("{:.2} s", time as f64 / 1e9));
            [
                format!(
                    "{label}process {} {then}{}",
                    process(witness),
                    action(witness)
                ),
                reference(source),
                node.unwrap_or_default(),
                seconds.unwrap_or_default(),
            ]
        })
        .collect();
    let width = |column: usize| {
        let widths = cells.iter().map(|row| row[column].chars().count());
        widths
            .filter(|width| *width <= ALIGNED_MAX)
            .max()
            .unwrap_or(0)
    };
    let widths = [0, 1, 2, 3].map(width);
    let aligned = |row: &[String; 4]| {
        let columns = row
            .iter()
            .zip(widths)
            .filter(|(cell, width)| *width > 0 || !cell.is_empty());
        let columns: Vec<String> = columns
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        columns.join("  ").trim_end().to_owned()
    };
    cells.iter().map(aligned).collect()
}

/// The process as its file names it.
pub(in crate::checkers) fn process(witness: &Witness) -> String {
    let name = witness.source.process.as_deref();
    name.map_or_else(|| witness.operation.process.to_string(), |name| bare(name))
}

/// A name without quotes, and with escapes for what would act on a terminal.
fn bare(name: &str) -> String {
    let quoted = mvm_text::quoted(name).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// Where to find an operation: by the file's own `index`, or else by line.
pub(in crate::checkers) fn reference(source: &Source) -> String {
    let span = |one: &str, several: &str, number: fn(&Position) -> Option<u64>| {
        let first = number(&source.invocation)?;
        Some(match source.completion.as_ref().and_then(number) {
            Some(last) if last != first => format!("{several} {first}-{last}"),
            _ => format!("{one} {first}"),
        })
    };
    let by_index = span("index", "index", |position| position.index);
    let by_line = || span("line", "lines", |position| position.line.map(u64::from));
    by_index.or_else(by_line).unwrap_or_default()
}

/// What an operation did, as in `wrote 3` or `failed to write 3`.
pub(in crate::checkers) fn action(witness: &Witness) -> String {
    let Operation {
        function,
        given,
        answer,
        ..
    } = &witness.operation;
    let with = |verb: &str, value: &Value| match value {
        Value::Nil => verb.to_owned(),
        value => format!("{verb} {}", short(value)),
    };
    let always = |verb: &str| format!("{verb} {}", short(given));
    let returning = |verb: &str| format!("{verb} {}", short(answer));
    let name = vocabulary::name(&witness.operation, &witness.source);
    let (attempt, done) = match function {
        _ if witness.is_custom => {
            let call = with(&bare(name), given);
            let done = format!("did {call}, and got {}", short(answer));
            (call, done)
        }
        Function::Read if name == "generate" => {
            ("generate an id".to_owned(), returning("generated"))
        }
        Function::Read if name == "poll" => {
            let from = short(given.get("from").unwrap_or(given));
            (
                format!("poll from {from}"),
                returning(&format!("polled from {from}:")),
            )
        }
        Function::Append if name == "send" => match answer.as_list() {
            Some([Value::Int(offset), value]) if value == given => (
                always("send"),
                format!("{} at offset {offset}", always("sent")),
            ),
            _ => (always("send"), always("sent")),
        },
        Function::Get if name != "get" => (with(name, given), with(&format!("did {name}"), given)),
        Function::Read | Function::Get => ("read".to_owned(), returning("read")),
        Function::Write | Function::Put => (always("write"), always("wrote")),
        Function::Append => (always("append"), always("appended")),
        Function::Add => (always("add"), always("added")),
        Function::Enqueue => (always("enqueue"), always("enqueued")),
        Function::Dequeue if *answer == Value::Nil => {
            ("dequeue".to_owned(), "found the queue empty".to_owned())
        }
        Function::Dequeue => ("dequeue".to_owned(), returning("dequeued")),
        Function::Drain => ("drain the queue".to_owned(), returning("drained")),
        Function::Acquire if *answer == Value::Nil => (
            "acquire the lock".to_owned(),
            "acquired the lock".to_owned(),
        ),
        Function::Acquire => (
            "acquire the lock".to_owned(),
            returning("acquired the lock with"),
        ),
        Function::Release => (
            "release the lock".to_owned(),
            "released the lock".to_owned(),
        ),
        Function::Cas => match given.as_list() {
            Some([old, new]) => {
                let change = format!("{} -> {}", short(old), short(new));
                (format!("cas {change}"), format!("did cas {change}"))
            }
            _ => (always("cas"), always("did cas")),
        },
        Function::Transfer => match ["amount", "from", "to"].map(|name| given.get(name).map(short))
        {
            [Some(amount), Some(from), Some(to)] => {
                let moved = format!("{amount} from {from} to {to}");
                (format!("transfer {moved}"), format!("transferred {moved}"))
            }
            _ => (with("transfer", given), with("transferred", given)),
        },
        Function::Txn => {
            let steps = steps(&witness.operation).join("; ");
            (format!("commit [{steps}]"), format!("committed [{steps}]"))
        }
    };
    match witness.operation.outcome {
        Outcome::Ok => done,
        Outcome::Fail => match &witness.source.error {
            Some(error) => format!("failed to {attempt} (error: {})", bare(error)),
            None => format!("failed to {attempt}"),
        },
        Outcome::Info => format!("tried to {attempt} (outcome unknown)"),
    }
}

/// The steps of a transaction, as in `append "x" 1` and `read "y" [2,3]`; none of another operation.
pub(in crate::checkers) fn steps(operation: &Operation) -> Vec<String> {
    /// A transaction may have any number of steps.
    const SHOWN_MAX: usize = 16;
    let has_results = operation.outcome == Outcome::Ok;
    let steps = match (operation.function, has_results) {
        (Function::Txn, true) => operation.answer.as_list(),
        (Function::Txn, false) => operation.given.as_list(),
        _ => None,
    };
    let steps = steps.unwrap_or_default();
    let step = |step: &Value| match step.as_list() {
        Some([function, key, value]) => match (function.as_text(), short(key)) {
            (Some("r" | "read"), key) if !has_results => format!("read {key}"),
            (Some("r" | "read"), key) => format!("read {key} {}", short(value)),
            (Some("w" | "write"), key) => format!("write {key} {}", short(value)),
            (Some("append"), key) => format!("append {key} {}", short(value)),
            (Some("send"), key) => format!("send {key} {}", short(value)),
            _ => short(step),
        },
        Some([function, polled]) if function.as_text() == Some("poll") => {
            format!("poll {}", short(polled))
        }
        _ => short(step),
    };
    let mut shown: Vec<String> = steps.iter().take(SHOWN_MAX).map(step).collect();
    if steps.len() > SHOWN_MAX {
        shown.push(format!("and {} more", steps.len() - SHOWN_MAX));
    }
    shown
}
