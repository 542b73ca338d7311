//! One descriptor for each model: its operations, how they are drawn, its final reads, and how its
//! history is checked. The rest of this crate asks the descriptor, and names no model.

pub(crate) mod bank;
mod collections;
mod custom;
pub mod generator;
mod ids;
mod locks;
pub(crate) mod queue;
pub(crate) mod registers;
pub(crate) mod stream;
mod transactions;

use std::{fmt, sync::Arc};

use fastrand::Rng;
use mvm_check_core::{
    checkers::{DataModel, Level, Settings, custom::CustomChecker},
    operations::{Event, Function, Kind, Value},
};
use mvm_topology::ClientSection;

pub(crate) use self::custom::Drawer;
use self::custom::ModelFile;
pub use self::custom::{CheckerCommand, settings_of};
use crate::generator::{Generator, Invocation};

const MODELS: [fn() -> Model; 15] = [
    registers::register,
    registers::kv,
    transactions::append,
    transactions::rw_register,
    collections::set,
    collections::counter,
    queue::unordered,
    queue::fifo,
    locks::lock,
    locks::mutex,
    bank::model,
    ids::unique,
    ids::increasing,
    stream::model,
    custom::model,
];

/// Draws the next operation of a client, if there is one.
type Draw = fn(&mut Generator, usize) -> Option<Invocation>;
/// A part of a result that has the wrong type, and the rule for it.
type Unexpected<'e> = Option<(&'e Value, &'static str)>;

/// The descriptor of a model.
pub(crate) struct Model {
    pub(crate) kind: DataModel,

    /// The operations that clients get before the final ones.
    pub(crate) operations: Vec<Verb>,
    /// The usual weights of the operations, or of the parts of transactions; a read comes first.
    /// Empty if a mix has no choice.
    pub(crate) weights: Vec<(Verb, u32)>,
    /// An operation that no mix may make more frequent.
    pub(crate) never_favoured: Option<Function>,
    pub(crate) keys: Keys,
    pub(crate) draw: Draw,
    /// Draws for a client that only reads, if the workload has such clients.
    pub(crate) draw_read: Option<Draw>,
    /// Returns the operation that reads all of a key.
    pub(crate) read: Option<fn(Value) -> Invocation>,
    /// Takes the outcome and the result of a client's operation.
    pub(crate) observe: fn(&mut Generator, usize, &Invocation, Kind, &Value),
    /// Returns the final operations. They read everything, since unread data cannot be checked.
    pub(crate) finals: fn(&Generator) -> Vec<Invocation>,

    /// The data that final reads must find.
    pub(crate) contents: Contents,
    /// Finds a mistake of the client in a successful result, such as a number as a string.
    pub(crate) unexpected: fn(&Event) -> Unexpected<'_>,
    pub(crate) initial: Option<Value>,
    /// Returns the level that stands for a topology's `consistency`.
    pub(crate) level: fn(Level) -> Level,
    /// Whether the order within a session counts, at levels without real time.
    pub(crate) has_sessions: bool,
    /// Whether such levels let reads be stale until the final ones.
    pub(crate) converges: bool,
    /// Whether `reads = "local"` applies.
    pub(crate) has_plain_reads: bool,
    /// Whether even a read changes the system, as one that generates an id does.
    pub(crate) reads_change: bool,
    /// Whether its reads are only those operations that were never seen to change anything.
    pub(crate) infers_reads: bool,
    /// Whether its locks must outlast faults.
    pub(crate) has_lasting_locks: bool,
    /// The memory that it takes to check an operation, without its values.
    pub(crate) operation_bytes: usize,
    /// The file that draws a user's operations, and their checker.
    pub(crate) custom: Option<(Arc<ModelFile>, CustomChecker)>,
}

impl Model {
    /// Returns whether one request may serve many changes, by a block of ids, a quota or a lease.
    pub(crate) const fn may_reserve(&self) -> bool {
        use DataModel::{Custom, IncreasingIds, UniqueIds};
        matches!(self.kind, Custom | IncreasingIds | UniqueIds)
    }
}

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verb {
    /// What it does. A user's operation is a read or a write.
    pub function: Function,
    /// Its `f` in requests and in the history.
    pub name: &'static str,
}

impl From<Function> for Verb {
    fn from(function: Function) -> Verb {
        let name = function.as_str();
        Verb { function, name }
    }
}

/// The keys of a workload.
#[derive(Clone, Copy)]
pub(crate) struct Keys {
    /// The number in use at a time; 0 if the model has one object.
    pub(crate) usual: u8,
    /// The least that a mix may choose.
    pub(crate) fewest: u8,
    /// A key is retired after so many operations, or after so many with an unknown outcome.
    pub(crate) calls_max: u32,
    pub(crate) unknown_max: u32,
    /// Whether a fault retires the keys in use, because the next write would hide a loss.
    pub(crate) are_sealed: bool,
    /// Draws the [age](crate::generator::Mix::age) of a mix.
    pub(crate) age: fn(&mut Rng) -> u32,
}

