//! Judges registers and texts as events come. Histories of other models are judged again from their beginning, by [`super::check`].
//!
//! Each time that no operation on a key is open, what happened since the last such moment is judged, and forgotten. A key that is
//! never at rest is judged in the end.

use std::{collections::HashMap, time::Duration};

use super::{
    CheckError, Checked, Limits, Model, Verdict,
    object::{Step, Values},
    register::explain,
    search::{Bounds, Found, Search},
};
use crate::operations::{Event, Kind, Operation, Outcome, PairError, Value};

/// Why an event cannot be judged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OnlineError {
    /// It does not fit those before it.
    #[error(transparent)]
    Pair(#[from] PairError),
    /// It does not fit the model.
    #[error(transparent)]
    Check(#[from] CheckError),
}

struct Key {
    values: Values,
    search: Search<'static>,
    /// What was not judged yet.
    operations: Vec<Operation>,
    open: usize,
    judged: usize,
    /// Whether there is nothing more to find: it was convicted, or a limit was reached.
    decided: bool,
}

/// A judge that takes events as they come.
pub struct Online {
    model: Model,
    bounds: Bounds,
    keys: HashMap<Value, Key>,
    /// By process, the key and the place of what it called.
    open: HashMap<u64, (Value, usize)>,
    events: u32,
    checked: Checked,
}

impl Online {
    /// A judge of registers or texts. `work` bounds what each moment of rest may cost; a million takes about a second.
    pub fn new(model: Model, work: u64) -> Result<Online, CheckError> {
        match model {
            Model::Register | Model::Kv => {}
            Model::Set | Model::Queue | Model::Lock | Model::Bank | Model::Append => {
                return Err(CheckError::Online);
            }
        }
        let bounds = Bounds {
            optional: u32::MAX,
            work,
            ways: 1 << 20,
        };
        Ok(Online {
            model,
            bounds,
            keys: HashMap::new(),
            open: HashMap::new(),
            events: 0,
            checked: Checked::default(),
        })
    }

    /// Takes the next event, and judges its key if that is at rest now.
    pub fn push(&mut self, event: Event) -> Result<(), OnlineError> {
        let Event {
            process, function, ..
        } = event;
        let now = self.events;
        let outcome = match event.kind {
            Kind::Invoke => {
                if !self.model.functions().contains(&function) {
                    return Err(OnlineError::Check(CheckError::Function {
                        function: function.as_str(),
                        event: now,
                    }));
                }
                if self.open.contains_key(&process) {
                    return Err(OnlineError::Pair(PairError::Busy(process)));
                }
                let name = event.key.unwrap_or_default();
                let key = self.keys.entry(name.clone()).or_insert_with(|| Key {
                    values: Values::default(),
                    search: Search::new(self.bounds, None),
                    operations: Vec::new(),
                    open: 0,
                    judged: 0,
                    decided: false,
                });
                key.open += 1;
                self.open
                    .insert(process, (name.clone(), key.operations.len()));
                key.operations.push(Operation {
                    process,
                    function,
                    outcome: Outcome::Info,
                    has_error: false,
                    called: now,
                    returned: u32::MAX,
                    time: event.time,
                    key: name,
                    given: event.value,
                    answer: Value::Nil,
                });
                self.events += 1;
                return Ok(());
            }
            Kind::Ok => Outcome::Ok,
            Kind::Fail => Outcome::Fail,
            Kind::Info => Outcome::Info,
        };
        let (name, place) = self.open.remove(&process).ok_or(PairError::Idle(process))?;
        self.events += 1;
        let Some(key) = self.keys.get_mut(&name) else {
            return Ok(());
        };
        let operation = &mut key.operations[place];
        operation.outcome = outcome;
        operation.returned = now;
        operation.has_error = event.error.is_some();
        operation.answer = event.value;
        key.open -= 1;
        match key.open {
            0 => Ok(judge(&name, key, &mut self.checked)?),
            _ => Ok(()),
        }
    }

    /// What is known so far. An invalid verdict stays one, whatever follows.
    pub const fn verdict_so_far(&self) -> &Verdict {
        &self.checked.verdict
    }

    /// [`Online::verdict_so_far`], with the events that show its findings.
    #[doc(hidden)]
    pub const fn checked_so_far(&self) -> &Checked {
        &self.checked
    }

    /// Judges what is left. What was not answered is unknown.
    pub fn finish(mut self) -> Result<Verdict, CheckError> {
        for (name, key) in &mut self.keys {
            judge(name, key, &mut self.checked)?;
        }
        Ok(self.checked.verdict)
    }
}

fn judge(name: &Value, key: &mut Key, checked: &mut Checked) -> Result<(), CheckError> {
    let operations = std::mem::take(&mut key.operations);
    checked.verdict.operations += operations.len();
    key.judged += operations.len();
    if key.decided {
        return Ok(());
    }
    let mut steps: Vec<Step> = Vec::with_capacity(operations.len());
    for (place, operation) in operations.iter().enumerate() {
        steps.extend(key.values.step(place, operation)?);
    }
    // The bound of work is the limit.
    let limits = Limits::new(&|| Duration::MAX);
    match key.search.run(&steps, &limits) {
        Found::Order => return Ok(()),
        Found::Nothing { step, values, open } => {
            let sentences = explain(&operations, &steps, &step, &values, &open);
            checked.found("not linearizable", name, sentences);
        }
        Found::Bound(bound) => {
            checked.doubt(name, key.judged, format!("{bound} ended the search"));
        }
    }
    key.decided = true;
    Ok(())
}
