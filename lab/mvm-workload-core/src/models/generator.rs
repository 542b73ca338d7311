//! Draws the operations of clients from a seed. Keys are skewed, and written values are unique.
//! The model's descriptor chooses each operation.
//!
//! A key is retired after a fixed number of operations, or sooner if several have an unknown
//! outcome: those may take effect at any later time, which makes the key expensive to check.

mod mix;

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use mvm_check_core::{
    checkers::DataModel,
    operations::{Function, Kind, Value},
};

pub use self::mix::Mix;
pub use crate::models::bank::BALANCE;
use crate::models::{Contents, Drawer, Model, Verb, bank, stream::StreamState};

/// So many draws find every operation that a client supports, but for a chance of one in a billion.
const DRAWS_MAX: usize = 200;

/// An operation for a client to invoke.
#[derive(Clone, Debug, PartialEq)]
pub struct Invocation {
    /// The function to invoke.
    pub function: Function,
    /// Its `f` in the request and in the history.
    pub name: &'static str,
    /// The key, if the model has several objects.
    pub key: Option<Value>,
    /// The argument.
    pub value: Value,
}

impl Invocation {
    /// Creates an operation.
    pub fn new(verb: impl Into<Verb>, key: Option<Value>, value: Value) -> Invocation {
        let Verb { function, name } = verb.into();
        Invocation {
            function,
            name,
            key,
            value,
        }
    }

    pub(crate) const fn verb(&self) -> Verb {
        let Invocation { function, name, .. } = *self;
        Verb { function, name }
    }

    /// Returns the request as a line of JSON, without the newline.
    pub fn line(&self) -> String {
        let Invocation { name, value, .. } = self;
        let key = self.key.as_ref().unwrap_or(&Value::Nil);
        format!(r#"{{"f":"{name}","key":{key},"value":{value}}}"#)
    }

    /// Returns whether it is read-only, so that a missing response can count as a failure.
    pub fn is_read(&self) -> bool {
        let reads = |part: &Value| {
            part.as_list()
                .and_then(<[Value]>::first)
                .and_then(Value::as_text)
                == Some("r")
        };
        match self.function {
            Function::Txn => self.value.as_list().unwrap_or_default().iter().all(reads),
            function => matches!(function, Function::Read | Function::Get),
        }
    }
}

pub(crate) struct ActiveKey {
    pub(crate) name: Value,
    calls: u32,
    unknown: u32,
    /// The value that a client last observed.
    pub(crate) last: Value,
}

/// Chooses operations.
pub struct Generator {
    pub(crate) model: Arc<Model>,
    pub(crate) random: Rng,
    /// The first is used most.
    pub(crate) keys: Vec<ActiveKey>,
    pub(crate) retired: Vec<Value>,
    /// Retired keys that will be used again, each once `values` has reached its number.
    aging: VecDeque<(i64, ActiveKey)>,
    pub(crate) mix: Mix,
    /// Whether the factors of the mix apply to the next operation.
    pub(crate) is_mixed: bool,
    names: u64,
    pub(crate) values: i64,
    /// The locks that clients hold.
    pub(crate) held: HashMap<usize, Value>,
    /// The last transfer of each client, if its outcome is unknown. The client repeats it, since
    /// unknown transfers between the same accounts can hide fewer losses than various ones.
    pub(crate) unsettled: HashMap<usize, Invocation>,
    /// About how many elements are in the queue.
    pub(crate) queued: u32,
    unsupported: Vec<Verb>,
    pub(crate) streams: StreamState,
    pub(crate) drawer: Drawer,
}

impl Generator {
    /// Creates a generator. The same seed and the same results yield the same operations.
    pub fn new(kind: DataModel, seed: u64) -> Generator {
        Generator::of(Model::of(kind), seed)
    }

    pub(crate) fn of(model: Arc<Model>, seed: u64) -> Generator {
        let mut generator = Generator {
            model,
            random: Rng::with_seed(seed),
            keys: Vec::new(),
            retired: Vec::new(),
            aging: VecDeque::new(),
            mix: Mix::default(),
            is_mixed: false,
            names: 0,
            values: 0,
            held: HashMap::new(),
            unsettled: HashMap::new(),
            queued: 0,
            unsupported: Vec::new(),
            streams: StreamState::default(),
            drawer: Drawer::default(),
        };
        generator.set_mix(Mix::default());
        generator
    }

