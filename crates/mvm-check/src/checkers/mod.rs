//! Checkers for histories of any system. Each answers valid, invalid or unknown, within limits of time and memory.
//!
//! ```text
//!  History ──▶ check ──▶ register, kv ──▶ each key: zones if all writes differ, else the search
//!                   ├──▶ set, queue, lock, bank: rules
//!                   └──▶ append ──▶ versions ──▶ dependencies ──▶ cycles
//! ```
//!
//! A checker convicts only what no order of events explains. Where it cannot know, it answers unknown.
//!
//! A history that still goes on can be judged, too: no later event explains an earlier answer, and what is open may have been done
//! or not. Only what is missing may still come ([`Options::has_ended`]). [`Online`] judges registers and texts as events come.

mod append;
mod bank;
mod graph;
mod hashing;
mod limits;
mod lock;
mod models;
mod object;
mod online;
mod queue;
mod register;
mod search;
mod set;
#[cfg(test)]
mod tests;
mod verdict;
mod zones;

pub use self::{
    limits::Limits,
    models::{Consistency, ConsistencyLevel, Model, UnknownLevel, WorkloadKind},
    online::{Online, OnlineError},
    verdict::{Checked, Doubt, Finding, Validity, Verdict},
};
use mvm_text::quoted;

use crate::operations::History;

/// What is checked.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// What the system is to be.
    pub model: Model,
    /// What is promised. It must be at least [`Model::weakest`].
    pub consistency: Consistency,
    /// Whether a queue may deliver an element more than once.
    pub at_least_once: bool,
    /// Whether an account may have less than nothing.
    pub may_be_negative: bool,
    /// Whether the history is there to its end. Before that, an element that is missing from a queue, or from a set that may be late, is
    /// not lost. All else that is found then stays true, whatever follows.
    pub has_ended: bool,
}

impl Options {
    /// The strongest promise of a model.
    pub const fn new(model: Model) -> Options {
        Options {
            model,
            consistency: Consistency::StrictSerializable,
            at_least_once: false,
            may_be_negative: false,
            has_ended: true,
        }
    }
}

/// Why a history cannot be judged by a model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// It belongs to another model.
    #[error("the model has no operation {}, which event {event} calls", quoted(.function))]
    Function {
        /// What was called.
        function: &'static str,
        /// Where.
        event: u32,
    },
    /// An operation lacks what it needs.
    #[error("event {event} has the wrong value for {function}: {value}")]
    Value {
        /// What was called.
        function: &'static str,
        /// Where.
        event: u32,
        /// What it has.
        value: String,
    },
    /// The promise is weaker than [`Model::weakest`].
    #[error(
        "the model cannot be checked for this consistency: append and set take every level, bank all but read-committed, the others only linearizable"
    )]
    Consistency,
    /// The model is not judged event by event.
    #[error("only registers and texts can be judged event by event")]
    Online,
}

/// Judges a history.
pub fn check(
    history: &History,
    options: Options,
    limits: &Limits<'_>,
) -> Result<Verdict, CheckError> {
    check_with_events(history, options, limits).map(|checked| checked.verdict)
}

/// [`check`], with the events that show the findings.
#[doc(hidden)]
pub fn check_with_events(
    history: &History,
    options: Options,
    limits: &Limits<'_>,
) -> Result<Checked, CheckError> {
    if options.consistency > options.model.weakest() {
        return Err(CheckError::Consistency);
    }
    let known = options.model.functions();
    if let Some(other) = (history.operations().iter()).find(|one| !known.contains(&one.function)) {
        return Err(CheckError::Function {
            function: other.function.as_str(),
            event: other.called,
        });
    }
    match options.model {
        Model::Register | Model::Kv => register::check(history, limits),
        Model::Set => set::check(history, options, limits),
        Model::Queue => queue::check(history, options),
        Model::Lock => lock::check(history),
        Model::Bank => bank::check(history, options),
        Model::Append => append::check(history, options.consistency, limits),
    }
}
