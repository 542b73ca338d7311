//! Queues: what was put in comes out, once, and nothing else does. The order is not judged.

use std::collections::HashMap;

use mvm_text::counted;

use super::{
    CheckError, Checked, Options,
    verdict::{sentence, short},
};
use crate::operations::{Function, History, Operation, Outcome, Value};

#[derive(Default)]
struct Element<'a> {
    /// All calls that may have put it in.
    enqueued: Vec<&'a Operation>,
    refused: Option<&'a Operation>,
    dequeued: Vec<&'a Operation>,
}

#[derive(Default)]
struct Queue<'a> {
    elements: HashMap<&'a Value, Element<'a>>,
    /// In the order of their first mention.
    order: Vec<&'a Value>,
    operations: usize,
    /// The call of the last drain that found the end of the queue.
    drained: Option<&'a Operation>,
    /// How many elements unknown dequeues may have taken; any number if a drain is unknown.
    taken: usize,
}

impl<'a> Queue<'a> {
    fn element(&mut self, value: &'a Value) -> &mut Element<'a> {
        let order = &mut self.order;
        self.elements.entry(value).or_insert_with(|| {
            order.push(value);
            Element::default()
        })
    }
}

pub(super) fn check(history: &History, options: Options) -> Result<Checked, CheckError> {
    let mut checked = Checked::of(history.operations().len());
    let mut queues: Vec<(&Value, Queue<'_>)> = Vec::new();
    let mut places = HashMap::new();
    for operation in history.operations() {
        let place = *places.entry(&operation.key).or_insert_with(|| {
            queues.push((&operation.key, Queue::default()));
            queues.len() - 1
        });
        let queue = &mut queues[place].1;
        queue.operations += 1;
        match (operation.function, operation.outcome) {
            (Function::Enqueue, Outcome::Fail) => {
                queue.element(&operation.given).refused = Some(operation);
            }
            (Function::Enqueue, _) => queue.element(&operation.given).enqueued.push(operation),
            (Function::Dequeue, Outcome::Ok) if operation.answer != Value::Nil => {
                queue.element(&operation.answer).dequeued.push(operation);
            }
            (Function::Dequeue, Outcome::Info) => queue.taken = queue.taken.saturating_add(1),
            (Function::Drain, Outcome::Info) => queue.taken = usize::MAX,
            (Function::Drain, Outcome::Ok) => {
                let all = operation
                    .answer
                    .as_list()
                    .ok_or_else(|| CheckError::Value {
                        function: "drain",
                        event: operation.called,
                        value: short(&operation.answer),
                    })?;
                for value in all {
                    queue.element(value).dequeued.push(operation);
                }
                // What it left out may come later, as when a client took it and died.
                queue.drained = options.has_ended.then_some(operation);
            }
            _ => {}
        }
    }
    for (key, queue) in &queues {
        look(key, queue, options.at_least_once, &mut checked);
    }
    Ok(checked)
}

fn look(key: &Value, queue: &Queue<'_>, at_least_once: bool, checked: &mut Checked) {
    let (mut lost, mut again): (Vec<&Operation>, _) = (Vec::new(), 0);
    for value in &queue.order {
        let element = &queue.elements[value];
        let Element {
            enqueued,
            dequeued,
            refused,
        } = element;
        let begun = enqueued.iter().map(|enqueue| enqueue.called).min();
        let early = |dequeue: &&&Operation| begun.is_none_or(|begun| dequeue.returned < begun);
        if let Some(dequeue) = dequeued.iter().find(early) {
            let mut sentences = vec![sentence(dequeue)];
            sentences.extend(refused.or(enqueued.first().copied()).map(sentence));
            if sentences.len() == 1 {
                sentences.push(format!("nobody put {} in", short(value)).into());
            }
            checked.found("invented element", key, sentences);
        } else if dequeued.len() > enqueued.len() {
            again += 1;
            if !at_least_once {
                let shown = enqueued.iter().chain(dequeued).take(8);
                checked.found(
                    "duplicate delivery",
                    key,
                    shown.map(|one| sentence(one)).collect(),
                );
            }
        }
        let before_drain = |enqueue: &&&Operation| {
            let answered = enqueue.outcome == Outcome::Ok;
            answered
                && queue
                    .drained
                    .is_some_and(|drain| enqueue.returned < drain.called)
        };
        let due = enqueued.iter().filter(before_drain).count();
        // With deliveries that may repeat, one of them answers for all.
        let missing = match at_least_once {
            true => usize::from(due > 0 && dequeued.is_empty()),
            false => due.saturating_sub(dequeued.len()),
        };
        if missing > 0 {
            lost.extend(enqueued.iter().filter(before_drain).take(missing).copied());
        }
    }
    if lost.len() > queue.taken {
        let unknown = queue.taken;
        for enqueue in &lost {
            let mut sentences = vec![sentence(enqueue)];
            sentences.extend(queue.drained.map(sentence));
            if unknown > 0 {
                let are = counted(lost.len(), "element is", "elements are");
                sentences.push(
                    format!("{are} missing, and unknown dequeues took {unknown} at most").into(),
                );
            }
            checked.found("lost element", key, sentences);
        }
    } else if !lost.is_empty() {
        checked.note(format!(
            "{} missing, which unknown dequeues may have taken",
            counted(lost.len(), "element is", "elements are")
        ));
    }
    if queue.drained.is_none() && queue.operations > 0 {
        let note = "the history has no final drain, so lost and remaining elements look alike";
        checked.note(note.to_owned());
    }
    if at_least_once && again > 0 {
        let were = counted(again, "element was", "elements were");
        let note = format!("{were} delivered more than once");
        checked.note(note);
    }
}
