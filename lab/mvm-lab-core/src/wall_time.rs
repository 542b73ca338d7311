//! The lab's wall time, to which machines set their clocks. It is the host's time, except that it
//! is paused with the machines at a checkpoint. Faults of clocks are in `machine::faults`.

use std::time::Duration;

use mvm_text::duration::show;
use mvm_topology::WallClock;
use mvm_verdict::{Code, Evidence};

/// Guests on a busy host are often delayed for this long anyway.
const NOTABLE_US: u64 = 250_000;

/// One offset from the host's time for all machines. Times are microseconds since 1970.
#[derive(Default)]
pub(crate) struct WallTime {
    /// The topology's `wall_clock`.
    chosen: Option<WallClock>,
    /// Whether no client or script on the host takes part.
    pub(crate) is_self_contained: bool,
    ahead_us: i64,
    stopped_at_us: Option<i64>,
    /// The choice of the last restore, and the age of its checkpoint.
    restored: Option<(WallClock, i64)>,
}

impl WallTime {
    pub(crate) fn new(chosen: Option<WallClock>) -> WallTime {
        WallTime {
            chosen,
            ..WallTime::default()
        }
    }

    /// Returns the choice for restores whose caller makes none.
    pub(crate) fn choice(&self) -> WallClock {
        match self.chosen {
            Some(chosen) => chosen,
            None if self.is_self_contained => WallClock::Continues,
            None => WallClock::Now,
        }
    }

    /// Returns how far the lab's time is ahead of the host's: usually 0 or less.
    pub(crate) fn ahead_us(&self) -> i64 {
        self.ahead_us
    }

    /// Returns the lead over the host that `Clock::offset` counts from. Released callers that pass
    /// [`WallClock::Continues`] themselves measure the age of the checkpoint with it.
    pub(crate) fn reference_us(&self) -> i64 {
        match (self.restored, self.choice()) {
            (Some((WallClock::Continues, _)), WallClock::Now) => 0,
            _ => self.ahead_us,
        }
    }

    /// Stops the time until [`WallTime::resume`], and returns it.
    pub(crate) fn stop(&mut self, host_us: i64) -> i64 {
        *self.stopped_at_us.insert(host_us + self.ahead_us)
    }

    pub(crate) fn resume(&mut self, host_us: i64) {
        if let Some(stopped_at_us) = self.stopped_at_us.take() {
            self.ahead_us = stopped_at_us - host_us;
        }
    }

    pub(crate) fn restore(&mut self, wall: WallClock, saved_us: i64, host_us: i64) {
        self.reset();
        self.restored = Some((wall, host_us - saved_us));
        if wall == WallClock::Continues {
            self.ahead_us = saved_us - host_us;
        }
    }

    /// Returns to the host's time.
    pub(crate) fn reset(&mut self) {
        (self.ahead_us, self.stopped_at_us, self.restored) = (0, None, None);
    }

    /// Describes the jump or the skew that the system may have noticed.
    pub(crate) fn note(&self) -> Option<Evidence> {
        let size = |us: i64| {
            let notable = Some(us.unsigned_abs()).filter(|us| *us >= NOTABLE_US)?;
            Some(show(Duration::from_micros(notable)))
        };
        let text = match self.restored {
            Some((WallClock::Now, age_us)) => format!(
                "the restore of a checkpoint made all wall clocks jump by {:.1}; to avoid that, \
                 set wall_clock to \"continues\"",
                size(age_us)?
            ),
            _ if self.is_self_contained => return None,
            Some((WallClock::Continues, _)) => format!(
                "wall clocks continued from a checkpoint, and differ from the host's by {:.1}; to \
                 make them jump instead, set wall_clock to \"now\"",
                size(self.ahead_us)?
            ),
            None => format!(
                "taking a checkpoint left all wall clocks {:.1} behind the host's, with any \
                 wall_clock; with --cold, a workload takes none",
                size(self.ahead_us)?
            ),
        };
        Some(Evidence::new(Code::Note, text).about("wall clocks"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    #[test]
    fn pauses_add_up_and_a_restore_continues_from_the_saved_time() {
        let mut time = WallTime::new(Some(WallClock::Continues));
        time.resume(SECOND);
        assert_eq!((time.ahead_us(), time.note()), (0, None));
        time.stop(10 * SECOND);
        time.resume(12 * SECOND);
        let saved_us = time.stop(20 * SECOND);
        time.resume(21 * SECOND);
        assert!(time.note().unwrap().message.contains(" 3s behind"));
        time.restore(time.choice(), saved_us, 60 * SECOND);
        assert_eq!([time.ahead_us(), time.reference_us()], [-42 * SECOND; 2]);
        assert!(time.note().unwrap().message.contains("host's by 42s"));
    }

    #[test]
    fn clocks_jump_only_if_the_host_takes_part_or_the_topology_asks() {
        for (chosen, is_self_contained, jumps) in [
            (None, true, false),
            (None, false, true),
            (Some(WallClock::Now), true, true),
        ] {
            let mut time = WallTime::new(chosen);
            time.is_self_contained = is_self_contained;
            time.restore(time.choice(), SECOND, 27 * SECOND);
            assert_eq!(time.ahead_us() == 0, jumps);
            let named = time.note().map(|it| it.message.contains("jump by 26s"));
            assert_eq!(named, jumps.then_some(true));
        }
    }
}