    pub(crate) fn set_mix(&mut self, mix: Mix) {
        let count = usize::from(match (self.model.keys.usual, mix.keys) {
            (usual @ 0, _) | (usual, 0) => usual,
            (_, keys) => keys,
        });
        while self.keys.len() < count {
            let key = self.new_key();
            self.keys.push(key);
        }
        self.retired
            .extend(self.keys.drain(count..).map(|key| key.name));
        self.mix = mix;
    }

    /// Draws an operation by its weight.
    pub(crate) fn choose(&mut self) -> Function {
        let mut weights = self.model.weights.clone();
        let mut sum = 0;
        for (verb, weight) in &mut weights {
            let factor = self.mix.factors.get(verb.name);
            sum += *weight
                * factor
                    .filter(|_| self.is_mixed)
                    .map_or(1, |it| u32::from(*it));
            *weight = sum;
        }
        let drawn = self.random.u32(0..sum.max(1));
        let chosen = weights.iter().find(|(_, end)| drawn < *end);
        chosen
            .or(weights.first())
            .map_or(Function::Read, |it| it.0.function)
    }

    /// Draws the next operations from another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.random.seed(seed);
    }

    /// Returns the account names of a bank; empty for other workloads.
    pub fn accounts(kind: DataModel) -> Vec<String> {
        match Model::of(kind).contents {
            Contents::Balances => (0..bank::ACCOUNTS).map(bank::account).collect(),
            _ => Vec::new(),
        }
    }

    fn new_key(&mut self) -> ActiveKey {
        self.names += 1;
        ActiveKey {
            name: Value::text(format!("k{}", self.names)),
            calls: 0,
            unknown: 0,
            last: Value::Nil,
        }
    }

    pub(crate) const fn new_value(&mut self) -> Value {
        self.values += 1;
        Value::Int(self.values)
    }

    /// Draws the index of a key. Each is half as likely as the one before, unless they are many.
    pub(crate) fn place(&mut self) -> usize {
        let last = self.keys.len() - 1;
        if last >= usize::from(self.model.keys.usual) {
            return self.random.usize(..=last);
        }
        (0..last).find(|_| self.random.bool()).unwrap_or(last)
    }

    /// Returns the next operation of a client; `None` after an error of a user's model.
    pub fn draw(&mut self, client: usize) -> Option<Invocation> {
        (self.model.draw)(self, client)
    }

    pub(crate) fn is_queue(&self) -> bool {
        self.model.contents == Contents::Queue
    }

    /// Returns the next operation of a client that it supports, if there is one. A read is drawn
    /// again up to `redraws` times.
    pub(crate) fn next_supported(&mut self, client: usize, redraws: usize) -> Option<Invocation> {
        for draw in 0..DRAWS_MAX {
            let invocation = self.draw(client)?;
            if self.supports(invocation.verb()) && (draw >= redraws || !invocation.is_read()) {
                return Some(invocation);
            }
        }
        None
    }

    /// Returns the next operation of a client that only reads.
    pub(crate) fn next_read(&mut self, client: usize) -> Option<Invocation> {
        self.model.draw_read?(self, client).filter(|read| self.supports(read.verb()))
    }

    /// Draws mostly a key in use or just retired, and sometimes a settled one.
    pub(crate) fn key_to_read(&mut self) -> Value {
        let (old, recent) = (self.retired.len(), self.keys.len());
        match self.random.u32(0..8) {
            _ if recent == 0 => Value::Nil,
            0 if old > 0 => self.retired[self.random.usize(..old)].clone(),
            1..4 if old > 0 => {
                self.retired[self.random.usize(old.saturating_sub(recent)..old)].clone()
            }
            _ => {
                let place = self.place();
                self.keys[place].name.clone()
            }
        }
    }

    /// Never asks for this operation again.
    pub(crate) fn forbid(&mut self, verb: Verb) {
        self.unsupported.push(verb);
    }

