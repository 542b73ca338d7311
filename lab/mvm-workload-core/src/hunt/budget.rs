//! Divides a hunt's time among ordinary episodes, longer ones, and new clusters. It reads no clock.

use std::time::Duration;

/// The default duration of an episode's faults: about one stretch of the planner.
pub const EPISODE: Duration = Duration::from_secs(30);
/// A replay's `time` must stay within its range.
const EPISODE_MAX: Duration = Duration::from_secs(12 * 3600);
/// Without test commands, the long episode has at least this length, even in a short hunt.
const ENTRYPOINTS_MIN: Duration = Duration::from_secs(120);
/// Most bugs show in the first episodes, so this many draw no length.
const ORDINARY_FIRST: u32 = 8;
/// A cluster serves at least this many episodes, and this multiple of the time of its set-up.
const CLUSTER_USES: u32 = 5;
/// An episode's faults take this multiple of the time of its start.
const START_USES: u32 = 10;

/// The time of a hunt, on the host's clock. Without any, all episodes are ordinary.
#[derive(Debug, Default)]
pub struct Budget {
    allowed: Duration,
    /// The time that has passed.
    pub spent: Duration,
    /// The shortest time to the first fault of an episode that could start from a saved cluster.
    pub start: Option<Duration>,
    /// The cost of all faults of a deterministic hunt, by their instructions.
    pub(super) emulated: Duration,
    /// An episode that takes this long fails, so none is planned for more than a quarter of it.
    pub(crate) timeout: Option<Duration>,
    /// Whether only entrypoints run. Nothing shows whether they have reached their checks.
    pub(crate) has_only_entrypoints: bool,
    /// The sum of the observed schedules, and the time that they took with their waits.
    observed: (Duration, Duration),
    /// The length of the one long episode, once it is planned.
    long: Option<Duration>,
    /// When the present cluster was formed, and the number of its episodes.
    cluster: (Duration, u32),
}

impl Budget {
    /// Returns the budget of a hunt that has not begun.
    pub fn new(allowed: Duration) -> Budget {
        Budget {
            allowed,
            ..Budget::default()
        }
    }

    /// Notes how long a schedule took. Lengths vary only after this call.
    pub fn observe(&mut self, scheduled: Duration, took: Duration) {
        // A singleton driver ends its schedule early, which says nothing about other templates.
        let took = took.max(scheduled);
        self.observed = (self.observed.0 + scheduled, self.observed.1 + took);
    }

    /// Returns the length of the episode `part`, unless it is ordinary. After a third of the hunt,
    /// one takes half of it. Of the others, each doubling is a quarter as frequent.
    pub(super) fn length(&mut self, part: u32, random: u64) -> Option<Duration> {
        let fitting = |share: u32| self.fitting(self.allowed / share);
        if self.long.is_none() && self.spent >= self.allowed / 3 {
            let overruns = self.has_only_entrypoints && self.timeout.is_none();
            let least = ENTRYPOINTS_MIN * u32::from(overruns && self.spent < self.allowed);
            self.long = fitting(2).map(|time| time.max(least)).filter(is_longer);
            return self.long;
        }
        let drawn = EPISODE * (1 << (random.trailing_zeros() / 2).min(10));
        Some(drawn.min(fitting(8)?)).filter(|time| part >= ORDINARY_FIRST && is_longer(time))
    }

    /// Returns the length that is worth an episode's start, if an ordinary one is not.
    pub(super) fn worth_start(&self) -> Option<Duration> {
        // Some losses show only in the final reads, so a hunt still has several.
        self.fitting((self.start? * START_USES).min(self.allowed / 4))
            .filter(is_longer)
    }

    /// Returns the length of a schedule that takes the time `host`, or as much of it as is left.
    fn fitting(&self, host: Duration) -> Option<Duration> {
        let ((scheduled, took), host) = (self.observed, host.min(self.left()));
        let host = self.timeout.map_or(host, |it| host.min(it / 4)).as_millis();
        let ms = (host * scheduled.as_millis()).checked_div(took.as_millis())?;
        Some(EPISODE_MAX.min(Duration::from_secs(u64::try_from(ms / 1000).ok()?)))
    }

