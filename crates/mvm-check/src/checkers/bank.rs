//! Accounts between which money moves: every read of all of them has the same total.

use std::collections::{BTreeMap, HashMap};

use super::{
    CheckError, Checked, Consistency, Options,
    verdict::{sentence, short},
};
use crate::operations::{Function, History, Operation, Outcome, Value};

pub(super) fn check(history: &History, options: Options) -> Result<Checked, CheckError> {
    let operations = history.operations();
    let mut checked = Checked::of(operations.len());
    let answered = |one: &&Operation| one.function == Function::Read && one.outcome == Outcome::Ok;
    let mut reads: Vec<&Operation> = operations.iter().filter(answered).collect();
    reads.sort_unstable_by_key(|read| read.returned);
    // By key and number of accounts, the read that was answered first, with its total.
    let mut keys: HashMap<&Value, BTreeMap<usize, (&Operation, i128)>> = HashMap::new();
    for read in reads {
        let wrong = || CheckError::Value {
            function: "read",
            event: read.called,
            value: short(&read.answer),
        };
        let Value::Map(accounts) = &read.answer else {
            return Err(wrong());
        };
        let mut total = 0_i128;
        for (account, balance) in accounts {
            let balance = balance.as_int().ok_or_else(wrong)?;
            total += i128::from(balance);
            if balance < 0 && !options.may_be_negative {
                let why = format!("account {account} has {balance}");
                checked.found(
                    "negative balance",
                    &read.key,
                    vec![sentence(read), why.into()],
                );
            }
        }
        let (count, firsts) = (accounts.len(), keys.entry(&read.key).or_default());
        // Accounts may be opened while clients read, but none is closed: the money of one that is missing later is lost. Unless
        // a read may show an older state.
        let is_strict = options.consistency == Consistency::StrictSerializable;
        let other = firsts
            .range(count..)
            .find(|(size, (other, expected))| match **size == count {
                true => total != *expected,
                false => is_strict && total < *expected && other.returned < read.called,
            });
        if let Some((_, (other, expected))) = other {
            let why = format!("the first total is {expected}, the second {total}");
            let sentences = vec![sentence(other), sentence(read), why.into()];
            checked.found("wrong total", &read.key, sentences);
        } else if firsts.len() == 1 && !firsts.contains_key(&count) {
            let reason = format!("event {} reads another number of accounts", read.called);
            checked.doubt(&read.key, operations.len(), reason);
        }
        firsts.entry(count).or_insert((read, total));
    }
    Ok(checked)
}
