//! Checks histories by a user's model or program. Running them is the caller's business.
//!
//! ```text
//!  History ──▶ model: calls by key ──▶ search ◀──▶ Specification
//!          └─▶ program: events as lines ──▶ CheckerProgram
//! ```

mod falsify;
mod model;
mod program;
mod search;

use std::{fmt::Debug, panic::RefUnwindSafe, sync::Arc};

pub use self::falsify::{Falsified, doubt_lenient_checker, falsify};
use super::{Analysis, DataModel, Limits, Settings};
use crate::operations::{FailedCas, History, ReadOptions, Value};

/// A state of a [`Specification`]. Equal states have one number, and the initial one is 0.
pub type StateId = u32;

/// The checker that a user supplies.
#[derive(Clone, Debug)]
pub enum CustomChecker {
    /// A model, against which our search checks linearizability.
    Model(Arc<dyn CustomModel>),
    /// A program that checks whole histories.
    Program(Arc<dyn CheckerProgram>),
}

/// A user's model. All errors here are messages for that user, and make the verdict unknown.
pub trait CustomModel: Debug + Send + Sync + RefUnwindSafe {
    /// Returns whether each key is an object of its own.
    fn has_keys(&self) -> bool;

    /// Returns the file and line of an operation's rule; `None` if the model has none.
    fn place_of(&self, name: &str) -> Option<String>;

    /// Starts the model for one check.
    fn start(&self) -> Result<Box<dyn Specification>, String>;
}

/// The sequential behaviour of one object.
pub trait Specification {
    /// Begins another object, and forgets all states. Later methods name `calls` by their places.
    fn begin(&mut self, calls: &[Call<'_>]) -> Result<(), String>;

    /// Returns the states that each call may leave. A call whose result is impossible has none.
    fn step(&mut self, state: StateId, calls: &[usize]) -> Result<Vec<Vec<StateId>>, String>;

    /// Checks a part of the states that were taken for equal, and returns whether it was the last.
    /// Fails if they behave differently, since the search has then left out some orders.
    fn confirm(&mut self) -> Result<bool, String>;

    /// Describes a state, and the results that a call may have in it.
    fn explain(&mut self, state: StateId, call: usize) -> Result<(String, Vec<String>), String>;
}

/// An operation, without its client and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Call<'h> {
    /// Its `f`.
    pub name: &'h str,
    /// Its argument.
    pub value: &'h Value,
    /// `None` if its outcome is unknown.
    pub result: Option<&'h Value>,
}

/// A user's checker of whole histories.
pub trait CheckerProgram: Debug + Send + Sync + RefUnwindSafe {
    /// Checks events in JSON lines, and returns the program's last line of output.
    fn run(&self, history: &str, limits: &Limits<'_>) -> Result<String, String>;
}

impl CustomChecker {
    /// Returns the settings with which [`super::analyze`] uses this checker.
    pub fn settings(self) -> Settings {
        Settings {
            custom: Some(self),
            ..Settings::new(DataModel::Custom)
        }
    }
}

/// Returns the options for reading a history that these settings will check.
pub fn read_options(settings: &Settings, mut options: ReadOptions) -> ReadOptions {
    options.is_verbatim = settings.custom.is_some();
    if options.is_verbatim {
        // As in a workload, where a refusal is a result.
        options.failed_cas.get_or_insert(FailedCas::NoEffect);
    }
    options
}

pub(super) fn check(history: &History, settings: &Settings, limits: &Limits<'_>) -> Analysis {
    let mut analysis = Analysis::of(history.operations.len());
    let checked = match &settings.custom {
        Some(CustomChecker::Model(model)) => model::check(history, &**model, limits, &mut analysis),
        // It would take all that is still to come for lost.
        Some(CustomChecker::Program(_)) if !settings.has_ended => {
            Err("the history is incomplete, so the checker did not run".to_owned())
        }
        Some(CustomChecker::Program(program)) => {
            program::check(history, &**program, limits, &mut analysis)
        }
        None => Err(
            "the history has a model of its own; pass --model FILE.py, or --checker COMMAND"
                .to_owned(),
        ),
    };
    if let Err(reason) = checked {
        analysis.doubt(&Value::Nil, history.operations.len(), reason);
    }
    analysis
}
