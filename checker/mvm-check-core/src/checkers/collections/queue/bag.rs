//! A queue as a bag: each delivery has its own enqueue, and after a final drain each acknowledged enqueue has its delivery.
//!
//! An empty result proves nothing here, because a consumer may hold an element for a while and then return it. The order of elements is
//! checked in [`super::fifo`].

use std::collections::HashMap;

use super::delivered;
use crate::{
    checkers::{
        Analysis, CheckError, Settings,
        anomalies::{CollectionAnomaly, Origin},
        collections::{NEVER, Object, blame, deadline},
    },
    operations::{Function, Operation, Outcome, Value},
};

/// So many enqueues, and so many deliveries, are shown of a duplicate.
const SHOWN_MAX: usize = 3;

/// The operations of one queue, by element.
pub(super) struct Bag<'a> {
    operations: &'a [&'a Operation],
    /// In the order of their first mention.
    pub(super) elements: Vec<Element<'a>>,
    pub(super) places: HashMap<&'a Value, usize>,
}

pub(super) struct Element<'a> {
    value: &'a Value,
    /// Those that did not fail, in the order of their invocations.
    pub(super) enqueues: Vec<&'a Operation>,
    failed: Option<&'a Operation>,
    /// In the order of their completions. A drain is here once for each time that it lists the element.
    pub(super) deliveries: Vec<&'a Operation>,
}

/// The result of comparing enqueues with deliveries.
pub(super) struct Balance {
    pub(super) is_invalid: bool,
    /// How many elements were delivered more times than they were enqueued, where that is allowed.
    pub(super) redelivered: usize,
    pub(super) remainder: Remainder,
}

/// The acknowledged elements that were never delivered, and what may have become of them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remainder {
    /// There are none, or the history continues.
    None,
    /// So many may still be in the queue.
    Undrained(usize),
    /// There are enough dequeues of unknown outcome for so many.
    UnknownDequeues(usize),
    /// Only a drain of unknown outcome can have taken so many.
    UnknownDrain(usize),
    Lost,
}

impl<'a> Bag<'a> {
    pub(super) fn of(object: &'a Object<'a>) -> Result<Bag<'a>, CheckError> {
        let mut bag = Bag {
            operations: &object.operations,
            elements: Vec::new(),
            places: HashMap::new(),
        };
        for &operation in &object.operations {
            match (operation.function, operation.outcome) {
                (Function::Enqueue, Outcome::Fail) => {
                    bag.element(&operation.given).failed = Some(operation);
                }
                (Function::Enqueue, _) => bag.element(&operation.given).enqueues.push(operation),
                _ => {
                    for value in delivered(operation)? {
                        bag.element(value).deliveries.push(operation);
                    }
                }
            }
        }
        for element in &mut bag.elements {
            element.deliveries.sort_by_key(|delivery| delivery.returned);
        }
        Ok(bag)
    }

    /// Whether a dequeue returned null although null is also an element.
    pub(super) fn is_null_ambiguous(&self) -> bool {
        let null = self.places.get(&Value::Nil);
        null.is_some_and(|place| !self.elements[*place].enqueues.is_empty())
            && self.has_null_dequeue()
    }

    pub(super) fn has_null_dequeue(&self) -> bool {
        (self.all(Function::Dequeue, Outcome::Ok)).any(|dequeue| dequeue.answer == Value::Nil)
    }

    pub(super) fn check(&self, settings: &Settings, analysis: &mut Analysis) -> Balance {
        let (mut is_invalid, mut redelivered) = (false, 0);
        for element in &self.elements {
            match element.first_excess() {
                None => {}
                Some(1..) if settings.at_least_once => redelivered += 1,
                Some(excess) => {
                    element.report_excess(excess, analysis);
                    is_invalid = true;
                }
            }
        }
        let remainder = match settings.has_ended {
            true => self.remainder(settings, analysis),
            false => Remainder::None,
        };
        Balance {
            is_invalid: is_invalid || remainder == Remainder::Lost,
            redelivered,
            remainder,
        }
    }

    /// Finds what became of the elements that were never delivered, and reports them if they are lost.
    ///
    /// A drain that began while the last enqueues were still open says nothing of those, but it must not hide the loss of earlier ones.
    fn remainder(&self, settings: &Settings, analysis: &mut Analysis) -> Remainder {
        let missing = self.missing(NEVER, settings).len();
        if missing == 0 {
            return Remainder::None;
        }
        let last_enqueue = self.all(Function::Enqueue, Outcome::Ok).last();
        let drains = || {
            let all = self.all(Function::Drain, Outcome::Ok);
            all.filter(|drain| last_enqueue.is_none_or(|enqueue| enqueue.called < drain.called))
        };
        let (Some(drain), Some(end)) = (drains().last(), drains().map(|one| one.returned).max())
        else {
            return Remainder::Undrained(missing);
        };
        // An operation of unknown outcome may take effect at any time after it began. Once the drains have ended, nothing is left to take.
        let unknown = |function| {
            self.all(function, Outcome::Info)
                .filter(|one| one.called < end)
                .count()
        };
        let (due, unknown_dequeues) = (
            self.missing(drain.called, settings),
            unknown(Function::Dequeue),
        );
        let unexplained = due.len().saturating_sub(unknown_dequeues);
        if unexplained > 0 && unknown(Function::Drain) == 0 {
            for &enqueue in &due {
                let detail = CollectionAnomaly::LostFromQueue {
                    element: enqueue.given.clone(),
                    missing: due.len(),
                    unknown_dequeues,
                };
                analysis.report(detail, &drain.key, [enqueue, drain]);
            }
            return Remainder::Lost;
        }
        let is_final =
            (self.all(Function::Enqueue, Outcome::Ok)).all(|one| one.returned < drain.called);
        match (is_final, unexplained) {
            (false, _) => Remainder::Undrained(missing),
            (true, 0) => Remainder::UnknownDequeues(missing),
            (true, _) => Remainder::UnknownDrain(unexplained),
        }
    }

    /// The enqueues that were acknowledged before a time and have no delivery, in the order of their invocations.
    fn missing(&self, before: u32, settings: &Settings) -> Vec<&'a Operation> {
        let elements = self.elements.iter();
        let mut missing: Vec<_> = elements
            .flat_map(|one| one.missing(before, settings))
            .collect();
        missing.sort_by_key(|enqueue| enqueue.called);
        missing
    }

    fn all(&self, function: Function, outcome: Outcome) -> impl Iterator<Item = &'a Operation> {
        (self.operations.iter().copied())
            .filter(move |one| one.function == function && one.outcome == outcome)
    }

    fn element(&mut self, value: &'a Value) -> &mut Element<'a> {
        let place = *self.places.entry(value).or_insert_with(|| {
            self.elements.push(Element {
                value,
                enqueues: Vec::new(),
                failed: None,
                deliveries: Vec::new(),
            });
            self.elements.len() - 1
        });
        &mut self.elements[place]
    }
}

