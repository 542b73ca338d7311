//! Draws faults for the middle of a run, within the rules that a whole schedule keeps.

use std::time::Duration;

use mvm_lab_core::fault::NemesisKind::{Cpu, SlowDisk};

use super::{FaultLayer, PlannedFault, Planner};

impl Planner {
    /// Draws bursts that fill `time`, for a run that has begun the `past` faults and whose schedule
    /// is at `now_ms`. Their times count from now.
    pub(crate) fn continue_after(
        mut self,
        past: &[PlannedFault],
        now_ms: u64,
        time: Duration,
    ) -> Vec<PlannedFault> {
        if time.is_zero() {
            return Vec::new();
        }
        if let Some(damage) = past.iter().find(|fault| fault.action.damages()) {
            self.reshape(damage.machines[0].clone(), self.shape.kinds.clone());
        }
        let mut schedule = self.fill(time);
        let mut delay_ms = 0;
        for old in past {
            for new in schedule.iter().filter(|new| self.keeps_apart(old, new)) {
                delay_ms = old
                    .end_ms()
                    .saturating_sub(now_ms + new.at_ms)
                    .max(delay_ms);
            }
        }
        for fault in &mut schedule {
            fault.at_ms += delay_ms;
        }
        schedule
    }

    /// No burst doubles a degradation, or slows down a restart that is slow already.
    fn keeps_apart(&self, old: &PlannedFault, new: &PlannedFault) -> bool {
        let kinds = [old.action.kind(), new.action.kind()];
        let is_doubled = kinds[0] == kinds[1] && old.action.layer() == FaultLayer::Degradation;
        let slows = kinds.iter().any(|kind| matches!(kind, Cpu | SlowDisk));
        is_doubled || slows && kinds.iter().any(|kind| self.shape.weights.is_slow(*kind))
    }
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::fault::NemesisKind::{self, Corrupt, Partition};

    use super::*;
    use crate::faults::Shape;

    /// Returns a fault that has just begun and lasts for a minute, and the faults that follow it.
    fn continued(kind: NemesisKind, seed: u64) -> (PlannedFault, Vec<PlannedFault>) {
        let time = Duration::from_secs(5);
        let shape = Shape::uniform(&["a", "b", "c"].map(String::from), &[kind], time);
        let mut old = Planner::new(0, shape.clone()).fill(time).remove(0);
        old.lasts_ms = 60_000;
        let past = std::slice::from_ref(&old);
        let new = Planner::new(seed, shape).continue_after(past, old.at_ms, time);
        (old, new)
    }

    #[test]
    fn damage_stays_on_its_machine() {
        for seed in 1..30 {
            let (old, new) = continued(Corrupt, seed);
            assert_eq!(new[0].machines, old.machines);
        }
    }

    #[test]
    fn a_degradation_is_not_doubled() {
        assert_eq!(continued(Cpu, 1).1[0].at_ms, 60_000);
        assert!(continued(Partition, 1).1[0].at_ms <= 1000);
    }
}
