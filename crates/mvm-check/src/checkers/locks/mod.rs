//! Locks: one holder at a time, and fencing tokens that rise from holder to holder.
//!
//! A [`lease`] has an owner and may end by itself. A [`mutex`] has no owner, and only a release frees it. [`tokens`] has what both
//! share. Each key is a lock of its own.

mod heirs;
mod lease;
mod mutex;
mod tokens;

use self::heirs::Lives;
use super::{Analysis, CheckError, DataModel, Limits, Settings};
use crate::operations::{History, Operation, Outcome};

pub(super) fn check(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = Analysis::of(history.operations().len());
    let lives = Lives::of(history);
    for (key, mut operations) in history.by_key() {
        operations.retain(|operation| operation.outcome != Outcome::Fail);
        match settings.model == DataModel::Mutex {
            true => mutex::check(key, &operations, &mut analysis),
            false => lease::check(key, &operations, &lives, limits, &mut analysis),
        }
    }
    tokens::note_unordered(history.operations(), &mut analysis);
    Ok(analysis)
}

/// The operations of an anomaly as they are shown: each once, in the order of their invocations.
fn in_order<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> Vec<&'a Operation> {
    let mut operations: Vec<&Operation> = operations.into_iter().collect();
    operations.sort_unstable_by_key(|operation| operation.called);
    operations.dedup_by_key(|operation| operation.called);
    operations
}

/// The place of an operation in a list that [`in_order`] made.
fn place_of(operation: &Operation, shown: &[&Operation]) -> usize {
    shown.partition_point(|other| other.called < operation.called)
}
