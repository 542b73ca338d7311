//! Transactions of one to four parts, on lists or on registers.

use mvm_check_core::{
    checkers::DataModel,
    operations::{
        Event,
        Function::{self, Append, Read, Txn, Write},
        Value,
    },
};

use super::{Contents, Draw, Keys, Model, other_than_integers};
use crate::generator::{Generator, Invocation};

pub(super) fn append() -> Model {
    Model {
        keys: Keys::of(4, 150),
        contents: Contents::Elements,
        unexpected: |event| {
            other_than_integers(results(event).filter_map(Value::as_list).flatten())
        },
        ..model(DataModel::Append, Append, |generator, _| {
            draw(generator, Append)
        })
    }
}

pub(super) fn rw_register() -> Model {
    Model {
        keys: Keys::aging(4, 150),
        contents: Contents::Value,
        unexpected: |event| other_than_integers(results(event)),
        ..model(DataModel::RwRegister, Write, |generator, _| {
            draw(generator, Write)
        })
    }
}

fn model(kind: DataModel, write: Function, draw: Draw) -> Model {
    let read = |key| Invocation::new(Txn, None, Value::list([read_part(key)]));
    Model {
        operations: vec![Txn.into()],
        has_sessions: true,
        // A transaction is also a node of the dependency graph.
        operation_bytes: 2048,
        ..Model::new(kind, &[(Read.into(), 1), (write.into(), 1)], draw).reading(read)
    }
}

fn results(event: &Event) -> impl Iterator<Item = &Value> {
    let parts = event.value.as_list().unwrap_or_default().iter();
    parts.filter_map(|part| part.as_list()?.get(2))
}

fn draw(generator: &mut Generator, write: Function) -> Option<Invocation> {
    let count = generator.random.usize(1..=4);
    let parts = Value::list((0..count).map(|_| part(generator, write)));
    Some(Invocation::new(Txn, None, parts))
}

fn part(generator: &mut Generator, write: Function) -> Value {
    // An append hides no loss. After one, it makes the list contradict earlier reads, which no
    // level allows, whereas a list that is only shorter may be stale.
    let old = generator.retired.len();
    let key = if write == Append && old > 0 && generator.random.u32(0..6) == 0 {
        let recent = old.saturating_sub(2 * generator.keys.len())..old;
        generator.retired[generator.random.usize(recent)].clone()
    } else {
        generator.use_key()
    };
    // The seeds of saved runs without a mix must keep their transactions.
    let reads = match generator.mix.factors.is_empty() {
        true => !generator.random.bool(),
        false => generator.choose() == Read,
    };
    match (reads, write) {
        (true, _) => read_part(key),
        (false, Append) => Value::list([Value::text("append"), key, generator.new_value()]),
        (false, _) => Value::list([Value::text("w"), key, generator.new_value()]),
    }
}

fn read_part(key: Value) -> Value {
    Value::list([Value::text("r"), key, Value::Nil])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_mix_transactions_are_drawn_as_in_earlier_releases() {
        let [mut new, mut old] = [(); 2].map(|()| Generator::new(DataModel::RwRegister, 1));
        for _ in 0..50 {
            let (key, f) = (old.use_key(), if old.random.bool() { "w" } else { "r" });
            let part = part(&mut new, Write);
            assert_eq!(part.as_list().unwrap()[..2], [Value::text(f), key]);
        }
    }
}
