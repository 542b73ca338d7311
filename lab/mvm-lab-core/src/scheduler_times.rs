//! Reads how long the threads of a host process have run, and have waited to run.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The scheduler's totals of a thread.
#[derive(Clone, Copy, Default)]
pub(crate) struct SchedulerTimes {
    pub(crate) ran: Duration,
    pub(crate) waited: Duration,
}

/// Returns the longest time that a thread has waited between two readings, and the longest that
/// one has run or waited.
pub(crate) fn demand(
    before: &BTreeMap<PathBuf, SchedulerTimes>,
    after: &BTreeMap<PathBuf, SchedulerTimes>,
) -> (Duration, Duration) {
    let (mut waited, mut busy) = (Duration::ZERO, Duration::ZERO);
    for (thread, now) in after {
        let before = before.get(thread).copied().unwrap_or_default();
        let own = now.waited.saturating_sub(before.waited);
        waited = waited.max(own);
        busy = busy.max(own + now.ran.saturating_sub(before.ran));
    }
    (waited, busy)
}

/// Lists the threads of a process. A kernel without scheduler statistics gives none.
pub(crate) fn of_threads(pid: u32) -> impl Iterator<Item = (PathBuf, SchedulerTimes)> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
    threads
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|thread| {
            let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let mut fields = statistics.split(' ');
            let mut next = || fields.next()?.parse().ok().map(Duration::from_nanos);
            let (ran, waited) = (next()?, next()?);
            Some((thread.path(), SchedulerTimes { ran, waited }))
        })
}
