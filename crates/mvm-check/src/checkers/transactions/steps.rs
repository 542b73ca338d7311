//! Transactions as numbered steps on numbered keys, and the writer of each value. Nothing here depends on the level.

use std::ops::{Index, Range};

use super::{NONE, rules::Isolation};
use crate::{
    checkers::{
        Analysis, CheckError,
        anomalies::{KeyType, TransactionAnomaly},
        hashing::QuickMap,
        text::short,
    },
    operations::{Operation, Outcome, Value},
};

/// A write, or a read whose result is known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step<'a> {
    pub(super) transaction: u32,
    pub(super) key: u32,
    pub(super) is_write: bool,
    /// The value that was written, appended or read.
    pub(super) value: &'a Value,
    /// The previous step of the transaction on this key, or `NONE`.
    pub(super) previous: u32,
    /// The last write of the transaction to this key, or `NONE`.
    pub(super) last_write: u32,
}

/// The origin of a value that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Unwritten,
    /// The only step that can have written it.
    Step(u32),
    /// A step that wrote it, if all that did belong to failed transactions.
    Aborted(u32),
    Ambiguous,
}

/// The steps that wrote one value to one key.
#[derive(Clone, Copy, Debug)]
struct Writers {
    /// One that did not fail, if there is any.
    step: u32,
    all: u8,
    not_failed: u8,
}

/// All transactions of a history. A transaction's number is its place among the operations; indexing gives a step.
pub(super) struct Transactions<'a> {
    pub(super) operations: &'a [Operation],
    pub(super) key_type: KeyType,
    pub(super) keys: Vec<&'a Value>,
    steps: Vec<Step<'a>>,
    /// The first step of each transaction, and then the number of steps.
    starts: Vec<u32>,
    writers: QuickMap<(u32, &'a Value), Writers>,
}

impl<'a> Transactions<'a> {
    pub(super) fn new(operations: &'a [Operation], key_type: KeyType) -> Result<Self, CheckError> {
        let mut transactions = Transactions {
            operations,
            key_type,
            keys: Vec::new(),
            steps: Vec::new(),
            starts: vec![0],
            writers: QuickMap::default(),
        };
        // For each key, its number and its latest step. The keys of independent tests are distinct.
        let mut known: QuickMap<(&Value, &Value), (u32, u32)> = QuickMap::default();
        for (transaction, operation) in (0..).zip(operations) {
            let start = transactions.steps.len() as u32;
            for step in parse(operation, key_type)? {
                let (is_write, key, value) = step?;
                if !is_write && operation.outcome != Outcome::Ok {
                    continue;
                }
                let (key, latest) = known.entry((&operation.key, key)).or_insert_with(|| {
                    transactions.keys.push(key);
                    (transactions.keys.len() as u32 - 1, NONE)
                });
                let previous = std::mem::replace(latest, transactions.steps.len() as u32);
                transactions.steps.push(Step {
                    transaction,
                    key: *key,
                    is_write,
                    value,
                    previous: if previous >= start { previous } else { NONE },
                    last_write: NONE,
                });
            }
            transactions.starts.push(transactions.steps.len() as u32);
        }
        transactions.find_writers();
        Ok(transactions)
    }

    fn find_writers(&mut self) {
        for number in (0..self.steps.len() as u32).rev() {
            let step = self[number];
            if !step.is_write {
                continue;
            }
            // Only the first write that this loop meets has to mark the earlier steps.
            let mut earlier = number;
            while earlier != NONE && self[earlier].last_write == NONE {
                self.steps[earlier as usize].last_write = number;
                earlier = self[earlier].previous;
            }
            let has_failed = self.outcome(number) == Outcome::Fail;
            let writers = self
                .writers
                .entry((step.key, step.value))
                .or_insert(Writers {
                    step: number,
                    all: 0,
                    not_failed: 0,
                });
            writers.all = writers.all.saturating_add(1);
            if !has_failed {
                writers.step = number;
                writers.not_failed = writers.not_failed.saturating_add(1);
            }
        }
    }

    pub(super) const fn step_count(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn steps_of(&self, transaction: u32) -> Range<u32> {
        self.starts[transaction as usize]..self.starts[transaction as usize + 1]
    }

    pub(super) fn reads(&self) -> impl Iterator<Item = (u32, &Step<'a>)> {
        (0..).zip(&self.steps).filter(|(_, step)| !step.is_write)
    }

    /// The last write of each transaction to each key.
    pub(super) fn last_writes(&self) -> impl Iterator<Item = (u32, &Step<'a>)> {
        (0..)
            .zip(&self.steps)
            .filter(|(number, step)| step.last_write == *number)
    }

    /// The outcome of a step's transaction.
    pub(super) fn outcome(&self, step: u32) -> Outcome {
        self.operation(step).outcome
    }

    fn operation(&self, step: u32) -> &'a Operation {
        &self.operations[self[step].transaction as usize]
    }

    pub(super) fn key(&self, step: u32) -> &'a Value {
        self.keys[self[step].key as usize]
    }

    /// Finds the write of a value. Failed transactions explain a read only where uncommitted data may be read.
    pub(super) fn origin(&self, key: u32, value: &'a Value, isolation: Isolation) -> Origin {
        let Some(writers) = self.writers.get(&(key, value)) else {
            return Origin::Unwritten;
        };
        let candidates = match isolation == Isolation::Uncommitted {
            true => writers.all,
            false => writers.not_failed,
        };
        match candidates {
            0 => Origin::Aborted(writers.step),
            1 => Origin::Step(writers.step),
            _ => Origin::Ambiguous,
        }
    }

    /// Reports an anomaly of one key, with the transactions of these steps.
    pub(super) fn report(
        &self,
        analysis: &mut Analysis,
        anomaly: TransactionAnomaly,
        steps: &[u32],
    ) {
        let mut operations: Vec<_> = steps.iter().map(|step| self.operation(*step)).collect();
        operations.dedup_by_key(|operation| operation.called);
        analysis.report(anomaly, self.key(steps[0]), operations);
    }
}

impl<'a> Index<u32> for Transactions<'a> {
    type Output = Step<'a>;

    fn index(&self, step: u32) -> &Step<'a> {
        &self.steps[step as usize]
    }
}

/// For each micro-operation: whether it writes, its key, and its value.
fn parse(
    operation: &Operation,
    key_type: KeyType,
) -> Result<impl Iterator<Item = Result<(bool, &Value, &Value), CheckError>>, CheckError> {
    let steps = match operation.outcome {
        Outcome::Ok => &operation.answer,
        Outcome::Fail | Outcome::Info => &operation.given,
    };
    let wrong = move || CheckError::Value {
        function: "txn",
        event: operation.called,
        value: short(steps),
    };
    Ok(steps.as_list().ok_or_else(wrong)?.iter().map(move |step| {
        let Some([function, key, value]) = step.as_list() else {
            return Err(wrong());
        };
        match (key_type, function.as_text(), value) {
            (KeyType::List, Some("append"), _) | (KeyType::Register, Some("w" | "write"), _) => {
                Ok((true, key, value))
            }
            (KeyType::List, Some("r" | "read"), Value::Nil | Value::List(_))
            | (KeyType::Register, Some("r" | "read"), _) => Ok((false, key, value)),
            _ => Err(wrong()),
        }
    }))
}
