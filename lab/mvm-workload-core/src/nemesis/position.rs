//! The progress of a schedule, for the status on a terminal.

use std::{fmt, time::Duration};

use mvm_clock::Instant;

/// A position in a schedule. The totals grow if faults are postponed or added.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SchedulePosition {
    pub(crate) injected: usize,
    pub(super) queued: usize,
    /// The schedule's clock, and its value at the end.
    pub(super) now_ms: u64,
    pub(super) end_ms: u64,
    pub(super) clock: ScheduleClock,
}

/// The state of the schedule's clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ScheduleClock {
    #[default]
    Stopped,
    WaitsFor(&'static str),
    RunsSince(Instant),
}

impl fmt::Display for SchedulePosition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.injected + self.queued;
        if total > 0 {
            write!(formatter, "fault {} of {total}, ", self.injected)?;
        }
        let [mut now, end] = [self.now_ms, self.end_ms].map(Duration::from_millis);
        if let ScheduleClock::RunsSince(since) = self.clock {
            now = now.saturating_add(since.elapsed()).min(end);
        }
        write!(formatter, "{} of {} s", now.as_secs(), end.as_secs())?;
        match self.clock {
            ScheduleClock::WaitsFor(what) => write!(formatter, ", waiting for {what}"),
            ScheduleClock::Stopped | ScheduleClock::RunsSince(_) => Ok(()),
        }
    }
}
