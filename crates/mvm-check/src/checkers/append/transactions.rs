//! Transactions as they were asked for and answered, and what can be judged within one.

use super::super::{
    CheckError, Checked,
    hashing::{QuickMap, QuickSet},
    verdict::{Sentence, sentence, short},
};
use crate::operations::{Operation, Outcome, Value};

/// One small operation of a transaction, on a key by its number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part<'a> {
    Append(u32, &'a Value),
    Read(u32, &'a [Value]),
}

/// Who appended an element.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    pub(super) transaction: u32,
    /// Whether it is the last that this transaction appended to the key.
    pub(super) last: bool,
}

/// All transactions.
pub(super) struct Transactions<'a> {
    pub(super) operations: &'a [Operation],
    parts: Vec<Part<'a>>,
    /// Where the parts of a transaction begin; one more entry than transactions.
    begins: Vec<u32>,
    pub(super) keys: Vec<&'a Value>,
    pub(super) writers: QuickMap<(u32, &'a Value), Writer>,
    /// Keys to which an element was appended twice, so that its writer is unknown.
    pub(super) ambiguous: Vec<bool>,
}

impl<'a> Transactions<'a> {
    pub(super) fn new(
        operations: &'a [Operation],
        checked: &mut Checked,
    ) -> Result<Self, CheckError> {
        let mut made = Transactions {
            operations,
            parts: Vec::new(),
            begins: vec![0],
            keys: Vec::new(),
            writers: QuickMap::default(),
            ambiguous: Vec::new(),
        };
        let mut numbers: QuickMap<&Value, u32> = QuickMap::default();
        for operation in operations {
            let asked = match operation.outcome {
                Outcome::Ok => &operation.answer,
                Outcome::Fail | Outcome::Info => &operation.given,
            };
            let wrong = || CheckError::Value {
                function: "txn",
                event: operation.called,
                value: short(asked),
            };
            for part in asked.as_list().ok_or_else(wrong)? {
                let Some([function, key, value]) = part.as_list() else {
                    return Err(wrong());
                };
                let key = *numbers.entry(key).or_insert_with(|| {
                    made.keys.push(key);
                    made.keys.len() as u32 - 1
                });
                made.parts.push(match (function.as_text(), value) {
                    (Some("append"), element) => Part::Append(key, element),
                    (Some("r"), Value::Nil) => Part::Read(key, &[]),
                    (Some("r"), Value::List(elements)) => Part::Read(key, elements),
                    _ => return Err(wrong()),
                });
            }
            made.begins.push(made.parts.len() as u32);
        }
        made.ambiguous = vec![false; made.keys.len()];
        made.find_writers(checked);
        Ok(made)
    }

    fn find_writers(&mut self, checked: &mut Checked) {
        for transaction in 0..self.operations.len() as u32 {
            let parts = self.begins[transaction as usize]..self.begins[transaction as usize + 1];
            let parts = &self.parts[parts.start as usize..parts.end as usize];
            // Keys that it appends to later.
            let mut later = QuickSet::default();
            for part in parts.iter().rev() {
                let Part::Append(key, element) = *part else {
                    continue;
                };
                let last = later.insert(key);
                let writer = Writer { transaction, last };
                match self.writers.get_mut(&(key, element)) {
                    None => {
                        self.writers.insert((key, element), writer);
                    }
                    // A failed attempt appended nothing, so the other one did.
                    Some(other) if failed(self.operations, other.transaction) => *other = writer,
                    Some(_) if failed(self.operations, transaction) => {}
                    Some(_) => self.ambiguous[key as usize] = true,
                }
            }
        }
        for (key, ambiguous) in self.ambiguous.iter().enumerate() {
            if *ambiguous {
                let reason = "an element was appended twice, so its writer is unknown";
                checked.doubt(self.keys[key], self.operations.len(), reason);
            }
        }
    }

    pub(super) fn parts(&self, transaction: u32) -> &[Part<'a>] {
        let place = transaction as usize;
        &self.parts[self.begins[place] as usize..self.begins[place + 1] as usize]
    }

    /// The transactions that surely took effect.
    pub(super) fn committed(&self) -> impl Iterator<Item = u32> + use<'_> {
        let all = (0..).zip(self.operations);
        all.filter(|(_, operation)| operation.outcome == Outcome::Ok)
            .map(|(transaction, _)| transaction)
    }

    pub(super) fn failed(&self, transaction: u32) -> bool {
        failed(self.operations, transaction)
    }

    pub(super) fn sentence(&self, transaction: u32) -> Sentence {
        sentence(&self.operations[transaction as usize])
    }

    /// Finds transactions that do not see what they read or appended themselves.
    pub(super) fn look_inside(&self, checked: &mut Checked) {
        for transaction in self.committed() {
            // By key, what it read last, and what it appended since.
            let mut known: QuickMap<u32, (Option<&[Value]>, Vec<&Value>)> = QuickMap::default();
            for part in self.parts(transaction) {
                let (key, found) = match *part {
                    Part::Read(key, found) => (key, found),
                    Part::Append(key, element) => {
                        known.entry(key).or_default().1.push(element);
                        continue;
                    }
                };
                let last = known.insert(key, (Some(found), Vec::new()));
                let (before, own) = last.unwrap_or_default();
                let begin = found.len().checked_sub(own.len());
                let fits = begin.is_some_and(|begin| {
                    found[begin..].iter().eq(own.iter().copied())
                        && before.is_none_or(|before| before == &found[..begin])
                });
                if !fits {
                    let sentences = vec![
                        self.sentence(transaction),
                        format!(
                            "its read of key {} does not fit what it read or appended before",
                            self.keys[key as usize]
                        )
                        .into(),
                    ];
                    checked.found("internal", self.keys[key as usize], sentences);
                }
            }
        }
    }
}

fn failed(operations: &[Operation], transaction: u32) -> bool {
    operations[transaction as usize].outcome == Outcome::Fail
}
