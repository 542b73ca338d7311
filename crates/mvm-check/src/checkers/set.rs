//! Sets to which elements are only added: what was acknowledged is in every later read.

use std::collections::{HashMap, hash_map::Entry};

use mvm_text::counted;

use super::{
    CheckError, Checked, Consistency, Limits, Options,
    verdict::{sentence, short},
};
use crate::operations::{Function, History, Operation, Outcome, Value};

struct Element<'a> {
    add: &'a Operation,
    /// Whether one of its adds may have taken effect.
    possible: bool,
    /// When it was acknowledged first.
    acknowledged: u32,
    called: u32,
    /// The last read that had it, by its number from 1.
    seen: usize,
    /// The first answer that had it; later reads must have it too.
    shown: u32,
    /// The last read to be called that should have it and has not.
    missing: Option<&'a Operation>,
    first_missing: Option<&'a Operation>,
}

pub(super) fn check(
    history: &History,
    options: Options,
    limits: &Limits<'_>,
) -> Result<Checked, CheckError> {
    let mut checked = Checked::of(history.operations().len());
    let mut keys: Vec<(&Value, Vec<&Operation>)> = Vec::new();
    let mut places = HashMap::new();
    for operation in history.operations() {
        let place = *places.entry(&operation.key).or_insert_with(|| {
            keys.push((&operation.key, Vec::new()));
            keys.len() - 1
        });
        keys[place].1.push(operation);
    }
    for (key, operations) in keys {
        look(key, &operations, options, limits, &mut checked)?;
    }
    Ok(checked)
}

fn look<'a>(
    key: &Value,
    operations: &[&'a Operation],
    options: Options,
    limits: &Limits<'_>,
    checked: &mut Checked,
) -> Result<(), CheckError> {
    let mut elements: Vec<Element<'a>> = Vec::new();
    let mut places: HashMap<&Value, usize> = HashMap::new();
    for add in operations
        .iter()
        .filter(|one| one.function == Function::Add)
    {
        let possible = add.outcome != Outcome::Fail;
        let acknowledged = match add.outcome {
            Outcome::Ok => add.returned,
            Outcome::Fail | Outcome::Info => u32::MAX,
        };
        match places.entry(&add.given) {
            Entry::Occupied(place) => {
                let element = &mut elements[*place.get()];
                if possible && !element.possible {
                    (element.add, element.called) = (add, add.called);
                }
                element.possible |= possible;
                element.acknowledged = element.acknowledged.min(acknowledged);
            }
            Entry::Vacant(place) => {
                place.insert(elements.len());
                elements.push(Element {
                    add,
                    possible,
                    acknowledged,
                    called: add.called,
                    seen: 0,
                    shown: u32::MAX,
                    missing: None,
                    first_missing: None,
                });
            }
        }
    }
    let answered = |one: &&&Operation| one.function == Function::Read && one.outcome == Outcome::Ok;
    let mut reads: Vec<&Operation> = operations.iter().filter(answered).copied().collect();
    reads.sort_unstable_by_key(|read| read.returned);
    for (number, read) in (1..).zip(&reads) {
        if limits.is_over() {
            checked.doubt(key, operations.len(), "the time limit ended the check");
            return Ok(());
        }
        let found = read.answer.as_list().ok_or_else(|| CheckError::Value {
            function: "read",
            event: read.called,
            value: short(&read.answer),
        })?;
        for value in found {
            let place = places.get(value).copied();
            let Some(element) = place.map(|place| &mut elements[place]) else {
                let why = format!("nobody added {}", short(value));
                checked.found("unexpected element", key, vec![sentence(read), why.into()]);
                continue;
            };
            if !element.possible || element.called > read.returned {
                let sentences = vec![sentence(element.add), sentence(read)];
                checked.found("unexpected element", key, sentences);
            }
            if element.seen == number {
                let why = format!("{} is in the answer twice", short(value));
                checked.found("duplicate element", key, vec![sentence(read), why.into()]);
            }
            element.seen = number;
            element.shown = element.shown.min(read.returned);
        }
        for element in &mut elements {
            let due = element.acknowledged.min(element.shown) < read.called;
            if due && element.seen != number {
                element.first_missing.get_or_insert(read);
                if element.missing.is_none_or(|last| last.called < read.called) {
                    element.missing = Some(read);
                }
            }
        }
    }
    // What is missing from the last read that should have it is lost; what came back was only late. Reads at once have no order.
    let is_strict = options.consistency == Consistency::StrictSerializable;
    let may_come_back = !options.has_ended && !is_strict;
    let mut late = (0, 0);
    for element in &elements {
        let (Some(first), Some(missing)) = (element.first_missing, element.missing) else {
            continue;
        };
        let came_back = element.seen != 0 && reads[element.seen - 1].returned > missing.called;
        if !came_back && !may_come_back {
            checked.found(
                "lost element",
                key,
                vec![sentence(element.add), sentence(missing)],
            );
        } else if is_strict {
            let after = missing.time.saturating_sub(element.add.time) / 1_000_000;
            let why = format!("it was missing until {after} ms after it was added");
            checked.found(
                "stale read",
                key,
                vec![sentence(element.add), sentence(first), why.into()],
            );
        } else {
            late.0 += 1;
            late.1 = late.1.max(missing.time.saturating_sub(element.add.time));
        }
    }
    if late.0 > 0 {
        let were = counted(late.0, "element was", "elements were");
        let longest = late.1 / 1_000_000;
        checked.note(format!("{were} missing for a time, {longest} ms at most"));
    }
    Ok(())
}
