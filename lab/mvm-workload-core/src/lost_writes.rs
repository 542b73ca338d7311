//! Finds the acknowledged writes that the final reads miss. [`count`] assumes that writes take
//! effect in the order of real time; [`durability`] does not.

mod bank;
pub(crate) mod durability;
pub(crate) mod suspects;

use std::collections::{HashMap, HashSet};

use mvm_check_core::operations::{Function, Operation, Outcome, Value};

use crate::models::{Contents, registers::PART_END};

/// One value that an operation writes to a key, or reads from it.
struct Access<'h> {
    operation: &'h Operation,
    key: &'h Value,
    value: &'h Value,
}

impl Access<'_> {
    fn follows(&self, other: &Operation) -> bool {
        other.outcome == Outcome::Ok && other.returned < self.operation.called
    }
}

/// Returns the count for the models in which operations replace or remove data. Operations from the
/// event `finals_from` on are final reads; keys without one count nothing.
pub(crate) fn count(contents: Contents, operations: &[Operation], finals_from: u64) -> u64 {
    let reads = final_reads(operations, finals_from);
    let finals: HashMap<&Value, &Value> = reads.map(|read| (read.key, read.value)).collect();
    let writes = Vec::from_iter(operations.iter().flat_map(writes));
    let acknowledged = writes
        .iter()
        .filter(|write| write.operation.outcome == Outcome::Ok);
    let checked = acknowledged.filter(|write| finals.contains_key(write.key));
    let lost = match contents {
        // A write is lost if it began after the write of the final value had completed.
        Contents::Value => {
            let last = writes
                .iter()
                .filter(|write| finals.get(write.key) == Some(&write.value));
            let last: HashMap<&Value, &Operation> =
                last.map(|write| (write.key, write.operation)).collect();
            let is_lost = |write: &&Access<'_>| match last.get(write.key) {
                Some(last) => write.follows(last),
                None => *finals[write.key] == Value::Nil,
            };
            checked.filter(is_lost).count()
        }
        // The same, where the last put is the first part of the final string.
        Contents::String => {
            let parts = |key: &Value| {
                let text = finals.get(key).and_then(|text| text.as_text());
                text.unwrap_or_default().split_inclusive(PART_END)
            };
            let puts = writes.iter().filter(|write| {
                write.operation.function == Function::Put
                    && parts(write.key).next() == write.value.as_text()
            });
            let puts: HashMap<&Value, &Operation> =
                puts.map(|put| (put.key, put.operation)).collect();
            checked
                .filter(|write| parts(write.key).all(|part| Some(part) != write.value.as_text()))
                .filter(|write| puts.get(write.key).is_none_or(|put| write.follows(put)))
                .count()
        }
        Contents::Queue => lost_elements(operations),
        _ => 0,
    };
    lost as u64
}

fn final_reads(operations: &[Operation], finals_from: u64) -> impl Iterator<Item = Access<'_>> {
    let is_final = move |operation: &&Operation| {
        u64::from(operation.called) >= finals_from && operation.outcome == Outcome::Ok
    };
    operations.iter().filter(is_final).flat_map(reads)
}

/// Returns whether reads succeeded, and none of them found anything.
pub(crate) fn are_all_reads_empty(operations: &[Operation]) -> bool {
    let succeeded = operations.iter().filter(|one| one.outcome == Outcome::Ok);
    let mut values = succeeded.flat_map(reads).map(|read| read.value).peekable();
    let empty = [Value::Nil, Value::Int(0), Value::text(""), Value::list([])];
    values.peek().is_some() && values.all(|value| empty.contains(value))
}

fn lost_elements(operations: &[Operation]) -> usize {
    let of = |function, outcome| {
        operations
            .iter()
            .filter(move |one| one.function == function && one.outcome == outcome)
    };
    if of(Function::Drain, Outcome::Ok).count() == 0
        || of(Function::Drain, Outcome::Info).count() > 0
    {
        return 0;
    }
    let drained = of(Function::Drain, Outcome::Ok).flat_map(|drain| items(&drain.answer));
    let taken: HashSet<&Value> = drained
        .chain(of(Function::Dequeue, Outcome::Ok).map(|dequeue| &dequeue.answer))
        .collect();
    let missing =
        of(Function::Enqueue, Outcome::Ok).filter(|enqueue| !taken.contains(&enqueue.given));
    missing
        .count()
        .saturating_sub(of(Function::Dequeue, Outcome::Info).count())
}

fn items(list: &Value) -> &[Value] {
    list.as_list().unwrap_or_default()
}

