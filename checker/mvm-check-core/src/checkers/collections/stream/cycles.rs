//! Finds transactions that polled each other's sends (G1c), also by way of real time.
//!
//! The order of offsets makes no edges, because Kafka does not isolate sends.

use super::Stream;
use crate::{
    checkers::hashing::QuickMap,
    operations::{History, Operation, Outcome},
};

/// Returns the first operation that is part of a cycle, or depends on one.
pub(super) fn find<'a>(history: &'a History, streams: &[Stream<'_>]) -> Option<&'a Operation> {
    let operations = &history.operations;
    let place = |one: &Operation| operations.partition_point(|other| other.called < one.called);
    // Each operation is a vertex, and so is the time of its invocation.
    let time = |place: usize| operations.len() + place;
    let mut edges = Vec::new();
    for (place, operation) in operations.iter().enumerate() {
        edges.extend([(time(place), place), (time(place), time(place + 1))]);
        if operation.outcome == Outcome::Ok {
            let next = operations.partition_point(|other| other.called < operation.returned);
            edges.push((place, time(next)));
        }
    }
    for stream in streams {
        let senders: QuickMap<_, _> = (stream.sends.iter())
            .map(|sent| (sent.value, place(sent.operation)))
            .collect();
        for poll in stream.all_polls() {
            let reader = place(poll.operation);
            let senders = poll.items.iter().filter_map(|item| senders.get(item.value));
            edges.extend(senders.map(|sender| (*sender, reader)));
        }
    }
    edges.retain(|(source, target)| source != target);
    edges.sort_unstable();
    // A topological sort reaches all other vertices.
    let mut awaited = vec![0_usize; time(operations.len()) + 1];
    for (_, target) in &edges {
        awaited[*target] += 1;
    }
    let mut ready = vec![time(0)];
    while let Some(vertex) = ready.pop() {
        let rest = &edges[edges.partition_point(|(source, _)| *source < vertex)..];
        for &(_, target) in rest.iter().take_while(|(source, _)| *source == vertex) {
            awaited[target] -= 1;
            if awaited[target] == 0 {
                ready.push(target);
            }
        }
    }
    operations.get(awaited.iter().position(|count| *count > 0)?)
}
