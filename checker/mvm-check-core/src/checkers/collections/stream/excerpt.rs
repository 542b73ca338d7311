//! The data for the picture of a finding: a few offsets, in the log and in each operation.

use std::collections::BTreeSet;

use super::{Item, Log, Sighting, Stream};
use crate::{
    checkers::{
        anomalies::{
            Anomaly, Detail, ExcerptCell, ExcerptRow, ItemKind, StreamViolation as Violation,
        },
        text::short,
    },
    operations::Operation,
};

/// The number of events shown on each side of an offset that a violation names.
const NEIGHBOURS: usize = 2;
/// A poll may repeat an item any number of times.
const CELLS_MAX: usize = 24;

pub(super) fn add(anomaly: &mut Anomaly, stream: &Stream<'_>, log: &Log<'_>) {
    let Detail::Stream(detail) = &mut anomaly.detail else {
        return;
    };
    let (kind, named) = focus(&detail.violation);
    let mut shown = BTreeSet::from(named);
    for offset in named {
        let up_to = log.events.iter().take(log.rank(offset + 1) + NEIGHBOURS);
        let near = up_to.skip(log.rank(offset).saturating_sub(NEIGHBOURS));
        shown.extend(near.map(|event| event.offset));
    }
    let known = cells(log.events.iter().copied().map(event), &shown);
    detail.excerpt.push(ExcerptRow {
        operation: None,
        cells: known.clone(),
    });
    for (place, witness) in anomaly.operations.iter().enumerate() {
        let mut cells = cells(items_of(&witness.operation, stream), &shown);
        if place == detail.at {
            if let Violation::LostEvent { offset, count, .. } = detail.violation {
                let last = log.events[log.rank(offset) + count - 1].offset;
                let skipped = known
                    .iter()
                    .filter(|cell| (offset..=last).contains(&cell.offset));
                let at = cells.iter().take_while(|cell| cell.offset < offset).count();
                cells.splice(
                    at..at,
                    skipped.map(|cell| ExcerptCell {
                        text: None,
                        is_culprit: true,
                        ..*cell
                    }),
                );
            } else if let Some(cell) = cells
                .iter_mut()
                .rfind(|cell| (cell.kind, cell.offset) == (kind, named[0]))
            {
                cell.is_culprit = true;
            }
        }
        detail.excerpt.push(ExcerptRow {
            operation: Some(place),
            cells,
        });
    }
    detail.excerpt.retain(|row| !row.cells.is_empty());
}

/// Returns the kind of the impossible item, its offset, and the offset that it contradicts.
fn focus(violation: &Violation) -> (ItemKind, [u64; 2]) {
    match *violation {
        Violation::LostEvent {
            offset, reached, ..
        }
        | Violation::ReorderedEvent {
            offset, reached, ..
        } => (ItemKind::Event, [offset, reached.offset]),
        Violation::RepeatedEvent { offset, .. }
        | Violation::PrecommittedRead { offset, .. }
        | Violation::InventedEvent { offset, .. }
        | Violation::ConflictingOffset { offset, .. } => (ItemKind::Event, [offset; 2]),
        Violation::DuplicateEvent {
            offset,
            other_offset,
            ..
        }
        | Violation::ReorderedSteps {
            offset,
            other_offset,
            ..
        }
        | Violation::ReorderedSends {
            offset,
            other_offset,
            ..
        } => (ItemKind::Event, [offset, other_offset]),
        Violation::LostSend { from, before, .. } => (ItemKind::Event, [from, before]),
        Violation::RewoundSubscription { offset, from, .. } => (ItemKind::Event, [offset, from]),
        Violation::RewoundProgress { offset, reached } => {
            (ItemKind::Progress, [offset, reached.offset])
        }
        Violation::FalseGap { offset, gap, .. } => (ItemKind::Gap, [gap, offset]),
    }
}

fn items_of<'a>(operation: &Operation, stream: &Stream<'a>) -> impl Iterator<Item = Item<'a>> {
    let polls = stream
        .polls
        .iter()
        .filter(|poll| poll.operation.called == operation.called);
    let sends = stream
        .sends
        .iter()
        .filter(|sent| sent.operation.called == operation.called);
    let acknowledged = sends.filter_map(|sent| Some(event(sent.at(sent.offset?))));
    polls
        .flat_map(|poll| poll.items.iter().copied())
        .chain(acknowledged)
}

fn event(Sighting { offset, value, .. }: Sighting<'_>) -> Item<'_> {
    Item {
        kind: ItemKind::Event,
        offset,
        value,
    }
}

fn cells<'a>(items: impl Iterator<Item = Item<'a>>, shown: &BTreeSet<u64>) -> Vec<ExcerptCell> {
    let cell = |item: Item<'_>| ExcerptCell {
        kind: item.kind,
        offset: item.offset,
        text: (item.kind == ItemKind::Event).then(|| short(item.value)),
        is_culprit: false,
    };
    let items = items.filter(|item| shown.contains(&item.offset));
    items.take(CELLS_MAX).map(cell).collect()
}
