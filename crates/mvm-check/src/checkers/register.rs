//! Linearizability of registers and texts, each key for itself: a history is linearizable if that of every key is.

use std::collections::{BTreeSet, HashMap};

use mvm_text::counted;

use super::{
    CheckError, Checked, Limits,
    object::{self, Effect, FIRST, Sight, State, Step, UNSEEN, Values},
    search::{Bounds, Found, Search},
    verdict::{Sentence, name_of, sentence, short},
    zones,
};
use crate::operations::{History, Operation, Value};

const ALL: u32 = u32::MAX;

/// How many unknown operations may take effect in each trial, and how many ways it may look at. An order that uses few of them proves
/// as much as any. That there is none is proven only by a trial that allows all.
const TRIALS: [(u32, u64); 6] = [
    (ALL, 100_000),
    (2, 300_000),
    (4, 1_000_000),
    (ALL, 50_000_000),
    (16, 10_000_000),
    (64, 10_000_000),
];

pub(super) fn check(history: &History, limits: &Limits<'_>) -> Result<Checked, CheckError> {
    let operations = history.operations();
    let mut checked = Checked::of(operations.len());
    let mut places: HashMap<&Value, usize> = HashMap::new();
    let mut keys: Vec<(&Value, Values, Vec<Step>)> = Vec::new();
    for (place, operation) in operations.iter().enumerate() {
        let key = *places.entry(&operation.key).or_insert_with(|| {
            keys.push((&operation.key, Values::default(), Vec::new()));
            keys.len() - 1
        });
        let (_, values, steps) = &mut keys[key];
        steps.extend(values.step(place, operation)?);
    }
    for (key, _, mut steps) in keys {
        object::without_unseen(&mut steps);
        if let Some(zones) = zones::judge(&steps) {
            if let Err(conflict) = zones {
                let shown = conflict
                    .steps
                    .iter()
                    .map(|step| &operations[steps[*step].place]);
                checked.found(conflict.name, key, shown.map(sentence).collect());
            }
            continue;
        }
        match search(operations, &steps, limits) {
            Found::Order => {}
            Found::Nothing { step, values, open } => {
                let sentences = explain(operations, &steps, &step, &values, &open);
                checked.found("not linearizable", key, sentences);
            }
            Found::Bound(bound) => {
                checked.doubt(key, steps.len(), format!("{bound} ended the search"));
            }
        }
    }
    Ok(checked)
}

fn search(operations: &[Operation], steps: &[Step], limits: &Limits<'_>) -> Found {
    let sight = Sight::new(steps, operations);
    let unknown = steps.iter().filter(|step| step.is_optional()).count();
    let mut ended = Found::Bound("the time limit");
    for (optional, work) in TRIALS {
        if limits.is_over() {
            break;
        }
        // With fewer unknown operations than that, it is the complete search once more.
        if optional != ALL && optional as usize >= unknown {
            continue;
        }
        let ways = usize::MAX;
        let bounds = Bounds {
            optional,
            work,
            ways,
        };
        match Search::new(bounds, sight.as_ref()).run(steps, limits) {
            // The same once more, with all values told apart, explains it better. It may take much longer.
            Found::Nothing { step, values, open } => {
                let bounds = Bounds {
                    work: TRIALS[0].1,
                    ..bounds
                };
                let better = Search::new(bounds, None).run(steps, limits);
                return match better {
                    Found::Nothing { .. } => better,
                    Found::Order | Found::Bound(_) => Found::Nothing { step, values, open },
                };
            }
            Found::Bound(bound) if optional == ALL => ended = Found::Bound(bound),
            Found::Bound(_) => {}
            proof => return proof,
        }
    }
    ended
}

/// The answer that nothing explains, what was possible before it, who wrote these values, and what was going on.
pub(super) fn explain(
    operations: &[Operation],
    steps: &[Step],
    step: &Step,
    values: &[State],
    open: &[usize],
) -> Vec<Sentence> {
    const SHOWN: usize = 8;
    let mut shown: Vec<String> = (values.iter().take(SHOWN))
        .map(|state| shown_value(operations, steps, *state))
        .collect();
    if values.len() > SHOWN {
        shown.push(counted(values.len() - SHOWN, "other", "others"));
    }
    let object = match name_of(&operations[step.place].key) {
        Some(key) => format!("key {key}"),
        None => "the register".to_owned(),
    };
    let in_sentence = |place: usize| sentence(&operations[place]);
    let possible = shown.join(" or ");
    let mut sentences = vec![
        in_sentence(step.place).map(|text| format!("{text}, which nothing explains")),
        format!("before that answer, {object} could only be {possible}").into(),
    ];
    let answered = match step.effect {
        Effect::Is(value) | Effect::Changes(value, _) => Some(value),
        Effect::IsNot(_) | Effect::Becomes(_) | Effect::Grows(_) => None,
    };
    let named = values.iter().take(SHOWN).copied().chain(answered);
    let writes: BTreeSet<usize> = named
        .filter_map(|value| last_write(steps, value, step))
        .collect();
    let earlier = writes.iter().filter(|place| !open.contains(place));
    sentences
        .extend(earlier.map(|place| in_sentence(*place).map(|text| format!("earlier, {text}"))));
    let others = open.iter().filter(|place| **place != step.place);
    sentences.extend(
        others.map(|place| in_sentence(*place).map(|text| format!("at the same time, {text}"))),
    );
    sentences
}

/// The place of the last operation that wrote a value, of those that were called before another was answered.
fn last_write(steps: &[Step], value: State, before: &Step) -> Option<usize> {
    let writes = |step: &&Step| matches!(step.effect, Effect::Becomes(new) | Effect::Changes(_, new) if new == value);
    let earlier = steps
        .iter()
        .filter(|step| step.called < before.returned && *step != before);
    Some(earlier.filter(writes).max_by_key(|step| step.called)?.place)
}

/// A value as an operation names it. Texts that were appended to are known by their hash only, until someone reads them.
fn shown_value(operations: &[Operation], steps: &[Step], state: State) -> String {
    if state == FIRST {
        return "as at first".to_owned();
    }
    if state == UNSEEN {
        return "a value that nobody sees later".to_owned();
    }
    let named = steps.iter().find_map(|step| {
        let Operation { given, answer, .. } = &operations[step.place];
        let pair = given.as_list();
        match step.effect {
            Effect::Is(value) if value == state => Some(pair.map_or(answer, |pair| &pair[0])),
            Effect::Becomes(value) if value == state => Some(given),
            Effect::Changes(_, value) if value == state => pair.map(|pair| &pair[1]),
            _ => None,
        }
    });
    named.map_or_else(|| "a text that nobody read".to_owned(), short)
}
