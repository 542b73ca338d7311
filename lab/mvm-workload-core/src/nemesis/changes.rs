//! Replaces the rest of a schedule when the path of a deterministic run says so.

use std::time::Duration;

use mvm_lab_core::{
    fault::NemesisKind,
    scenario::{Failure, Outcome},
};
use mvm_text::counted;
use mvm_verdict::{Code, Scope};

use super::Nemesis;
use crate::{
    branch::FaultChange,
    faults::{AimPlanner, Casting, PlannedFault, Planner, Shape, millis},
};

/// The origin of a run's faults, which decides how much coverage it needs to pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A single run, which needs each kind.
    Seed,
    /// An episode, which needs the kinds of its own schedule.
    Episode,
    /// A saved schedule, some of whose faults may have no effect this time.
    Replay,
    /// A change has replaced the schedule. No faults follow those of the change.
    Change,
}

impl Nemesis<'_> {
    /// Applies the changes that are due.
    pub(super) fn apply_changes(&mut self) -> Outcome {
        while let Some(change) = self.changes.take()? {
            let (schedule, time_ms, expected) = match change {
                FaultChange::Episode(_) => continue,
                FaultChange::Redraw { seed, time } => {
                    if let Some(aiming) = &mut self.aiming {
                        aiming.planner = AimPlanner::new(seed);
                    }
                    let left_ms = self.end_ms() - self.now_ms + self.later_ms;
                    let time = time.unwrap_or(Duration::from_millis(left_ms));
                    let planner = Planner::new(seed, self.remaining_shape());
                    let drawn = planner.continue_after(&self.record.faults, self.now_ms, time);
                    (drawn, self.now_ms.saturating_add(millis(time)), Vec::new())
                }
                FaultChange::Replace {
                    mut faults,
                    time_ms,
                } => {
                    self.check_replacement(&faults)?;
                    self.aiming = None;
                    for fault in &mut faults {
                        fault.at_ms = fault.at_ms.saturating_sub(self.now_ms);
                    }
                    let kinds = Vec::from_iter(faults.iter().map(|fault| fault.action.kind()));
                    (faults, time_ms, kinds)
                }
            };
            self.machines.run.set_scope(Scope::Part);
            self.traffic.coverage().forget_missing_faults();
            self.traffic.coverage().expect_faults(&expected, &[]);
            let count = counted(schedule.len(), "fault", "faults");
            self.machines
                .run
                .note(format!("the schedule changes, and continues with {count}"));
            // Recorded faults name the machines of this run, and not those of its first schedule.
            self.casting = Casting::new(&self.machines.sites);
            (self.origin, self.later_ms, self.record.time_ms) = (Origin::Change, 0, time_ms);
            self.set_schedule(schedule, Duration::from_millis(time_ms));
        }
        Ok(())
    }

    /// Returns the shape without the part of a rolling upgrade that has happened.
    fn remaining_shape(&self) -> Shape {
        let mut shape = self.shape.clone();
        for site in &mut shape.sites.0 {
            let version = self.machines.run.machine(&site.machine).version();
            site.upgrades = site.upgrades.saturating_sub(version);
            // The planner can place a rollback only in a whole rollout.
            if version > 0 {
                shape.kinds.retain(|kind| *kind != NemesisKind::Downgrade);
            }
        }
        shape
    }

    fn check_replacement(&self, faults: &[PlannedFault]) -> Outcome {
        let mut all = self.record.faults.iter().chain(faults);
        let damaged = all
            .find(|fault| fault.action.damages())
            .map(|fault| &fault.machines);
        for fault in faults {
            let (kind, mut names) = (
                fault.action.kind(),
                fault.machines.iter().chain(&fault.from),
            );
            let why = if fault.machines.is_empty()
                || names.any(|name| self.shape.sites.machine(name).is_none())
            {
                "the topology has no such machine"
            } else if kind.is_operator_fault() && !self.shape.kinds.contains(&kind) {
                "the test does not have this kind"
            } else if fault.action.damages() && damaged != Some(&fault.machines) {
                "a run may damage the data of only one machine"
            } else {
                continue;
            };
            return Err(Failure::new(
                Code::TestError,
                format!("could not continue with {fault}: {why}"),
            ));
        }
        Ok(())
    }
}
