//! Runs the checker of a model on a history that has only operations of that model.

use super::anomalies::{Anomaly, Detail, Witness};
use super::{
    Analysis, CheckError, DataModel, Limits, Settings, collections, custom, locks, registers, sums,
    transactions,
};
use crate::operations::{Function, History, Operation};

pub(super) fn run(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = match settings.model {
        DataModel::Register | DataModel::Kv => registers::check(history, settings, limits),
        DataModel::Append | DataModel::RwRegister => transactions::check(history, settings, limits),
        DataModel::Set
        | DataModel::UniqueIds
        | DataModel::IncreasingIds
        | DataModel::Queue
        | DataModel::FifoQueue => collections::check(history, settings, limits),
        DataModel::Stream => collections::stream::check(history, settings, limits),
        DataModel::Lock | DataModel::Mutex => locks::check(history, settings, limits),
        DataModel::Bank | DataModel::Counter => sums::check(history, settings, limits),
        DataModel::Custom => Ok(custom::check(history, settings, limits)),
    }?;
    locate(&mut analysis.anomalies, history);
    Ok(analysis)
}

/// Adds the source of each operation, and the operations around the first anomalies.
fn locate(anomalies: &mut [Anomaly], history: &History) {
    /// Each context takes a pass over the history.
    const WITH_CONTEXT: usize = 20;
    for witness in anomalies
        .iter_mut()
        .flat_map(|anomaly| &mut anomaly.operations)
    {
        if let Ok(place) = history
            .operations
            .binary_search_by_key(&witness.operation.called, |one| one.called)
        {
            witness.source = history.sources[place].clone();
        }
    }
    for anomaly in anomalies.iter_mut().take(WITH_CONTEXT) {
        anomaly.context = context(anomaly, history);
    }
}

/// The other operations on the key of an anomaly that overlap one of its own; the latest if there are many. Transactions have no key.
fn context(anomaly: &Anomaly, history: &History) -> Vec<Witness> {
    /// More make a picture hard to read.
    const CONTEXT_MAX: usize = 16;
    /// Reads of large sets are not worth a copy.
    const RESULT_BYTES_MAX: usize = 64 << 10;
    let own = || anomaly.operations.iter().map(|witness| &witness.operation);
    if own().any(|operation| operation.function == Function::Txn) {
        return Vec::new();
    }
    let end = |operation: &Operation| match operation.returned {
        u32::MAX => operation.called,
        returned => returned,
    };
    let belongs = |other: &Operation| {
        own().any(|own| own.called < end(other) && other.called < end(own))
            && own().all(|own| own.called != other.called)
            && other.key == anomaly.key
            && other.answer.heap_bytes() <= RESULT_BYTES_MAX
    };
    let all = history.operations.iter().zip(&history.sources).rev();
    let near = all
        .filter(|(operation, _)| belongs(operation))
        .take(CONTEXT_MAX);
    near.map(|(operation, source)| Witness {
        operation: operation.clone(),
        source: source.clone(),
        is_custom: matches!(anomaly.detail, Detail::Custom(_)),
    })
    .collect()
}
