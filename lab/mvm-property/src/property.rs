//! One property, and the status that follows from its results.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    framing::shortened,
    message::{Kind, Location},
    rules::Rules,
};

/// The results of all assertions with one name and kind. It displays as a failure's message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Property {
    /// The assertions' message.
    pub name: String,
    /// The kind.
    pub kind: Kind,
    /// The status, by the rules of its table.
    pub status: Status,
    /// The first place that was reported.
    pub location: Option<Location>,
    /// Whether a catalog listed it.
    pub in_catalog: bool,
    /// The first time that it was true, or that a [`Kind::Reachable`] was reached.
    pub first_true: Option<Example>,
    /// The first time that it was false, or that a [`Kind::Unreachable`] was reached.
    pub first_false: Option<Example>,
}

/// One result of an assertion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    /// The machine, or the client on the host.
    pub machine: String,
    /// The time of its arrival, on the run's clock.
    pub at_ms: u64,
    /// Whether it arrived with a checkpoint that an earlier run took.
    pub restored: bool,
    /// The place in the source.
    pub location: Option<Location>,
    /// The program's own data, or null.
    pub details: Value,
}

/// The meaning of a property's results for the verdict, with the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It fails the run.
    Violated,
    /// It is violated, which the rules allow.
    KnownFailure,
    /// It must be true at least once, and has not been.
    Unreached,
    /// It is unreached, which the rules allow.
    Excused,
    /// It holds so far.
    Passed,
}

impl Property {
    /// Returns the result that violates it, also if that is a known failure.
    pub fn violation(&self) -> Option<&Example> {
        self.first_false
            .as_ref()
            .filter(|_| !matches!(self.kind, Kind::Sometimes | Kind::SometimesOrUnreachable))
    }

    /// Returns the result that best explains its status.
    pub fn example(&self) -> Option<&Example> {
        self.violation()
            .or(self.first_true.as_ref())
            .or(self.first_false.as_ref())
    }

    /// Cuts the details of its examples, except those of a violation that fails the run.
    pub(crate) fn shorten_details(&mut self, bytes_max: usize) {
        let first_false = self
            .first_false
            .as_mut()
            .filter(|_| self.status != Status::Violated);
        for example in self.first_true.iter_mut().chain(first_false) {
            let json = example.details.to_string();
            let text = example.details.as_str().unwrap_or(&json);
            if text.len() > bytes_max {
                example.details = Value::String(shortened(text, bytes_max));
            }
        }
    }

    pub(crate) fn update_status(&mut self, rules: &Rules) {
        let is_optional = matches!(self.kind, Kind::AlwaysOrUnreachable | Kind::Unreachable)
            || self.kind == Kind::SometimesOrUnreachable && self.first_false.is_none();
        self.status = match self.violation() {
            Some(_) if rules.is_known_failure(&self.name) => Status::KnownFailure,
            Some(_) => Status::Violated,
            None if is_optional || self.first_true.is_some() => Status::Passed,
            None if rules.is_excused(&self.name) => Status::Excused,
            None => Status::Unreached,
        };
    }
}
