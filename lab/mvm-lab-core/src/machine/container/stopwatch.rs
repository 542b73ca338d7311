//! Measures waits for containers, so that the times of images and compose files also hold under
//! emulation and on a busy host.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use mvm_clock::Instant;
use mvm_machine_core::accelerator::Accelerator;

use crate::{
    machine::Machine,
    scheduler_times::{self, SchedulerTimes},
};

/// An emulated program takes ten times as long or more.
const SLOWDOWN: u32 = 10;
/// Callers read more often than this, unless the host is suspended or a guest does not respond.
const GAP_MAX: Duration = Duration::from_secs(2);

/// Counts a tenth of the time while a machine starts, waits for a processor of the host, or
/// computes under emulation. All other time counts in full.
pub(super) struct Stopwatch {
    machines: Vec<Weak<Machine>>,
    is_emulated: bool,
    began: Instant,
    read: Instant,
    counted: Duration,
    /// The part of `counted` in which no machine wanted a processor.
    idle: Duration,
    threads: BTreeMap<PathBuf, SchedulerTimes>,
}

impl Stopwatch {
    pub(super) fn start(machines: impl IntoIterator<Item = Arc<Machine>>) -> Stopwatch {
        let (now, machines) = (Instant::now(), Vec::from_iter(machines));
        let has_kvm = |machine: &Arc<Machine>| {
            machine.common.environment.accelerator.accelerator == Accelerator::Kvm
        };
        Stopwatch {
            is_emulated: !machines.iter().any(has_kvm),
            machines: machines.iter().map(Arc::downgrade).collect(),
            began: now,
            read: now,
            counted: Duration::ZERO,
            idle: Duration::ZERO,
            threads: BTreeMap::new(),
        }
    }

    /// Returns the time that counts.
    pub(super) fn read(&mut self) -> Duration {
        let passed = self.read.elapsed();
        self.read += passed;
        let (mut waited, mut threads) = (passed.saturating_sub(GAP_MAX), BTreeMap::new());
        for machine in self.machines.iter().filter_map(Weak::upgrade) {
            if machine.is_busy() {
                waited = passed;
            }
            threads.extend(machine.thread_times().unwrap_or_default());
        }
        let (starved, busy) = scheduler_times::demand(&self.threads, &threads);
        let (waited, busy) = (waited.max(starved), waited.max(busy));
        self.threads = threads;
        self.count(passed, busy.min(passed), waited.min(passed));
        self.counted
    }

    /// Machines wanted a processor for the time `busy`, and had none for its part `waited`.
    fn count(&mut self, passed: Duration, busy: Duration, waited: Duration) {
        let slow = if self.is_emulated { busy } else { waited };
        self.counted += passed - slow + slow / SLOWDOWN;
        self.idle += passed - busy;
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns whether machines were busy for over a third of the time that counts, so that more
    /// time might have helped.
    pub(super) fn was_mostly_busy(&self) -> bool {
        3 * self.idle < 2 * self.counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computing_counts_in_full_only_under_kvm() {
        for (is_emulated, busy, waited, expected) in [
            (true, 0, 0, (100, false)),
            (true, 50, 0, (55, false)),
            (true, 100, 0, (10, true)),
            (false, 20, 0, (100, false)),
            (false, 100, 0, (100, true)),
            (false, 100, 90, (19, true)),
        ] {
            let mut watch = Stopwatch::start([]);
            watch.is_emulated = is_emulated;
            let [passed, busy, waited] = [100, busy, waited].map(Duration::from_secs);
            watch.count(passed, busy, waited);
            assert_eq!((watch.counted.as_secs(), watch.was_mostly_busy()), expected);
        }
    }
}
