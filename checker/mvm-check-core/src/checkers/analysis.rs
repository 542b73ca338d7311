//! The result of a check: the anomalies, what could not be decided, and what else is worth knowing.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{
    DataModel, Doubt, Level, Validity,
    anomalies::{Anomaly, Detail, Witness},
    text::{self, Name},
    verdict::name_of,
};
use crate::operations::{CutOff, Operation, Source, Value};

/// So many anomalies of each kind are kept; the others are only counted.
pub(super) const KEPT_MAX: usize = 20;

/// The result of a check. It displays as a report.
#[derive(Clone, Debug, Default)]
pub struct Analysis {
    pub(super) question: Option<(DataModel, Level)>,
    pub(super) operations: usize,
    pub(super) anomalies: Vec<Anomaly>,
    /// The number of anomalies of each kind, in the order in which the kinds were found.
    pub(super) totals: Vec<(Name, usize)>,
    pub(super) doubts: Vec<Doubt>,
    /// Possible problems of the history's file.
    pub(super) warnings: Vec<String>,
    pub(super) notes: Vec<String>,
    /// Of an invalid history of transactions.
    pub(super) levels: Option<Levels>,
}

/// The levels that a history of transactions violates and satisfies. A level that could not be
/// decided is in neither list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Levels {
    pub(super) violated: Vec<Level>,
    /// The satisfied levels that no other satisfied level implies.
    pub(super) strongest_satisfied: Vec<Level>,
}

impl Analysis {
    /// Returns the number of operations that were checked.
    pub const fn operation_count(&self) -> usize {
        self.operations
    }

    /// Returns the number of anomalies, including those that were only counted.
    pub fn anomaly_count(&self) -> usize {
        self.totals.iter().map(|(_, count)| count).sum()
    }

    /// Returns the parts of the history that could not be decided.
    pub fn doubts(&self) -> &[Doubt] {
        &self.doubts
    }

    /// Returns possible problems of the history's file.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns remarks that do not change the verdict, such as what unknown outcomes may hide.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Returns invalid if there is an anomaly, and otherwise unknown if there is a doubt.
    pub fn validity(&self) -> Validity {
        match (self.anomalies.is_empty(), self.doubts.is_empty()) {
            (false, _) => Validity::Invalid,
            (true, false) => Validity::Unknown,
            (true, true) => Validity::Valid,
        }
    }

    /// Records that the history was cut off, so that it cannot be valid.
    pub fn doubt_end(&mut self, CutOff { line }: CutOff) {
        let reason = format!(
            "the file is cut off in line {line}; complete or remove its end to check the rest as a whole history"
        );
        self.doubt(&Value::Nil, self.operations, reason);
    }

    /// The place of each event that shows an anomaly, among the events of the clients.
    pub fn events(&self) -> BTreeSet<u32> {
        let witnesses = self
            .anomalies
            .iter()
            .flat_map(|anomaly| &anomaly.operations);
        let events =
            witnesses.flat_map(|witness| [witness.operation.called, witness.operation.returned]);
        events.filter(|event| *event != u32::MAX).collect()
    }

    /// Returns an empty result for a history with this many operations.
    pub(super) fn of(operations: usize) -> Analysis {
        Analysis {
            operations,
            ..Analysis::default()
        }
    }

    /// Reports an anomaly. Its operations are only looked at if it is kept; their sources are added
    /// later.
    pub(super) fn report<'a>(
        &mut self,
        detail: impl Into<Detail>,
        key: &Value,
        operations: impl IntoIterator<Item = &'a Operation>,
    ) {
        let detail = detail.into();
        let name = text::name(&detail);
        let known = self.totals.iter().position(|(other, _)| *other == name);
        let place = known.unwrap_or_else(|| {
            self.totals.push((name, 0));
            self.totals.len() - 1
        });
        self.totals[place].1 += 1;
        if self.totals[place].1 > KEPT_MAX {
            return;
        }
        let is_custom = matches!(detail, Detail::Custom(_));
        let witness = |operation: &Operation| Witness {
            operation: operation.clone(),
            source: Source::default(),
            is_custom,
        };
        self.anomalies.push(Anomaly {
            detail,
            key: key.clone(),
            operations: operations.into_iter().map(witness).collect(),
            context: Vec::new(),
        });
    }

    /// Records that a key, or with nil the whole history, could not be decided.
    pub(super) fn doubt(&mut self, key: &Value, operations: usize, reason: impl Into<String>) {
        self.doubts.push(Doubt {
            key: name_of(key),
            operations,
            reason: reason.into(),
        });
    }

    /// Adds a remark that does not change the verdict.
    pub fn note(&mut self, note: String) {
        self.notes.push(note);
    }
}
