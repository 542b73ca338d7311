//! Searches an order of one object's operations that a [`Specification`] allows.
//!
//! As for registers, an operation takes effect at the latest when it completes. Nothing is known
//! about the operations, so none is taken for a read. One whose result fits a state that it leaves
//! unchanged is only marked: it needs no other place in the order, but may still take one.
//!
//! Candidates are tried best first. The first trial prefers progress, and finds most orders. The
//! second prefers few unknown operations, so that each candidate replaces as many others as it can.

use std::{collections::BinaryHeap, rc::Rc};

use super::{Specification, StateId};
use crate::checkers::{Limits, hashing::QuickMap};

/// In the first trial, an unknown operation that takes effect counts as so many completions less.
const PENALTY: i64 = 8;
/// The first trial ends after so many candidates without progress.
const PATIENCE: u64 = 100_000;
/// About the memory of a candidate, with its share of the tables.
const CANDIDATE_BYTES: usize = 192;

/// An operation that took effect, or may have.
#[derive(Clone, Copy)]
pub(super) struct Step {
    /// Its place in the history.
    pub(super) place: usize,
    /// Its place among the calls of the specification. Operations that are alike have the same.
    pub(super) call: usize,
    pub(super) called: u32,
    /// `None` if its outcome is unknown.
    pub(super) returned: Option<u32>,
}

pub(super) enum Found {
    Order,
    Nothing(DeadEnd),
    /// The limit that ended the search, and the step that it had not passed.
    Limit(&'static str, Step),
}

/// The point that no order gets past.
pub(super) struct DeadEnd {
    /// The step that cannot complete.
    pub(super) culprit: Step,
    /// The states that were possible by then.
    pub(super) states: Vec<StateId>,
    /// The changes of one order up to there, the last first, each with the state before it.
    pub(super) changes: Vec<(Step, StateId)>,
}

/// A prefix of an order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The number of completions that it explains.
    position: usize,
    state: StateId,
    /// The slots of the open steps that have changed the state.
    done: u128,
    /// Those of the others that can have taken effect without a change.
    marked: u128,
    /// The calls of the unknown steps that took effect, sorted.
    used: Rc<[usize]>,
    /// The place of its last change in [`Search::changes`].
    last_change: Option<usize>,
    /// Whether it was expanded, except by unknown steps.
    awaits_unknown: bool,
}

/// A completion, with the steps that are open just before it.
struct Moment {
    /// Each with the bit of its slot. The one that completes is first.
    open: Vec<(u128, Step)>,
    /// The number of unknown steps that have been invoked.
    unknown: usize,
}

/// The `marked` and `used` of the candidates that were expanded with one position, state and `done`.
type Expanded = Vec<(u128, Rc<[usize]>)>;

struct Search<'a> {
    specification: &'a mut dyn Specification,
    transitions: QuickMap<(StateId, usize), Rc<[StateId]>>,
    unknown: Vec<Step>,
    /// Each with the state and the change before it.
    changes: Vec<(Step, StateId, Option<usize>)>,
    penalty: i64,
    /// By score; of equal ones, the newest comes first.
    queue: BinaryHeap<(i64, usize, Candidate)>,
    count: usize,
}

/// `steps` are in the order of their invocations.
pub(super) fn search(
    steps: &[Step],
    specification: &mut dyn Specification,
    limits: &Limits<'_>,
) -> Result<Found, String> {
    let moments = match moments(steps) {
        Ok(moments) => moments,
        Err(step) => return Ok(Found::Limit("the limit of 128 open operations", step)),
    };
    let mut search = Search {
        specification,
        transitions: QuickMap::default(),
        unknown: Vec::from_iter(steps.iter().filter(|it| it.returned.is_none()).copied()),
        changes: Vec::new(),
        penalty: PENALTY,
        queue: BinaryHeap::new(),
        count: 0,
    };
    if search.unknown.is_empty() {
        return search.run(&moments, u64::MAX, limits);
    }
    match search.run(&moments, PATIENCE, limits)? {
        Found::Limit(..) => {
            search.penalty = moments.len() as i64 + 1;
            search.run(&moments, u64::MAX, limits)
        }
        decided => Ok(decided),
    }
}

/// Fails with the first step that finds no slot.
fn moments(steps: &[Step]) -> Result<Vec<Moment>, Step> {
    let mut completions = Vec::from_iter(steps.iter().filter_map(|step| step.returned));
    completions.sort_unstable();
    let (mut invocations, mut moments) = (steps.iter().peekable(), Vec::new());
    let (mut open, mut slots, mut unknown) = (Vec::<(u128, Step)>::new(), 0_u128, 0);
    for returned in completions {
        while let Some(step) = invocations.next_if(|step| step.called < returned) {
            if step.returned.is_none() {
                unknown += 1;
                continue;
            }
            let slot = 1_u128.checked_shl(slots.trailing_ones()).ok_or(*step)?;
            slots |= slot;
            open.push((slot, *step));
        }
        open.sort_by_key(|(_, step)| step.returned);
        moments.push(Moment {
            open: open.clone(),
            unknown,
        });
        slots &= !open.remove(0).0;
    }
    Ok(moments)
}

