//! The rule of every level: all reads of a bank have the same total.
//!
//! Accounts may be opened while clients read, so a read of fewer accounts may have less. None is closed: the money of an account
//! that is missing later is lost, unless the level allows stale reads and no total is given.

use std::collections::BTreeMap;

use super::{
    Case,
    amount::{Amount, to_value},
};
use crate::{
    checkers::{Analysis, Level, anomalies::SumAnomaly},
    operations::Operation,
};

/// What a read shows.
pub(super) struct Statement<'a> {
    pub(super) read: &'a Operation,
    /// By the number of their account.
    pub(super) balances: Vec<(usize, Amount)>,
    total: Amount,
}

impl<'a> Statement<'a> {
    pub(super) fn new(read: &'a Operation, balances: Vec<(usize, Amount)>) -> Statement<'a> {
        let total = balances.iter().map(|(_, balance)| balance).sum();
        Statement {
            read,
            balances,
            total,
        }
    }
}

/// Reports wrong totals. If there is none, returns the reads that show all the money.
pub(super) fn check<'a>(
    case: Case<'_>,
    mut statements: Vec<Statement<'a>>,
    given: Option<Amount>,
    analysis: &mut Analysis,
) -> Option<Vec<Statement<'a>>> {
    let mut by_completion: Vec<&Statement<'a>> = statements.iter().collect();
    by_completion.sort_unstable_by_key(|statement| statement.read.returned);
    let most = statements.iter().map(|one| one.balances.len()).max()?;
    // By number of accounts, the reads that were not wrong.
    let mut rights: BTreeMap<usize, Vec<&Statement<'a>>> = BTreeMap::new();
    // The completion of the first read that shows a total.
    let shown_at = |total: Amount| {
        let complete = statements
            .iter()
            .filter(|one| !one.balances.is_empty() && one.total == total);
        complete
            .map(|one| one.read.returned)
            .min()
            .unwrap_or(u32::MAX)
    };
    let opened = given.map_or(u32::MAX, shown_at);
    let mut is_right = true;
    for statement in by_completion {
        let count = statement.balances.len();
        // Until a read has shown all the money, or the history ends, more accounts may be opened.
        let is_complete =
            opened < statement.read.called || (count == most && case.settings.has_ended);
        let stated = given.filter(|_| is_complete);
        let contradiction = match stated {
            Some(total) => (total != statement.total).then_some((None, total)),
            None => (rights.range(count..))
                .find(|(_, earlier)| contradicts(case, earlier[0], statement))
                .map(|(_, earlier)| (Some(witness(earlier, statement)), earlier[0].total)),
        };
        let Some((earlier, expected)) = contradiction else {
            rights.entry(count).or_default().push(statement);
            continue;
        };
        let [expected, total] = [expected, statement.total].map(to_value);
        let shown = earlier.into_iter().chain([statement.read]);
        analysis.report(SumAnomaly::WrongTotal { expected, total }, case.key, shown);
        is_right = false;
    }
    let total = given.unwrap_or(rights.get(&most)?[0].total);
    let opened = shown_at(total);
    let mut others = statements
        .iter()
        .filter(|one| is_right && one.total != total);
    if others.clone().any(|one| opened < one.read.called) {
        let reason = format!(
            "some reads show fewer accounts and another total than an earlier one, as if they were older than those accounts; \
             if no read can be that stale, pass --total {}",
            to_value(total)
        );
        case.doubt(analysis, reason);
    } else if others.any(|one| !one.balances.is_empty()) {
        let reason = "some reads show fewer accounts and another total, as if accounts were still being opened; \
                      open all accounts before the first read, or in one transaction";
        case.doubt(analysis, reason);
    }
    statements.retain(|one| !one.balances.is_empty() && one.total == total);
    is_right.then_some(statements)
}

/// Returns the last of the `earlier` reads that precedes a wrong one, since the total changed after
/// it. They are in the order of completion, and the first has the right total.
fn witness<'a>(earlier: &[&Statement<'a>], wrong: &Statement<'a>) -> &'a Operation {
    let before = earlier.partition_point(|one| one.read.returned < wrong.read.called);
    let last = earlier[..before].last();
    let last = last.filter(|one| one.total == earlier[0].total);
    last.unwrap_or(&earlier[0]).read
}

/// Whether a read contradicts one that completed before it and has at least as many accounts.
fn contradicts(case: Case<'_>, earlier: &Statement<'_>, later: &Statement<'_>) -> bool {
    if earlier.balances.len() == later.balances.len() {
        return earlier.total != later.total;
    }
    case.settings.level == Level::Linearizable
        && earlier.read.returned < later.read.called
        && later.total < earlier.total
}
