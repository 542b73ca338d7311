//! Locks: no two holders at once, and fencing tokens that only rise.
//!
//! A lock may be a lease that ends by itself. So a process surely held it only if its release was accepted: from the answer to its
//! acquire until the call of that release.

use std::collections::HashMap;

use super::{CheckError, Checked, verdict::sentence};
use crate::operations::{Function, History, Operation, Outcome, Value};

struct Held<'a> {
    acquire: &'a Operation,
    release: &'a Operation,
}

#[derive(Default)]
struct Lock<'a> {
    /// What each process acquired last.
    acquired: HashMap<u64, &'a Operation>,
    held: Vec<Held<'a>>,
    /// Acquires that were answered with a number, and the number.
    tokens: Vec<(&'a Operation, i64)>,
}

pub(super) fn check(history: &History) -> Result<Checked, CheckError> {
    let mut checked = Checked::of(history.operations().len());
    let mut locks: Vec<(&Value, Lock<'_>)> = Vec::new();
    let mut places = HashMap::new();
    // A process does one thing at a time, so its operations are in order.
    for operation in history.operations() {
        let place = *places.entry(&operation.key).or_insert_with(|| {
            locks.push((&operation.key, Lock::default()));
            locks.len() - 1
        });
        let lock = &mut locks[place].1;
        match (operation.function, operation.outcome) {
            (Function::Acquire, Outcome::Ok) => {
                lock.acquired.insert(operation.process, operation);
                let token = operation.answer.get("token").unwrap_or(&operation.answer);
                lock.tokens
                    .extend(token.as_int().map(|token| (operation, token)));
            }
            (Function::Release, outcome) => {
                let acquire = lock.acquired.remove(&operation.process);
                if let (Some(acquire), Outcome::Ok) = (acquire, outcome) {
                    lock.held.push(Held {
                        acquire,
                        release: operation,
                    });
                }
            }
            _ => {}
        }
    }
    for (key, lock) in &mut locks {
        overlaps(key, &mut lock.held, &mut checked);
        tokens(key, &lock.tokens, &mut checked);
    }
    Ok(checked)
}

fn overlaps(key: &Value, held: &mut [Held<'_>], checked: &mut Checked) {
    held.sort_unstable_by_key(|held| held.acquire.returned);
    let mut last: Option<&Held<'_>> = None;
    for next in held.iter() {
        if let Some(last) = last
            && next.acquire.returned < last.release.called
        {
            let shown = [last.acquire, next.acquire, last.release, next.release];
            checked.found("two holders at once", key, shown.map(sentence).to_vec());
        }
        if last.is_none_or(|last| last.release.called < next.release.called) {
            last = Some(next);
        }
    }
}

fn tokens(key: &Value, tokens: &[(&Operation, i64)], checked: &mut Checked) {
    let mut answered = tokens.to_vec();
    answered.sort_unstable_by_key(|(acquire, _)| acquire.returned);
    let mut answered = answered.into_iter().peekable();
    let mut highest: Option<(&Operation, i64)> = None;
    let mut given: HashMap<i64, &Operation> = HashMap::new();
    // In the order of their calls.
    for (acquire, token) in tokens {
        while let Some(earlier) = answered.next_if(|(one, _)| one.returned < acquire.called) {
            if highest.is_none_or(|(_, highest)| highest < earlier.1) {
                highest = Some(earlier);
            }
        }
        let same = given.insert(*token, acquire);
        let higher = highest.filter(|(_, highest)| highest >= token);
        if let Some(other) = higher.map(|(other, _)| other).or(same) {
            let sentences = vec![sentence(other), sentence(acquire)];
            checked.found("token not rising", key, sentences);
        }
    }
}
