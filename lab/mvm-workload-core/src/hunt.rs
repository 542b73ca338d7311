//! A hunt: many runs of one workload, the episodes, that share a schedule and add up their
//! coverage.

mod budget;
mod episode;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_clock::derive_seed;
use mvm_lab_core::fault::NemesisKind;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::episode::{MissingFaults, PARTS_MAX};
pub use self::{
    budget::{Budget, EPISODE},
    episode::Episode,
};
use crate::{
    coverage::{Coverage, OmittedFault},
    faults::{Costs, Failovers, PlannedFault, Shape, Sites, Weights},
    load::Dequeues,
};

/// The name of the step in which a run injects its faults.
pub const FAULT_STEP: &str = "inject faults";
/// The name of the step whose notes list the targets of faults.
pub const TARGETS_STEP: &str = "choose the targets";
/// In one of so many episodes, beginning with the first, the clients of a queue only enqueue.
const ADDING_INTERVAL: u32 = 3;
/// The patience of episodes, by the number that have suspected a loss. A hunt that continues after
/// one has a system with stale reads.
const PATIENCE: [u32; 2] = [5, 20];

/// The state that the episodes of a hunt share.
#[derive(Debug)]
pub struct Hunt(Mutex<HuntState>);

#[derive(Debug, Default)]
struct HuntState {
    seed: u64,
    /// Only an episode knows the machines' servers, and what its script asks for.
    sites: Option<Sites>,
    is_closing: bool,
    budget: Budget,
    /// The number of episodes that were planned.
    episodes: u32,
    suspicions: usize,
    coverage: Coverage,
    first_leaders: BTreeMap<String, u32>,
    failovers: Failovers,
    costs: Costs,
    /// The weights and the length of each part of the present schedule.
    parts: Vec<(Weights, Option<Duration>)>,
    /// The parts of `coverage`, each with its run directory.
    counted: Vec<(PathBuf, Coverage)>,
    /// The plan of each run that asked for one.
    plans: BTreeMap<PathBuf, Episode>,
    /// The plans of discarded runs, which come before new ones.
    returned: Vec<Episode>,
}

impl HuntState {
    fn missing(&self) -> MissingFaults {
        let mut of_roles = BTreeSet::new();
        for site in self.sites.iter().flat_map(|sites| &sites.0) {
            let kinds = site.essential_kinds().into_iter();
            of_roles.extend(kinds.map(|kind| (site.role_name(), kind)));
        }
        of_roles.retain(|(role, kind)| !self.coverage.system.has_hit(role, *kind));
        let mut kinds = self.coverage.missing_faults();
        kinds.extend(self.coverage.losses.open_kinds().unwrap_or_default());
        kinds.extend(self.coverage.mutexes.kinds_to_repeat());
        MissingFaults { kinds, of_roles }
    }
}

impl Hunt {
    /// `seed` decides the faults of all episodes.
    pub fn new(seed: u64) -> Hunt {
        Hunt(Mutex::new(HuntState {
            seed,
            ..HuntState::default()
        }))
    }

