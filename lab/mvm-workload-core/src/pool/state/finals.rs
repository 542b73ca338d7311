//! The queue of final operations: which client runs each, and what follows from its outcome.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    time::Duration,
};

use mvm_check_core::operations::{Function, Kind, Value};
use mvm_clock::Instant;

use super::{ClientPhase, ClientSlot, FinalRead, PendingOperation, PoolState};
use crate::stream::{Item, poll_start};

impl PoolState {
    /// Begins a round of final reads. Where reads may be stale, each machine that serves must have
    /// converged, and so gets all of them. Each gets a drain, since it may hold elements alone.
    pub(crate) fn begin_final_reads(&mut self, healed: Instant) {
        let served = self.slots.iter().filter(|slot| slot.served >= Some(healed));
        let mut machines = BTreeSet::from_iter(served.map(|slot| Some(slot.machine.clone())));
        let is_stream = self.generator.is_stream();
        if !self.checker.allows_late_reads() {
            // A damaged server may respond, and never catch up.
            for machine in &self.damaged {
                machines.remove(&Some(machine.clone()));
            }
        }
        if machines.is_empty()
            || !(is_stream || self.reads_each_member || self.generator.is_queue())
        {
            machines = BTreeSet::from([None]);
        }
        let sends = self
            .generator
            .final_sends()
            .into_iter()
            .map(|send| (send, None));
        let finals = self.generator.final_operations().into_iter();
        self.note_model_error();
        let (dequeues, reads): (Vec<_>, Vec<_>) =
            finals.partition(|one| one.function == Function::Dequeue);
        let dequeues = dequeues
            .into_iter()
            .skip(self.backlog.left_to_drain())
            .map(|dequeue| (dequeue, None));
        let left = machines
            .iter()
            .flat_map(|machine| reads.iter().map(|read| (read.clone(), machine.clone())));
        self.phase = ClientPhase::Final {
            left: sends.chain(dequeues).chain(left).collect(),
            healed,
        };
        // An event has survived if any round delivers it.
        self.finals_from = self.finals_from.filter(|_| is_stream);
        self.reassign_final_reads();
    }

    /// Leaves the final operations that their machine's clients do not support to any other client.
    pub(super) fn reassign_final_reads(&mut self) {
        let ClientPhase::Final { left, .. } = &mut self.phase else {
            return;
        };
        let is_possible = |read: &FinalRead| self.slots.iter().any(|slot| slot.can_run(read));
        left.retain_mut(|read| {
            if !is_possible(read) {
                read.1 = None;
            }
            is_possible(read)
        });
    }

    pub(super) fn next_final(&mut self, client: usize, healed: Instant) -> Option<FinalRead> {
        let ClientPhase::Final { left, .. } = &mut self.phase else {
            return None;
        };
        // A read is final only if it begins after the last change has completed.
        if self.open[0] > 0 {
            return None;
        }
        let slot = &self.slots[client];
        let place = left.iter().position(|read| slot.can_run(read))?;
        // A drain may find nothing while another consumer holds the elements.
        let is_busy = self.open[1] > 0 || left[0].0.function == Function::Dequeue;
        if left[place].0.function == Function::Drain && is_busy {
            return None;
        }
        // A client that only reads may not have noticed that its server is no longer the primary.
        let rank = |slot: &ClientSlot| (slot.served >= Some(healed), !slot.reads_only);
        if self
            .slots
            .iter()
            .any(|other| other.can_run(&left[place]) && rank(other) > rank(slot))
        {
            return None;
        }
        let offset = self.history.stream_position().unwrap_or(u64::MAX);
        self.finals_from
            .get_or_insert((self.checker.count(), offset));
        let (mut invocation, machine) = left.remove(place)?;
        self.generator.assign_final(client, &mut invocation);
        Some((invocation, machine))
    }

    /// Takes the result of a final operation.
    pub(super) fn complete_final(&mut self, open: &PendingOperation, end: Kind, result: &Value) {
        let (result, is_unknown) = ((end == Kind::Ok).then_some(result), end == Kind::Info);
        if self.generator.is_stream() {
            self.note_delivery(open, result);
            self.continue_stream(open, result);
        } else if result.is_some() {
            self.finals_done += 1;
        } else if let ClientPhase::Final { left, .. } = &mut self.phase {
            let again = (open.invocation.clone(), open.machine.clone());
            match open.invocation.function {
                // Further unknown outcomes would excuse further elements.
                Function::Dequeue if self.backlog.only_grows() && is_unknown => {
                    left.retain(|(other, _)| other.function != Function::Dequeue)
                }
                Function::Dequeue => left.push_front(again),
                // This member may not let clients consume, and nothing is left for it.
                Function::Drain if self.backlog.has_drained && self.backlog.missing() == 0 => {}
                // It may have taken effect, and a checker may rely on unique values.
                Function::Write if is_unknown => {
                    left.extend(self.generator.draw(0).map(|other| (other, None)));
                }
                _ => left.push_back(again),
            }
        }
    }

