//! Keeps mutexes held across a fault, until another client has tried to acquire them. A release
//! during an outage has an unknown outcome, which would explain a mutex that the system forgot.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mvm_check_core::operations::{Function, Value};
use mvm_clock::Instant;

use crate::{
    generator::{Generator, Invocation},
    protocol::{Answer, Completion},
};

/// The longest time for which a fault waits until there is a holder.
pub(super) const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps holders waiting while it lives, from before a fault until its servers are back.
#[derive(Clone, Default)]
pub(crate) struct HoldGuard(Arc<()>);

/// The clients that wait with their release.
#[derive(Default)]
pub(crate) struct Holders {
    waiting: BTreeMap<usize, Value>,
    guard: HoldGuard,
    /// They give up so long after the last guard, since no other client may ever get a response.
    patience: Duration,
    calm_since: Option<Instant>,
    /// Whether clients report a held mutex as a refusal, rather than as an error or a timeout.
    has_refusals: bool,
}

impl Holders {
    pub(super) fn new(recovery: Duration) -> Holders {
        let mut holders = Holders::default();
        holders.recover_within(recovery);
        holders
    }

    /// Ends all guards. Holders must succeed again in the `allowed` time, like all clients.
    pub(crate) fn recover_within(&mut self, allowed: Duration) {
        (self.guard, self.patience) = (HoldGuard::default(), allowed / 2);
    }

    pub(super) fn guard(&self) -> HoldGuard {
        self.guard.clone()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn contains(&self, client: usize) -> bool {
        self.waiting.contains_key(&client)
    }

    /// Makes the present holders wait, up to half of the `clients`. The others get new keys.
    pub(super) fn begin(&mut self, generator: &mut Generator, clients: usize) {
        self.calm_since = None;
        for (client, key) in BTreeMap::from_iter(generator.held.clone()) {
            if self.waiting.len() < clients / 2 {
                generator.count_unknown(&acquire(&key));
                self.waiting.insert(client, key);
            }
        }
    }

    /// Returns whether a client must still wait.
    pub(super) fn waits(&mut self, client: usize, now: Instant) -> bool {
        let is_calm = Arc::strong_count(&self.guard.0) == 1;
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));
        if self.calm_since.is_some_and(|at| now >= at + self.patience) {
            self.waiting.clear();
        }
        self.contains(client)
    }

    /// Sometimes returns an attempt at a waiting holder's mutex, for a client that holds none.
    pub(super) fn draw(&self, generator: &mut Generator, client: usize) -> Option<Invocation> {
        let key = self.waiting.values().next()?;
        let is_free = self.calm_since.is_some() && !generator.held.contains_key(&client);
        (is_free && generator.random.bool()).then(|| acquire(key))
    }

    /// Ends a holder's wait if this response shows the state of its mutex after the faults.
    /// `served` is the start of that client's latest operation that the system processed.
    pub(super) fn observe(&mut self, call: &Invocation, answer: &Answer, served: Option<Instant>) {
        if call.function != Function::Acquire {
            return;
        }
        self.has_refusals |= answer.end == Completion::Fail && answer.is_served();
        let is_connected = self.calm_since.is_some() && served >= self.calm_since;
        if is_connected && (answer.is_served() || !self.has_refusals) {
            self.waiting.retain(|_, key| call.key.as_ref() != Some(key));
        }
    }
}

fn acquire(key: &Value) -> Invocation {
    Invocation::new(Function::Acquire, Some(key.clone()), Value::Nil)
}