impl Search<'_> {
    fn run(
        &mut self,
        moments: &[Moment],
        patience: u64,
        limits: &Limits<'_>,
    ) -> Result<Found, String> {
        (self.queue, self.changes, self.count) = (BinaryHeap::new(), Vec::new(), 0);
        let mut expanded = QuickMap::<(usize, StateId, u128), Expanded>::default();
        let mut furthest = Candidate {
            position: 0,
            state: 0,
            done: 0,
            marked: 0,
            used: Rc::new([]),
            last_change: None,
            awaits_unknown: false,
        };
        let (mut states, mut stalled) = (Vec::new(), 0);
        self.push(furthest.clone());
        while let Some((.., mut candidate)) = self.queue.pop() {
            let Some(moment) = moments.get(candidate.position) else {
                return Ok(Found::Order);
            };
            stalled += 1;
            let limit = if limits.is_over() {
                Some("the time limit")
            } else if self.count > limits.bytes / CANDIDATE_BYTES {
                Some("the memory limit")
            } else {
                (stalled > patience).then_some("the limit of work")
            };
            if let Some(limit) = limit {
                return Ok(Found::Limit(limit, moments[furthest.position].open[0].1));
            }
            if candidate.awaits_unknown {
                self.apply_unknown(&candidate, moment)?;
                continue;
            }
            self.mark(&mut candidate, moment)?;
            let alike = expanded
                .entry((candidate.position, candidate.state, candidate.done))
                .or_default();
            let replaces = |(marked, used): &(u128, Rc<[usize]>)| {
                candidate.marked & !marked == 0 && is_subset(used, &candidate.used)
            };
            if alike.iter().any(replaces) {
                continue;
            }
            alike.push((candidate.marked, candidate.used.clone()));
            if candidate.position > furthest.position {
                (furthest, states, stalled) = (candidate.clone(), Vec::new(), 0);
            }
            if candidate.position == furthest.position {
                states.push(candidate.state);
            }
            self.expand(candidate, moment);
        }
        states.sort_unstable();
        states.dedup();
        let changes = std::iter::successors(furthest.last_change, |place| self.changes[*place].2);
        Ok(Found::Nothing(DeadEnd {
            culprit: moments[furthest.position].open[0].1,
            states,
            changes: Vec::from_iter(changes.map(|it| (self.changes[it].0, self.changes[it].1))),
        }))
    }

    /// Asks for the transitions that are not known yet. One request costs as much as many steps.
    fn learn(&mut self, state: StateId, calls: impl Iterator<Item = usize>) -> Result<(), String> {
        let is_new = |call: &usize| !self.transitions.contains_key(&(state, *call));
        let mut calls = Vec::from_iter(calls.filter(is_new));
        calls.sort_unstable();
        calls.dedup();
        if !calls.is_empty() {
            let mut results = self.specification.step(state, &calls)?.into_iter();
            for call in calls {
                let states = results.next().ok_or("the model left out a result")?;
                self.transitions.insert((state, call), states.into());
            }
        }
        Ok(())
    }

    fn mark(&mut self, candidate: &mut Candidate, moment: &Moment) -> Result<(), String> {
        let (state, done) = (candidate.state, candidate.done);
        let left = || moment.open.iter().filter(|(slot, _)| done & slot == 0);
        self.learn(state, left().map(|(_, step)| step.call))?;
        for (slot, step) in left() {
            if self.transitions[&(state, step.call)].contains(&state) {
                candidate.marked |= slot;
            }
        }
        Ok(())
    }

    /// Adds the successors, the most likely last.
    fn expand(&mut self, candidate: Candidate, moment: &Moment) {
        let completing = moment.open[0].0;
        // Once it has taken effect, all other steps can wait for the next completion.
        if candidate.done & completing == 0 {
            if moment.unknown > candidate.used.len() {
                self.push(Candidate {
                    awaits_unknown: true,
                    ..candidate.clone()
                });
            }
            for (slot, step) in moment.open.iter().rev() {
                if candidate.done & slot == 0 {
                    let next = Candidate {
                        done: candidate.done | slot,
                        marked: candidate.marked & !slot,
                        ..candidate.clone()
                    };
                    self.push_changes(&next, *step);
                }
            }
        }
        if (candidate.done | candidate.marked) & completing != 0 {
            self.push(Candidate {
                position: candidate.position + 1,
                done: candidate.done & !completing,
                marked: candidate.marked & !completing,
                ..candidate
            });
        }
    }

    fn apply_unknown(&mut self, candidate: &Candidate, moment: &Moment) -> Result<(), String> {
        // Of unknown steps that are alike, the first is used first.
        let (mut used, mut free) = (candidate.used.to_vec(), Vec::<Step>::new());
        for step in &self.unknown[..moment.unknown] {
            match used.binary_search(&step.call) {
                Ok(place) => _ = used.remove(place),
                Err(_) if free.iter().any(|other| other.call == step.call) => {}
                Err(_) => free.push(*step),
            }
        }
        self.learn(candidate.state, free.iter().map(|step| step.call))?;
        for step in free {
            let mut used = candidate.used.to_vec();
            used.insert(used.partition_point(|call| *call < step.call), step.call);
            let next = Candidate {
                used: used.into(),
                awaits_unknown: false,
                ..candidate.clone()
            };
            self.push_changes(&next, step);
        }
        Ok(())
    }

    /// Adds a candidate with each other state that the step may leave.
    fn push_changes(&mut self, before: &Candidate, step: Step) {
        let states = self.transitions[&(before.state, step.call)].clone();
        for &state in states.iter().filter(|state| **state != before.state) {
            self.changes.push((step, before.state, before.last_change));
            self.push(Candidate {
                state,
                last_change: Some(self.changes.len() - 1),
                ..before.clone()
            });
        }
    }

    fn push(&mut self, candidate: Candidate) {
        let unknown = candidate.used.len() + usize::from(candidate.awaits_unknown);
        let score = candidate.position as i64 - self.penalty * unknown as i64;
        self.count += 1;
        self.queue.push((score, self.count, candidate));
    }
}

/// Compares two sorted lists that may repeat an item.
fn is_subset(part: &[usize], whole: &[usize]) -> bool {
    let mut rest = whole.iter();
    part.iter().all(|item| rest.any(|other| other == item))
}
