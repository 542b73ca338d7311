//! Reads the adds and reads of a counter, and runs the checks of its level from the first value that is given or assumed.

use super::{
    Case,
    amount::{self, Amount, Unfit},
    ledger::{Change, Effect, Ledger, Read},
    linearizable, short, stale, wrong_value,
};
use crate::{
    checkers::{Analysis, CheckError, Level, Validity},
    operations::{Operation, Outcome, Value},
};

/// Checks one counter. Returns its last successful read.
pub(super) fn check<'a>(
    case: Case<'a>,
    analysis: &mut Analysis,
) -> Result<Option<&'a Operation>, CheckError> {
    let is_ignored =
        |read: &&Operation| case.settings.ignores_null_reads && read.answer == Value::Nil;
    let reads: Vec<&Operation> = case
        .successful_reads()
        .filter(|read| !is_ignored(read))
        .collect();
    let adds = case.changes().filter(|add| add.outcome != Outcome::Fail);
    let values = reads.iter().map(|read| (*read, &read.answer));
    let values = values.filter(|(_, value)| **value != Value::Nil);
    for (operation, value) in values.chain(adds.map(|add| (add, &add.given))) {
        match amount::parse(value) {
            Ok(_) => {}
            Err(Unfit::NotNumber) => return Err(wrong_value(operation, value)),
            Err(Unfit::Inexact) => {
                case.doubt(analysis, amount::inexact(value));
                return Ok(reads.last().copied());
            }
        }
    }
    match &case.settings.initial {
        _ if reads.is_empty() => {}
        None => check_without_initial(case, &reads, analysis),
        Some(Value::Nil) => check_from(0, case, &reads, analysis),
        Some(initial) => match amount::parse(initial) {
            Ok(first) => check_from(first, case, &reads, analysis),
            Err(_) => case.doubt(
                analysis,
                format!("--initial must be a number, not {}", short(initial)),
            ),
        },
    }
    Ok(reads.last().copied())
}

/// Assumes 0, unless that is wrong and a read shows another value before any add can have taken effect.
fn check_without_initial(case: Case<'_>, reads: &[&Operation], analysis: &mut Analysis) {
    let first_add = case.changes().find(|add| add.outcome != Outcome::Fail);
    let early = reads
        .iter()
        .filter(|read| first_add.is_none_or(|add| read.returned < add.called));
    let shown = early
        .filter_map(|read| amount::parse(&read.answer).ok())
        .next();
    let is_invalid_from = |first: Amount| {
        let mut trial = Analysis::default();
        check_from(first, case, reads, &mut trial);
        trial.validity() == Validity::Invalid
    };
    match shown.filter(|first| *first != 0 && is_invalid_from(0)) {
        None => check_from(0, case, reads, analysis),
        Some(first) if is_invalid_from(first) => check_from(first, case, reads, analysis),
        Some(first) => {
            let first = amount::to_value(first);
            let reason = format!(
                "the counter was {first} before the first add, not 0; if it starts there, pass --initial {first}"
            );
            case.doubt(analysis, reason);
        }
    }
}

fn check_from(first: Amount, case: Case<'_>, reads: &[&Operation], analysis: &mut Analysis) {
    let balances = |value: Amount| vec![value, -value];
    let changes = case.changes().filter_map(|operation| {
        let effect = Effect::new(1, 0, amount::parse(&operation.given).ok()?)?;
        Some(Change { operation, effect })
    });
    let reads = reads.iter().map(|&operation| Read {
        operation,
        // A store returns null for a counter that was never written.
        balances: balances(amount::parse(&operation.answer).unwrap_or(first)),
    });
    let ledger = Ledger {
        accounts: Vec::new(),
        first: Some(balances(first)),
        changes: changes.collect(),
        reads: reads.collect(),
    };
    match case.settings.level == Level::Linearizable {
        true => linearizable::check(case, &ledger, analysis),
        false => stale::check_final_counts(case, &ledger, first, analysis),
    }
}
