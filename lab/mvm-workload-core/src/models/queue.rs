//! Queues. [`crate::pool`] decides when their clients only enqueue.

use mvm_check_core::{
    checkers::DataModel,
    operations::{
        Function::{Dequeue, Drain, Enqueue},
        Kind, Value,
    },
};

use super::{Contents, Model, other_than_integers};
use crate::generator::{Generator, Invocation};

/// At this length, clients only dequeue, so that the final drain is quick.
const QUEUED_MAX: u32 = 50;

pub(super) fn unordered() -> Model {
    let weights = [(Enqueue.into(), 52), (Dequeue.into(), 48)];
    Model {
        observe: count_elements,
        // A drain without a response may have taken anything, so little is left to it.
        finals: |generator| {
            let functions = (0..generator.queued).map(|_| Dequeue).chain([Drain]);
            Vec::from_iter(functions.map(|function| Invocation::new(function, None, Value::Nil)))
        },
        contents: Contents::Queue,
        unexpected: |event| match event.function {
            Dequeue => other_than_integers([&event.value]),
            Drain => other_than_integers(event.value.as_list()?),
            _ => None,
        },
        ..Model::new(DataModel::Queue, &weights, draw)
    }
}

pub(super) fn fifo() -> Model {
    Model {
        kind: DataModel::FifoQueue,
        ..unordered()
    }
}

pub(crate) fn enqueue(generator: &mut Generator) -> Invocation {
    Invocation::new(Enqueue, None, generator.new_value())
}

fn draw(generator: &mut Generator, _: usize) -> Option<Invocation> {
    Some(match generator.choose() {
        Enqueue if generator.queued < QUEUED_MAX => enqueue(generator),
        _ => Invocation::new(Dequeue, None, Value::Nil),
    })
}

fn count_elements(generator: &mut Generator, _: usize, call: &Invocation, end: Kind, got: &Value) {
    match (call.function, end) {
        (Enqueue, Kind::Ok | Kind::Info) => generator.queued += 1,
        // It is empty, whatever became of the others.
        (Dequeue, Kind::Ok) if *got == Value::Nil => generator.queued = 0,
        (Dequeue, Kind::Ok) => generator.queued = generator.queued.saturating_sub(1),
        _ => {}
    }
}
