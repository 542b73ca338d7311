//! The coverage of a run or a hunt: faults by kind and target, operations by kind and outcome, and
//! the kinds that never happened.

mod losses;
mod mutexes;
mod points;
mod shared_data;
mod system;

use std::{collections::BTreeMap, fmt};

use mvm_check_core::operations::{Function, Kind};
use mvm_lab_core::fault::{FaultChoice, NemesisKind};
use mvm_text::listed;
use mvm_verdict::{Code, Evidence};
use serde::{Deserialize, Serialize};

pub(crate) use self::points::PointTable;
use self::{
    losses::LossCoverage,
    mutexes::MutexCoverage,
    shared_data::{StorageHit, tests_storage},
    system::{SystemCoverage, add_counts},
};
use crate::faults::{Activity, FaultLayer, PlannedFault, Sites, Target};

pub(crate) const NO_THREAD_PAUSED: &str = "no thread was paused, which needs instrumented code";

/// Counts of faults and operations. It displays as a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// Each kind that was requested.
    faults: Vec<FaultCount>,
    /// The faults that deposed the first leader. They came before the load, so they cover no kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    opening_faults: BTreeMap<NemesisKind, u64>,
    operations: Vec<OperationCount>,
    pub(crate) left_out: Vec<OmittedFault>,
    #[serde(flatten)]
    pub(crate) system: SystemCoverage,
    #[serde(default, skip_serializing_if = "LossCoverage::is_empty")]
    pub(crate) losses: LossCoverage,
    #[serde(default, skip_serializing_if = "MutexCoverage::is_empty")]
    pub(crate) mutexes: MutexCoverage,
    #[serde(default, skip_serializing_if = "PointTable::is_empty")]
    pub(crate) points: PointTable,
    #[serde(skip)]
    storage_hits: Vec<StorageHit>,
    /// The reason why a required kind tested nothing, although it happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) untested: Option<String>,
    /// Whether the run may pass without a paused thread, if it has other kinds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) thread_pause_is_optional: bool,
    /// The last reason why a fault of each kind failed or was skipped.
    #[serde(skip)]
    pub(crate) fault_errors: BTreeMap<NemesisKind, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FaultCount {
    kind: NemesisKind,
    targets: BTreeMap<Target, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OperationCount {
    f: String,
    ok: u64,
    fail: u64,
    info: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unsupported: bool,
}

/// A fault kind that cannot happen in this test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedFault {
    /// The fault kind.
    pub kind: NemesisKind,
    /// The cause, as a clause for messages.
    pub reason: String,
}

impl OmittedFault {
    /// Removes from a choice the kinds that can hit no site, and returns them. It is an error if
    /// the choice names one.
    pub(crate) fn remove_from(
        choice: &mut FaultChoice,
        sites: &Sites,
    ) -> Result<Vec<OmittedFault>, OmittedFault> {
        let omitted = |&kind| {
            sites
                .why_not(kind)
                .map(|reason| OmittedFault { kind, reason })
        };
        let left_out = Vec::from_iter(choice.kinds.iter().filter_map(omitted));
        if let Some(named) = left_out.iter().find(|one| choice.named.contains(&one.kind)) {
            return Err(named.clone());
        }
        choice
            .kinds
            .retain(|kind| left_out.iter().all(|one| one.kind != *kind));
        Ok(left_out)
    }
}

impl Coverage {
    /// Adds fault kinds that the run is expected to inject.
    pub(crate) fn expect_faults(&mut self, kinds: &[NemesisKind], left_out: &[OmittedFault]) {
        for kind in kinds {
            self.targets(*kind);
        }
        for one in left_out {
            if !self.left_out.contains(one) {
                self.left_out.push(one.clone());
            }
        }
    }

    pub(crate) fn expect_operations(&mut self, names: impl IntoIterator<Item = &'static str>) {
        for name in names {
            self.operation(name);
        }
    }

    /// Stops expecting a kind that has not happened.
    pub(crate) fn leave_out(&mut self, omitted: OmittedFault) {
        self.faults.retain(|count| count.kind != omitted.kind);
        self.left_out.push(omitted);
    }

    /// Stops expecting all kinds that have not happened.
    pub(crate) fn forget_missing_faults(&mut self) {
        self.faults.retain(|count| !count.targets.is_empty());
    }

    /// Takes all faults back, so that a hunt must repeat them.
    pub(crate) fn discount_faults(&mut self) {
        self.faults.iter_mut().for_each(|it| it.targets.clear());
        self.system.discount_all();
    }

