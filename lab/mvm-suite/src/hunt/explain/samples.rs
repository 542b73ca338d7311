//! The outcomes of branches by their starting time, and the choice of the next times.
//!
//! It runs nothing. [`super::findings`] draws the conclusions.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::failure::Recurrence;

/// The number of branches that must all fail before a failure is called certain.
pub(super) const CERTAIN_BRANCHES: u32 = 12;
/// The first times, in eighths of the run. Late branches are the cheapest.
const GRID: [u64; 5] = [7, 6, 4, 2, 0];
/// Each pass refines the one before, so a search that ends early still covers the whole run.
const PASSES: [Pass; 3] = [
    Pass {
        on_grid: 2,
        at_rise: 2,
        parts: 16,
    },
    Pass {
        on_grid: 2,
        at_rise: 4,
        parts: 64,
    },
    Pass {
        on_grid: 6,
        at_rise: CERTAIN_BRANCHES,
        parts: 64,
    },
];

struct Pass {
    /// The number of branches from each of the first times.
    on_grid: u32,
    /// The number of branches on either side of a rise.
    at_rise: u32,
    /// A rise is narrowed to one of this many parts of the run.
    parts: u64,
}

/// The outcomes of the branches from one time.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Sample {
    pub(super) at_ms: u64,
    pub(super) same: u32,
    pub(super) other: u32,
    pub(super) passed: u32,
    pub(super) unknown: u32,
}

impl Sample {
    /// Returns the number of branches with a verdict.
    pub(super) const fn decided(self) -> u32 {
        self.same + self.other + self.passed
    }

    pub(super) const fn branches(self) -> u32 {
        self.decided() + self.unknown
    }

    /// Returns the share of [`Sample::decided`] that failed in the same way.
    pub(super) fn share(self) -> f64 {
        f64::from(self.same) / f64::from(self.decided().max(1))
    }
}

/// All samples of a run.
pub struct Samples {
    pub(super) end_ms: u64,
    by_time: BTreeMap<u64, Sample>,
}

impl Samples {
    /// Begins the search in a run of this length.
    pub const fn new(end_ms: u64) -> Samples {
        Samples {
            end_ms,
            by_time: BTreeMap::new(),
        }
    }

    /// Counts a branch.
    pub fn add(&mut self, at_ms: u64, outcome: Recurrence) {
        let sample = self.by_time.entry(at_ms).or_default();
        sample.at_ms = at_ms;
        match outcome {
            Recurrence::Same => sample.same += 1,
            Recurrence::Other => sample.other += 1,
            Recurrence::Passed => sample.passed += 1,
            Recurrence::Unknown => sample.unknown += 1,
        }
    }

    /// Returns the samples, the earliest first.
    pub fn all(&self) -> Vec<Sample> {
        self.by_time.values().copied().collect()
    }

    /// Returns the time and the number of each branch to run next; none when the search is over.
    pub fn next_round(&self) -> Vec<(u64, u32)> {
        let rises = self.rises();
        for pass in &PASSES {
            let grid = GRID.map(|eighths| self.end_ms * eighths / 8);
            let width_ms = self.end_ms.div_ceil(pass.parts);
            let wide = rises.iter().filter(|[from, to]| to - from > width_ms);
            let middles = wide.map(|[from, to]| from.midpoint(*to)).collect();
            let rounds = [
                self.missing(middles, 2),
                self.missing(rises.concat(), pass.at_rise),
                self.missing(grid.to_vec(), pass.on_grid),
            ];
            if let Some(round) = rounds.into_iter().find(|round| !round.is_empty()) {
                return round;
            }
        }
        Vec::new()
    }

    /// Returns the interval after the last branch that avoided the failure, and the one in which
    /// the share passes a half, unless that rise is small enough to be noise.
    fn rises(&self) -> Vec<[u64; 2]> {
        let mut samples = self.all();
        samples.retain(|sample| sample.decided() > 0);
        // At its end, the run has failed.
        samples.push(Sample {
            at_ms: self.end_ms,
            same: 1,
            ..Sample::default()
        });
        let last_below = |share: f64| samples.windows(2).rfind(|pair| pair[0].share() < share);
        let half = last_below(0.5).filter(|pair| pair[1].share() - pair[0].share() >= 0.5);
        let pairs = last_below(1.0).into_iter().chain(half);
        let mut rises = Vec::from_iter(pairs.map(|pair| [pair[0].at_ms, pair[1].at_ms]));
        if rises.is_empty() && samples.len() > 1 {
            rises.push([0, 0]);
        }
        rises
    }

    /// Returns the branches that these times lack to have `count` each, the latest first.
    fn missing(&self, mut times: Vec<u64>, count: u32) -> Vec<(u64, u32)> {
        times.retain(|at_ms| *at_ms == 0 || *at_ms < self.end_ms);
        times.sort_unstable();
        times.dedup();
        let branches = times.into_iter().rev().flat_map(|at_ms| {
            let done = self.by_time.get(&at_ms).map_or(0, |one| one.branches());
            (done..count).map(move |number| (at_ms, number))
        });
        branches.collect()
    }
}
