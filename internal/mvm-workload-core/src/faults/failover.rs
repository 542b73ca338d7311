//! Derives the failover timeout from observed failovers. Some systems never fail over.

use std::time::Duration;

/// The first wait lasts so many times the average distance of faults: 30 s by default, which
/// outlasts the usual leases.
const FIRST_WAIT: u32 = 6;

/// The observed failovers of a system.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Failovers {
    longest: Option<Duration>,
    /// The number of waits that have timed out since the last failover.
    missed: u32,
}

impl Failovers {
    /// Returns how long the next one may take.
    pub(crate) fn allowed(self, every: Duration) -> Duration {
        let first = every * FIRST_WAIT;
        match (self.longest, self.missed) {
            // A leader that is cut off may be replaced much later than one that is killed.
            (Some(_), 1) => first,
            (Some(longest), _) => (longest * 2 + every / 2).min(first),
            // The first wait may have been for a fault that the system rightly rides out.
            (None, missed) => first / 3_u32.saturating_pow(missed),
        }
    }

    /// Notes how long one took, or that there was none.
    pub(crate) fn observe(&mut self, took: Option<Duration>) {
        self.longest = self.longest.max(took);
        self.missed = if took.is_some() { 0 } else { self.missed + 1 };
    }

    pub(crate) const fn were_seen(self) -> bool {
        self.longest.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_follow_what_the_system_does() {
        let mut failovers = Failovers::default();
        let allowed = [None, None, Some(1), Some(3), None, None, Some(60)].map(|seconds| {
            failovers.observe(seconds.map(Duration::from_secs));
            failovers.allowed(Duration::from_secs(6)).as_secs()
        });
        assert_eq!(allowed, [12, 4, 5, 9, 36, 9, 36]);
    }
}