    pub(crate) fn count_hit(&mut self, fault: &PlannedFault, sites: &Sites) {
        let kind = fault.action.kind();
        self.count_fault(kind, fault.target);
        if tests_storage(kind) {
            self.storage_hits.push(StorageHit {
                kind,
                target: fault.target,
                machines: fault.machines.clone(),
            });
        }
        let on_machines = sites
            .0
            .iter()
            .filter(|site| fault.machines.contains(&site.machine));
        let (hit, bystanders): (Vec<_>, Vec<_>) =
            on_machines.partition(|site| site.is_hit_by(fault));
        self.system.count(kind, &hit);
        if !matches!(kind, NemesisKind::Kill | NemesisKind::Stop) {
            for site in bystanders {
                self.system.count_bystander(site);
            }
        }
    }

    pub(crate) fn count_fault(&mut self, kind: NemesisKind, target: Target) {
        self.losses.count(kind);
        if FaultLayer::of(kind) != FaultLayer::Degradation {
            self.mutexes.count(kind, target);
        }
        *self.targets(kind).entry(target).or_default() += 1;
    }

    pub(crate) fn count_opening_fault(&mut self, kind: NemesisKind) {
        *self.opening_faults.entry(kind).or_default() += 1;
    }

    pub(crate) fn count_operation(&mut self, name: &str, outcome: Kind, is_unsupported: bool) {
        let count = self.operation(name);
        count.ok += u64::from(outcome == Kind::Ok);
        count.fail += u64::from(outcome == Kind::Fail);
        count.info += u64::from(outcome == Kind::Info);
        count.unsupported |= is_unsupported;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Coverage) {
        self.expect_faults(&[], &other.left_out);
        self.system.add(other.system.clone());
        self.losses.add(&other.losses);
        self.mutexes.add(&other.mutexes);
        self.points.add(&other.points);
        self.thread_pause_is_optional |= other.thread_pause_is_optional;
        add_counts(&mut self.opening_faults, other.opening_faults.clone());
        self.untested = self.untested.take().or(other.untested.clone());
        for FaultCount { kind, targets } in &other.faults {
            add_counts(self.targets(*kind), targets.clone());
        }
        for count in &other.operations {
            let sum = self.operation(&count.f);
            (sum.ok, sum.fail, sum.info) = (
                sum.ok.saturating_add(count.ok),
                sum.fail.saturating_add(count.fail),
                sum.info.saturating_add(count.info),
            );
            sum.unsupported |= count.unsupported;
        }
    }

    /// Returns all that a run, or the sum of a hunt's episodes, has left untested.
    pub fn gaps(&self) -> Vec<Evidence> {
        let mut gaps = self.fault_gaps();
        gaps.extend(self.operation_gaps(&BTreeMap::new()));
        gaps.extend(self.system.gaps());
        if self.system.lacks_failover() {
            gaps.push(
                Evidence::new(Code::PartialCoverage, "no failover was seen").about("failover"),
            );
        }
        gaps
    }

    /// Returns a remark about what the aimed faults have left out.
    pub fn aiming_remark(&self) -> Option<Evidence> {
        let operations = self.faults.iter().filter_map(|count| match count.kind {
            NemesisKind::Operation(name) => Some(Activity::Operation(name)),
            _ => None,
        });
        self.points
            .remark([Activity::Work].into_iter().chain(operations))
    }

    pub(crate) fn fault_gaps(&self) -> Vec<Evidence> {
        let missing = self.missing_faults().into_iter().map(|kind| {
            let error = last_error(self.fault_errors.get(&kind));
            let why = format!("these faults never happened: {kind}{error}");
            Evidence::new(Code::MissingFault, why).about(kind.name())
        });
        let untested = self
            .untested
            .iter()
            .map(|why| Evidence::new(Code::MissingFault, why));
        let excused = self.faults.iter().filter(|count| self.is_excused(count));
        let excused = excused.map(|count| {
            Evidence::new(Code::PartialCoverage, NO_THREAD_PAUSED).about(count.kind.name())
        });
        missing.chain(untested).chain(excused).collect()
    }

    fn is_excused(&self, count: &FaultCount) -> bool {
        let is_optional = self.thread_pause_is_optional && self.faults.len() > 1;
        is_optional && count.kind == NemesisKind::ThreadPause && count.targets.is_empty()
    }

