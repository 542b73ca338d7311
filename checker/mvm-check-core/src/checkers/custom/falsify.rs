//! Finds out whether a checker can fail, by giving it a valid history with one false result.

use std::collections::HashMap;

use super::CustomChecker;
use crate::{
    checkers::{Analysis, Limits, Settings, Validity, analyze, vocabulary::name},
    operations::{History, Outcome, Value},
};

/// So many results are falsified, each in two ways.
const RESULTS_MAX: usize = 40;
/// And so many of the last ones.
const FINALS_MAX: usize = 10;
/// In a history with concurrency, fewer false results may all be possible.
const ACCEPTED_MIN: usize = 20;
/// The number of operations that are falsified first in a long history.
const BEGINNING: usize = 300;

/// A checker's response to false results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Falsified {
    /// It found one of them.
    Rejected,
    /// It found none of so many, which are all that the time limit allowed.
    Accepted(usize),
    /// Each kind of operation always had the same result, so that none can depend on the state.
    Constant,
}

/// Falsifies results of a valid history until the checker finds one.
///
/// Results that never vary, such as the acknowledgement of a write, are left alone: to reject a
/// false one, a checker need not follow the state.
pub fn falsify(history: &History, settings: &Settings, limits: &Limits<'_>) -> Falsified {
    let (mut last, mut changes) = (HashMap::new(), Vec::new());
    for (place, operation) in history.operations.iter().enumerate() {
        let kind = name(operation, &history.sources[place]);
        if operation.outcome == Outcome::Ok
            && let Some((other, result)) = last.insert(kind, (place, &operation.answer))
            && *result != operation.answer
        {
            changes.extend([(place, result), (other, &operation.answer)]);
        }
    }
    if changes.is_empty() {
        return Falsified::Constant;
    }
    let (mut false_history, mut count) = (history.clone(), 0);
    let spread = changes.len().div_ceil(RESULTS_MAX) | 1;
    // Some checkers look only at final reads.
    let finals = (0..history.operations.len()).rev().filter_map(|place| {
        let (operation, source) = (&history.operations[place], &history.sources[place]);
        let is_other = |(other, result): &&(usize, &Value)| {
            let kind = name(&history.operations[*other], &history.sources[*other]);
            kind == name(operation, source) && **result != operation.answer
        };
        let other = changes
            .iter()
            .filter(|_| operation.outcome == Outcome::Ok)
            .find(is_other)?;
        Some((place, other.1))
    });
    let spread = changes.iter().copied().step_by(spread);
    for (place, other) in finals.take(FINALS_MAX).chain(spread) {
        let truth = &history.operations[place].answer;
        for result in [other.clone(), altered(truth)] {
            false_history.operations[place].answer = result;
            match analyze(&false_history, settings, limits).map(|it| it.validity()) {
                Ok(Validity::Invalid) => return Falsified::Rejected,
                _ if limits.is_over() => return Falsified::Accepted(count),
                _ => count += 1,
            }
        }
        false_history.operations[place].answer = truth.clone();
    }
    Falsified::Accepted(count)
}

/// Makes a valid result unknown if a user's checker accepts any result.
pub fn doubt_lenient_checker(
    analysis: &mut Analysis,
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) {
    if settings.custom.is_none() || analysis.validity() != Validity::Valid {
        return;
    }
    // Each falsification that a model accepts costs a whole search.
    if matches!(settings.custom, Some(CustomChecker::Model(_)))
        && let Some(beginning) = beginning(history)
        && falsify(&beginning, settings, limits) == Falsified::Rejected
    {
        return;
    }
    match falsify(history, settings, limits) {
        Falsified::Rejected => {}
        Falsified::Accepted(count @ ACCEPTED_MIN..) => {
            let why = format!(
                "the model or checker tests nothing: it accepts each of {count} false results"
            );
            analysis.doubt(&Value::Nil, history.operations.len(), why);
        }
        Falsified::Accepted(_) | Falsified::Constant => analysis.warnings.push(
            "the history or --limit is too short to show that the model or checker can fail"
                .to_owned(),
        ),
    }
}

/// Returns a long history as it was after its first operations.
fn beginning(history: &History) -> Option<History> {
    let end = history.operations.get(BEGINNING)?.called;
    let mut operations = history.operations[..BEGINNING].to_vec();
    for open in operations.iter_mut().filter(|it| it.returned > end) {
        open.outcome = Outcome::Info;
    }
    Some(history.with_operations(operations.into_iter().zip(history.sources.iter().cloned())))
}

/// Returns another value, of the same shape if possible.
fn altered(value: &Value) -> Value {
    match value {
        Value::Nil => Value::Int(0),
        Value::Bool(truth) => Value::Bool(!truth),
        Value::Int(number) => Value::Int(number.wrapping_add(1)),
        Value::Real(bits) => Value::real(-f64::from_bits(*bits)),
        Value::Text(text) => Value::text(format!("{text}x")),
        Value::List(items) => match &**items {
            [] => Value::list([Value::Int(0)]),
            [rest @ .., last] => Value::list(rest.iter().cloned().chain([altered(last)])),
        },
        Value::Map(pairs) => match &**pairs {
            [] => Value::Map([(Value::text("x"), Value::Int(0))].into()),
            [rest @ .., (key, last)] => {
                let last = (key.clone(), altered(last));
                Value::Map(rest.iter().cloned().chain([last]).collect())
            }
        },
    }
}
