//! A hunt: many short runs of one workload, the episodes, that share a planner and add up their
//! coverage.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_lab_core::fault::NemesisKind;
use mvm_topology::FaultSection;
use parking_lot::Mutex;

use crate::{
    coverage::{Coverage, OmittedFault},
    faults::{Failovers, PlannedFault, Planner, SearchRound},
};

/// The default duration of an episode's faults: about one stretch of the planner.
pub const EPISODE: Duration = Duration::from_secs(30);
/// The name of the step in which a run injects its faults.
pub const FAULT_STEP: &str = "inject faults";

/// The state that the episodes of a hunt share.
#[derive(Debug)]
pub struct Hunt(Mutex<HuntState>);

#[derive(Debug, Default)]
struct HuntState {
    seed: u64,
    /// Only the first episode knows the machines' servers, and what its script asks for.
    planner: Option<Planner>,
    is_closing: bool,
    /// The time of the faults of all episodes that have begun.
    planned: Duration,
    rounds_taken: usize,
    coverage: Coverage,
    first_leaders: BTreeMap<String, u32>,
    failovers: Failovers,
}

impl Hunt {
    /// `seed` decides the faults of all episodes.
    pub fn new(seed: u64) -> Hunt {
        Hunt(Mutex::new(HuntState {
            seed,
            ..HuntState::default()
        }))
    }

    /// Returns the coverage of all episodes that have ended.
    pub fn coverage(&self) -> Coverage {
        self.0.lock().coverage.clone()
    }

    /// Returns clauses for the verdict line about what no episode hit or saw.
    pub fn remarks(&self) -> Vec<String> {
        let system = &self.0.lock().coverage.system;
        let mut remarks = system.remarks();
        remarks.extend(
            system
                .lacks_failover()
                .then(|| "no failover was seen".to_owned()),
        );
        remarks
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
        let sites = state.planner.as_ref().map(|planner| &planner.shape.sites);
        sites
            .map(|sites| state.coverage.system.missing(sites))
            .unwrap_or_default()
    }

    /// Draws the faults of the next episode, for the system of its `own` planner.
    pub(crate) fn episode(
        &self,
        own: &Planner,
        time: Duration,
        left_out: &[OmittedFault],
    ) -> Vec<PlannedFault> {
        let shape = &own.shape;
        let state = &mut *self.0.lock();
        state.coverage.expect_faults(&shape.kinds, left_out);
        let planner = state
            .planner
            .get_or_insert_with(|| Planner::new(state.seed, shape.clone()));
        let mut kinds = shape.kinds.clone();
        // One slow reboot may take as long as all other kinds together.
        if shape.boots_slowly && state.planned.is_zero() && !kinds.iter().all(|kind| kind.reboots())
        {
            kinds.retain(|kind| !kind.reboots());
        }
        planner.reshape(own, kinds);
        if !state.is_closing {
            let mut schedule = planner.fill(time);
            if state.planned.is_zero() {
                planner.cover_partial_cuts(&mut schedule);
            }
            state.planned += time;
            return schedule;
        }
        let mut schedule = Vec::new();
        planner.cover(&mut schedule, &state.coverage.missing_faults());
        let system = &state.coverage.system;
        planner.cover_roles(&mut schedule, |role, kind| system.has_hit(role, kind));
        schedule
    }

    /// Returns the rounds of the search for a failover that are due.
    pub(crate) fn take_rounds(&self, section: &FaultSection) -> Vec<SearchRound> {
        let mut state = self.0.lock();
        let earned = SearchRound::earned(state.planned, section).into_iter();
        let due = Vec::from_iter(earned.skip(state.rounds_taken));
        state.rounds_taken += due.len();
        due
    }

    /// Returns whether an episode should replace this leader first: all start from one checkpoint,
    /// and so with one leader.
    pub(crate) fn has_led_too_often(&self, leader: &str, machines: usize) -> bool {
        let state = self.0.lock();
        let episodes: u32 = state.first_leaders.values().sum();
        let led = state.first_leaders.get(leader).copied().unwrap_or(0);
        led as usize * machines > episodes as usize
    }

    pub(crate) fn begins_with(&self, leader: &str) {
        *self
            .0
            .lock()
            .first_leaders
            .entry(leader.to_owned())
            .or_default() += 1;
    }

    pub(crate) fn failovers(&self) -> Failovers {
        self.0.lock().failovers
    }

    /// Adds the coverage of an episode that was interrupted.
    pub(crate) fn add_coverage(&self, coverage: &Coverage) {
        self.0.lock().coverage.add(coverage);
    }

    /// Adds the coverage and the failover times of an episode.
    pub(crate) fn add(&self, coverage: &Coverage, failovers: Failovers) {
        let mut state = self.0.lock();
        state.coverage.add(coverage);
        state.failovers.merge(failovers);
    }
}