    /// Only a new event is progress: polls may succeed forever without one.
    fn note_delivery(&mut self, open: &PendingOperation, result: Option<&Value>) {
        let stalled = self.stalled.take();
        let Some(items) = result.filter(|_| open.invocation.is_read()) else {
            return;
        };
        let from = poll_start(&open.invocation.value);
        if Item::all(items).any(|item| matches!(item, Item::Event { offset, .. } if offset >= from))
        {
            self.finals_done += 1;
        } else {
            let poll = (open.invocation.clone(), open.machine.clone());
            self.stalled = stalled.or(Some((poll, Instant::now())));
        }
    }

    fn continue_stream(&mut self, open: &PendingOperation, result: Option<&Value>) {
        let ClientPhase::Final { left, .. } = &mut self.phase else {
            return;
        };
        let next = match result {
            // The last value may never arrive.
            _ if self.checker.has_violation() => return,
            None => vec![open.invocation.clone()],
            Some(items) if open.invocation.is_read() => {
                self.generator.after_final_poll(&open.invocation, items)
            }
            Some(_) => return,
        };
        for invocation in next {
            // Sends come first, and then the streams that are begun, so that few are open at once.
            let place = left.partition_point(|(other, _)| !other.is_read());
            let machine = open.machine.clone().filter(|_| invocation.is_read());
            left.insert(place, (invocation, machine));
        }
    }

    /// Returns whether the latest final poll succeeded without an event.
    pub(crate) const fn awaits_events(&self) -> bool {
        self.stalled.is_some()
    }

    /// Describes a stream that lacks its last value, if for this long all final operations were
    /// polls that succeeded without an event.
    pub(crate) fn stalled_stream(&self, time: Duration) -> Option<String> {
        let ((poll, machine), since) = self.stalled.as_ref()?;
        let (key, from) = (poll.key.as_ref()?, poll_start(&poll.value));
        let machine = machine.as_deref().unwrap_or("the system");
        (since.elapsed() >= time).then(|| {
            format!(
                "{machine} did not deliver the last acknowledged value of stream {key}: polls from \
                 offset {from} succeeded without an event"
            )
        })
    }

    /// Returns the machine of the [stalled stream](PoolState::stalled_stream).
    pub(crate) fn stalled_machine(&self) -> Option<String> {
        self.stalled.as_ref()?.0.1.clone()
    }

    /// Returns one of these members that got no final reads, although it may hold data.
    pub(crate) fn unread_member<'m>(&self, members: &'m [String]) -> Option<&'m str> {
        let is_read = |name: &String| {
            !self.damaged.contains(name) && self.slots.iter().any(|slot| slot.machine == *name)
        };
        let mut current = members.iter().filter(|name| !self.absent.contains(*name));
        current
            .find(|name| members.len() > 1 && !is_read(name))
            .map(String::as_str)
    }

    /// Returns whether any poll has delivered an event.
    pub(crate) const fn has_delivered(&self) -> bool {
        self.generator.has_delivered()
    }

    /// Returns the first event of the latest round of final reads; there is none with this number
    /// before they begin.
    pub(crate) fn finals_from(&self) -> u64 {
        self.finals_from.map_or(u64::MAX, |(event, _)| event)
    }

    /// Marks the latest round of final reads in the file, so that `mvm-ci check` takes the same
    /// reads as final. Only now is it known that no other round follows.
    pub(crate) fn mark_final_reads(&mut self) -> io::Result<()> {
        let Some((_, offset)) = self.finals_from else {
            return Ok(());
        };
        let mut lines = String::new();
        self.history.seek(SeekFrom::Start(offset))?;
        self.history.read_to_string(&mut lines)?;
        self.history.seek(SeekFrom::Start(offset))?;
        self.history
            .write_all(lines.replace("}\n", ",\"final?\":true}\n").as_bytes())
    }
}
