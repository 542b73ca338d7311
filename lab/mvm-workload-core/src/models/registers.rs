//! Registers with unique values, and strings.

use mvm_check_core::{
    checkers::DataModel,
    operations::{
        Function::{Append, Cas, Get, Put, Read, Write},
        Kind, Value,
    },
};

use super::{Contents, Keys, Model, read, read_of_no_integer};
use crate::generator::{Generator, Invocation};

/// The last character of each string that is put or appended.
pub(crate) const PART_END: char = ',';

pub(super) fn register() -> Model {
    let weights = [(Read.into(), 50), (Write.into(), 30), (Cas.into(), 20)];
    Model {
        keys: Keys::aging(5, 200),
        observe: note_value,
        contents: Contents::Value,
        unexpected: read_of_no_integer,
        initial: Some(Value::Nil),
        has_sessions: true,
        has_plain_reads: true,
        ..Model::new(DataModel::Register, &weights, draw_for_register).reading(read)
    }
}

pub(super) fn kv() -> Model {
    // A put hides the loss of all earlier appends, so it is rare.
    let weights = [(Get.into(), 50), (Put.into(), 10), (Append.into(), 40)];
    Model {
        // Appends without reads between them have too many orders to check.
        never_favoured: Some(Append),
        // Unknown appends may take effect in any order, each of which gives another string.
        keys: Keys {
            unknown_max: 1,
            ..Keys::aging(5, 200)
        },
        contents: Contents::String,
        unexpected: |event| {
            let is_string = matches!(event.value, Value::Nil | Value::Text(_));
            (event.function == Get && !is_string)
                .then_some((&event.value, "only strings were written"))
        },
        has_sessions: true,
        has_plain_reads: true,
        ..Model::new(DataModel::Kv, &weights, draw_for_string)
            .reading(|key| Invocation::new(Get, Some(key), Value::Nil))
    }
}

fn draw_for_register(generator: &mut Generator, _: usize) -> Option<Invocation> {
    let place = generator.place();
    let last = generator.keys[place].last.clone();
    let key = Some(generator.use_key_at(place));
    Some(match generator.choose() {
        Read => Invocation::new(Read, key, Value::Nil),
        Cas if last != Value::Nil => {
            Invocation::new(Cas, key, Value::list([last, generator.new_value()]))
        }
        _ => Invocation::new(Write, key, generator.new_value()),
    })
}

fn draw_for_string(generator: &mut Generator, _: usize) -> Option<Invocation> {
    let (key, function) = (Some(generator.use_key()), generator.choose());
    let value = match function {
        Get => Value::Nil,
        _ => Value::text(format!("{}{PART_END}", generator.new_value())),
    };
    Some(Invocation::new(function, key, value))
}

/// Remembers the value of a key, so that a `cas` may succeed.
fn note_value(generator: &mut Generator, _: usize, call: &Invocation, end: Kind, result: &Value) {
    let seen = match (call.function, end, call.value.as_list()) {
        (Read, Kind::Ok, _) => result,
        (Write, Kind::Ok, _) => &call.value,
        (Cas, Kind::Ok, Some([_, new])) => new,
        _ => return,
    };
    let mut keys = generator.keys.iter_mut();
    if let Some(key) = keys.find(|key| Some(&key.name) == call.key.as_ref()) {
        key.last = seen.clone();
    }
}
