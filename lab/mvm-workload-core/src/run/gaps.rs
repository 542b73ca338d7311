//! Says what the gaps of a stream have excused, and when a client may have failed to report one.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use mvm_check_core::operations::{Event, Function, Kind};
use mvm_verdict::{Code, Evidence};
use serde_json::Value as Json;

use crate::stream::Item;

const UNREPORTED: &str = "events are missing at the start of a poll, and the client never reported \
                          a gap; if a named operation discards events, poll must report that";

/// The gaps in the history of a stream workload.
#[derive(Default)]
pub(super) struct GapSummary {
    has_gap: bool,
    acknowledged: usize,
    /// The acknowledged events that no final poll delivered because of a gap.
    hidden: usize,
    /// The part of them that no named operation can have removed.
    pub(super) unexplained: usize,
    /// Those that no final poll delivered, without a gap.
    undelivered: usize,
}

impl GapSummary {
    /// Named operations may have removed the events that were sent before `removable_before`.
    pub(super) fn of<'a>(
        events: impl Iterator<Item = &'a Event>,
        finals_from: u64,
        removable_before: Duration,
    ) -> GapSummary {
        let mut summary = GapSummary::default();
        let (mut sent, mut delivered, mut gaps) = (Vec::new(), HashSet::new(), HashMap::new());
        let mut late_callers = HashSet::new();
        for (event, place) in events.zip(0_u64..) {
            if event.kind == Kind::Invoke && Duration::from_nanos(event.time) >= removable_before {
                late_callers.insert(event.process);
            }
            if event.kind != Kind::Ok {
                continue;
            }
            if event.function == Function::Append {
                let is_late = late_callers.contains(&event.process);
                // The final polls may end before the last of the final sends.
                sent.extend((place < finals_from).then_some((event, is_late)));
                continue;
            }
            for item in Item::all(&event.value) {
                summary.has_gap |= matches!(item, Item::Gap(_));
                match item {
                    _ if place < finals_from => {}
                    Item::Event { value, .. } => _ = delivered.insert(value),
                    Item::Gap(offset) => {
                        let end = gaps.entry(&event.key).or_insert(offset);
                        *end = offset.max(*end);
                    }
                    Item::Progress(_) => {}
                }
            }
        }
        summary.acknowledged = sent.len();
        for (send, is_late) in sent {
            let (offset, value) = match send.value.as_list() {
                Some([offset, value]) => (offset.as_int().unwrap_or(0), value.as_int()),
                _ => (0, send.value.as_int()),
            };
            let is_covered = gaps.get(&send.key).is_some_and(|end| offset < *end);
            let is_missing = value.is_some_and(|value| !delivered.contains(&value));
            summary.hidden += usize::from(is_covered && is_missing);
            summary.unexplained += usize::from(is_covered && is_missing && is_late);
            summary.undelivered += usize::from(!is_covered && is_missing);
        }
        summary
    }

    /// Returns the evidence of complete final polls in a history without an anomaly.
    pub(super) fn evidence(&self) -> Vec<Evidence> {
        let events = |count| format!("{count} of {} acknowledged events", self.acknowledged);
        let hid = format!("gaps hid {} from the final polls", events(self.hidden));
        let mut evidence = match (self.hidden, self.unexplained) {
            (0, _) => Vec::new(),
            (_, 0) => vec![Evidence::new(Code::Note, hid).about("gaps")],
            (all, count) => {
                let part = if count < all {
                    format!("{count} of them")
                } else {
                    "it".to_owned()
                };
                let why = format!("{hid}, and no named operation ran that could explain {part}");
                vec![Evidence::new(Code::StreamGap, why)]
            }
        };
        if self.undelivered > 0 {
            let why = format!(
                "the final polls miss {}, which are late or lost; have send return its offset",
                events(self.undelivered)
            );
            evidence.push(Evidence::new(Code::Unchecked, why));
        }
        evidence
    }

    /// Returns a hint for these findings of the checker.
    pub(super) fn hint(&self, findings: &Json, has_operation: bool) -> Option<String> {
        let starts_late = findings.as_array()?.iter().any(is_loss_at_start);
        (starts_late && has_operation && !self.has_gap).then(|| UNREPORTED.to_owned())
    }
}

fn is_loss_at_start(finding: &Json) -> bool {
    let poll = &finding["operations"][finding["culprit"].as_u64().unwrap_or(0) as usize];
    let first = &poll["result"][0][0];
    finding["kind"] == "lost-event" && first.is_u64() && *first == finding["reached"]["offset"]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{checker::tests::event, protocol::value_of};

    #[test]
    fn an_event_behind_a_final_gap_counts_even_if_it_was_delivered_earlier() {
        let events = [
            (Function::Append, json!([1, 7])),
            (Function::Append, json!([2, 8])),
            (Function::Read, json!([[1, 7]])),
            (Function::Read, json!([{ "gap": 2 }, [2, 8]])),
        ];
        let events = events.map(|(function, value)| Event {
            function,
            value: value_of(&value),
            ..event(0, 0, Kind::Ok)
        });
        let events = [&[event(5, 0, Kind::Invoke)], &events[..]].concat();
        let evidence = |finals_from, removable_ns| {
            GapSummary::of(
                events.iter(),
                finals_from,
                Duration::from_nanos(removable_ns),
            )
            .evidence()
        };
        // An operation explains nothing that was sent after it.
        let [harm, note] = [4, 6].map(|removable_ns| evidence(4, removable_ns).remove(0));
        assert_eq!((harm.code, note.code), (Code::StreamGap, Code::Note));
        assert!(harm.message.contains("1 of 2"), "{harm}");
        assert_eq!(evidence(3, 0), []);
    }

    #[test]
    fn only_a_loss_at_the_start_of_a_poll_after_an_operation_gets_the_hint() {
        for (reached, has_operation, expected) in
            [(3, true, true), (5, true, false), (3, false, false)]
        {
            let findings = json!([{
                "kind": "lost-event", "culprit": 0, "reached": { "offset": reached },
                "operations": [{ "result": [[3, 7], [5, 9]] }],
            }]);
            let hint = GapSummary::default().hint(&findings, has_operation);
            assert_eq!(hint.is_some(), expected);
        }
    }
}