impl Keys {
    const fn of(usual: u8, calls_max: u32) -> Keys {
        Keys {
            usual,
            // Where the checker searches for an order, no key gets over half of the operations.
            fewest: 2,
            calls_max,
            unknown_max: 8,
            are_sealed: true,
            age: |_| 0,
        }
    }

    /// Keys whose values are overwritten, and which some mixes use again after a while.
    const fn aging(usual: u8, calls_max: u32) -> Keys {
        Keys {
            age: |random| {
                if random.bool() {
                    1 << random.u32(0..=8)
                } else {
                    0
                }
            },
            ..Keys::of(usual, calls_max)
        }
    }
}

/// The form of a model's data, from which [`crate::lost_writes`] concludes what is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// The last value that was written to a key.
    Value,
    /// The last put of a key, and the appends since.
    String,
    /// All elements that were added to a key.
    Elements,
    /// The sum of the numbers that were added to a key.
    Sum,
    Balances,
    /// The elements that no client has taken.
    Queue,
    /// Events, for which clients have subscriptions.
    Stream,
    /// Only the checker knows.
    Other,
}

impl Model {
    /// Returns the descriptor of a kind. That of a user's model has no operations.
    pub(crate) fn of(kind: DataModel) -> Arc<Model> {
        let mut models = MODELS.into_iter().map(|model| model());
        let model = models.find(|model| model.kind == kind);
        Arc::new(model.expect("each kind is in MODELS"))
    }

    /// Returns the descriptor of a workload. For a user's model, this blocks to run its file.
    pub(crate) fn load(section: &ClientSection) -> Result<Arc<Model>, String> {
        match section.model {
            Some(_) => custom::load(section).map(Arc::new),
            None => Ok(Model::of(section.kind)),
        }
    }

    /// The defaults: one object, and nothing to read at the end.
    fn new(kind: DataModel, weights: &[(Verb, u32)], draw: Draw) -> Model {
        Model {
            kind,
            operations: weights.iter().map(|(verb, _)| *verb).collect(),
            weights: weights.to_vec(),
            never_favoured: None,
            keys: Keys::of(0, u32::MAX),
            draw,
            draw_read: None,
            read: None,
            observe: |_, _, _, _, _| {},
            finals: |_| Vec::new(),
            contents: Contents::Other,
            unexpected: |_| None,
            initial: None,
            level: |level| level,
            has_sessions: false,
            converges: false,
            has_plain_reads: false,
            reads_change: false,
            infers_reads: false,
            has_lasting_locks: false,
            operation_bytes: 1024,
            custom: None,
        }
    }

    /// Adds clients that only read, and a final read of each key.
    fn reading(self, read: fn(Value) -> Invocation) -> Model {
        Model {
            read: Some(read),
            draw_read: Some(|generator, _| Some(generator.model.read?(generator.key_to_read()))),
            finals: Generator::reads_of_all_keys,
            ..self
        }
    }

    /// Returns the level that the history is checked for, if the model has this `consistency`.
    pub(crate) fn level_for(&self, consistency: Level) -> Option<Level> {
        Some((self.level)(consistency)).filter(|level| self.kind.levels().contains(level))
    }

    /// Returns how the history of a workload is checked.
    pub(crate) fn settings(&self, level: Level, at_least_once: bool) -> Settings {
        let mut settings = match &self.custom {
            Some((_, checker)) => checker.clone().settings(),
            None => Settings::new(self.kind),
        };
        settings.level = level;
        settings.at_least_once = at_least_once;
        settings.initial.clone_from(&self.initial);
        settings
    }

    /// Returns the first operation with a function.
    pub(crate) fn verb(&self, function: Function) -> Verb {
        let mut verbs = self.operations.iter().copied();
        (verbs.find(|verb| verb.function == function)).unwrap_or(function.into())
    }

    /// Returns whether reads may be stale until the system has converged.
    pub(crate) fn allows_late_reads(&self, level: Level) -> bool {
        self.converges && level != Level::Linearizable
    }
}

impl fmt::Debug for Model {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.kind, formatter)
    }
}

/// Returns the first of these results that is not an integer or null.
fn other_than_integers<'e>(values: impl IntoIterator<Item = &'e Value>) -> Unexpected<'e> {
    let mut values = values.into_iter();
    let value = values.find(|value| !matches!(value, Value::Nil | Value::Int(_)))?;
    Some((value, "only integers were written"))
}

/// For models whose reads return one integer.
fn read_of_no_integer(event: &Event) -> Unexpected<'_> {
    other_than_integers((event.function == Function::Read).then_some(&event.value))
}

fn read(key: Value) -> Invocation {
    Invocation::new(Function::Read, Some(key), Value::Nil)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_model_of_the_checker_has_a_descriptor() {
        for kind in mvm_check_core::checkers::MODELS {
            assert_eq!(Model::of(*kind).kind, *kind);
        }
    }
}
