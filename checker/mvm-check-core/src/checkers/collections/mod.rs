//! Sets, queues, streams and unique ids: the entry, and the helpers that they share. Each key is
//! checked by itself.

pub(super) mod ids;
mod queue;
mod set;
pub(super) mod stream;
mod tally;

use std::{collections::HashMap, hash::Hash};

use super::{
    Analysis, CheckError, DataModel, Limits, Settings, Validity, anomalies::CollectionAnomaly,
    text::short,
};
use crate::operations::{History, Operation, Outcome, Value};

/// The time of an event that is not in the history: later than all that are.
const NEVER: u32 = u32::MAX;

const OUT_OF_TIME: &str = "the time limit ended the check; raise it with --limit DURATION";

pub(super) fn check(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = Analysis::of(history.operations().len());
    let keys = history.by_key();
    let objects: Vec<Object<'_>> = (keys.into_iter())
        .map(|(key, operations)| Object { key, operations })
        .collect();
    match settings.model {
        DataModel::Set => set::check(history, &objects, settings, limits, &mut analysis),
        DataModel::UniqueIds | DataModel::IncreasingIds => {
            ids::check(&objects, settings, &mut analysis)
        }
        _ => queue::check(history, &objects, settings, limits, &mut analysis),
    }?;
    Ok(analysis)
}

/// One set, queue or generator.
struct Object<'a> {
    key: &'a Value,
    /// In the order of their invocations.
    operations: Vec<&'a Operation>,
}

/// Keeps a whole history in which there was nothing to check from being valid.
fn doubt_unchecked(cause: &str, settings: &Settings, analysis: &mut Analysis) {
    if settings.has_ended && analysis.validity() == Validity::Valid {
        let reason = format!(
            "{cause}, so the history proves nothing; run the test for longer, or with fewer faults"
        );
        analysis.doubt(&Value::Nil, analysis.operations, reason);
    }
}

/// Groups items, in the order in which the groups first appear.
fn group_by<T, K: Copy + Eq + Hash>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> Vec<(K, Vec<T>)> {
    let mut groups: Vec<(K, Vec<T>)> = Vec::new();
    let mut places = HashMap::new();
    for item in items {
        let key = key(&item);
        let place = *places.entry(key).or_insert(groups.len());
        match groups.get_mut(place) {
            Some((_, group)) => group.push(item),
            None => groups.push((key, vec![item])),
        }
    }
    groups
}

/// The time by which an operation has certainly taken effect.
fn deadline(operation: &Operation) -> u32 {
    match operation.outcome {
        Outcome::Ok => operation.returned,
        Outcome::Fail | Outcome::Info => NEVER,
    }
}

/// The elements that a read or a drain returned; nil stands for none.
fn returned_elements(operation: &Operation) -> Result<&[Value], CheckError> {
    match &operation.answer {
        Value::Nil => Ok(&[]),
        answer => answer.as_list().ok_or_else(|| CheckError::Value {
            function: operation.function.as_str(),
            event: operation.called,
            value: short(answer),
        }),
    }
}

/// Reports an anomaly with its operations in the order of their invocations. `detail` gets the place of the culprit among them.
fn blame<'a>(
    analysis: &mut Analysis,
    culprit: &'a Operation,
    others: impl IntoIterator<Item = &'a Operation>,
    detail: impl FnOnce(usize) -> CollectionAnomaly,
) {
    let (operations, at) = in_order(culprit, others);
    analysis.report(detail(at), &culprit.key, operations);
}

/// Returns operations in the order of their invocations, and the place of the culprit among them.
fn in_order<'a>(
    culprit: &'a Operation,
    others: impl IntoIterator<Item = &'a Operation>,
) -> (Vec<&'a Operation>, usize) {
    let mut operations: Vec<&Operation> = others.into_iter().chain([culprit]).collect();
    operations.sort_by_key(|operation| operation.called);
    operations.dedup_by_key(|operation| operation.called);
    let at = operations.partition_point(|operation| operation.called < culprit.called);
    (operations, at)
}
