//! The durability rule: a write is lost if the final reads of all members miss it, in every order
//! of the writes that the level permits. Real time orders nothing here, since last-writer-wins may
//! follow wrong clocks. A write of unknown outcome may take effect at any time, or never.

use std::collections::{HashMap, HashSet};

use mvm_check_core::{
    checkers::{Level, Settings},
    operations::{Function, Operation, Outcome, Value},
};

use super::{Access, bank, final_reads, items, reads, writes};
use crate::models::{Contents, registers::PART_END};

/// The result of comparing one round of final reads with the acknowledged writes.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// The number of writes that all members miss. They are lost once they have had time to arrive.
    pub(crate) absent: u64,
    /// Describes the first one, with the indexes of its events and those of its final read.
    pub(crate) example: Option<(String, Vec<u64>)>,
    /// The same for a write that any member misses.
    pub(crate) example_of_member: Option<(String, Vec<u64>)>,
    /// Describes the first key whose final reads differ.
    pub(crate) disagreement: Option<String>,
    /// Whether unknown outcomes would also explain a bank that has forgotten all transfers.
    pub(crate) is_blind: bool,
    /// Whether the reads of such a bank also show a sign of a loss.
    pub(crate) may_hide_loss: bool,
    /// The number of writes that are missed, for each key by the member that misses most.
    pub(crate) behind: usize,
}