    /// Returns the time that is left for the next episode's faults, as a cost: a deterministic run
    /// must not read the host's clock.
    pub(super) fn allowance(&self) -> Option<Duration> {
        let left = self.left().saturating_sub(self.start.unwrap_or_default());
        let rate =
            Some(self.emulated.div_duration_f64(self.observed.1)).filter(|it| it.is_normal());
        let cost = Duration::try_from_secs_f64(left.as_secs_f64() * rate.unwrap_or(1.0));
        cost.ok().filter(|_| !self.has_only_entrypoints)
    }

    /// Notes that an episode of this length has ended early, so that another may be the long one.
    pub(crate) fn note_early_end(&mut self, length: Duration) {
        self.long.take_if(|long| *long == length);
    }

    /// Returns whether the next episode forms a new cluster, which takes the time `setup`.
    pub(crate) fn renews_cluster(&mut self, setup: Duration) -> bool {
        let (formed, episodes) = self.cluster;
        let is_due = episodes >= CLUSTER_USES
            && self.spent >= formed + setup * CLUSTER_USES
            && self.left() > 2 * setup;
        self.cluster = match is_due {
            true => (self.spent + setup, 1),
            false => (formed, episodes + 1),
        };
        is_due
    }

    const fn left(&self) -> Duration {
        self.allowed.saturating_sub(self.spent)
    }
}

fn is_longer(time: &Duration) -> bool {
    *time >= EPISODE * 3 / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of each episode, and the number of new clusters. Waits double a
    /// schedule, and a set-up takes two minutes.
    fn hunt(seconds: u64, seed: u64) -> (Vec<u64>, u64) {
        let mut budget = Budget::new(Duration::from_secs(seconds));
        let (mut random, mut all, mut clusters) = (fastrand::Rng::with_seed(seed), Vec::new(), 0);
        while budget.spent < budget.allowed {
            clusters += u64::from(budget.renews_cluster(4 * EPISODE));
            let time = budget.length(all.len() as u32, random.u64(..));
            let time = time.unwrap_or(EPISODE);
            budget.observe(time, 2 * time);
            budget.spent += 2 * time;
            all.push(2 * time.as_secs());
        }
        (all, clusters)
    }

    #[test]
    fn a_hunt_begins_with_ordinary_episodes_has_a_long_one_and_ends_in_time() {
        for seed in 0..50 {
            assert_eq!(hunt(120, seed), (vec![60, 60], 0));
            assert_eq!(hunt(600, seed).0, [60, 60, 60, 60, 300, 60]);
            let (all, clusters) = hunt(36_000, seed);
            assert_eq!(all[..8], [60; 8]);
            assert!(all.contains(&120) && all.contains(&18_000), "{all:?}");
            assert!(all.iter().sum::<u64>() < 36_060);
            assert!((5..=50).contains(&clusters), "{clusters}");
        }
    }

    #[test]
    fn a_slow_start_makes_episodes_longer_and_leaves_less_for_faults() {
        let mut budget = Budget::new(100 * EPISODE);
        budget.observe(EPISODE, 2 * EPISODE);
        budget.start = Some(EPISODE / 6);
        assert_eq!(budget.worth_start(), None);
        budget.start = Some(EPISODE);
        assert_eq!(budget.worth_start(), Some(5 * EPISODE));
        assert_eq!(budget.allowance(), Some(99 * EPISODE));
        budget.emulated = EPISODE;
        assert_eq!(budget.allowance(), Some(99 * EPISODE / 2));
    }

    #[test]
    fn entrypoints_get_a_long_episode_in_a_short_hunt() {
        let mut budget = Budget::new(3 * EPISODE);
        (budget.has_only_entrypoints, budget.spent) = (true, 2 * EPISODE);
        budget.observe(EPISODE, EPISODE);
        assert_eq!(budget.length(1, 1), Some(ENTRYPOINTS_MIN));
    }

    #[test]
    fn a_long_episode_that_ends_early_is_planned_again() {
        let mut budget = Budget::default();
        (budget.allowed, budget.spent) = (12 * EPISODE, 4 * EPISODE);
        assert_eq!(budget.length(1, 1), None);
        budget.observe(EPISODE, EPISODE / 10);
        let long = budget.length(2, 1).unwrap();
        assert_eq!(long, 6 * EPISODE);
        assert_eq!(budget.length(3, 1), None);
        budget.note_early_end(long);
        budget.timeout = Some(2 * long);
        assert_eq!(budget.length(4, 1), Some(long / 2));
    }
}
