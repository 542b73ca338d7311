//! Leases and mutexes. A client releases each lock before it acquires the next.

use mvm_check_core::{
    checkers::DataModel,
    operations::{
        Function::{Acquire, Release},
        Kind, Value,
    },
};

use super::{Keys, Model};
use crate::generator::{Generator, Invocation};

pub(super) fn lock() -> Model {
    model(DataModel::Lock, u32::MAX, u32::MAX)
}

pub(super) fn mutex() -> Model {
    Model {
        has_lasting_locks: true,
        // After an unknown outcome, it may be held forever.
        ..model(DataModel::Mutex, 200, 1)
    }
}

fn model(kind: DataModel, calls_max: u32, unknown_max: u32) -> Model {
    Model {
        operations: vec![Acquire.into(), Release.into()],
        keys: Keys {
            unknown_max,
            are_sealed: false,
            ..Keys::of(3, calls_max)
        },
        observe: note_holder,
        ..Model::new(kind, &[], draw)
    }
}

fn draw(generator: &mut Generator, client: usize) -> Option<Invocation> {
    if let Some(key) = generator.held.remove(&client) {
        return Some(Invocation::new(Release, Some(key), Value::Nil));
    }
    // Retired mutexes that were never released must still be held.
    let retired = generator.retired.len();
    let key = match retired > 0 && generator.random.u32(0..16) == 0 {
        true => generator.retired[generator.random.usize(..retired)].clone(),
        false => generator.use_key(),
    };
    Some(Invocation::new(Acquire, Some(key), Value::Nil))
}

fn note_holder(generator: &mut Generator, client: usize, call: &Invocation, end: Kind, _: &Value) {
    match (call.function, end) {
        (Acquire, Kind::Ok) => {
            let key = call.key.clone().unwrap_or_default();
            generator.held.insert(client, key);
        }
        // It may stay held.
        (Release, Kind::Fail) => generator.count_unknown(call),
        _ => {}
    }
}
