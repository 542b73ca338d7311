//! The schedules that may reproduce a failure, and the choice among them.

use std::{cmp::Reverse, fs, path::Path};

use mvm_topology::WorkloadKind;
use mvm_workload_core::{
    faults::{
        PlannedFault,
        Round::{self, Brief, Recorded},
    },
    record::Record,
    shrink::Tally,
};

use crate::directories::read_verdict;

/// A file in the result of `shrink`, with the record of its original.
pub const UNSHRUNK_FILE: &str = "unshrunk.json";

const ROUNDS: [Round; 8] = [
    Brief, Recorded, Brief, Brief, Recorded, Brief, Brief, Recorded,
];
/// A burst gets as many rounds as fit into this time.
const ROUNDS_MS: u64 = 60_000;
/// The assumed cost of a reboot.
const REBOOT_MS: u64 = 10_000;
/// The time that clients continue after the last fault.
const AFTER_FAULTS_MS: u64 = 2000;

/// Returns schedules for the failure in `folder`, the most promising first: the last bursts of
/// faults up to the likely cause, each repeated, and the whole schedule, also as it was before
/// `shrink`. `repeat` is [`mvm_workload_core::spec::Spec::repeat`].
pub fn candidates(
    record: &Record,
    folder: &Path,
    repeat: impl Fn(&[PlannedFault], &[Round]) -> Vec<PlannedFault>,
) -> Vec<Record> {
    // A checker often finds the violation only in the final reads.
    let cause_ms = read_verdict(folder)["likely_cause"]["fault"]["at_ms"].as_f64();
    let unshrunk = Record::parse(&fs::read(folder.join(UNSHRUNK_FILE)).unwrap_or_default()).ok();
    let with = |faults: Vec<PlannedFault>, leader_change, time_ms| Record {
        time_ms: faults
            .iter()
            .map(|it| it.end_ms().saturating_add(AFTER_FAULTS_MS))
            .fold(time_ms, u64::max),
        faults,
        leader_change,
        clients: unshrunk.as_ref().unwrap_or(record).clients,
        keep_going: false,
        ..reseedable(record)
    };
    let whole = |run: &Record| {
        let rounds = if run.time_ms < ROUNDS_MS / 4 { 2 } else { 1 };
        let mut faults = repeat(&run.faults, &[Recorded; 2][..rounds]);
        // The bug may need the time before the first fault.
        let start = |faults: &[PlannedFault]| faults.first().map_or(0, |it| it.at_ms);
        let lead_ms = start(&run.faults).saturating_sub(start(&faults));
        faults
            .iter_mut()
            .for_each(|it| it.at_ms = it.at_ms.saturating_add(lead_ms));
        with(
            faults,
            run.leader_change,
            run.time_ms.saturating_mul(rounds as u64),
        )
    };
    let latest = bursts(record, cause_ms.map_or(u64::MAX, |ms| ms.ceil() as u64))
        .into_iter()
        .rev()
        .take(3);
    let mut all = Vec::from_iter(latest.map(|(faults, cost_ms)| {
        let rounds = ((ROUNDS_MS / cost_ms.max(1)) as usize).clamp(2, ROUNDS.len());
        with(repeat(&faults, &ROUNDS[..rounds]), None, 0)
    }));
    all.insert(all.len().min(2), whole(record));
    all.extend(unshrunk.as_ref().map(whole));
    all.dedup();
    all
}

/// Returns a record that has the same test commands with any seed.
pub fn reseedable(record: &Record) -> Record {
    let chosen = (record.kind == WorkloadKind::Commands).then_some(record.seed);
    Record {
        turn: record.turn.or(chosen),
        ..record.clone()
    }
}

/// Returns the groups of overlapping faults that began by `until_ms` on the run's clock, each with
/// the real duration of its longest fault.
fn bursts(record: &Record, until_ms: u64) -> Vec<(Vec<PlannedFault>, u64)> {
    let mut bursts = Vec::from_iter(record.leader_fault().map(|fault| (vec![fault], 0)));
    let mut end_ms = None;
    for (place, fault) in record.faults.iter().enumerate() {
        let [from, to] = *record.spans_ms.get(place).unwrap_or(&[0, 0]);
        let reboot_ms = u64::from(fault.action.kind().reboots()) * REBOOT_MS;
        let cost_ms = to
            .saturating_sub(from)
            .max(fault.lasts_ms)
            .saturating_add(reboot_ms);
        match bursts.last_mut().filter(|_| Some(fault.at_ms) <= end_ms) {
            Some((faults, longest_ms)) => {
                faults.push(fault.clone());
                *longest_ms = cost_ms.max(*longest_ms);
            }
            None if from > until_ms => break,
            None => bursts.push((vec![fault.clone()], cost_ms)),
        }
        end_ms = end_ms.max(Some(fault.end_ms()));
    }
    bursts
}

/// The failures of each candidate. They select one, so they overestimate its rate.
pub struct Race(pub Vec<Tally>);

impl Race {
    /// Returns the candidate to run next: the first with the highest estimate.
    pub fn favourite(&self) -> usize {
        self.best(0).unwrap_or(0)
    }

    /// Returns the candidate to measure: a reliable one, or if it `is_late`, any that has failed.
    pub fn winner(&self, is_late: bool) -> Option<usize> {
        self.best(1).filter(|at| is_late || self.percent(*at) >= 80)
    }

    fn best(&self, failed_min: u32) -> Option<usize> {
        let places = (0..self.0.len()).filter(|at| self.0[*at].failed >= failed_min);
        places.min_by_key(|at| Reverse(self.percent(*at)))
    }

    /// Laplace's estimate, which is 50 for a candidate without runs, and 80 after three failures.
    fn percent(&self, at: usize) -> u32 {
        100 * (self.0[at].failed + 1) / (self.0[at].runs + 2)
    }
}
