//! Checks each key of a history against a user's model, and explains where no order continues.

use std::collections::HashMap;

use mvm_text::quoted;

use super::{
    Call, CustomModel, Specification,
    search::{DeadEnd, Found, Step, search},
};
use crate::{
    checkers::{Analysis, Limits, anomalies::CustomAnomaly, text, vocabulary::name},
    operations::{FailedCas, Function, History, Outcome, Value},
};

/// So many states and results are named, and so many of the last changes are shown.
const SHOWN_MAX: usize = 4;
/// The change that has ruled out a result is looked for among so many of the last ones.
const CHANGES_SEARCHED: usize = 500;
const MISMATCH: &Value = &Value::Bool(false);

/// The operations of one key.
#[derive(Default)]
struct Object<'h> {
    calls: Vec<Call<'h>>,
    steps: Vec<Step>,
}

pub(super) fn check(
    history: &History,
    model: &dyn CustomModel,
    limits: &Limits<'_>,
    analysis: &mut Analysis,
) -> Result<(), String> {
    let objects = objects(history, model)?;
    if objects.len() > 1 && !model.has_keys() {
        let why = "the history has several keys, and the model has none; if each key is an object \
                   of its own, set keys in the model";
        return Err(why.to_owned());
    }
    let mut specification = model.start()?;
    for Object { calls, steps } in objects {
        let key = &history.operations[steps[0].place].key;
        let place_of = |step: Step| model.place_of(calls[step.call].name).unwrap_or_default();
        specification.begin(&calls)?;
        match search(&steps, &mut *specification, limits)? {
            Found::Order => {}
            Found::Nothing(end) => {
                while !specification.confirm()? {
                    if limits.is_over() {
                        return Err("the time limit ended the check of a violation".to_owned());
                    }
                }
                let (anomaly, places) =
                    explain(&end, &steps, place_of(end.culprit), &mut *specification)?;
                let shown = places.into_iter().map(|place| &history.operations[place]);
                analysis.report(anomaly, key, shown);
            }
            Found::Limit(limit, step) => {
                let reason = format!(
                    "{limit} ended the search at {} ({}); give the model keys, a smaller state, or \
                     fewer clients",
                    text::reference(&history.sources[step.place]),
                    place_of(step)
                );
                analysis.doubt(key, steps.len(), reason);
            }
        }
        if limits.is_over() && !analysis.doubts.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Returns the objects in the order of their first operations, without those that had no effect.
fn objects<'h>(history: &'h History, model: &dyn CustomModel) -> Result<Vec<Object<'h>>, String> {
    let (mut objects, mut keys, mut calls) = (Vec::new(), HashMap::new(), HashMap::new());
    for (place, operation) in history.operations.iter().enumerate() {
        let source = &history.sources[place];
        let is_mismatch = operation.function == Function::Cas
            && history.failed_cas == FailedCas::Mismatch
            && !operation.has_error;
        let call = Call {
            name: name(operation, source),
            value: &operation.given,
            result: match operation.outcome {
                Outcome::Ok => Some(&operation.answer),
                Outcome::Fail if is_mismatch => Some(MISMATCH),
                Outcome::Fail => continue,
                Outcome::Info => None,
            },
        };
        if model.place_of(call.name).is_none() {
            let (name, first) = (quoted(call.name), text::reference(source));
            return Err(format!(
                "the model has no method for {name} (first at {first}); if that never changes the \
                 state, pass --skip {name}"
            ));
        }
        let number = *keys.entry(&operation.key).or_insert_with(|| {
            objects.push(Object::default());
            objects.len() - 1
        });
        let object = &mut objects[number];
        object.steps.push(Step {
            place,
            call: *calls.entry((number, call)).or_insert_with(|| {
                object.calls.push(call);
                object.calls.len() - 1
            }),
            called: operation.called,
            returned: call.result.map(|_| operation.returned),
        });
    }
    Ok(objects)
}

/// Returns the anomaly, and the places of the operations that show it.
fn explain(
    end: &DeadEnd,
    steps: &[Step],
    rule: String,
    specification: &mut dyn Specification,
) -> Result<(CustomAnomaly, Vec<usize>), String> {
    let (culprit, mut states, mut expected) = (end.culprit, Vec::new(), Vec::new());
    for state in end.states.iter().take(SHOWN_MAX) {
        let (state, results) = specification.explain(*state, culprit.call)?;
        states.push(state);
        expected.extend(results);
    }
    expected.sort();
    expected.dedup();
    let is_complete = end.states.len() <= SHOWN_MAX && expected.len() <= SHOWN_MAX;
    expected.truncate(SHOWN_MAX);

    let mut places = vec![culprit.place];
    places.extend(end.changes.iter().take(SHOWN_MAX).map(|it| it.0.place));
    for (change, before) in end.changes.iter().take(CHANGES_SEARCHED) {
        let after = specification.step(*before, &[culprit.call])?;
        if after.iter().any(|states| !states.is_empty()) {
            places.push(change.place);
            break;
        }
    }
    // A change may count as done only because an operation has seen it.
    let before = |step: &&Step| step.returned.is_some() && step.returned < culprit.returned;
    let last = steps.iter().filter(before).max_by_key(|it| it.returned);
    places.extend(last.map(|step| step.place));
    places.sort_unstable();
    places.dedup();
    let anomaly = CustomAnomaly::NotLinearizable {
        rule,
        expected,
        states,
        is_complete,
        culprit: places.partition_point(|place| *place < culprit.place),
    };
    Ok((anomaly, places))
}