impl Durability {
    /// Operations from the event `finals_from` on are final reads.
    pub(crate) fn of(
        contents: Contents,
        settings: &Settings,
        operations: &[Operation],
        finals_from: u64,
    ) -> Self {
        let mut result = Durability::default();
        let mut keys = HashMap::<&Value, (Vec<Access<'_>>, Vec<&Operation>)>::new();
        for read in final_reads(operations, finals_from) {
            let (finals, _) = keys.entry(read.key).or_default();
            if !finals.iter().any(|other| is_same(other.value, read.value)) {
                finals.push(read);
            }
        }
        for operation in operations.iter().filter(|one| one.outcome != Outcome::Fail) {
            let accesses = reads(operation).into_iter().chain(writes(operation));
            for key in HashSet::<_>::from_iter(accesses.map(|access| access.key)) {
                keys.entry(key).and_modify(|(_, all)| all.push(operation));
            }
        }
        let mut keys = Vec::from_iter(keys.into_values());
        keys.sort_by_key(|(finals, _)| finals[0].operation.called);
        for (finals, of_key) in &keys {
            match contents {
                Contents::Balances => result.compare_balances(finals, operations),
                Contents::Value | Contents::String | Contents::Elements | Contents::Sum => {
                    result.compare_key(contents, settings, finals, of_key);
                }
                Contents::Queue | Contents::Stream | Contents::Other => {}
            }
        }
        result
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.absent == 0 && self.disagreement.is_none()
    }

    fn compare_key(
        &mut self,
        contents: Contents,
        settings: &Settings,
        finals: &[Access<'_>],
        all: &[&Operation],
    ) {
        let read = &finals[0];
        let missed = Vec::from_iter(
            finals
                .iter()
                .map(|read| missed(contents, settings, read, all)),
        );
        let name = |write: &Access<'_>| (write.operation.called, write.value.clone());
        let names = missed
            .iter()
            .map(|writes| writes.iter().map(name).collect());
        let names: Vec<HashSet<_>> = names.collect();
        // Collections may differ in writes of unknown outcome, which replace nothing.
        let other = match contents {
            Contents::Elements | Contents::Sum => names.iter().position(|other| *other != names[0]),
            _ => (finals.len() > 1).then_some(1),
        };
        if let Some(other) = other {
            self.disagree(&format!("key {}", read.key), read, &finals[other]);
        }
        for write in &missed[0] {
            if names.iter().all(|names| names.contains(&name(write))) {
                self.absent += 1;
                self.example.get_or_insert_with(|| describe(write, read));
            }
        }
        self.behind += missed.iter().map(Vec::len).fold(0, usize::max);
        if self.example_of_member.is_none() {
            let mut members = missed.iter().zip(finals);
            self.example_of_member =
                members.find_map(|(writes, read)| Some(describe(writes.first()?, read)));
        }
    }

    fn compare_balances(&mut self, finals: &[Access<'_>], operations: &[Operation]) {
        let read = &finals[0];
        let differs =
            |other: &&Access<'_>| bank::balances(other.value) != bank::balances(read.value);
        if let Some(other) = finals.iter().find(differs) {
            return self.disagree("the balances", read, other);
        }
        let (Some(ledger), Some(last)) = (bank::Ledger::of(operations), bank::balances(read.value))
        else {
            return;
        };
        (self.absent, self.is_blind) = (ledger.lost(last), ledger.is_blind());
        self.may_hide_loss = self.is_blind && last != ledger.expected && bank::has_jump(operations);
        self.behind = self.absent as usize;
        let text = format!(
            "the final read at index {} has the balances [{}], but the acknowledged transfers \
             give [{}], and those of unknown outcome cannot explain the difference",
            read.operation.returned,
            mvm_text::listed(last),
            mvm_text::listed(ledger.expected)
        );
        self.example = (self.absent > 0).then(|| (text, events(read).into()));
    }

    fn disagree(&mut self, what: &str, one: &Access<'_>, other: &Access<'_>) {
        self.disagreement.get_or_insert(format!(
            "the final reads of {what} at index {} and {} differ",
            one.operation.returned, other.operation.returned
        ));
    }
}

/// Returns the acknowledged writes that a final read misses. `all` has its key's operations.
pub(super) fn missed<'h>(
    contents: Contents,
    settings: &Settings,
    last: &Access<'_>,
    all: &[&'h Operation],
) -> Vec<Access<'h>> {
    let acknowledged = all.iter().filter(|one| one.outcome == Outcome::Ok);
    let mut missed = Vec::from_iter(acknowledged.flat_map(|one| writes(one)));
    missed.retain(|write| write.key == last.key);
    match contents {
        Contents::Elements => {
            let elements = HashSet::<_>::from_iter(items(last.value));
            missed.retain(|write| !elements.contains(write.value));
        }
        // The fewest adds that explain what the sum lacks.
        Contents::Sum => {
            let mut left = last.value.as_int().unwrap_or(0);
            missed.sort_by_key(|add| add.value.as_int());
            missed.retain(|add| {
                left = left.saturating_sub(add.value.as_int().unwrap_or(0));
                left < 0
            });
        }
        _ => {
            let kept = parts(last.value);
            missed.retain(|write| !kept.contains(write.value));
            // Unless a write has replaced the initial value, none can have replaced another.
            let is_append = |first: &Value| {
                let mut appends = all.iter().filter(|one| one.function == Function::Append);
                appends.any(|append| append.given == *first)
            };
            if kept.first().is_some_and(|first| !is_append(first)) {
                let later = successors(settings, last.key, &kept, all);
                missed.retain(|write| later.contains(&write.operation.called));
            }
        }
    }
    missed
}

/// Returns the invocations of the operations that the level orders after a write that was `kept`:
/// they, or their sessions, have seen it.
fn successors(
    settings: &Settings,
    key: &Value,
    kept: &[Value],
    all: &[&Operation],
) -> HashSet<u32> {
    let (mut later, mut sessions) = (HashSet::new(), HashSet::new());
    let has_sessions = match settings.level {
        // The write that was kept may have been applied once more.
        _ if settings.at_least_once => return later,
        Level::ReadUncommitted
        | Level::ReadCommitted
        | Level::StrongSessionReadCommitted
        | Level::Eventual => return later,
        Level::Serializable | Level::SnapshotIsolation | Level::RepeatableRead => false,
        _ => true,
    };
    let is_kept = |value: &Value| parts(value).first().is_some_and(|it| kept.contains(it));
    let has_kept = |all: Vec<Access<'_>>| all.iter().any(|it| it.key == key && is_kept(it.value));
    for operation in all.iter().filter(|one| one.outcome == Outcome::Ok) {
        let is_writer = has_kept(writes(operation));
        let has_seen = sessions.contains(&operation.process)
            || has_kept(reads(operation))
            || operation.function == Function::Cas
                && items(&operation.given).first().is_some_and(is_kept);
        if has_seen && !is_writer {
            later.insert(operation.called);
        }
        if has_sessions && (has_seen || is_writer) {
            sessions.insert(operation.process);
        }
    }
    later
}

/// Returns the written values of which a register's value or a string consists.
fn parts(value: &Value) -> Vec<Value> {
    match value {
        Value::Nil => Vec::new(),
        Value::Text(text) => text.split_inclusive(PART_END).map(Value::text).collect(),
        _ => vec![value.clone()],
    }
}

fn is_same(one: &Value, other: &Value) -> bool {
    one == other || parts(one) == parts(other)
}

fn describe(write: &Access<'_>, read: &Access<'_>) -> (String, Vec<u64>) {
    let [first, last] = [write, read].map(events);
    let text = format!(
        "{} was written to key {} at index {}, and the final read at index {} still lacks it",
        write.value, write.key, first[1], last[1]
    );
    (text, [first, last].concat())
}

fn events(access: &Access<'_>) -> [u64; 2] {
    [access.operation.called, access.operation.returned].map(u64::from)
}
