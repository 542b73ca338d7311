//! Tracks the faults across which a mutex was held, and then tried by another client. Only those
//! can show that a system forgets its mutexes.

use std::collections::BTreeSet;

use mvm_lab_core::fault::NemesisKind;
use mvm_text::listed;
use mvm_verdict::{Code, Evidence};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MutexCoverage {
    /// The kinds of the cuts and outages that happened.
    happened: BTreeSet<NemesisKind>,
    checked: BTreeSet<NemesisKind>,
    /// The kinds that the waiting holders have outlasted.
    #[serde(skip)]
    pending: BTreeSet<NemesisKind>,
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
    pub(crate) fn count(&mut self, kind: NemesisKind) {
        if let Some(has_holders) = self.has_holders {
            self.happened.insert(kind);
            self.pending.extend(has_holders.then_some(kind));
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
        self.open_kinds(&(&self.checked | &self.pending))
    }

    /// Each way to end a server loses other state, so each needs a check, if it can be repeated.
    /// The other kinds need any one.
    fn open_kinds(&self, checked: &BTreeSet<NemesisKind>) -> Vec<NemesisKind> {
        use NemesisKind::{Crash, Kill, Operation, Power};
        let ends_server = |kind: NemesisKind| matches!(kind, Kill | Crash | Power | Operation(_));
        let open = self.happened.difference(checked).copied();
        Vec::from_iter(open.filter(|kind| checked.is_empty() || ends_server(*kind)))
    }

    pub(super) fn gap(&self) -> Option<Evidence> {
        let kinds = Some(self.open_kinds(&self.checked)).filter(|kinds| !kinds.is_empty())?;
        let why = format!(
            "no mutex was held across {} and then tried by another client; run for longer, with \
             at least two clients",
            listed(kinds)
        );
        Some(Evidence::new(Code::NothingTested, why).about("acquire"))
    }
}

#[cfg(test)]
mod tests {
    use NemesisKind::{Kill, Partition, Pause, Power, RemoveMember};

    use super::*;
    use crate::{coverage::Coverage, faults::Target};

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
            (&[(RemoveMember, 0)], &[]),
            (&[(RemoveMember, 1), (Pause, 0)], &[Pause]),
        ] {
            let coverage = episode(faults);
            assert_eq!(coverage.faults_to_inject(), open, "{faults:?}");
            assert_eq!(coverage.gaps().is_empty(), open.is_empty(), "{faults:?}");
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
        mutexes.count(Kill);
        assert!(mutexes.kinds_to_repeat().is_empty() && mutexes.gap().is_some());
        mutexes.begin(0, 1);
        mutexes.count(Pause);
        mutexes.check();
        assert_eq!(mutexes.kinds_to_repeat(), [Kill]);
    }
}
