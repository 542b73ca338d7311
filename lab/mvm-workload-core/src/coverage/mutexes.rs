//! Tracks the faults across which a mutex was held, and then tried by another client. Only those
//! can show that a system forgets its mutexes.

use std::collections::BTreeSet;

use mvm_lab_core::fault::NemesisKind;
use mvm_text::listed;
use mvm_verdict::{Code, Evidence};
use serde::{Deserialize, Serialize};

use crate::faults::Target;

type Hit = (NemesisKind, Target);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MutexCoverage {
    /// The cuts and outages that happened.
    happened: BTreeSet<Hit>,
    checked: BTreeSet<Hit>,
    /// Those that the waiting holders have outlasted.
    #[serde(skip)]
    pending: BTreeSet<Hit>,
    /// Whether any holder waited when the latest fault began; `None` for other workloads.
    #[serde(skip)]
    has_holders: Option<bool>,
}

impl MutexCoverage {
    /// Notes how many holders waited `before` a fault, and how many wait `now` that it begins.
    pub(crate) fn begin(&mut self, before: usize, now: usize) {
        self.pending.retain(|_| before > 0);
        self.has_holders = Some(now > 0);
    }

    /// Counts a cut or an outage.
    pub(crate) fn count(&mut self, kind: NemesisKind, target: Target) {
        if let Some(has_holders) = self.has_holders {
            self.happened.insert((kind, target));
            self.pending.extend(has_holders.then_some((kind, target)));
        }
    }

    /// Notes that another client has tried the mutex of a waiting holder.
    pub(crate) fn check(&mut self) {
        self.checked.append(&mut self.pending);
    }

    pub(super) fn add(&mut self, other: &MutexCoverage) {
        self.happened.extend(&other.happened);
        self.checked.extend(&other.checked);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.happened.is_empty()
    }

    /// Returns the kinds that must happen again, unless the waiting holders give up.
    pub(crate) fn kinds_to_repeat(&self) -> Vec<NemesisKind> {
        let open = self.uncovered(&(&self.checked | &self.pending));
        Vec::from_iter(open.into_iter().map(|(kind, _)| kind))
    }

    fn uncovered(&self, checked: &BTreeSet<Hit>) -> Vec<Hit> {
        let is_open = |hit: &Hit| !checked.iter().any(|other| covers(*other, *hit));
        self.happened.iter().copied().filter(is_open).collect()
    }

    pub(super) fn gap(&self) -> Option<Evidence> {
        let open = Some(self.uncovered(&self.checked)).filter(|open| !open.is_empty())?;
        let name = |(kind, target): Hit| format!("{kind} ({})", target.name());
        let why = format!(
            "no mutex was held across {} and then tried by another client; run for longer, with \
             at least two clients",
            listed(open.into_iter().map(name))
        );
        Some(Evidence::new(Code::NothingTested, why).about("acquire"))
    }
}

/// Each way to end servers loses other state, and replicas may forget only together. So each such
/// fault needs its own check or a wider one, if it can be repeated. The others need any check.
fn covers(checked: Hit, (kind, target): Hit) -> bool {
    use NemesisKind::{Crash, Kill, Operation, Power};
    let is_as_wide = checked.1 == target || checked.1 == Target::All || target == Target::One;
    !matches!(kind, Kill | Crash | Power | Operation(_)) || checked.0 == kind && is_as_wide
}

#[cfg(test)]
mod tests {
    use NemesisKind::{Delay, Kill, Partition, Pause, Power};

    use super::*;
    use crate::coverage::Coverage;

    /// Returns the stored coverage of faults, each with its number of holders.
    fn episode(faults: &[(NemesisKind, usize)]) -> Coverage {
        let mut coverage = Coverage::default();
        for (kind, holders) in faults {
            coverage.mutexes.begin(0, *holders);
            coverage.count_fault(*kind, Target::One);
            coverage.mutexes.check();
        }
        serde_json::from_str(&serde_json::to_string(&coverage).unwrap()).unwrap()
    }

    #[test]
    fn each_kind_of_restart_needs_a_holder_and_the_other_faults_need_any() {
        for (faults, open) in [
            (&[(Partition, 1), (Kill, 0)][..], &[Kill][..]),
            (&[(Kill, 1), (Power, 0), (Pause, 0)], &[Power]),
            (&[(Kill, 0), (Kill, 1)], &[]),
            (&[(Delay, 0)], &[]),
            (&[(Delay, 1), (Pause, 0)], &[Pause]),
        ] {
            let coverage = episode(faults);
            assert_eq!(coverage.faults_to_inject(), open, "{faults:?}");
            assert_eq!(coverage.gaps().is_empty(), open.is_empty(), "{faults:?}");
        }
    }

    #[test]
    fn a_check_covers_no_wider_restart() {
        use Target::{All, Leader, Majority, One};
        for (checked, other, is_covered) in [
            (One, All, false),
            (Leader, Majority, false),
            (All, Leader, true),
            (Leader, One, true),
        ] {
            let mut mutexes = MutexCoverage::default();
            for (target, holders) in [(checked, 1), (other, 0)] {
                mutexes.begin(0, holders);
                mutexes.count(Kill, target);
                mutexes.check();
            }
            assert_eq!(mutexes.gap().is_none(), is_covered, "{checked:?} {other:?}");
        }
    }

    #[test]
    fn a_later_episode_closes_the_gap() {
        let mut hunt = Coverage::default();
        hunt.add(&episode(&[(Kill, 0)]));
        assert_eq!(hunt.gaps()[0].code, Code::NothingTested);
        hunt.add(&episode(&[(Kill, 1)]));
        assert_eq!(hunt.gaps(), []);
    }

    #[test]
    fn a_holder_that_gave_up_covers_nothing() {
        let mut mutexes = MutexCoverage::default();
        mutexes.begin(0, 1);
        mutexes.count(Kill, Target::One);
        assert!(mutexes.kinds_to_repeat().is_empty() && mutexes.gap().is_some());
        mutexes.begin(0, 1);
        mutexes.count(Pause, Target::One);
        mutexes.check();
        assert_eq!(mutexes.kinds_to_repeat(), [Kill]);
    }
}
