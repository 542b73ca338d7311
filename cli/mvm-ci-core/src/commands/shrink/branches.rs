//! Runs the candidates of a deterministic run as branches of the smallest run that has failed.

use std::{path::Path, time::Duration};

use mvm_lab_core::{
    runner::{Report, RunOptions},
    simulation::{Change, Moment, OriginalRun, Plan, SavedStates},
};
use mvm_workload_core::{
    branch::{FORMED, FaultChange, fault_point},
    record::Record,
};

use super::super::past_run::PastRun;
use crate::command_error::CommandResult;

/// Candidates start at branch points, where states are saved at any interval.
const SAVE_EVERY: Duration = Duration::from_secs(3600);

pub(super) struct CandidateBranches<'a> {
    past: &'a PastRun,
    states: SavedStates,
    best: OriginalRun,
    /// The workload of `best`.
    record: Record,
}

impl<'a> CandidateBranches<'a> {
    pub(super) fn new(past: &'a PastRun, best: OriginalRun, record: Record) -> Self {
        Self {
            past,
            states: SavedStates::new(),
            best,
            record,
        }
    }

    /// Makes the run in `folder` the base of later candidates, and returns its workload.
    pub(super) fn accept(&mut self, folder: &Path) -> CommandResult<&Record> {
        if let Some(run) = OriginalRun::read(folder)? {
            (self.best, self.record) = (run, Record::read(folder)?);
        }
        Ok(&self.record)
    }

    /// Returns whether the best run is itself an exact replay from the root.
    pub(super) fn is_confirmed(&self) -> bool {
        self.best.is_exact() == Some(true) && !self.best.was_resumed()
    }

    /// Replays the best run, and saves its states.
    pub(super) async fn replay(&self, options: RunOptions) -> CommandResult<Report> {
        let plan = Plan {
            original: Some(self.best.clone()),
            ..self.plan()
        };
        self.start(None, options, plan).await
    }

    /// Replays the best run from the root, without saved states. That is the result, with cores.
    pub(super) async fn confirm(&self, mut options: RunOptions) -> CommandResult<Report> {
        options.is_candidate = false;
        let plan = Plan {
            original: Some(self.best.clone()),
            ..Plan::default()
        };
        self.start(None, options, plan).await
    }

    /// Runs the faults and clients of `candidate`. A `seed` changes the timing of all its faults.
    pub(super) async fn run(
        &self,
        candidate: &Record,
        seed: Option<u64>,
        options: RunOptions,
    ) -> CommandResult<Report> {
        let clients = Some(candidate.clients).filter(|clients| *clients != self.record.clients);
        let path = candidate_path(self.best.path(), &self.record, candidate, seed);
        self.start(
            clients,
            options,
            Plan {
                path,
                ..self.plan()
            },
        )
        .await
    }

    fn plan(&self) -> Plan {
        Plan {
            states: Some(self.states.clone()),
            save_every: Some(SAVE_EVERY),
            ..Plan::default()
        }
    }

    async fn start(
        &self,
        clients: Option<u16>,
        options: RunOptions,
        plan: Plan,
    ) -> CommandResult<Report> {
        let root = self.past.root(&self.best, clients)?;
        root.run(options, plan).await
    }
}

/// Returns the `path` of the run `best` up to the last fault that `candidate` shares with it, and a
/// change to the candidate's other faults.
fn candidate_path(
    path: &[Change],
    best: &Record,
    candidate: &Record,
    seed: Option<u64>,
) -> Vec<Change> {
    // In a run with another past, the same path would draw other faults.
    let has_same_past = seed.is_none() && candidate.clients == best.clients;
    let pairs = best.faults.iter().zip(&candidate.faults);
    let shared = pairs
        .take_while(|(one, other)| has_same_past && one == other)
        .count();
    let point = |injected| match injected {
        0 => Moment::Point(FORMED.to_owned()),
        _ => Moment::Point(fault_point(injected)),
    };
    let last_span = shared
        .checked_sub(1)
        .and_then(|last| best.spans_ms.get(last));
    let is_shared = |change: &&Change| match &change.at {
        Moment::Time(at) => last_span.is_some_and(|span| at.as_millis() <= u128::from(span[0])),
        at @ Moment::Point(_) => (0..=shared).any(|injected| *at == point(injected)),
    };
    let mut path = Vec::from_iter(path.iter().take_while(is_shared).cloned());
    let at = point(shared);
    path.pop_if(|last| last.at == at && only_replaces(last));
    let faults = FaultChange::Replace {
        faults: candidate.faults[shared..].to_vec(),
        time_ms: candidate.time_ms,
    };
    path.push(Change {
        at,
        seed,
        faults: Some(faults.to_value()),
    });
    path
}

fn only_replaces(change: &Change) -> bool {
    let faults = change
        .faults
        .clone()
        .map(serde_json::from_value::<FaultChange>);
    change.seed.is_none() && matches!(faults, Some(Ok(FaultChange::Replace { .. })))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a workload with a fault at each of these seconds.
    fn record(seconds: &[u64]) -> Record {
        let faults = Vec::from_iter(seconds.iter().map(|at| {
            json!({"at_ms": at * 1000, "lasts_ms": 1, "fault": "kill", "target": "one", "machines": ["n"]})
        }));
        let spans = Vec::from_iter(seconds.iter().map(|at| [at * 1000; 2]));
        let record = json!({"version": 2, "test": "t", "seed": 1, "kind": "set", "clients": 2,
            "time_ms": 9000, "faults": faults, "spans_ms": spans});
        serde_json::from_value(record).unwrap()
    }

    fn replace(point: &str, seconds: &[u64]) -> Change {
        let Record {
            faults, time_ms, ..
        } = record(seconds);
        Change {
            at: Moment::Point(point.to_owned()),
            seed: None,
            faults: Some(FaultChange::Replace { faults, time_ms }.to_value()),
        }
    }

    #[test]
    fn a_candidate_keeps_the_changes_before_its_first_difference() {
        let reseed = |at| Change {
            at,
            seed: Some(7),
            faults: None,
        };
        let path = [
            reseed(Moment::Point(FORMED.to_owned())),
            reseed(Moment::Time(Duration::from_millis(1500))),
            replace(&fault_point(2), &[3, 4]),
        ];
        let best = record(&[1, 2, 3, 4]);
        let fewer_clients = Record {
            clients: 1,
            ..best.clone()
        };
        for (candidate, kept, last) in [
            (record(&[1, 2, 3]), 3, replace(&fault_point(3), &[])),
            (record(&[1, 2, 4]), 2, replace(&fault_point(2), &[4])),
            (record(&[1, 3, 4]), 1, replace(&fault_point(1), &[3, 4])),
            (record(&[2]), 1, replace(FORMED, &[2])),
            (fewer_clients, 1, replace(FORMED, &[1, 2, 3, 4])),
        ] {
            let expected = [&path[..kept], &[last]].concat();
            assert_eq!(candidate_path(&path, &best, &candidate, None), expected);
        }
    }
}
