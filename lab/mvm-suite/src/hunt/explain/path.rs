//! The path of a branch: the original's up to a time, and then another seed and other faults.

use std::time::Duration;

use mvm_lab_core::simulation::{Change, Moment, OriginalRun};
use mvm_workload_core::{branch::FaultChange, record::Record};

/// Returns the path of a branch that leaves the original at `at_ms`.
pub fn branch_path(
    original: &OriginalRun,
    workload: Option<&Record>,
    at_ms: u64,
    seed: u64,
) -> Vec<Change> {
    let at = Duration::from_millis(at_ms);
    let mut path = original.path_until(at);
    let (mut episode, mut end_ms) = (None, None);
    for dropped in &original.path()[path.len()..] {
        match dropped
            .faults
            .clone()
            .map(serde_json::from_value::<FaultChange>)
        {
            // A branch from the set-up of an episode is still that episode, with its commands.
            Some(Ok(FaultChange::Episode(_))) => {
                episode = Some(Change {
                    seed: None,
                    ..dropped.clone()
                })
            }
            // Shares are comparable only if the faults of all branches end at the same time.
            Some(Ok(FaultChange::Replace { time_ms, .. })) => end_ms = Some(time_ms),
            Some(Ok(FaultChange::Redraw { .. })) => end_ms = workload.map(|record| record.time_ms),
            Some(Err(_)) | None => {}
        }
    }
    let now_ms = workload.map_or(0, |record| schedule_ms(record, at_ms));
    let time = end_ms.map(|end_ms| Duration::from_millis(end_ms.saturating_sub(now_ms)));
    path.push(Change {
        at: Moment::Time(at),
        seed: Some(seed),
        // Only a workload reads this.
        faults: Some(FaultChange::Redraw { seed, time }.to_value()),
    });
    path.extend(episode);
    path
}

/// Estimates the schedule's clock at a time of the run, from the faults around that time.
fn schedule_ms(record: &Record, at_ms: u64) -> u64 {
    let mut earlier_ms = 0;
    for (fault, [began_ms, _]) in record.faults.iter().zip(&record.spans_ms) {
        if *began_ms > at_ms {
            return fault.at_ms.saturating_sub(began_ms - at_ms).max(earlier_ms);
        }
        earlier_ms = fault.at_ms;
    }
    earlier_ms
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    #[test]
    fn early_branches_of_a_shrunk_run_are_as_short_as_that_run() {
        let replace = FaultChange::Replace {
            faults: Vec::new(),
            time_ms: 5000,
        };
        let change = Change {
            at: Moment::Point("fault 1".to_owned()),
            seed: None,
            faults: Some(replace.to_value()),
        };
        let file = json!({"version": 2, "seed": 1, "test": {}, "inputs": {}, "machines": {},
            "path": [change], "applied_ns": [9_000_000_000_u64]});
        let run = tempfile::tempdir().unwrap();
        fs::write(run.path().join("simulation.json"), file.to_string()).unwrap();
        fs::write(run.path().join("steps.bin"), "").unwrap();
        let original = OriginalRun::read(run.path()).unwrap().unwrap();
        let record = json!({"version": 2, "test": "t", "seed": 1, "kind": "set", "clients": 1,
            "time_ms": 5000, "spans_ms": [[9000, 10_000]], "faults": [{"at_ms": 2000,
            "lasts_ms": 1000, "fault": "kill", "target": "one", "machines": ["n"]}]});
        let record: Record = serde_json::from_value(record).unwrap();
        for (at_ms, kept, seconds) in [(0, 0, Some(5)), (8000, 0, Some(4)), (9500, 1, None)] {
            let path = branch_path(&original, Some(&record), at_ms, 7);
            let time = seconds.map(Duration::from_secs);
            assert_eq!(
                path[kept].faults,
                Some(FaultChange::Redraw { seed: 7, time }.to_value())
            );
        }
    }
}
