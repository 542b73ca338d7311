//! Sets and counters, which only grow.

use mvm_check_core::{
    checkers::{DataModel, Level},
    operations::{
        Function::{Add, Read},
        Value,
    },
};

use super::{Contents, Draw, Keys, Model, other_than_integers, read, read_of_no_integer};
use crate::generator::{Generator, Invocation};

pub(super) fn set() -> Model {
    Model {
        keys: keys(600),
        contents: Contents::Elements,
        unexpected: |event| {
            other_than_integers(event.value.as_list().filter(|_| event.function == Read)?)
        },
        ..model(DataModel::Set, |generator, _| {
            draw(generator, Generator::new_value)
        })
    }
}

pub(super) fn counter() -> Model {
    Model {
        // An unknown add that took effect can make up for one that was lost.
        keys: Keys {
            unknown_max: 1,
            ..keys(200)
        },
        contents: Contents::Sum,
        unexpected: read_of_no_integer,
        initial: Some(Value::Int(0)),
        // A counter has no transactions, so these levels only allow stale reads.
        level: |level| match level {
            Level::Serializable | Level::SnapshotIsolation | Level::ReadCommitted => {
                Level::Eventual
            }
            other => other,
        },
        ..model(DataModel::Counter, |generator, _| {
            draw(generator, |generator| {
                Value::Int(generator.random.i64(1..=5))
            })
        })
    }
}

fn model(kind: DataModel, draw: Draw) -> Model {
    Model {
        converges: true,
        has_plain_reads: true,
        ..Model::new(kind, &[(Read.into(), 1), (Add.into(), 9)], draw).reading(read)
    }
}

const fn keys(calls_max: u32) -> Keys {
    Keys {
        fewest: 1,
        ..Keys::of(2, calls_max)
    }
}

fn draw(generator: &mut Generator, addend: fn(&mut Generator) -> Value) -> Option<Invocation> {
    let key = generator.use_key();
    Some(match generator.choose() {
        Read => read(key),
        _ => Invocation::new(Add, Some(key), addend(generator)),
    })
}
