//! The CPU time of a process tree while it runs. `getrusage` has only that of children that were
//! waited for, and the lab does not wait for forks of QEMU.

use std::collections::BTreeMap;
use std::{fs, io};

use rustix::param::clock_ticks_per_second;
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, waitpid};

use super::memory::children;

/// CPU seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuTime {
    /// Of all processes.
    pub(super) total: f64,
    /// Of `mvm-ci` itself.
    pub(super) lab: f64,
}

/// Sums the CPU time of our descendants. It misses what a process uses after its last reading.
pub(super) struct CpuMeter {
    lab: String,
    /// Ticks by process id and start time, because ids are reused.
    ticks: BTreeMap<(String, u64), u64>,
}

impl CpuMeter {
    /// `lab` must be the only child that other code waits for: the meter adopts and reaps orphans.
    pub(super) fn new(lab: Pid) -> io::Result<CpuMeter> {
        set_child_subreaper(Some(getpid()))?;
        Ok(CpuMeter {
            lab: lab.as_raw_nonzero().to_string(),
            ticks: BTreeMap::new(),
        })
    }

    pub(super) fn read(&mut self) -> CpuTime {
        let lab_start = stat(&self.lab).map_or(u64::MAX, |(start, _)| start);
        for child in children("self") {
            self.visit(&child, lab_start);
            if child != self.lab
                && let Some(orphan) = child.parse().ok().and_then(Pid::from_raw)
            {
                let _ = waitpid(Some(orphan), WaitOptions::NOHANG);
            }
        }
        let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
        let lab = self.ticks.iter().filter(|((pid, _), _)| *pid == self.lab);
        CpuTime {
            total: seconds(self.ticks.values().sum()),
            lab: seconds(lab.map(|(_, ticks)| ticks).sum()),
        }
    }

    /// Leaves out the orphans of earlier commands, which are older than the lab.
    fn visit(&mut self, pid: &str, lab_start: u64) {
        if let Some((start, ticks)) = stat(pid).filter(|(start, _)| *start >= lab_start) {
            self.ticks.insert((pid.to_owned(), start), ticks);
            for child in children(pid) {
                self.visit(&child, lab_start);
            }
        }
    }
}

/// Returns the start time of a process, and its user and system time together, in ticks.
fn stat(pid: &str) -> Option<(u64, u64)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = Vec::from_iter(stat.rsplit_once(") ")?.1.split(' ').take(20));
    // proc(5) numbers them from 1, and the name is the second.
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    Some((field(22)?, field(14)? + field(15)?))
}