impl<'a> Element<'a> {
    /// The place of the first delivery for which no enqueue is left that began in time.
    fn first_excess(&self) -> Option<usize> {
        (0..self.deliveries.len()).find(|&place| {
            let enqueue = self.enqueues.get(place);
            enqueue.is_none_or(|enqueue| self.deliveries[place].returned < enqueue.called)
        })
    }

    /// The enqueues that were acknowledged before a time and have no delivery. The last ones stand for those that are missing.
    fn missing(&self, before: u32, settings: &Settings) -> impl Iterator<Item = &'a Operation> {
        let acknowledged =
            || (self.enqueues.iter().copied()).filter(move |one| deadline(one) < before);
        // A delivery that completed before an enqueue began does not count for it.
        let mut deliveries = self.deliveries.iter();
        let matched = acknowledged()
            .take_while(|enqueue| deliveries.any(|delivery| enqueue.called < delivery.returned))
            .count();
        // Where deliveries may repeat, they cannot be told apart, and one counts for all enqueues
        // of its value. Jepsen requires one for each, at any time.
        let most = match settings.at_least_once {
            true if settings.follows_jepsen => {
                acknowledged().count().saturating_sub(self.deliveries.len())
            }
            true => usize::from(self.deliveries.is_empty()),
            false => usize::MAX,
        };
        acknowledged().skip(matched).take(most)
    }

    fn report_excess(&self, excess: usize, analysis: &mut Analysis) {
        let (element, delivery) = (self.value.clone(), self.deliveries[excess]);
        if excess == 0 {
            let enqueue = self.enqueues.first().copied().or(self.failed);
            let origin = Origin::of(enqueue);
            return blame(analysis, delivery, enqueue, |at| {
                CollectionAnomaly::InventedElement {
                    element,
                    origin,
                    at,
                }
            });
        }
        let shown = excess.saturating_sub(SHOWN_MAX)..excess;
        let others = self.enqueues[shown.clone()].iter();
        let others = others.chain(&self.deliveries[shown]).copied();
        blame(analysis, delivery, others, |at| {
            CollectionAnomaly::DuplicateDelivery {
                element,
                enqueues: excess,
                deliveries: excess + 1,
                at,
            }
        });
    }
}
