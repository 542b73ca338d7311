//! The words for the anomalies of streams.

use super::{Description, Name, grouped, short};
use crate::checkers::anomalies::{
    ItemKind, Origin, Reached, StreamAnomaly, StreamViolation as Violation,
};
use crate::operations::Value;

pub(super) fn name(detail: &StreamAnomaly) -> Name {
    let (one, several) = match detail.violation {
        Violation::LostEvent { .. } | Violation::LostSend { .. } => {
            ("lost event", "cases of lost events")
        }
        Violation::ReorderedEvent { .. } => ("reordered event", "reordered events"),
        Violation::RepeatedEvent { .. } => ("repeated event", "repeated events"),
        Violation::RewoundSubscription { .. } => ("rewound subscription", "rewound subscriptions"),
        Violation::RewoundProgress { .. } => ("rewound progress", "rewound progress marks"),
        Violation::InventedEvent { .. } => ("invented event", "invented events"),
        Violation::ConflictingOffset { .. } => ("conflicting offset", "conflicting offsets"),
        Violation::DuplicateEvent { .. } => ("duplicate event", "duplicate events"),
        Violation::ReorderedSends { .. } | Violation::ReorderedSteps { .. } => {
            ("reordered sends", "cases of reordered sends")
        }
        Violation::PrecommittedRead { .. } => ("precommitted read", "precommitted reads"),
        Violation::FalseGap { .. } => ("false gap", "false gaps"),
    };
    Name { one, several }
}

pub(super) fn describe(detail: &StreamAnomaly) -> Description {
    Description {
        culprit: Some(detail.at),
        conclusion: vec![conclusion(&detail.violation)],
        ..Description::default()
    }
}

fn conclusion(violation: &Violation) -> String {
    let event = |value: &Value, offset: &u64| format!("{} at offset {offset}", short(value));
    match violation {
        Violation::LostEvent {
            offset,
            value,
            count,
            reached,
        } => {
            let (event, reached) = (event(value, offset), item(*reached));
            let skipped = match count {
                1 => event,
                _ => format!("{} events, beginning with {event}", grouped(*count)),
            };
            format!("the poll skipped {skipped}: it continued with {reached}, and announced no gap")
        }
        Violation::LostSend {
            value,
            from,
            before,
        } => format!(
            "{} was acknowledged, and the order of the sends puts it at or after offset {from} and \
             before offset {before}, but the stream does not have it there",
            short(value)
        ),
        Violation::ReorderedEvent {
            offset,
            value,
            reached,
        } => format!(
            "the subscription delivered {} after {}",
            event(value, offset),
            item(*reached)
        ),
        Violation::RepeatedEvent { offset, value } => format!(
            "the poll delivered {} again; --at-least-once allows this",
            event(value, offset)
        ),
        Violation::RewoundSubscription {
            offset,
            value,
            from,
        } => format!(
            "the subscription was at offset {from}, but went back and delivered {}",
            event(value, offset)
        ),
        Violation::RewoundProgress { offset, reached } => format!(
            "progress went back to offset {offset} after {}",
            item(*reached)
        ),
        Violation::InventedEvent {
            offset,
            value,
            origin,
            other_key,
        } => {
            let why = match (origin, other_key) {
                (Origin::Absent, Some(key)) => format!("it was sent to key {}", short(key)),
                (Origin::Absent, None) => "it was never sent".to_owned(),
                (Origin::Failed, _) => "its send failed".to_owned(),
                (Origin::Later, _) => "its send began only afterwards".to_owned(),
            };
            format!("the poll delivered {}, but {why}", event(value, offset))
        }
        Violation::ConflictingOffset {
            offset,
            value,
            other_value,
        } => format!(
            "offset {offset} has both {} and {}: an event was replaced, or servers disagree",
            short(other_value),
            short(value)
        ),
        Violation::DuplicateEvent {
            offset,
            value,
            other_offset,
        } => format!(
            "{} was sent once, but is at offsets {other_offset} and {offset}; --at-least-once \
             allows this",
            short(value)
        ),
        Violation::ReorderedSends {
            offset,
            value,
            other_offset,
            other_value,
        } => format!(
            "{} was in the stream before {} was sent, which got the lower offset {offset}",
            event(other_value, other_offset),
            short(value)
        ),
        Violation::ReorderedSteps {
            offset,
            value,
            other_offset,
            other_value,
        } => format!(
            "one transaction sent {} and then {}, which got the lower offset {offset}",
            event(other_value, other_offset),
            short(value)
        ),
        Violation::PrecommittedRead { offset, value } => format!(
            "the transaction polled its own send of {} before it committed",
            event(value, offset)
        ),
        Violation::FalseGap { offset, value, gap } => format!(
            "the poll announced that the events before offset {gap} were gone, but {} was sent \
             only afterwards",
            event(value, offset)
        ),
    }
}

fn item(Reached { kind, offset }: Reached) -> String {
    match kind {
        ItemKind::Event => format!("offset {offset}"),
        ItemKind::Gap => format!("a gap before offset {offset}"),
        ItemKind::Progress => format!("a progress mark for offset {offset}"),
    }
}
