//! The elements that a queue holds. While clients only enqueue, no unknown outcome can hide a loss,
//! but the queue must stay short enough to be drained.

use std::{collections::BTreeSet, time::Duration};

use mvm_check_core::operations::{Function, Kind, Value};

use crate::{generator::Invocation, load::Dequeues};

/// Clients enqueue at full speed up to this length, which clients that dequeue do not reach.
const UNPACED_MAX: u32 = 100;
/// Each further element delays the next by this: about 650 elements in 30 s, and 1,200 in 2 min.
const DELAY_PER_ELEMENT: Duration = Duration::from_micros(200);
/// A longer rest would look like an outage.
const REST_MAX: Duration = Duration::from_secs(1);
/// So many enqueues follow without a rest when a fault begins or ends.
const SPRINT: u32 = 30;
/// A drain is left as many elements as one client enqueues in this time, a sixth of its time limit.
const DRAIN_BUDGET: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Backlog {
    pub(super) dequeues: Dequeues,
    /// The elements that were acknowledged and not delivered.
    held: BTreeSet<i64>,
    delivered: BTreeSet<i64>,
    /// The last element that was acknowledged while clients dequeued.
    last_exposed: i64,
    /// The number and the total duration of the acknowledged enqueues.
    enqueues: (u32, Duration),
    sprint_left: u32,
    has_dequeued: bool,
    has_unknown_dequeue: bool,
    pub(super) has_drained: bool,
    pub(crate) has_unknown_drain: bool,
}

impl Backlog {
    pub(super) const fn only_grows(&self) -> bool {
        match self.dequeues {
            Dequeues::Always => false,
            Dequeues::UntilUnknown => self.has_dequeued && self.has_unknown_dequeue,
            Dequeues::Final => true,
        }
    }

    pub(super) fn record(&mut self, call: &Invocation, end: Kind, result: &Value, took: Duration) {
        match (call.function, end, call.value.as_int()) {
            (Function::Enqueue, Kind::Ok, Some(element)) => {
                self.enqueues = (self.enqueues.0 + 1, self.enqueues.1 + took);
                self.sprint_left = self.sprint_left.saturating_sub(1);
                if !self.delivered.contains(&element) {
                    self.held.insert(element);
                }
                if !self.only_grows() {
                    self.last_exposed = self.last_exposed.max(element);
                }
            }
            (Function::Dequeue | Function::Drain, Kind::Ok, _) => {
                self.has_dequeued = true;
                self.has_drained |= call.function == Function::Drain;
                let elements = result.as_list().unwrap_or(std::slice::from_ref(result));
                for element in elements.iter().filter_map(Value::as_int) {
                    self.held.remove(&element);
                    self.delivered.insert(element);
                }
            }
            (Function::Dequeue, Kind::Info, _) => self.has_unknown_dequeue = true,
            (Function::Drain, Kind::Info, _) => self.has_unknown_drain = true,
            _ => {}
        }
    }

    /// Returns the number of acknowledged elements that were not delivered.
    pub(crate) fn missing(&self) -> usize {
        self.held.len()
    }

    /// Returns whether clients only enqueued for a while, and all of those elements were delivered.
    pub(crate) fn has_kept_additions(&self) -> bool {
        let exposed = Some(&self.last_exposed);
        self.held.is_empty()
            || !self.has_unknown_drain
                && self.held.last() <= exposed
                && exposed < self.delivered.last()
    }

    /// Returns the pause of each of these clients before its next operation.
    pub(super) fn rest(&self, queued: u32, clients: u16) -> Option<Duration> {
        let excess = queued.checked_sub(UNPACED_MAX)?;
        (self.sprint_left == 0).then(|| REST_MAX.min(DELAY_PER_ELEMENT * excess * clients.into()))
    }

    pub(super) const fn sprint(&mut self) {
        self.sprint_left = SPRINT;
    }

    /// Returns the number of elements that final dequeues leave to the drain. One drain risks fewer
    /// unknown outcomes than many dequeues, unless it runs out of time.
    pub(super) fn left_to_drain(&self) -> usize {
        let (count, took) = self.enqueues;
        let possible = (DRAIN_BUDGET * count).as_micros() / took.as_micros().max(1);
        match self.dequeues {
            Dequeues::Always => 0,
            Dequeues::UntilUnknown | Dequeues::Final => possible.clamp(50, 500) as usize,
        }
    }
}
