//! Linearizability of a ledger: the [`bounds`] first, then the [`search`], and the evidence for what that finds.

use super::{
    Case, bounds, changes,
    ledger::{Ledger, Read},
    search::{self, End},
};
use crate::{
    checkers::{Analysis, anomalies::SumAnomaly},
    operations::{Operation, Outcome},
};

/// So many operations are shown between two reads at most.
const BETWEEN_MAX: usize = 6;
/// So many reads on each side of a dead end are searched by themselves.
const WINDOWS: [usize; 3] = [2, 12, 60];

pub(super) fn check(case: Case<'_>, ledger: &Ledger<'_>, analysis: &mut Analysis) {
    if !bounds::check(case, ledger, analysis) {
        return;
    }
    let culprit = match search::run(
        &ledger.changes,
        &ledger.reads,
        ledger.first.as_deref(),
        case.limits,
    ) {
        End::Found => return,
        End::Impossible(place) => Some(&ledger.reads[place]),
        End::GaveUp(place) => impossible_near(place, case, ledger),
    };
    match culprit {
        Some(read) => report(case, ledger, read.operation, analysis),
        None if case.limits.is_over() => case.doubt(
            analysis,
            "the search for an order ran out of time; raise --limit",
        ),
        None => {
            let reason = format!(
                "each value is within its bounds, but the search for an order reached its limit: too many {} are concurrent or of \
                 unknown outcome; use fewer clients or a shorter test",
                changes(case.settings)
            );
            case.doubt(analysis, reason);
        }
    }
}

/// A search may give up because of all the ways to get to a dead end. If the reads around it are impossible whatever came before
/// them, those ways do not matter.
fn impossible_near<'a>(
    place: usize,
    case: Case<'_>,
    ledger: &'a Ledger<'a>,
) -> Option<&'a Read<'a>> {
    WINDOWS.into_iter().find_map(|width| {
        let reads =
            &ledger.reads[place.saturating_sub(width)..ledger.reads.len().min(place + width)];
        match search::run(&ledger.changes, reads, None, case.limits) {
            End::Impossible(place) => Some(&reads[place]),
            End::Found | End::GaveUp(_) => None,
        }
    })
}

fn report(case: Case<'_>, ledger: &Ledger<'_>, read: &Operation, analysis: &mut Analysis) {
    let mut reads = ledger.reads.iter().map(|read| read.operation);
    let previous = reads.rfind(|other| other.returned < read.called);
    let is_other = |other: &&Operation| {
        other.called != read.called && previous.is_none_or(|one| one.called != other.called)
    };
    let reads = ledger
        .reads
        .iter()
        .map(|read| read.operation)
        .filter(is_other);
    let changes = ledger.changes.iter().map(|change| change.operation);
    let (between, omitted) = excerpt(changes.chain(reads), previous, read);
    let is_counter = ledger.accounts.is_empty();
    let shown = previous.into_iter().chain(between).chain([read]);
    analysis.report(
        SumAnomaly::NotLinearizable {
            is_counter,
            omitted,
        },
        case.key,
        shown,
    );
}

/// The operations that may lie between two reads, or before one, in the order of their invocations, and how many more there are.
pub(super) fn excerpt<'a>(
    operations: impl Iterator<Item = &'a Operation>,
    earlier: Option<&Operation>,
    later: &Operation,
) -> (Vec<&'a Operation>, usize) {
    let since = earlier.map_or(0, |earlier| earlier.called);
    let may_be_between = |one: &&Operation| {
        one.called < later.returned && (one.returned > since || one.outcome == Outcome::Info)
    };
    let mut between: Vec<&Operation> = operations.filter(may_be_between).collect();
    // The latest acknowledged ones say most.
    between.sort_unstable_by_key(|one| (one.outcome == Outcome::Ok, one.called));
    let omitted = between.len().saturating_sub(BETWEEN_MAX);
    between.drain(..omitted);
    between.sort_unstable_by_key(|one| one.called);
    (between, omitted)
}