    /// Returns the hunt's time, which its caller keeps up to date. This locks the hunt.
    pub fn budget(&self) -> MappedMutexGuard<'_, Budget> {
        MutexGuard::map(self.0.lock(), |state| &mut state.budget)
    }

    /// Returns the coverage of all episodes that have ended.
    pub fn coverage(&self) -> Coverage {
        self.0.lock().coverage.clone()
    }

    /// Returns how many episodes began with each leader.
    pub fn first_leaders(&self) -> BTreeMap<String, u32> {
        self.0.lock().first_leaders.clone()
    }

    /// Has further episodes inject only what has not happened yet, and returns the missing kinds.
    pub fn close(&self) -> Vec<NemesisKind> {
        let mut state = self.0.lock();
        state.is_closing = true;
        state.coverage.missing_faults()
    }

    /// Returns the essential kinds that have not hit a role yet, such as `kill of db`.
    pub fn missing_of_roles(&self) -> BTreeSet<String> {
        let state = self.0.lock();
        let sites = state.sites.as_ref();
        sites
            .map(|sites| state.coverage.system.missing(sites))
            .unwrap_or_default()
    }

    /// Plans the next episode. A normal run asks for it; a deterministic one has it in its path.
    pub fn next_episode(&self) -> Episode {
        let mut state = self.0.lock();
        // Only an ordinary episode has all operations, so those take turns while one is missing.
        let has_operations = state.coverage.missing_operations().is_empty();
        let is_closing = state.is_closing && (has_operations || state.episodes.is_multiple_of(2));
        let only_adds =
            is_closing || !state.is_closing && state.episodes.is_multiple_of(ADDING_INTERVAL);
        let part = state.episodes;
        let random = derive_seed(state.seed, &format!("length {part}"));
        let time = state.budget.length(part, random);
        let must_drain = only_adds && state.coverage.losses.open_kinds().is_some();
        let usual = state.budget.worth_start().filter(|_| !must_drain);
        let (is_long, time) = (time > usual, time.max(usual));
        if state.parts.len() == PARTS_MAX {
            state.parts.clear();
        }
        let (weights, earlier) = (state.costs.weights(), state.parts.clone());
        state.parts.push((weights.clone(), time));
        state.episodes += 1;
        Episode {
            hunt_seed: state.seed,
            part,
            time,
            is_long,
            weights,
            earlier,
            allowance: state.budget.allowance().filter(|_| !state.is_closing),
            // The drain after a long episode would take too long.
            dequeues: if only_adds && time.is_none() {
                Dequeues::Final
            } else {
                Dequeues::Always
            },
            missing: is_closing.then(|| state.missing()),
            failovers: state.failovers,
            patience: PATIENCE
                .get(state.suspicions)
                .copied()
                .filter(|_| !is_closing),
            first_leaders: state.first_leaders.clone(),
            points: state.coverage.points.clone(),
        }
    }

    /// Returns the plan for the run with this directory.
    pub(crate) fn episode_for(&self, run: &Path) -> Episode {
        let returned = self.0.lock().returned.pop();
        let episode = returned.unwrap_or_else(|| self.next_episode());
        self.0.lock().plans.insert(run.to_owned(), episode.clone());
        episode
    }

    /// Takes back the coverage of the run with this directory. The next run gets its plan.
    pub fn discard(&self, run: &Path) {
        let state = &mut *self.0.lock();
        state.returned.extend(state.plans.remove(run));
        state.counted.retain(|(directory, _)| directory != run);
        state.coverage = Coverage::default();
        for (_, coverage) in &state.counted {
            state.coverage.add(coverage);
        }
    }

    /// Notes the faults that the episodes must cover together.
    pub(crate) fn expect(&self, shape: &Shape, left_out: &[OmittedFault]) {
        let mut state = self.0.lock();
        state.coverage.expect_faults(&shape.kinds, left_out);
        state.sites = Some(shape.sites.clone());
    }

    pub(crate) fn note_suspicion(&self) {
        self.0.lock().suspicions += 1;
    }

    pub(crate) fn begins_with(&self, leader: &str) {
        *self
            .0
            .lock()
            .first_leaders
            .entry(leader.to_owned())
            .or_default() += 1;
    }

    /// Adds the coverage of an episode that was interrupted.
    pub(crate) fn add_coverage(&self, run: &Path, coverage: &Coverage) {
        let mut state = self.0.lock();
        state.coverage.add(coverage);
        state.counted.push((run.to_owned(), coverage.clone()));
    }

    /// See [`Costs::add`].
    pub(crate) fn add_costs(&self, faults: &[PlannedFault], marks: &[(usize, Duration)]) {
        let mut state = self.0.lock();
        state.costs.add(faults, marks);
        if let [(_, first), .., (_, last)] = marks
            && mvm_clock::is_simulated()
        {
            state.budget.emulated += *last - *first;
        }
    }

    /// Adds the coverage and the failover times of an episode.
    pub(crate) fn add(&self, run: &Path, coverage: &Coverage, failovers: Failovers) {
        self.add_coverage(run, coverage);
        self.0.lock().failovers.merge(failovers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Target;

    #[test]
    fn a_discarded_run_returns_its_plan_and_covers_nothing() {
        let (hunt, mut coverage) = (Hunt::new(1), Coverage::default());
        coverage.count_fault(NemesisKind::Kill, Target::All);
        let [kept, spoiled, again] = ["a", "b", "c"].map(Path::new);
        hunt.add_coverage(kept, &coverage);
        let before = (hunt.episode_for(spoiled), hunt.coverage());
        hunt.add_coverage(spoiled, &coverage);
        hunt.discard(spoiled);
        assert_eq!((hunt.episode_for(again), hunt.coverage()), before);
    }
}
