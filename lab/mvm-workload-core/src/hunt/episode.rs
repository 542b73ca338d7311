//! The plan of one episode. The run turns it into faults, because only a formed cluster shows which
//! faults can hit it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_clock::derive_seed;
use mvm_lab_core::fault::NemesisKind;
use mvm_topology::FaultSection;
use serde::{Deserialize, Serialize};

use super::budget::EPISODE;
use crate::{
    coverage::Coverage,
    coverage::PointTable,
    faults::{Failovers, PlannedFault, Planner, SearchRound, Shape, Weights},
    generator::Mix,
    load::{Dequeues, Load},
    models::{Contents, Model},
};

/// An episode draws all earlier parts of its schedule again, so a new one begins after this many.
pub(super) const PARTS_MAX: usize = 32;

/// Everything that an episode takes from its hunt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Episode {
    pub(super) hunt_seed: u64,
    /// Its part of the hunt's schedule, from 0.
    pub(crate) part: u32,
    /// The duration of its faults, if that exceeds the workload's time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<Duration>,
    /// Whether it is longer than the usual episodes of its hunt.
    #[serde(default)]
    pub(crate) is_long: bool,
    /// The costs that the hunt has measured.
    #[serde(default)]
    pub(super) weights: Weights,
    /// The `weights` and the `time` of the earlier parts of its schedule.
    #[serde(default)]
    pub(super) earlier: Vec<(Weights, Option<Duration>)>,
    /// The cost of its faults at which the hunt's time is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) allowance: Option<Duration>,
    /// A closing episode injects these instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) missing: Option<MissingFaults>,
    pub(crate) failovers: Failovers,
    #[serde(default)]
    pub(crate) dequeues: Dequeues,
    /// The number of rounds of reads that must suggest a loss before its faults end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) patience: Option<u32>,
    /// The number of earlier episodes that began with each leader.
    pub(super) first_leaders: BTreeMap<String, u32>,
    #[serde(default, skip_serializing_if = "PointTable::is_empty")]
    pub(crate) points: PointTable,
}

/// The kinds that have not happened in a hunt: at all, and to a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MissingFaults {
    pub(super) kinds: Vec<NemesisKind>,
    pub(super) of_roles: BTreeSet<(String, NemesisKind)>,
}

impl Episode {
    /// Draws the episode's faults, if each part of the schedule fills `time`.
    pub(crate) fn schedule(&self, shape: &Shape, time: Duration) -> Vec<PlannedFault> {
        let mut schedule = Vec::new();
        if let Some(missing) = &self.missing {
            let mut planner = self.planner(shape);
            planner.cover(&mut schedule, &missing.kinds);
            planner.cover_roles(&mut schedule, |role, kind| {
                !missing.of_roles.contains(&(role.to_owned(), kind))
            });
            return schedule;
        }
        let first = self.part.saturating_sub(self.earlier.len() as u32);
        let seed = derive_seed(self.hunt_seed, &format!("schedule {first}"));
        let mut planner = Planner::new(seed, shape.clone());
        let own = (self.weights.clone(), self.time);
        for ((weights, length), part) in self.earlier.iter().chain([&own]).zip(first..=self.part) {
            planner.shape.weights = shape.weights.updated(weights);
            planner.reshape(self.planner_of(part, shape).damaged, shape.kinds.clone());
            schedule = match part {
                0 => planner.open(time),
                _ => planner.fill(length.unwrap_or(time)),
            };
        }
        schedule
    }

    /// Like [`Episode::schedule`], with an early power loss in the first episode. Test commands get
    /// none, because it could excuse all their later violations.
    pub(crate) fn schedule_for_clients(&self, shape: &Shape, time: Duration) -> Vec<PlannedFault> {
        let schedule = self.schedule(shape, time);
        match self.part == 0 && self.missing.is_none() {
            true => self.planner(shape).lead_with_blackout(schedule),
            false => schedule,
        }
    }

