//! Decides which reads of a set are final, and so may not be stale at any level.
//!
//! A final read begins after every acknowledged element was acknowledged. The last read to begin is final, and so are the reads of other
//! processes in the same round: those that overlap it, or that are in the [`burst`] at the end of the history. A read that completed
//! before the last one began is otherwise not final, because a test may poll, with any process, until late elements appear.

use std::collections::HashSet;

use super::contents::Set;
use crate::operations::{Function, History};

/// A burst follows a pause of at least so many nanoseconds, in which the system could converge. Maelstrom pauses for 10 s.
const PAUSE_MIN: u64 = 1_000_000_000;
/// The reads of a burst begin within so many nanoseconds. Our workloads poll every second or less often.
const BURST_MAX: u64 = 100_000_000;

/// What the final reads say of one element, as places among all reads.
#[derive(Clone, Copy, Default)]
pub(super) struct Sighting {
    pub(super) absent: Option<usize>,
    pub(super) present: Option<usize>,
}

/// The places of the final reads, in ascending order.
pub(super) fn of(set: &Set<'_>, burst: Option<u32>) -> Vec<usize> {
    let read = |place: &usize| set.reads[*place].operation;
    let Some(last) = set.reads.last().map(|last| last.operation) else {
        return Vec::new();
    };
    let adds = set
        .elements
        .iter()
        .filter_map(|element| element.acknowledged);
    let settled = adds.map(|add| add.returned).max();
    let mut processes = HashSet::new();
    let mut finals: Vec<usize> = (0..set.reads.len())
        .rev()
        .take_while(|place| settled.is_none_or(|settled| settled < read(place).called))
        // A process that reads again has begun a new round.
        .take_while(|place| processes.insert(read(place).process))
        .filter(|place| {
            let is_in_burst = burst.is_some_and(|burst| burst <= read(place).called);
            is_in_burst || last.called < read(place).returned
        })
        .collect();
    finals.reverse();
    finals
}

/// For each element, the last of the final reads that lacks it and the last that has it.
pub(super) fn sightings(set: &Set<'_>, finals: &[usize]) -> Vec<Sighting> {
    let mut sightings = vec![Sighting::default(); set.elements.len()];
    let mut in_all: Vec<usize> = (0..set.elements.len()).collect();
    let mut marks = vec![None; set.elements.len()];
    for &read in finals.iter().rev() {
        for &element in &set.reads[read].elements {
            marks[element] = Some(read);
            sightings[element].present.get_or_insert(read);
        }
        for element in in_all.extract_if(.., |element| marks[*element] != Some(read)) {
            sightings[element].absent = Some(read);
        }
    }
    sightings
}

/// When the burst begins, if the history has times and ends with one: after a pause, only reads, all at nearly the same time. Quick reads
/// that a test issues at once, one for each node, need not overlap.
pub(super) fn burst(history: &History) -> Option<u32> {
    let time = |place: usize| history.sources[place].invocation.time;
    let operations = history.operations();
    let end = time(operations.len().checked_sub(1)?)?;
    let is_in_burst = |place: &usize| {
        let before_end = time(*place).and_then(|time| end.checked_sub(time));
        operations[*place].function == Function::Read
            && before_end.is_some_and(|before_end| before_end <= BURST_MAX)
    };
    let first = (0..operations.len()).rev().take_while(is_in_burst).last()?;
    let pause = time(first)?.checked_sub(time(first.checked_sub(1)?)?)?;
    (pause >= PAUSE_MIN).then_some(operations[first].called)
}
