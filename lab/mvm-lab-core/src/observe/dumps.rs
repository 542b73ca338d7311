//! Follows the core dumps of a machine, and finds the one that belongs to a crash.

use std::time::Duration;

use super::boot::{ENTRIES_MAX, SETTLING_TIME};

/// The wait for the end of a dump. The guest's own limit is much shorter.
const DUMP_TIME_MAX: Duration = Duration::from_secs(15);
/// A dump ends at most this long before its service does.
const EXIT_LAG: Duration = Duration::from_secs(5);
/// The journal may report a dump this long after the end of a service.
const JOURNAL_LAG: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Dumps {
    pub(super) running: usize,
    began: Duration,
    /// An exit before this time may belong to the last dump.
    settled: Duration,
    /// The beginning, the end and the number of each dump that has a core and no excuse.
    pub(super) saved: Vec<(Duration, Duration, u32)>,
}

impl Dumps {
    pub(super) fn begin(&mut self, now: Duration) {
        self.running = self.deadline(now).map_or(0, |_| self.running) + 1;
        self.began = now;
    }

    pub(super) fn end(&mut self, now: Duration, core: Option<u32>) {
        self.running = self.running.saturating_sub(1);
        self.settled = now + SETTLING_TIME;
        let core = core.filter(|_| self.saved.len() < 2 * ENTRIES_MAX);
        self.saved
            .extend(core.map(|number| (self.began, now, number)));
    }

    /// Returns the latest end of the dumps in progress, if there are any.
    pub(super) fn deadline(&self, now: Duration) -> Option<Duration> {
        Some(self.began + DUMP_TIME_MAX).filter(|end| self.running > 0 && now < *end)
    }

    /// Returns when a process that ends `now` would have ended without a dump.
    pub(super) fn beginning(&self, now: Duration) -> Duration {
        let is_delayed = now < self.deadline(now).unwrap_or(self.settled);
        if is_delayed { self.began } else { now }
    }

    /// Returns the core of a crash that was seen `at` this time.
    pub(super) fn core_near(&self, at: Duration) -> Option<u32> {
        let near = self
            .saved
            .iter()
            .filter(|it| it.0 <= at + JOURNAL_LAG && at <= it.1 + EXIT_LAG);
        Some(
            near.min_by_key(|it| it.0.abs_diff(at).min(it.1.abs_diff(at)))?
                .2,
        )
    }
}
