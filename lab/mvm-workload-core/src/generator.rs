//! Draws the operations of clients from a seed. Keys are skewed, written values are unique, and the
//! final operations read every key.
//!
//! A key is retired after a fixed number of operations, or sooner if several have an unknown
//! outcome: those may take effect at any later time, which makes the key expensive to check.

mod mix;
mod streams;

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use fastrand::Rng;
use mvm_check_core::{
    checkers::{DataModel, function_name},
    operations::{Function, Kind, Value},
};

pub use self::mix::Mix;
use self::{
    mix::{usual_keys, weights},
    streams::StreamState,
};
use crate::stream::poll_argument;

/// The initial balance of each account.
pub const BALANCE: i64 = 100;
/// The last character of each string that is put or appended.
pub(crate) const PART_END: char = ',';
pub(crate) const ACCOUNTS: usize = 5;
/// The largest amount of a transfer.
pub(crate) const AMOUNT_MAX: i64 = 5;
/// A key is retired after this many operations with an unknown outcome.
const UNKNOWN_MAX: u32 = 8;
/// At this length, clients only dequeue, so that the final drain is quick.
const QUEUED_MAX: u32 = 50;
/// So many draws find every operation that a client supports, but for a chance of one in a billion.
const DRAWS_MAX: usize = 200;

/// An operation for a client to invoke.
#[derive(Clone, Debug, PartialEq)]
pub struct Invocation {
    /// The function to invoke.
    pub function: Function,
    /// The key, if the model has several objects.
    pub key: Option<Value>,
    /// The argument.
    pub value: Value,
}

impl Invocation {
    pub(crate) fn new(function: Function, key: Option<Value>, value: Value) -> Invocation {
        Invocation {
            function,
            key,
            value,
        }
    }

    /// Returns the request as a line of JSON, without the newline.
    pub fn line(&self) -> String {
        self.line_with(self.function.as_str())
    }

    /// Like [`Invocation::line`], with the name that the function has in this kind of workload.
    pub(crate) fn request(&self, kind: DataModel) -> String {
        self.line_with(function_name(kind, self.function))
    }