    /// Returns the operations that never succeeded, each with its last of `errors`, and the losses
    /// of elements and mutexes that may be hidden.
    pub(crate) fn operation_gaps(&self, errors: &BTreeMap<String, String>) -> Vec<Evidence> {
        let missing = self.missing_operations().into_iter().map(|name| {
            let why = format!(
                "no {name} succeeded{}; a client that does not support it must fail with the error \
                 \"unsupported\"",
                last_error(errors.get(name))
            );
            Evidence::new(Code::MissingOperation, why).about(name)
        });
        let hidden = self.losses.gap().into_iter().chain(self.mutexes.gap());
        missing.chain(hidden).collect()
    }

    /// Notes the elements that unknown outcomes excuse after the drain, and whether the queue
    /// `has_kept` all that it got while clients only enqueued.
    pub(crate) fn count_missing_elements(&mut self, excused: usize, has_kept: bool) {
        self.losses
            .conclude(self.happened().collect(), excused as u64, has_kept);
    }

    /// Returns the kinds that a run still needs: the missing ones, those whose losses its
    /// dequeues may hide, and those that no mutex outlasted.
    pub(crate) fn faults_to_inject(&self) -> Vec<NemesisKind> {
        let mut kinds = self.missing_faults();
        kinds.extend(
            self.happened()
                .filter(|kind| self.losses.must_repeat(*kind)),
        );
        kinds.extend(self.mutexes.kinds_to_repeat());
        kinds
    }

    fn happened(&self) -> impl Iterator<Item = NemesisKind> {
        let counts = self.faults.iter().filter(|count| !count.targets.is_empty());
        counts.map(|count| count.kind)
    }

    pub(crate) fn succeeded(&self) -> u64 {
        self.operations.iter().map(|count| count.ok).sum()
    }

    /// Returns the kinds that were requested and never happened.
    pub fn missing_faults(&self) -> Vec<NemesisKind> {
        let missing = self.faults.iter().filter(|count| count.targets.is_empty());
        missing
            .filter(|count| !self.is_excused(count))
            .map(|count| count.kind)
            .filter(|kind| !self.system.has_discounted(*kind))
            .collect()
    }

    /// Returns the operations that the client supports and that never succeeded.
    pub(crate) fn missing_operations(&self) -> Vec<&str> {
        let missing = self
            .operations
            .iter()
            .filter(|count| count.ok == 0 && !count.unsupported)
            .filter(|count| {
                !(self.losses.never_dequeues() && count.f == Function::Dequeue.as_str())
            });
        missing.map(|count| count.f.as_str()).collect()
    }

    fn targets(&mut self, kind: NemesisKind) -> &mut BTreeMap<Target, u64> {
        let place = self
            .faults
            .binary_search_by_key(&kind, |count| count.kind)
            .unwrap_or_else(|place| {
                let targets = BTreeMap::new();
                self.faults.insert(place, FaultCount { kind, targets });
                place
            });
        &mut self.faults[place].targets
    }

    fn operation(&mut self, name: &str) -> &mut OperationCount {
        let place = self
            .operations
            .iter()
            .position(|count| count.f == name)
            .unwrap_or_else(|| {
                let f = name.to_owned();
                self.operations.push(OperationCount {
                    f,
                    ..OperationCount::default()
                });
                self.operations.len() - 1
            });
        &mut self.operations[place]
    }

    fn write_faults(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let happened = Vec::from_iter(self.faults.iter().filter(|count| !count.targets.is_empty()));
        let is_hit = |target: &Target| {
            happened
                .iter()
                .any(|count| count.targets.contains_key(target))
        };
        let targets = Vec::from_iter(Target::ALL.into_iter().filter(is_hit));
        if !happened.is_empty() {
            row(out, "fault", targets.iter().map(|target| target.name()))?;
        }
        for count in happened {
            let cell = |target| {
                count
                    .targets
                    .get(target)
                    .map_or("-".to_owned(), u64::to_string)
            };
            row(out, count.kind.name(), targets.iter().map(cell))?;
        }
        Ok(())
    }
}

fn last_error(error: Option<&String>) -> String {
    error.map_or(String::new(), |error| format!(" (last error: {error})"))
}

fn row(
    out: &mut fmt::Formatter<'_>,
    name: &str,
    cells: impl IntoIterator<Item = impl fmt::Display>,
) -> fmt::Result {
    write!(out, "{name}")?;
    // A long name takes room from the first column.
    let mut width = 21_usize.saturating_sub(name.len());
    for cell in cells {
        write!(out, " {cell:>width$}")?;
        width = 9;
    }
    writeln!(out)
}