fn reads(operation: &Operation) -> Vec<Access<'_>> {
    match operation.function {
        Function::Read | Function::Get | Function::Dequeue | Function::Drain => {
            vec![whole(operation, &operation.answer)]
        }
        Function::Txn => parts(operation, &operation.answer, true),
        _ => Vec::new(),
    }
}

fn writes(operation: &Operation) -> Vec<Access<'_>> {
    match (operation.function, items(&operation.given)) {
        (Function::Write | Function::Add | Function::Put | Function::Append, _) => {
            vec![whole(operation, &operation.given)]
        }
        (Function::Cas, [_, new]) => vec![whole(operation, new)],
        (Function::Txn, _) => parts(operation, &operation.given, false),
        _ => Vec::new(),
    }
}

const fn whole<'h>(operation: &'h Operation, value: &'h Value) -> Access<'h> {
    Access {
        operation,
        key: &operation.key,
        value,
    }
}

fn parts<'h>(operation: &'h Operation, transaction: &'h Value, reads: bool) -> Vec<Access<'h>> {
    let is_read = |function: &Value| matches!(function.as_text(), Some("r" | "read"));
    let access = |part: &'h Value| match items(part) {
        [function, key, value] if is_read(function) == reads => Some(Access {
            operation,
            key,
            value,
        }),
        _ => None,
    };
    items(transaction).iter().filter_map(access).collect()
}

#[cfg(test)]
mod tests {
    use mvm_check_core::checkers::DataModel;
    use serde_json::json;

    use super::*;
    use crate::protocol::value_of;

    /// Counts for operations that follow each other, of which the last is final.
    #[track_caller]
    fn check(
        model: DataModel,
        operations: &[(Function, Outcome, serde_json::Value)],
        expected: u64,
    ) {
        let numbered = operations
            .iter()
            .zip(0..)
            .map(|((function, outcome, value), place)| Operation {
                process: 0,
                function: *function,
                outcome: *outcome,
                has_error: false,
                called: 2 * place,
                returned: 2 * place + 1,
                time: 0,
                key: Value::text("k"),
                given: value_of(value),
                answer: value_of(value),
            });
        let finals_from = 2 * (operations.len() as u64 - 1);
        let all = Vec::from_iter(numbered);
        let settings = crate::checker::tests::settings(model);
        let contents = crate::models::Model::of(model).contents;
        let absent = durability::Durability::of(contents, &settings, &all, finals_from).absent;
        assert_eq!(count(contents, &all, finals_from).max(absent), expected);
    }

    #[test]
    fn only_acknowledged_writes_that_nothing_may_have_overwritten_are_lost() {
        use Function::{Add, Append, Cas, Dequeue, Drain, Enqueue, Get, Put, Read, Txn, Write};
        use Outcome::{Fail, Info, Ok};
        let writes = [
            (Write, Ok, json!(1)),
            (Write, Info, json!(2)),
            (Cas, Ok, json!([1, 3])),
            (Write, Ok, json!(4)),
        ];
        for (outcome, last, expected) in [
            (Ok, json!(4), 0),
            (Ok, json!(1), 2),
            (Ok, json!(2), 0),
            (Ok, json!(null), 3),
            (Fail, json!(null), 0),
        ] {
            check(
                DataModel::Register,
                &[&writes[..], &[(Read, outcome, last)]].concat(),
                expected,
            );
        }
        let adds = [
            (Add, Ok, json!(1)),
            (Add, Info, json!(2)),
            (Add, Ok, json!(3)),
            (Add, Ok, json!(4)),
        ];
        check(
            DataModel::Set,
            &[&adds[..], &[(Read, Ok, json!([3]))]].concat(),
            2,
        );
        check(
            DataModel::Counter,
            &[&adds[..], &[(Read, Ok, json!(4))]].concat(),
            1,
        );
        let appends = json!([["append", "a", 1], ["append", "a", 2], ["append", "b", 3]]);
        check(
            DataModel::Append,
            &[(Txn, Ok, appends), (Txn, Ok, json!([["read", "a", [1]]]))],
            1,
        );
        let strings = [
            (Append, Ok, json!("1,")),
            (Put, Ok, json!("13,")),
            (Append, Ok, json!("3,")),
        ];
        for (last, expected) in [("13,3,", 0), ("13,", 1), ("1,", 2), ("", 3)] {
            check(
                DataModel::Kv,
                &[&strings[..], &[(Get, Ok, json!(last))]].concat(),
                expected,
            );
        }
        let enqueues = [1, 2, 3].map(|element| (Enqueue, Ok, json!(element)));
        check(
            DataModel::Queue,
            &[
                &enqueues[..],
                &[(Dequeue, Info, json!(null)), (Drain, Ok, json!([1]))],
            ]
            .concat(),
            1,
        );
    }
}
