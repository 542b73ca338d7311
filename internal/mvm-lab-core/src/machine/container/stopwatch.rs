//! Measures waits for containers, so that the times of images and compose files also hold under
//! emulation and on a busy host.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use mvm_clock::Instant;
use mvm_machine_core::machine::Running;

use crate::machine::Machine;

/// An emulated program takes ten times as long or more.
pub(super) const SLOWDOWN: u32 = 10;

/// Counts time in full while machines are idle, and a tenth of it while one of them wants a
/// processor or is starting.
pub(super) struct Stopwatch {
    machines: Vec<Arc<Machine>>,
    began: Instant,
    read: Instant,
    counted: Duration,
    /// For how long each thread of the machines has run or waited to run.
    wanted: BTreeMap<PathBuf, Duration>,
}

impl Stopwatch {
    pub(super) fn start(machines: Vec<Arc<Machine>>) -> Stopwatch {
        let now = Instant::now();
        Stopwatch {
            machines,
            began: now,
            read: now,
            counted: Duration::ZERO,
            wanted: BTreeMap::new(),
        }
    }

    /// Returns the time that counts.
    pub(super) fn read(&mut self) -> Duration {
        let passed = self.read.elapsed();
        self.read += passed;
        let (mut busy, mut wanted) = (Duration::ZERO, BTreeMap::new());
        for machine in &self.machines {
            if let Some(time) = machine.virtual_processor_time() {
                wanted.insert(machine.name().into(), time);
                continue;
            }
            match machine.try_qemu() {
                Some(qemu) => {
                    wanted.extend(
                        qemu.running()
                            .map(Running::pid)
                            .into_iter()
                            .flat_map(threads),
                    );
                }
                None => busy = passed,
            }
        }
        for (thread, total) in &wanted {
            busy = busy.max(
                self.wanted
                    .get(thread)
                    .map_or(passed, |before| total.saturating_sub(*before)),
            );
        }
        self.wanted = wanted;
        let busy = busy.min(passed);
        self.counted += passed - busy + busy / SLOWDOWN;
        self.counted
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns whether machines were busy for most of the time, so that more time might have
    /// helped.
    pub(super) fn was_mostly_busy(&self) -> bool {
        self.elapsed() > 4 * self.counted
    }
}

/// A kernel without scheduler statistics lists none.
fn threads(pid: u32) -> impl Iterator<Item = (PathBuf, Duration)> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    threads.filter_map(|thread| {
        let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let times = statistics
            .split(' ')
            .take(2)
            .map(|nanoseconds| nanoseconds.parse().ok().map(Duration::from_nanos));
        Some((thread.path(), times.sum::<Option<Duration>>()?))
    })
}
