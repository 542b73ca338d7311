//! Finds out whether a checker can fail, by giving it a valid history with false results.

use std::collections::HashMap;

use super::CustomChecker;
use crate::{
    checkers::{Analysis, Limits, Settings, Validity, analyze, vocabulary::name},
    operations::{History, Outcome, Value},
};

/// So many results are falsified, each in three ways.
const RESULTS_MAX: usize = 20;
/// And so many of the last ones.
const FINALS_MAX: usize = 10;
/// So many results are given to all operations of their kind.
const WHOLESALE_MAX: usize = 10;
/// A change that exceeds most bounds.
const FAR: i64 = 1_000_000;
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
    let kind_at = |place: usize| name(&history.operations[place], &history.sources[place]);
    let (mut last, mut changes) = (HashMap::new(), Vec::new());
    for (place, operation) in history.operations.iter().enumerate() {
        let kind = kind_at(place);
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
    let mut accepted = 0;
    let spread = changes.len().div_ceil(RESULTS_MAX) | 1;
    // Some checkers look only at final reads.
    let finals = (0..history.operations.len()).rev().filter_map(|place| {
        let operation = &history.operations[place];
        let is_other = |(other, result): &&(usize, &Value)| {
            kind_at(*other) == kind_at(place) && **result != operation.answer
        };
        let other = changes
            .iter()
            .filter(|_| operation.outcome == Outcome::Ok)
            .find(is_other)?;
        Some((place, other.1))
    });
    let spread = changes.iter().copied().step_by(spread);
    let single = finals
        .take(FINALS_MAX)
        .chain(spread)
        .flat_map(|(place, other)| {
            let truth = &history.operations[place].answer;
            [other.clone(), altered(truth, 1), altered(truth, FAR)]
                .map(|result| (vec![place], result))
        });
    // A checker of a bound notices only many false results together.
    let wholesale = changes.iter().take(WHOLESALE_MAX).map(|(place, result)| {
        let is_alike = |other: &usize| {
            kind_at(*other) == kind_at(*place) && history.operations[*other].outcome == Outcome::Ok
        };
        let all = (0..history.operations.len()).filter(is_alike);
        (all.collect(), (*result).clone())
    });
    for (count, (places, result)) in wholesale.chain(single).enumerate() {
        let mut false_history = history.clone();
        for place in places {
            false_history.operations[place].answer = result.clone();
        }
        match analyze(&false_history, settings, limits).map(|it| it.validity()) {
            Ok(Validity::Invalid) => return Falsified::Rejected,
            _ if limits.is_over() => break,
            _ => accepted = count + 1,
        }
    }
    Falsified::Accepted(accepted)
}

/// Makes a valid result unknown if a user's model accepts any result.
pub fn doubt_lenient_checker(
    analysis: &mut Analysis,
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) {
    if settings.custom.is_none() || analysis.validity() != Validity::Valid {
        return;
    }
    let is_model = matches!(settings.custom, Some(CustomChecker::Model(_)));
    // Each falsification that a model accepts costs a whole search.
    if is_model
        && let Some(beginning) = beginning(history)
        && falsify(&beginning, settings, limits) == Falsified::Rejected
    {
        return;
    }
    match falsify(history, settings, limits) {
        Falsified::Rejected => {}
        // A program may check a bound that the history is far from.
        Falsified::Accepted(count @ ACCEPTED_MIN..) if is_model => {
            let why = format!("the model tests nothing: it accepts each of {count} false results");
            analysis.doubt(&Value::Nil, history.operations.len(), why);
        }
        Falsified::Accepted(_) | Falsified::Constant => analysis.warnings.push(
            "no falsification of this history has shown that the model or checker can fail"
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

/// Returns another value, of the same shape if possible. Numbers and lists grow by `distance`.
fn altered(value: &Value, distance: i64) -> Value {
    match value {
        Value::Nil => Value::Int(0),
        Value::Bool(truth) => Value::Bool(!truth),
        Value::Int(number) => Value::Int(number.wrapping_add(distance)),
        Value::Real(bits) => Value::real(f64::from_bits(*bits) + distance as f64),
        Value::Text(text) => Value::text(format!("{text}{distance}")),
        Value::List(items) => {
            let last = items.last().unwrap_or(&Value::Nil);
            let more = (1..=distance.min(100)).map(|number| altered(last, number));
            Value::list(items.iter().cloned().chain(more))
        }
        Value::Map(pairs) => match &**pairs {
            [] => Value::Map([(Value::text("x"), Value::Int(0))].into()),
            [rest @ .., (key, last)] => {
                let last = (key.clone(), altered(last, distance));
                Value::Map(rest.iter().cloned().chain([last]).collect())
            }
        },
    }
}
