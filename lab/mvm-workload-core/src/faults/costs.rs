//! Measures the cost of bursts, with their waits and restarts, and turns it into the weights by
//! which the planner rations kinds. A kind of weight 3 is a third as frequent, so it keeps its
//! share of the time.

use std::{collections::BTreeMap, time::Duration};

use mvm_clock::Instant;
use mvm_lab_core::fault::NemesisKind::{self, Crash, Kill};
use mvm_machine_core::stepping::Conductor;
use serde::{Deserialize, Serialize};

use super::{FaultLayer, PlannedFault, millis};

/// Many bugs need a restart, so no kind becomes rarer than this, whatever it costs.
const WEIGHT_MAX: u32 = 6;
/// The cost of an ordinary burst in a test that only has restarts.
const ORDINARY_MS: u64 = 5000;
/// Roughly the host's seconds for the instructions of one virtual second.
const EMULATION: u32 = 4;

/// Returns the cost of a deterministic run so far. Its waits are free, and its boots are not.
pub(crate) fn emulated() -> Option<Duration> {
    Some(Conductor::current()?.processor_time() * EMULATION)
}

/// Returns a clock that runs from now: by instructions in a deterministic run, or else by time.
pub(crate) fn cost_clock() -> impl Fn() -> Duration + Copy {
    let (began, before) = (Instant::now(), emulated().unwrap_or_default());
    move || emulated().map_or_else(|| began.elapsed(), |now| now - before)
}

/// All reboots cost about the same, and are too rare to be measured apart.
const fn class(kind: NemesisKind) -> NemesisKind {
    match kind.reboots() || kind.changes_version() {
        true => Crash,
        false => kind,
    }
}

/// The cost of each kind, in ordinary bursts. The default is 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Weights(BTreeMap<NemesisKind, u32>);

impl Weights {
    /// Returns the weights before any burst is measured.
    pub(crate) fn estimate(starts_slowly: bool) -> Weights {
        Weights(BTreeMap::from_iter(
            starts_slowly.then_some((Crash, WEIGHT_MAX)),
        ))
    }

    pub(crate) fn updated(&self, measured: &Weights) -> Weights {
        Weights(
            self.0
                .clone()
                .into_iter()
                .chain(measured.0.clone())
                .collect(),
        )
    }

    pub(super) fn of(&self, kind: NemesisKind) -> u32 {
        self.0
            .get(&class(kind))
            .map_or(1, |&it| it.clamp(1, WEIGHT_MAX))
    }

    /// Returns whether `kind` causes a restart that takes as long as several other faults.
    pub(crate) fn is_slow(&self, kind: NemesisKind) -> bool {
        matches!(class(kind), Kill | Crash) && self.of(kind) >= WEIGHT_MAX / 2
    }
}

/// The milliseconds and the number of hits of each kind.
#[derive(Debug, Default)]
pub(crate) struct Costs(BTreeMap<NemesisKind, (u64, u64)>);

impl Costs {
    /// Charges each burst to its most severe fault. `marks` has the number of recorded faults and
    /// the cost so far: before each burst, and after the last recovery.
    pub(crate) fn add(&mut self, faults: &[PlannedFault], marks: &[(usize, Duration)]) {
        for ((first, began), (next, ended)) in marks.iter().zip(marks.iter().skip(1)) {
            let severest =
                faults[*first..*next]
                    .iter()
                    .max_by_key(|PlannedFault { action, .. }| {
                        let layers =
                            [FaultLayer::Outage, FaultLayer::Cut].map(|it| it == action.layer());
                        (
                            action.reboots(),
                            action.ends_server(),
                            action.has_steps(),
                            layers,
                        )
                    });
            if let Some(fault) = severest {
                let (ms, hits) = self.0.entry(class(fault.action.kind())).or_default();
                *ms += millis(*ended - *began);
                *hits += 1 + fault.again.len() as u64;
            }
        }
    }

    pub(crate) fn weights(&self) -> Weights {
        let is_ordinary = |kind: &NemesisKind| !matches!(kind, Kill | Crash);
        let ordinary = self.0.iter().filter(|(kind, _)| is_ordinary(kind));
        let mut means = Vec::from_iter(ordinary.map(|(_, (ms, hits))| ms / hits));
        means.sort_unstable();
        let unit = means
            .get(means.len() / 2)
            .map_or(ORDINARY_MS, |&ms| ms.max(1));
        let weights = self.0.iter().map(|(kind, (ms, hits))| {
            // Assumed ordinary bursts keep one long wait for a failover from making cuts rare.
            let assumed = 8 * u64::from(is_ordinary(kind));
            let weight = (ms / unit + assumed) / (hits + assumed);
            (*kind, weight.clamp(1, WEIGHT_MAX.into()) as u32)
        });
        Weights(
            weights
                .filter(|(kind, it)| *it > 1 || *kind == Crash)
                .collect(),
        )
    }
}
