//! One stepped QEMU as the conductor sees it: its orders and reports, and its clock's place in the simulation's.

use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    sync::Arc,
    time::Duration,
};

use mvm_clock::Watched;
use mvm_stepper::protocol::{Barrier, Message, NEVER, Order, Report, Step};

use super::{Hurry, wire::Wire};
use crate::process::{Child, Exit};

/// How long the conductor waits for a report before it looks whether its run is to end.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// A step takes milliseconds. A QEMU that needs ten minutes is killed.
const LOOKS_MAX: u32 = 3000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The guest is stopped, and QEMU's main thread runs: before the first `cont`, and while the state is saved.
    Stopped,
    /// The report of the first barrier is to come.
    Starting,
    AtBarrier,
    /// A report is to come.
    Running,
    /// Within a step, QEMU waits for a disk that is slow or stalls.
    Blocked,
}

pub(super) struct Machine {
    pub(super) name: String,
    pub(super) child: Child,
    pub(super) exit: Arc<Watched<Option<Exit>>>,
    pub(super) wires: Vec<Wire>,
    pub(super) phase: Phase,
    /// When its clock was paused.
    pub(super) paused_at: Option<Duration>,
    /// How many keep its processors from executing.
    pub(super) holders: usize,
    pub(super) last: Barrier,
    /// Of the current step.
    pub(super) hasher: blake3::Hasher,
    control: UnixStream,
    /// The simulation's time less the guest's, in nanoseconds.
    offset: i64,
    hangs: bool,
}

impl Machine {
    pub(super) fn new(
        name: String,
        child: Child,
        control: UnixStream,
        wires: Vec<Wire>,
    ) -> Machine {
        Machine {
            name,
            child,
            exit: Arc::default(),
            wires,
            phase: Phase::Stopped,
            paused_at: None,
            holders: 0,
            last: Barrier {
                now: 0,
                next: 0,
                instructions: 0,
            },
            hasher: blake3::Hasher::new(),
            control,
            offset: 0,
            hangs: false,
        }
    }

    /// Returns whether QEMU has loaded the stepper. Its monitor must have answered, and this is asked once.
    pub(super) fn has_stepper(&self) -> bool {
        let is_there = rustix::io::ioctl_fionread(&self.control).is_ok_and(|bytes| bytes > 0);
        is_there && self.report(&Hurry::default()) == Some(Report::Loaded)
    }

    /// Returns when it has work next.
    pub(super) fn next_work(&self, now: Duration) -> Option<Duration> {
        match self.phase {
            _ if self.paused_at.is_some() => None,
            Phase::AtBarrier if self.has_input() => Some(now),
            Phase::AtBarrier if self.last.next == NEVER => None,
            Phase::AtBarrier => Some(duration(self.last.next.saturating_add(self.offset))),
            Phase::Blocked => self.disks().any(Wire::has_input).then_some(now),
            Phase::Stopped | Phase::Starting | Phase::Running => None,
        }
    }

    fn has_input(&self) -> bool {
        self.hangs != (self.holders > 0) || self.wires.iter().any(Wire::has_input)
    }

    pub(super) fn disks(&self) -> impl Iterator<Item = &Wire> {
        self.wires.iter().filter(|wire| wire.is_disk())
    }

    /// Gives it its input, and lets it run from `now` to `until`.
    pub(super) fn begin_step(&mut self, now: Duration, until: Duration) {
        if self.phase == Phase::Blocked {
            self.continue_with_disks();
            return;
        }
        let has_input = self.has_input();
        for wire in &mut self.wires {
            wire.deliver(&mut self.hasher);
        }
        self.hangs = self.holders > 0;
        self.order(Order::Run(Step {
            input_at: has_input.then(|| nanoseconds(now) - self.offset),
            until: nanoseconds(until) - self.offset,
            hangs: self.hangs,
        }));
        self.phase = Phase::Running;
    }

    /// Continues a blocked step if a disk has answered, and returns whether one has.
    pub(super) fn continue_with_disks(&mut self) -> bool {
        let mut has_answer = false;
        for wire in self.wires.iter_mut().filter(|wire| wire.is_disk()) {
            has_answer |= wire.deliver(&mut self.hasher);
        }
        self.phase = Phase::Blocked;
        if has_answer {
            self.order(Order::Continue);
            self.phase = Phase::Running;
        }
        has_answer
    }

    pub(super) fn reach(&mut self, barrier: Barrier, now: Duration) {
        if self.phase == Phase::Starting {
            (self.offset, self.hangs) = (nanoseconds(now) - barrier.now, false);
        }
        for number in [barrier.now, barrier.next, barrier.instructions] {
            self.hasher.update(&number.to_le_bytes());
        }
        (self.last, self.phase) = (barrier, Phase::AtBarrier);
    }

    /// Passes on the output of its step.
    pub(super) fn end_step(&mut self) {
        for wire in &mut self.wires {
            wire.end_step(&mut self.hasher);
        }
    }

    pub(super) fn resume(&mut self, now: Duration) {
        if let Some(paused_at) = self.paused_at.take() {
            self.offset += nanoseconds(now - paused_at);
        }
    }

    /// A QEMU that is gone shows when its report is read.
    pub(super) fn order(&self, order: Order) {
        let _ = (&self.control).write_all(&order.encode());
    }

    /// Waits for the next report; `None` if QEMU has ended, or was killed for not sending one. Blocks.
    pub(super) fn report(&self, hurry: &Hurry) -> Option<Report> {
        let mut message = Message::default();
        for _ in 0..LOOKS_MAX {
            // A message is written at once, so a read that times out has taken no part of one.
            match (&self.control).read_exact(&mut message) {
                Ok(()) => return Report::decode(&message),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return None,
                Err(_) if hurry.is_set() => return None,
                Err(_) => {}
            }
        }
        tracing::warn!(
            "the QEMU of {} is killed: it did not finish a step in 10 minutes",
            self.name
        );
        None
    }

    /// Kills QEMU unless it has ended, and wakes its waiters. Blocks.
    pub(super) fn end(self) {
        self.child.kill();
        let exit = self.child.join();
        drop(self.wires);
        self.exit.set(Some(exit));
    }
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(NEVER)
}

fn duration(nanoseconds: i64) -> Duration {
    Duration::from_nanos(nanoseconds.try_into().unwrap_or(0))
}
