//! The faults of a run, from its `events.jsonl` (docs/faults.md, "Faults as values").

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

/// Faults of one kind that begin on different machines within this time count as one. A busy host needs a while to reach each machine.
const SAME_MOMENT_MS: f64 = 500.0;

#[derive(Debug, Deserialize)]
pub(super) struct Event {
    at_ms: f64,
    /// Only in the first event.
    pub(super) unix_ms: Option<f64>,
    machine: Option<String>,
    /// Other events use this key for other types.
    #[serde(default)]
    id: Value,
    fault: Option<Value>,
    #[serde(default)]
    ends: Vec<Value>,
}

#[derive(Debug, PartialEq)]
pub(super) struct FaultPhase {
    /// From the start of the run to the first fault, and to the end of the last.
    pub(super) start_ms: f64,
    pub(super) end_ms: f64,
    /// The time with at least one fault in force.
    pub(super) in_force_ms: f64,
    pub(super) faults: usize,
}

impl FaultPhase {
    /// Returns `None` for a run without faults.
    pub(super) fn of(events: &[Event]) -> Option<FaultPhase> {
        let start_ms = events.iter().find(|event| event.fault.is_some())?.at_ms;
        let (mut end_ms, mut in_force_ms) = (start_ms, 0.0);
        let mut in_force: Vec<&Event> = Vec::new();
        for event in events {
            if !in_force.is_empty() {
                in_force_ms += event.at_ms - end_ms;
            }
            in_force.extend(event.fault.as_ref().map(|_| event));
            if !in_force.is_empty() {
                end_ms = event.at_ms;
            }
            for id in &event.ends {
                // A power loss of several machines has one id, and ends on each by itself.
                let is_own = |begun: &&Event| begun.id == *id && begun.machine == event.machine;
                match in_force.iter().position(is_own) {
                    Some(own) => _ = in_force.remove(own),
                    None => in_force.retain(|begun| begun.id != *id),
                }
            }
        }
        Some(FaultPhase {
            start_ms,
            end_ms,
            in_force_ms,
            faults: count(events),
        })
    }
}

fn count(events: &[Event]) -> usize {
    // An id begins again when a fault that covered it ends, and at each cut of a flap.
    let mut ids = BTreeSet::new();
    let begun = events
        .iter()
        .filter(|event| event.fault.is_some() && ids.insert(event.id.as_u64()));
    let mut counted: Vec<&Event> = Vec::new();
    for event in begun {
        if !counted.iter().any(|first| event.accompanies(first)) {
            counted.push(event);
        }
    }
    counted.len()
}

impl Event {
    fn accompanies(&self, first: &Event) -> bool {
        let is_elsewhere = self.machine.is_none() || self.machine != first.machine;
        self.at_ms - first.at_ms <= SAME_MOMENT_MS && self.kind() == first.kind() && is_elsewhere
    }

    /// The name of the fault's variant; for the network, that of the inner one.
    fn kind(&self) -> Option<&str> {
        let fault = self.fault.as_ref()?;
        let fault = fault.get("network").unwrap_or(fault);
        fault
            .as_str()
            .or_else(|| Some(fault.as_object()?.keys().next()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(lines: &str, (start_ms, end_ms, in_force_ms, faults): (f64, f64, f64, usize)) {
        let events: Vec<Event> = lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        assert_eq!(
            FaultPhase::of(&events),
            Some(FaultPhase {
                start_ms,
                end_ms,
                in_force_ms,
                faults
            })
        );
    }

    #[test]
    fn overlaps_count_once_and_gaps_not_at_all() {
        check(
            r#"{"at_ms":0}
            {"at_ms":1000,"id":1,"fault":{"network":"halves"}}
            {"at_ms":1100,"id":2,"machine":"a","fault":{"pause":{}}}
            {"at_ms":2000,"ends":[1]}
            {"at_ms":3000,"machine":"a","ends":[2]}
            {"at_ms":4000}
            {"at_ms":5000,"id":3,"machine":"a","fault":{"kill":{}},"ends":[3]}
            {"at_ms":9000}"#,
            (1000.0, 5000.0, 2000.0, 3),
        );
    }

    #[test]
    fn a_fault_on_several_machines_is_one_and_lasts_until_its_last_end() {
        check(
            r#"{"at_ms":0,"id":1,"machine":"a","fault":{"pause":{}}}
            {"at_ms":5,"id":2,"machine":"b","fault":{"pause":{}}}
            {"at_ms":1000,"ends":[1,2]}
            {"at_ms":2000,"id":3,"machine":"a","fault":{"power_loss":{}}}
            {"at_ms":2000,"id":3,"machine":"b","fault":{"power_loss":{}}}
            {"at_ms":3000,"machine":"a","ends":[3]}
            {"at_ms":4000,"machine":"b","ends":[3]}"#,
            (0.0, 4000.0, 3000.0, 2),
        );
    }

    #[test]
    fn a_fault_that_begins_again_is_one_and_may_last_until_the_run_ends() {
        check(
            r#"{"at_ms":0,"id":1,"fault":{"network":{"flap":{}}}}
            {"at_ms":1000,"ends":[1]}
            {"at_ms":2000,"id":1,"fault":{"network":{"flap":{}}}}
            {"at_ms":3000}"#,
            (0.0, 3000.0, 2000.0, 1),
        );
    }
}
