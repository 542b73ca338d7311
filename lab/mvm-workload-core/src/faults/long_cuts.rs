//! Cuts that outlast a system's timeouts. Workloads of clients get them from the search for a
//! failover, and test commands at the end of a long episode.

use std::time::Duration;

use mvm_lab_core::fault::NemesisKind::Partition;

use super::{Action, PlannedFault, Planner, Target, millis};

/// Longer than the usual timeouts of a minute.
const CUT: Duration = Duration::from_secs(70);
/// Lets requests begin again before each cut.
const REST: Duration = Duration::from_secs(20);
/// Each cut needs this much of an episode.
const PRICE_MS: u64 = 150_000;
const CUTS_MAX: u64 = 8;

impl Planner {
    /// Like [`Planner::fill`], and ends with long cuts of single machines. Roles take turns.
    pub(crate) fn fill_with_long_cuts(&mut self, time: Duration) -> Vec<PlannedFault> {
        let mut sites = Vec::from_iter(self.shape.sites.machines().cloned());
        sites.retain(|it| self.shape.kinds.contains(&Partition) && it.kinds.contains(&Partition));
        self.random.shuffle(&mut sites);
        let count = CUTS_MAX.min(millis(time) / PRICE_MS) as u32 * u32::from(!sites.is_empty());
        let mut schedule = self.fill(time - (CUT + REST) * count);
        for _ in 0..count {
            let site = sites[0].clone();
            sites.sort_by_key(|it| (it.role == site.role, it.machine == site.machine));
            let mut cut = PlannedFault::new(Action::Partition, Target::One, vec![site.machine]);
            (cut.at_ms, cut.lasts_ms) = (millis(REST), millis(CUT));
            self.append(&mut schedule, vec![cut]);
        }
        schedule
    }
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::fault::NemesisKind::Kill;

    use super::{super::Shape, *};

    #[test]
    fn a_long_episode_cuts_each_role_for_over_a_minute() {
        for (kind, seconds, cuts) in [(Partition, 600, 2), (Partition, 120, 0), (Kill, 600, 0)] {
            let names = ["store", "a", "b", "c"].map(String::from);
            let mut shape = Shape::uniform(&names, &[kind], Duration::from_secs(5));
            shape.sites.0[0].role = "store".to_owned();
            let mut all = Planner::new(1, shape).fill_with_long_cuts(Duration::from_secs(seconds));
            all.retain(|it| it.lasts_ms > 60_000);
            let of_store = all.iter().filter(|it| it.machines == ["store"]).count();
            assert_eq!((of_store, all.len()), (cuts, 2 * cuts));
        }
    }
}