    /// Like [`Episode::schedule`]. The long episode has long cuts, and all kinds, because it may be
    /// the only one that reaches the checks.
    pub(crate) fn schedule_for_commands(
        &self,
        shape: &Shape,
        time: Duration,
        section: &FaultSection,
    ) -> Vec<PlannedFault> {
        let Some(long) = self.time.filter(|_| self.is_long) else {
            return self.schedule(shape, time);
        };
        let mut planner = self.planner(shape);
        let mut schedule = match section.failover {
            None => planner.fill_with_long_cuts(long),
            Some(_) => planner.fill(long),
        };
        planner.cover(&mut schedule, &shape.kinds);
        planner.cover_roles(&mut schedule, |_, _| false);
        schedule
    }

    /// Returns `shape` with the measured costs in place of its estimates.
    pub(crate) fn weigh(&self, shape: &Shape) -> Shape {
        let weights = shape.weights.updated(&self.weights);
        Shape {
            weights,
            ..shape.clone()
        }
    }

    /// Returns whether faults that have had this `cost` should end. They get the workload's `time`
    /// at least, and those of the first episode cover all kinds.
    pub(crate) fn is_overdue(&self, cost: Duration, time: Duration, coverage: &Coverage) -> bool {
        self.allowance
            .is_some_and(|it| cost >= it.max(time).max(EPISODE))
            && (self.part > 0 || coverage.faults_to_inject().is_empty())
    }

    pub(crate) const fn must_cover_kinds(&self) -> bool {
        self.part == 0 || self.missing.is_some()
    }

    /// Returns a planner for further faults, which damages the same machine as the schedule.
    pub(crate) fn planner(&self, shape: &Shape) -> Planner {
        self.planner_of(self.part, shape)
    }

    fn planner_of(&self, part: u32, shape: &Shape) -> Planner {
        let seed = derive_seed(self.hunt_seed, &format!("part {part}"));
        Planner::new(seed, self.weigh(shape))
    }

    /// Returns the rounds of the search for a failover that become due with this part.
    pub(crate) fn rounds(&self, time: Duration, section: &FaultSection) -> Vec<SearchRound> {
        if self.missing.is_some() {
            return Vec::new();
        }
        let before = time.saturating_mul(self.part);
        let taken = match self.part {
            0 => 0,
            _ => SearchRound::earned(before, section).len(),
        };
        SearchRound::earned(before.saturating_add(time), section).split_off(taken)
    }

    /// Draws the episode's mix. Those that stand for much of the hunt have the usual operations and
    /// load. The first also keeps the usual keys, which hide no loss.
    pub(crate) fn mix(&self, model: &Model) -> Mix {
        let seed = derive_seed(self.hunt_seed, &format!("mix {}", self.part));
        let mut mix = Mix::draw(model, seed);
        if self.part == 0 || self.missing.is_some() || self.is_long {
            (mix.factors, mix.load) = (BTreeMap::new(), Load::Normal);
        }
        if self.part == 0 && model.contents != Contents::Stream {
            return Mix::default();
        }
        mix
    }

    /// Returns the number by which the episodes take turns with test commands.
    pub(crate) fn turn(&self) -> u64 {
        self.hunt_seed.wrapping_add(u64::from(self.part) + 1)
    }

    /// Returns whether the episode should replace this leader first: many start from one formed
    /// cluster, and so with one leader.
    pub(crate) fn has_led_too_often(&self, leader: &str, machines: usize) -> bool {
        let episodes: u32 = self.first_leaders.values().sum();
        let led = self.first_leaders.get(leader).copied().unwrap_or(0);
        led as usize * machines > episodes as usize
    }
}

#[cfg(test)]
mod tests {
    use NemesisKind::{Corrupt, Hang, Kill, Partition, Power};

    use super::*;
    use crate::{
        faults::Target,
        hunt::{Budget, Hunt},
    };

    fn shape(kinds: &[NemesisKind]) -> Shape {
        Shape::uniform(&["a", "b", "c"].map(String::from), kinds, EPISODE / 6)
    }