impl fmt::Display for Coverage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_faults(out)?;
        self.points.fmt(out)?;
        for (kind, count) in &self.opening_faults {
            writeln!(out, "faults to change the first leader: {kind} ({count})")?;
        }
        let (unsupported, supported): (Vec<_>, Vec<_>) = self
            .operations
            .iter()
            .partition(|count| count.unsupported && count.ok == 0);
        if !supported.is_empty() {
            row(out, "operation", ["ok", "fail", "info"])?;
        }
        for count in supported {
            row(out, &count.f, [count.ok, count.fail, count.info])?;
        }
        let mut line = |heading: &str, names: Vec<&str>| {
            if names.is_empty() {
                Ok(())
            } else {
                writeln!(out, "{heading}: {}", listed(names))
            }
        };
        line(
            "never happened",
            self.missing_faults()
                .into_iter()
                .map(NemesisKind::name)
                .collect(),
        )?;
        line("never succeeded", self.missing_operations())?;
        line(
            "not supported by the client",
            unsupported.iter().map(|count| count.f.as_str()).collect(),
        )?;
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for OmittedFault { kind, reason } in &self.left_out {
            by_reason.entry(reason).or_default().push(kind.name());
        }
        by_reason.into_iter().try_for_each(|(reason, kinds)| {
            writeln!(out, "left out: {}, because {reason}", listed(kinds))
        })?;
        self.system.fmt(out)
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_change_of_the_leader_is_counted_but_covers_no_kind() {
        let (mut episode, mut hunt) = (Coverage::default(), Coverage::default());
        episode.expect_faults(&[NemesisKind::Partition], &[]);
        episode.count_opening_fault(NemesisKind::Partition);
        hunt.add(&serde_json::from_str(&serde_json::to_string(&episode).unwrap()).unwrap());
        assert!(hunt.to_string().contains("first leader: partition (1)"));
        assert_eq!(hunt.missing_faults(), [NemesisKind::Partition]);
    }

    #[test]
    fn another_episode_does_not_cover_discounted_faults() {
        let [mut hung, mut hunt] = [NemesisKind::Partition, NemesisKind::Cpu].map(|kind| {
            let mut episode = Coverage::default();
            episode.count_fault(kind, Target::One);
            episode
        });
        hung.discount_faults();
        hunt.add(&hung);
        assert_eq!(hunt.missing_faults(), [NemesisKind::Partition]);
    }

    #[test]
    fn a_run_without_a_paused_thread_passes_only_with_other_kinds_and_unless_named() {
        use NemesisKind::{Cpu, ThreadPause};
        for (is_optional, has_other, code) in [
            (true, true, Code::PartialCoverage),
            (true, false, Code::MissingFault),
            (false, true, Code::MissingFault),
        ] {
            let (mut episode, mut hunt) = (Coverage::default(), Coverage::default());
            episode.expect_faults(&[ThreadPause], &[]);
            episode.thread_pause_is_optional = is_optional;
            if has_other {
                episode.count_fault(Cpu, Target::One);
            }
            hunt.add(&episode);
            let gaps = hunt.fault_gaps();
            assert_eq!(Vec::from_iter(gaps.iter().map(|gap| gap.code)), [code]);
        }
    }

    #[test]
    fn the_table_has_what_happened_and_what_did_not() {
        let mut first = Coverage::default();
        let reason = "the topology has fewer than 3 machines".to_owned();
        first.expect_faults(
            &[NemesisKind::Crash, NemesisKind::Partition],
            &[OmittedFault {
                kind: NemesisKind::Ring,
                reason,
            }],
        );
        first.expect_operations(["read", "write", "cas"]);
        first.count_fault(NemesisKind::Partition, Target::Leader);
        first.count_operation("read", Kind::Ok, false);
        first.count_operation("write", Kind::Info, false);
        first.count_operation("cas", Kind::Fail, true);
        let mut both = first.clone();
        both.count_fault(NemesisKind::Hang, Target::All);
        both.add(&first);
        expect![[r#"
            fault           leader       all
            partition            2         -
            hang                 -         1
            operation           ok      fail      info
            read                 2         0         0
            write                0         0         2
            never happened: crash
            never succeeded: write
            not supported by the client: cas
            left out: ring, because the topology has fewer than 3 machines
        "#]]
        .assert_eq(&both.to_string());
    }
}
