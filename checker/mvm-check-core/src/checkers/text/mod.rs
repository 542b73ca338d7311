//! The one place where anomalies become words.
//!
//! A finding is a heading, a row for each operation, and a conclusion:
//!
//! ```text
//! key "k93" is not linearizable:
//!   process 4 wrote 9463        lines 37887-37901  redis1  41.20 s
//!   process 18 then read null   lines 37928-37934  redis2  41.31 s
//! no order of the operations lets this read return null: an acknowledged write was lost
//! ```

mod collection;
mod custom;
mod lock;
mod operation;
mod register;
mod report;
mod stream;
mod sum;
mod transaction;
mod values;

use serde::Serialize;

pub(super) use self::{
    operation::{action, process, reference, rows, steps},
    values::{grouped, operations, short},
};
use super::anomalies::{Anomaly, Detail};

/// The name of a kind of anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Name {
    /// As in `lost element`. Programs read it as `name`, so it never changes.
    pub(super) one: &'static str,
    /// As in `20 of 1,312 lost elements`.
    pub(super) several: &'static str,
}

/// The words around the operations of an anomaly.
#[derive(Clone, Debug, Default)]
pub(super) struct Description {
    /// The first line, without its colon. If `None`, the name and the key.
    pub(super) heading: Option<String>,
    /// Whether the operations are labelled T1, T2 and so on.
    pub(super) has_labels: bool,
    /// The place of the operation whose result is impossible, if one can be singled out.
    pub(super) culprit: Option<usize>,
    /// The edges of a cycle among the operations.
    pub(super) cycle: Vec<Arrow>,
    /// The conclusion from the operations, one sentence per line.
    pub(super) conclusion: Vec<String>,
}

/// One edge of a cycle, between two places among the operations.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Arrow {
    pub(super) from: usize,
    pub(super) to: usize,
    /// `ww`, `wr`, `rw`, `process` or `realtime`.
    pub(super) label: &'static str,
    /// As in `T1 read key "x" without 2, which T2 appended`.
    pub(super) text: String,
}

pub(super) fn name(detail: &Detail) -> Name {
    match detail {
        Detail::Register(detail) => register::name(detail),
        Detail::Collection(detail) => collection::name(detail),
        Detail::Lock(detail) => lock::name(detail),
        Detail::Stream(detail) => stream::name(detail),
        Detail::Sum(detail) => sum::name(detail),
        Detail::Transaction(detail) => transaction::name(detail),
        Detail::Custom(detail) => custom::name(detail),
    }
}

pub(super) fn describe(anomaly: &Anomaly) -> Description {
    match &anomaly.detail {
        Detail::Register(detail) => register::describe(detail, anomaly),
        Detail::Collection(detail) => collection::describe(detail, anomaly),
        Detail::Lock(detail) => lock::describe(detail, anomaly),
        Detail::Stream(detail) => stream::describe(detail),
        Detail::Sum(detail) => sum::describe(detail, anomaly),
        Detail::Transaction(detail) => transaction::describe(detail, anomaly),
        Detail::Custom(detail) => custom::describe(detail, anomaly),
    }
}

/// An anomaly in words.
pub struct Paragraph {
    /// The anomaly's stable name, such as `stale read` or `G1c`.
    pub name: &'static str,
    /// The key, if the history has several objects.
    pub key: Option<String>,
    pub(super) heading: String,
    /// The operations, and then the edges of a cycle.
    pub(super) evidence: Vec<String>,
    pub(super) conclusion: Vec<String>,
}

impl Paragraph {
    pub(super) fn of(anomaly: &Anomaly) -> Paragraph {
        let description = describe(anomaly);
        let name = name(&anomaly.detail).one;
        let key = super::verdict::name_of(&anomaly.key);
        let heading = description.heading.unwrap_or_else(|| match key {
            Some(_) => format!("{name} in key {}", short(&anomaly.key)),
            None => name.to_owned(),
        });
        let mut evidence = rows(&anomaly.operations, description.has_labels);
        evidence.extend(description.cycle.into_iter().map(|arrow| arrow.text));
        Paragraph {
            name,
            key,
            heading,
            evidence,
            conclusion: description.conclusion,
        }
    }

    /// Returns the lines below the heading.
    pub fn into_sentences(self) -> Vec<String> {
        [self.evidence, self.conclusion].concat()
    }
}