    #[test]
    fn saved_episodes_are_consecutive_parts_of_one_schedule() {
        let (hunt, shape) = (Hunt::new(7), shape(&[Partition, Kill, Hang]));
        let mut whole = Planner::new(derive_seed(7, "schedule 0"), shape.clone());
        for turn in 8..20 {
            let saved = serde_json::to_string(&hunt.next_episode()).unwrap();
            let episode: Episode = serde_json::from_str(&saved).unwrap();
            whole.shape.weights = episode.weights.clone();
            let draw = if turn == 8 {
                Planner::open
            } else {
                Planner::fill
            };
            let mut faults = draw(&mut whole, EPISODE);
            assert_eq!(episode.schedule(&shape, EPISODE), faults);
            assert_eq!(
                (episode.turn(), episode.weights.is_slow(Kill)),
                (turn, turn > 8)
            );
            faults.retain(|fault| fault.action.kind() == Kill);
            hunt.add_costs(&faults, &[(0, Duration::ZERO), (faults.len(), 9 * EPISODE)]);
        }
    }

    #[test]
    fn the_first_episode_begins_with_a_further_power_loss_if_that_is_quick() {
        for (kinds, boots_slowly, added) in [
            (&[Partition, Power][..], false, [1, 0]),
            (&[Partition, Power], true, [0, 0]),
            (&[Partition, Kill], false, [0, 0]),
            (&[Power], false, [0, 0]),
        ] {
            let (hunt, mut shape) = (Hunt::new(1), shape(kinds));
            shape.weights = Weights::estimate(boots_slowly);
            for added in added {
                let episode = hunt.next_episode();
                let faults = episode.schedule_for_clients(&shape, EPISODE);
                let usual = episode.schedule(&shape, EPISODE);
                assert_eq!(faults.len(), usual.len() + added, "{kinds:?}");
                assert!(faults[..added].iter().all(|it| it.action.kind() == Power));
            }
        }
    }

    #[test]
    fn episodes_end_with_their_hunt_unless_they_must_cover_kinds() {
        let (hunt, mut coverage) = (Hunt::new(1), Coverage::default());
        *hunt.budget() = Budget::new(4 * EPISODE);
        coverage.expect_faults(&[Kill], &[]);
        let (first, second) = (hunt.next_episode(), hunt.next_episode());
        hunt.close();
        let all = [first, second, hunt.next_episode()];
        let end = |cost, coverage: &Coverage| {
            all.each_ref()
                .map(|it| it.is_overdue(EPISODE * cost, EPISODE, coverage))
        };
        assert_eq!(end(4, &coverage), [false, true, false]);
        coverage.count_fault(Kill, Target::One);
        assert_eq!(
            [3, 4].map(|it| end(it, &coverage)),
            [[false; 3], [true, true, false]]
        );
    }

    #[test]
    fn each_episode_pauses_the_threads_of_all_machines() {
        let kinds = [NemesisKind::ThreadPause, Partition, Kill];
        let (hunt, shape) = (Hunt::new(1), shape(&kinds));
        for _ in 0..10 {
            let first = &hunt.next_episode().schedule(&shape, EPISODE)[0];
            assert_eq!((first.action.kind(), first.machines.len()), (kinds[0], 3));
        }
    }

    #[test]
    fn each_episode_damages_one_machine_and_a_hunt_all() {
        let (hunt, shape, mut all) = (Hunt::new(1), shape(&[Corrupt]), BTreeSet::new());
        for _ in 0..30 {
            let episode = hunt.next_episode();
            let mut faults = episode.schedule(&shape, EPISODE);
            faults.extend(episode.planner(&shape).fill(EPISODE));
            let damaged = BTreeSet::from_iter(faults.into_iter().flat_map(|fault| fault.machines));
            assert_eq!(damaged.len(), 1);
            all.extend(damaged);
        }
        assert_eq!(all.len(), 3);
    }

    #[test]
    fn each_round_of_the_search_for_a_failover_is_due_once() {
        let (hunt, section) = (Hunt::new(1), FaultSection::default());
        let due = [(); 7].map(|()| hunt.next_episode().rounds(EPISODE, &section).len());
        assert_eq!(due, [1, 1, 0, 1, 0, 0, 1]);
    }
}