    pub(crate) fn supports(&self, verb: Verb) -> bool {
        !self.unsupported.contains(&verb)
    }

    /// Returns whether the client supports the operations that show what the system holds.
    pub(crate) fn can_read(&self) -> bool {
        let reads = [Function::Read, Function::Get, Function::Drain];
        !(self.unsupported.iter()).any(|verb| reads.contains(&verb.function))
    }

    /// Stops writing to the keys in use. Otherwise the next write would hide that the last ones
    /// were lost.
    pub(crate) fn seal(&mut self) {
        for place in 0..self.keys.len() {
            if self.keys[place].calls > 0 && self.model.keys.are_sealed {
                self.retire(place);
            }
        }
    }

    /// Returns how long a client works under the lock that it has just acquired: mostly briefly,
    /// and sometimes longer than a lease.
    pub(crate) fn hold(&mut self, client: usize) -> Option<Duration> {
        self.held.get(&client)?;
        Some(Duration::from_millis(match self.random.u32(0..30) {
            0 => self.random.u64(1000..6000),
            _ => self.random.u64(20..300),
        }))
    }

    /// Chooses a key and counts its use.
    pub(crate) fn use_key(&mut self) -> Value {
        let place = self.place();
        self.use_key_at(place)
    }

    pub(crate) fn use_key_at(&mut self, place: usize) -> Value {
        let name = self.keys[place].name.clone();
        self.keys[place].calls += 1;
        if self.keys[place].calls >= self.model.keys.calls_max {
            self.retire(place);
        }
        name
    }

    fn retire(&mut self, place: usize) {
        let next = match self.aging.pop_front_if(|(due, _)| *due <= self.values) {
            Some((_, key)) => {
                self.retired.retain(|name| *name != key.name);
                key
            }
            None => self.new_key(),
        };
        let old = std::mem::replace(&mut self.keys[place], next);
        self.retired.push(old.name.clone());
        // Few keys return, because a later write hides a loss that no read has seen.
        let is_cheap = old.unknown == 0 && old.calls < self.model.keys.calls_max;
        if self.mix.age > 0 && is_cheap && self.random.u32(0..4) == 0 {
            self.aging
                .push_back((self.values + i64::from(self.mix.age), old));
        }
    }

    /// Records the outcome of an operation.
    pub fn record_completion(
        &mut self,
        client: usize,
        invocation: &Invocation,
        end: Kind,
        answer: &Value,
    ) {
        (self.model.observe)(self, client, invocation, end, answer);
        if end == Kind::Info && !invocation.is_read() && !self.is_stream() {
            self.count_unknown(invocation);
        }
    }

    pub(crate) fn count_unknown(&mut self, invocation: &Invocation) {
        let parts = invocation.value.as_list().unwrap_or_default();
        let mut names: Vec<Value> = match invocation.function {
            Function::Txn => parts
                .iter()
                .filter_map(|part| part.as_list()?.get(1).cloned())
                .collect(),
            _ => invocation.key.iter().cloned().collect(),
        };
        names.dedup();
        self.aging.retain(|(_, key)| !names.contains(&key.name));
        for name in names {
            let Some(place) = self.keys.iter().position(|key| key.name == name) else {
                continue;
            };
            self.keys[place].unknown += 1;
            if self.keys[place].unknown >= self.model.keys.unknown_max {
                self.retire(place);
            }
        }
    }

    /// Returns the final operations. They read everything, since unread data cannot be checked.
    pub fn final_operations(&self) -> Vec<Invocation> {
        let mut last = (self.model.finals)(self);
        last.retain(|invocation| self.supports(invocation.verb()));
        last
    }

    pub(crate) fn all_keys(&self) -> impl Iterator<Item = Value> {
        let active = self.keys.iter().map(|key| &key.name);
        self.retired.iter().chain(active).cloned()
    }

    pub(crate) fn reads_of_all_keys(&self) -> Vec<Invocation> {
        let read = |key| Some(self.model.read?(key));
        self.all_keys().filter_map(read).collect()
    }
}

#[cfg(test)]
mod tests;