    fn line_with(&self, function: &str) -> String {
        let key = self.key.as_ref().unwrap_or(&Value::Nil);
        let value = &self.value;
        format!(r#"{{"f":"{function}","key":{key},"value":{value}}}"#)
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

    /// Returns the operation that only reads `key`, if this kind has one.
    pub(crate) fn read(kind: DataModel, key: Value) -> Option<Invocation> {
        Some(match kind {
            DataModel::Register | DataModel::Set | DataModel::Counter => {
                Invocation::new(Function::Read, Some(key), Value::Nil)
            }
            DataModel::Append | DataModel::RwRegister => {
                let read = Value::list([Value::text("r"), key, Value::Nil]);
                Invocation::new(Function::Txn, None, Value::list([read]))
            }
            DataModel::Stream => Invocation::new(Function::Read, Some(key), poll_argument(0, 0)),
            DataModel::Kv => Invocation::new(Function::Get, Some(key), Value::Nil),
            DataModel::Bank => Invocation::new(Function::Read, None, Value::Nil),
            _ => return None,
        })
    }
}

struct ActiveKey {
    name: Value,
    calls: u32,
    unknown: u32,
    /// The value that a client last observed.
    last: Value,
}

/// Chooses operations.
pub struct Generator {
    kind: DataModel,
    random: Rng,
    /// The first is used most.
    keys: Vec<ActiveKey>,
    retired: Vec<Value>,
    /// Retired keys that will be used again, each once `values` has reached its number.
    aging: VecDeque<(i64, ActiveKey)>,
    pub(crate) mix: Mix,
    /// Whether the factors of the mix apply to the next operation.
    pub(crate) is_mixed: bool,
    names: u64,
    values: i64,
    /// The locks that clients hold.
    pub(crate) held: HashMap<usize, Value>,
    /// The last transfer of each client, if its outcome is unknown. The client repeats it, since
    /// unknown transfers between the same accounts can hide fewer losses than various ones.
    unsettled: HashMap<usize, Invocation>,
    /// About how many elements are in the queue.
    pub(crate) queued: u32,
    unsupported: Vec<Function>,
    streams: StreamState,
}

impl Generator {
    /// Creates a generator. The same seed and the same results yield the same operations.
    pub fn new(kind: DataModel, seed: u64) -> Generator {
        let mut generator = Generator {
            kind,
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
        };
        generator.set_mix(Mix::default());
        generator
    }

    pub(crate) fn set_mix(&mut self, mix: Mix) {
        let count = usize::from(match (usual_keys(self.kind), mix.keys) {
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
    fn choose(&mut self) -> Function {
        let mut weights = weights(self.kind).to_vec();
        let mut sum = 0;
        for (function, weight) in &mut weights {
            let factor = self.mix.factors.get(function_name(self.kind, *function));
            sum += *weight
                * factor
                    .filter(|_| self.is_mixed)
                    .map_or(1, |it| u32::from(*it));
            *weight = sum;
        }
        let drawn = self.random.u32(0..sum.max(1));
        let chosen = weights.iter().find(|(_, end)| drawn < *end);
        chosen.or(weights.first()).map_or(Function::Read, |it| it.0)
    }

    /// Draws the next operations from another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.random.seed(seed);
    }

    /// Returns the account names of a bank; empty for other workloads.
    pub fn accounts(kind: DataModel) -> Vec<String> {
        match kind {
            DataModel::Bank => (1..=ACCOUNTS).map(|number| format!("a{number}")).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the operations that clients get before the final ones.
    pub(crate) fn functions(&self) -> Vec<Function> {
        match self.kind {
            DataModel::Lock | DataModel::Mutex => vec![Function::Acquire, Function::Release],
            DataModel::UniqueIds | DataModel::IncreasingIds => vec![Function::Read],
            DataModel::Append | DataModel::RwRegister => vec![Function::Txn],
            kind => weights(kind).iter().map(|it| it.0).collect(),
        }
    }

    /// Returns the number of operations after which a key is retired.
    const fn calls_max(&self) -> u32 {
        match self.kind {
            DataModel::Register | DataModel::Kv | DataModel::Counter | DataModel::Mutex => 200,
            DataModel::Append | DataModel::RwRegister => 150,
            DataModel::Set => 600,
            // Only sends count. This bounds the cost of a subscription from 0.
            DataModel::Stream => 1000,
            _ => u32::MAX,
        }
    }

    /// Returns the number of unknown outcomes after which a key is retired.
    const fn unknown_max(&self) -> u32 {
        match self.kind {
            DataModel::Lock => u32::MAX,
            // A mutex may now be held forever. Appends may take effect in any order, each of which
            // gives another string. An add that took effect can make up for one that was lost.
            DataModel::Mutex | DataModel::Kv | DataModel::Counter => 1,
            _ => UNKNOWN_MAX,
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

    fn new_value(&mut self) -> Value {
        self.values += 1;
        Value::Int(self.values)
    }

    /// Draws the index of a key. Each is half as likely as the one before, unless they are many.
    fn place(&mut self) -> usize {
        let last = self.keys.len() - 1;
        if last >= usize::from(usual_keys(self.kind)) {
            return self.random.usize(..=last);
        }
        (0..last).find(|_| self.random.bool()).unwrap_or(last)
    }

    /// Returns the next operation of a client.
    pub fn next(&mut self, client: usize) -> Invocation {
        match self.kind {
            DataModel::Register => self.register(),
            DataModel::Kv => self.string(),
            DataModel::Stream => self.send_or_poll(client),
            DataModel::UniqueIds | DataModel::IncreasingIds => {
                Invocation::new(Function::Read, None, Value::Nil)
            }
            DataModel::Set | DataModel::Counter => {
                let key = Some(self.use_key());
                match (self.choose(), self.kind) {
                    (Function::Read, _) => Invocation::new(Function::Read, key, Value::Nil),
                    (_, DataModel::Set) => Invocation::new(Function::Add, key, self.new_value()),
                    _ => Invocation::new(Function::Add, key, Value::Int(self.random.i64(1..=5))),
                }
            }
            DataModel::Bank => self.bank(client),
            DataModel::Queue | DataModel::FifoQueue => match self.choose() {
                Function::Enqueue if self.queued < QUEUED_MAX => self.enqueue(),
                _ => Invocation::new(Function::Dequeue, None, Value::Nil),
            },
            DataModel::Lock | DataModel::Mutex => match self.held.remove(&client) {
                Some(key) => Invocation::new(Function::Release, Some(key), Value::Nil),
                None => Invocation::new(Function::Acquire, Some(self.lock()), Value::Nil),
            },
            _ => {
                let parts = self.random.usize(1..=4);
                let parts: Vec<Value> = (0..parts).map(|_| self.part()).collect();
                Invocation::new(Function::Txn, None, Value::list(parts))
            }
        }
    }

    pub(crate) const fn is_queue(&self) -> bool {
        matches!(self.kind, DataModel::Queue | DataModel::FifoQueue)
    }

    pub(crate) fn enqueue(&mut self) -> Invocation {
        Invocation::new(Function::Enqueue, None, self.new_value())
    }

    /// Returns the next operation of a client that it supports, if there is one. A read is drawn
    /// again up to `redraws` times.
    pub(crate) fn next_supported(&mut self, client: usize, redraws: usize) -> Option<Invocation> {
        for draw in 0..DRAWS_MAX {
            let invocation = self.next(client);
            if self.supports(invocation.function) && (draw >= redraws || !invocation.is_read()) {
                return Some(invocation);
            }
        }
        None
    }

    /// Returns the next operation of a client that only reads: mostly of keys in use or just
    /// retired, and sometimes of settled ones.
    pub(crate) fn next_read(&mut self, client: usize) -> Option<Invocation> {
        if self.is_stream() {
            return self.supports(Function::Read).then(|| self.poll(client));
        }
        let (old, recent) = (self.retired.len(), self.keys.len());
        let key = match self.random.u32(0..8) {
            _ if recent == 0 => Value::Nil,
            0 if old > 0 => self.retired[self.random.usize(..old)].clone(),
            1..4 if old > 0 => {
                self.retired[self.random.usize(old.saturating_sub(recent)..old)].clone()
            }
            _ => {
                let place = self.place();
                self.keys[place].name.clone()
            }
        };
        Invocation::read(self.kind, key).filter(|read| self.supports(read.function))
    }

    /// Never asks for this operation again.
    pub(crate) fn forbid(&mut self, function: Function) {
        self.unsupported.push(function);
    }

    pub(crate) fn supports(&self, function: Function) -> bool {
        !self.unsupported.contains(&function)
    }

    /// Returns whether the client supports an operation that shows what the system holds.
    pub(crate) fn can_read(&self) -> bool {
        let reads = [Function::Read, Function::Get, Function::Drain];
        reads.into_iter().all(|function| self.supports(function))
    }

    const fn has_locks(&self) -> bool {
        matches!(self.kind, DataModel::Lock | DataModel::Mutex)
    }

    /// Stops writing to the keys in use. Otherwise the next write would hide that the last ones
    /// were lost. A send hides nothing, and subscriptions must last through faults.
    pub(crate) fn seal(&mut self) {
        for place in 0..self.keys.len() {
            if self.keys[place].calls > 0 && !self.has_locks() && !self.is_stream() {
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
    fn use_key(&mut self) -> Value {
        let place = self.place();
        self.use_key_at(place)
    }

    fn use_key_at(&mut self, place: usize) -> Value {
        let name = self.keys[place].name.clone();
        self.keys[place].calls += 1;
        if self.keys[place].calls >= self.calls_max() {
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
        let is_cheap = old.unknown == 0 && old.calls < self.calls_max();
        if self.mix.age > 0 && is_cheap && self.random.u32(0..4) == 0 {
            self.aging
                .push_back((self.values + i64::from(self.mix.age), old));
        }
    }

    fn register(&mut self) -> Invocation {
        let place = self.place();
        let last = self.keys[place].last.clone();
        let key = Some(self.keys[place].name.clone());
        self.keys[place].calls += 1;
        if self.keys[place].calls >= self.calls_max() {
            self.retire(place);
        }
        match self.choose() {
            Function::Read => Invocation::new(Function::Read, key, Value::Nil),
            Function::Write => Invocation::new(Function::Write, key, self.new_value()),
            _ if last == Value::Nil => Invocation::new(Function::Write, key, self.new_value()),
            _ => {
                let pair = Value::list([last, self.new_value()]);
                Invocation::new(Function::Cas, key, pair)
            }
        }
    }

    fn string(&mut self) -> Invocation {
        let key = Some(self.use_key());
        let function = self.choose();
        if function == Function::Get {
            return Invocation::new(function, key, Value::Nil);
        }
        let part = format!("{}{PART_END}", self.new_value());
        Invocation::new(function, key, Value::text(part))
    }

    /// Chooses a lock. Some are retired mutexes, of which those that were never released must still
    /// be held.
    fn lock(&mut self) -> Value {
        if !self.retired.is_empty() && self.random.u32(0..16) == 0 {
            return self.retired[self.random.usize(..self.retired.len())].clone();
        }
        self.use_key()
    }

    fn part(&mut self) -> Value {
        // An append hides no loss. After one, it makes the list contradict earlier reads, which no
        // level allows, whereas a list that is only shorter may be stale.
        let old = self.retired.len();
        let key = if self.kind == DataModel::Append && old > 0 && self.random.u32(0..6) == 0 {
            let recent = old.saturating_sub(2 * self.keys.len())..old;
            self.retired[self.random.usize(recent)].clone()
        } else {
            self.use_key()
        };
        let write = if self.kind == DataModel::Append {
            "append"
        } else {
            "w"
        };
        // The seeds of saved runs without a mix must keep their transactions.
        let reads = match self.mix.factors.is_empty() {
            true => !self.random.bool(),
            false => self.choose() == Function::Read,
        };
        if reads {
            Value::list([Value::text("r"), key, Value::Nil])
        } else {
            Value::list([Value::text(write), key, self.new_value()])
        }
    }

    fn bank(&mut self, client: usize) -> Invocation {
        if self.choose() == Function::Read {
            return Invocation::new(Function::Read, None, Value::Nil);
        }
        // Not always, since this very transfer may be the cause.
        if let Some(transfer) = self.unsettled.remove(&client)
            && self.random.u32(0..8) > 0
        {
            return transfer;
        }
        let from = self.random.usize(0..ACCOUNTS);
        let to = (from + self.random.usize(1..ACCOUNTS)) % ACCOUNTS;
        let account = |place: usize| Value::text(format!("a{}", place + 1));
        let transfer = [
            (Value::text("from"), account(from)),
            (Value::text("to"), account(to)),
            (
                Value::text("amount"),
                Value::Int(self.random.i64(1..=AMOUNT_MAX)),
            ),
        ];
        Invocation::new(Function::Transfer, None, Value::Map(transfer.into()))
    }

    /// Records the outcome of an operation.
    pub fn record_completion(
        &mut self,
        client: usize,
        invocation: &Invocation,
        end: Kind,
        answer: &Value,
    ) {
        if self.is_stream() {
            return self.record_stream_result(client, invocation, end, answer);
        }
        if self.has_locks() && invocation.function == Function::Acquire && end == Kind::Ok {
            let key = invocation.key.clone().unwrap_or_default();
            self.held.insert(client, key);
        }
        match (invocation.function, end) {
            (Function::Transfer, Kind::Info) => {
                _ = self.unsettled.insert(client, invocation.clone())
            }
            (Function::Enqueue, Kind::Ok | Kind::Info) => self.queued += 1,
            // It is empty, whatever became of the others.
            (Function::Dequeue, Kind::Ok) if *answer == Value::Nil => self.queued = 0,
            (Function::Dequeue, Kind::Ok) => self.queued = self.queued.saturating_sub(1),
            _ => {}
        }
        let may_stay_held = (invocation.function, end) == (Function::Release, Kind::Fail);
        if may_stay_held || end == Kind::Info && !invocation.is_read() {
            self.unknown(invocation);
        }
        let seen = match (invocation.function, end) {
            (Function::Read, Kind::Ok) => answer.clone(),
            (Function::Write, Kind::Ok) => invocation.value.clone(),
            (Function::Cas, Kind::Ok) => match invocation.value.as_list() {
                Some([_, new]) => new.clone(),
                _ => return,
            },
            _ => return,
        };
        let mut keys = self.keys.iter_mut();
        if self.kind == DataModel::Register
            && let Some(key) = keys.find(|key| Some(&key.name) == invocation.key.as_ref())
        {
            key.last = seen;
        }
    }

    fn unknown(&mut self, invocation: &Invocation) {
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
            if self.keys[place].unknown >= self.unknown_max() {
                self.retire(place);
            }
        }
    }

    /// Returns the final operations. They read everything, since unread data cannot be checked.
    pub fn final_operations(&self) -> Vec<Invocation> {
        let names = self.retired.iter();
        let names = names.chain(self.keys.iter().map(|key| &key.name)).cloned();
        let mut last: Vec<Invocation> = match self.kind {
            DataModel::Bank => Invocation::read(self.kind, Value::Nil)
                .into_iter()
                .collect(),
            // A drain without a response may have taken anything, so little is left to it.
            DataModel::Queue | DataModel::FifoQueue => {
                let left = (0..self.queued).map(|_| Function::Dequeue);
                left.chain([Function::Drain])
                    .map(|function| Invocation::new(function, None, Value::Nil))
                    .collect()
            }
            DataModel::Stream if !self.supports(Function::Append) => Vec::new(),
            kind => names
                .filter_map(|name| Invocation::read(kind, name))
                .collect(),
        };
        last.retain(|invocation| self.supports(invocation.function));
        last
    }
}

#[cfg(test)]
mod tests;
