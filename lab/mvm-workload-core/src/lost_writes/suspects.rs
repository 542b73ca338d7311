//! Finds signs of a loss in a history without final reads. They prove nothing: reads may be stale.

use std::collections::{HashMap, HashSet};

use mvm_check_core::{
    checkers::Settings,
    operations::{Function, Operation, Outcome, Value},
};

use super::{Access, bank, durability::missed, reads, writes};
use crate::models::Contents;

/// Returns the keys whose last read misses a write that was acknowledged before it, and before the
/// event `before`. Each comes with the completion of that read, the latest first.
pub(crate) fn find(
    contents: Contents,
    settings: &Settings,
    all: &[Operation],
    before: u64,
) -> Vec<(u64, Value)> {
    let mut keys = HashMap::<&Value, (Option<Access<'_>>, Vec<&Operation>)>::new();
    for operation in all.iter().filter(|one| one.outcome == Outcome::Ok) {
        for write in writes(operation) {
            keys.entry(write.key).or_default().1.push(operation);
        }
        for read in reads(operation) {
            let (last, of_key) = keys.entry(read.key).or_default();
            of_key.push(operation);
            // Only an empty queue shows what it lacks.
            if operation.function != Function::Dequeue || *read.value == Value::Nil {
                *last = Some(read);
            }
        }
    }
    let mut suspects = Vec::from_iter(keys.into_values().filter_map(|(last, mut of_key)| {
        let read = last?;
        let before = before.min(read.operation.called.into());
        of_key.retain(|one| u64::from(one.returned) < before);
        let misses = match contents {
            Contents::Balances => misses_transfers(all, &read),
            Contents::Queue => misses_elements(all, before),
            _ => !missed(contents, settings, &read, &of_key).is_empty(),
        };
        misses.then(|| (u64::from(read.operation.returned), read.key.clone()))
    }));
    suspects.sort_by_cached_key(|(read, key)| (u64::MAX - read, key.to_string()));
    suspects
}

fn misses_transfers(all: &[Operation], read: &Access<'_>) -> bool {
    let mut begun = all[..all.partition_point(|one| one.called < read.operation.returned)].to_vec();
    for one in &mut begun {
        if one.outcome == Outcome::Ok && !read.follows(one) {
            one.outcome = Outcome::Info;
        }
    }
    let both = bank::Ledger::of(&begun).zip(bank::balances(read.value));
    both.is_some_and(|(ledger, balances)| ledger.lost(balances) > 0)
}

fn misses_elements(all: &[Operation], before: u64) -> bool {
    let of = |sort| {
        all.iter()
            .filter(move |it| (it.function, it.outcome) == sort)
    };
    let taken = HashSet::<_>::from_iter(of((Function::Dequeue, Outcome::Ok)).map(|it| &it.answer));
    let missing = of((Function::Enqueue, Outcome::Ok))
        .filter(|one| u64::from(one.returned) < before && !taken.contains(&one.given));
    missing.count() > of((Function::Dequeue, Outcome::Info)).count()
}
