//! Queues. [`bag`] checks which elements come out, and for a FIFO queue [`fifo`] checks their order.

mod bag;
mod fifo;
mod plan;
mod search;
mod sweep;

use self::{
    bag::{Bag, Remainder},
    fifo::Order,
};
use super::{
    OUT_OF_TIME, Object, doubt_unchecked, returned_elements,
    tally::{Tally, elements_were},
};
use crate::{
    checkers::{Analysis, CheckError, DataModel, Limits, Settings},
    operations::{Dialect, Function, History, Operation, Outcome, Value},
};

pub(super) fn check(
    history: &History,
    objects: &[Object<'_>],
    settings: &Settings,
    limits: &Limits<'_>,
    analysis: &mut Analysis,
) -> Result<(), CheckError> {
    let mut summary = Summary::default();
    for object in objects {
        if limits.is_over() {
            summary.out_of_time.add(object, 0);
            continue;
        }
        let bag = Bag::of(object)?;
        if bag.is_null_ambiguous() {
            summary.null_elements.add(object, 0);
            continue;
        }
        if settings.follows_jepsen && history.dialect == Dialect::Jepsen && bag.has_null_dequeue() {
            summary.null_dequeues.add(object, 0);
        }
        let balance = bag.check(settings, analysis);
        summary.add_remainder(object, balance.remainder);
        summary.redelivered += balance.redelivered;
        if settings.model == DataModel::FifoQueue && !balance.is_invalid {
            let order = match balance.redelivered {
                0 => fifo::check(object, &bag, settings, limits, analysis),
                _ => Order::Redelivered,
            };
            summary.add_order(object, order, balance.remainder);
        }
    }
    summary.report(settings, analysis);
    let mut operations = objects.iter().flat_map(|object| &object.operations);
    if !operations.any(|operation| moves_element(operation)) {
        let cause = "no enqueue was acknowledged and no element was delivered";
        doubt_unchecked(cause, settings, analysis);
    }
    Ok(())
}

/// Whether an operation certainly put an element in or took one out.
fn moves_element(operation: &Operation) -> bool {
    (operation.function, operation.outcome) == (Function::Enqueue, Outcome::Ok)
        || delivered(operation).is_ok_and(|elements| !elements.is_empty())
}

/// The elements that an operation certainly took out. A drain of unknown outcome may list those that it got before it timed out.
fn delivered(operation: &Operation) -> Result<&[Value], CheckError> {
    Ok(match (operation.function, operation.outcome) {
        (Function::Dequeue, Outcome::Ok) if operation.answer != Value::Nil => {
            std::slice::from_ref(&operation.answer)
        }
        (Function::Drain, Outcome::Ok) => returned_elements(operation)?,
        (Function::Drain, Outcome::Info) => operation.answer.as_list().unwrap_or_default(),
        _ => &[],
    })
}

/// The doubts and notes of all keys.
#[derive(Default)]
struct Summary<'a> {
    undrained: Tally<'a>,
    missing_after_unknown_drain: Tally<'a>,
    order_needs_unknown_drain: Tally<'a>,
    order_unchecked: Tally<'a>,
    null_elements: Tally<'a>,
    null_dequeues: Tally<'a>,
    out_of_time: Tally<'a>,
    search_too_long: Tally<'a>,
    search_too_large: Tally<'a>,
    excused: usize,
    redelivered: usize,
}

impl<'a> Summary<'a> {
    fn add_remainder(&mut self, object: &Object<'a>, remainder: Remainder) {
        match remainder {
            Remainder::None | Remainder::Lost => {}
            Remainder::Undrained(count) => self.undrained.add(object, count),
            Remainder::UnknownDequeues(count) => self.excused += count,
            Remainder::UnknownDrain(count) => self.missing_after_unknown_drain.add(object, count),
        }
    }

    fn add_order(&mut self, object: &Object<'a>, order: Order, remainder: Remainder) {
        match order {
            Order::Decided => {}
            // One doubt about that drain is enough.
            Order::NeedsUnknownDrain if matches!(remainder, Remainder::UnknownDrain(_)) => {}
            Order::NeedsUnknownDrain => self.order_needs_unknown_drain.add(object, 0),
            Order::Redelivered => self.order_unchecked.add(object, 0),
            Order::OutOfTime => self.out_of_time.add(object, 0),
            Order::SearchTooLong => self.search_too_long.add(object, 0),
            Order::SearchTooLarge => self.search_too_large.add(object, 0),
        }
    }

    fn report(&self, settings: &Settings, analysis: &mut Analysis) {
        self.undrained.doubt(analysis, |count| format!(
            "{} never dequeued, and no successful drain began after the last acknowledged enqueue; end the test with a drain",
            elements_were(count)
        ));
        self.missing_after_unknown_drain.doubt(analysis, |count| format!(
            "{} never dequeued: either lost, or taken by a drain of unknown outcome; list the elements that such a drain received in its info event",
            elements_were(count)
        ));
        for (tally, reason) in [
            (
                &self.order_needs_unknown_drain,
                "the order is right only if a drain of unknown outcome took elements that it does not list; list them in its info event",
            ),
            (
                &self.order_unchecked,
                "elements left the queue again or out of order, which redelivery under --at-least-once may explain; --model queue ignores the order",
            ),
            (
                &self.null_elements,
                "null was enqueued, so a dequeue of null may mean that element or an empty queue; enqueue other values",
            ),
            (
                &self.null_dequeues,
                "a dequeue succeeded with nil, which Jepsen takes for an unexpected element; if \
                 nil means an empty queue, use --model queue --at-least-once",
            ),
            (&self.out_of_time, OUT_OF_TIME),
            (
                &self.search_too_long,
                "the time limit ended the search for an order of repeated values; raise it with --limit DURATION, or enqueue each value once",
            ),
            (
                &self.search_too_large,
                "the search for an order of repeated values reached its memory limit; enqueue each value once",
            ),
        ] {
            tally.doubt(analysis, |_| reason.to_owned());
        }
        if self.excused > 0 && settings.follows_jepsen {
            let reason = format!(
                "{} never delivered: either lost, as Jepsen assumes, or taken by dequeues of \
                 unknown outcome; to decide, run a test that only enqueues until its drain",
                elements_were(self.excused)
            );
            analysis.doubt(&Value::Nil, self.excused, reason);
        } else if self.excused > 0 {
            analysis.note(format!(
                "{} never delivered, but may have been taken by dequeues of unknown outcome",
                elements_were(self.excused)
            ));
        }
        if self.redelivered > 0 {
            let elements = elements_were(self.redelivered);
            analysis.note(format!("{elements} delivered more than once"));
        }
    }
}
