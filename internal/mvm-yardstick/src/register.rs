//! The replicated state: integers by key, the operations on them, and the outcomes that clients get.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// From a client, asks for the term of a server that leads. In the log, marks the start of a term.
    Status,
    Read {
        key: u64,
    },
    Write {
        key: u64,
        value: i64,
    },
    Cas {
        key: u64,
        old: i64,
        new: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The operation succeeded. A read has the value, if there is one.
    Ok(Option<i64>),
    /// A `cas` found another value.
    Mismatch,
    /// The operation was not passed to any leader, so it will never take effect.
    NoLeader,
    /// The operation may take effect at any time, or never.
    TimedOut,
}

#[derive(Debug, Default)]
pub(crate) struct Registers(BTreeMap<u64, i64>);

impl Registers {
    pub(crate) fn apply(&mut self, operation: Operation) -> Outcome {
        match operation {
            Operation::Status => Outcome::Ok(None),
            Operation::Read { key } => Outcome::Ok(self.0.get(&key).copied()),
            Operation::Cas { key, old, .. } if self.0.get(&key) != Some(&old) => Outcome::Mismatch,
            Operation::Write { key, value }
            | Operation::Cas {
                key, new: value, ..
            } => {
                self.0.insert(key, value);
                Outcome::Ok(None)
            }
        }
    }
}

impl Operation {
    pub(crate) fn is_write(self) -> bool {
        matches!(self, Operation::Write { .. } | Operation::Cas { .. })
    }

    pub(crate) fn words(self) -> [u64; 4] {
        match self {
            Operation::Status => [0; 4],
            Operation::Read { key } => [1, key, 0, 0],
            Operation::Write { key, value } => [2, key, value as u64, 0],
            Operation::Cas { key, old, new } => [3, key, old as u64, new as u64],
        }
    }

    pub(crate) fn from_words(words: &[u64]) -> Option<Operation> {
        Some(match *words {
            [0, _, _, _] => Operation::Status,
            [1, key, _, _] => Operation::Read { key },
            [2, key, value, _] => Operation::Write {
                key,
                value: value as i64,
            },
            [3, key, old, new] => Operation::Cas {
                key,
                old: old as i64,
                new: new as i64,
            },
            _ => return None,
        })
    }
}

impl Outcome {
    pub(crate) fn words(self) -> [u64; 2] {
        match self {
            Outcome::Ok(None) => [0, 0],
            Outcome::Ok(Some(value)) => [1, value as u64],
            Outcome::Mismatch => [2, 0],
            Outcome::NoLeader => [3, 0],
            Outcome::TimedOut => [4, 0],
        }
    }

    pub(crate) fn from_words(words: &[u64]) -> Option<Outcome> {
        Some(match *words {
            [0, _] => Outcome::Ok(None),
            [1, value] => Outcome::Ok(Some(value as i64)),
            [2, _] => Outcome::Mismatch,
            [3, _] => Outcome::NoLeader,
            [4, _] => Outcome::TimedOut,
            _ => return None,
        })
    }
}
