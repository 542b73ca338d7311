//! The leader's bookkeeping, for released commands and outcomes.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use std::time::Duration;

use crate::{
    Change, Command, JobId, JobSpec, KeeperConfig, KeeperFact, Outcome, UnixMillis,
    convert::convert_list, responses::convert_outcome,
};

/// Tracks leases, backoffs and schedules on the leader: see [`mvm_queue_core::Keeper`].
#[derive(Debug)]
pub struct Keeper(mvm_queue_core::Keeper);

impl Keeper {
    pub fn new(config: KeeperConfig) -> Self {
        Self(mvm_queue_core::Keeper::new(config))
    }

    pub fn elected(&mut self, facts: &[KeeperFact], now: Duration) {
        self.0.elected(&convert_list(facts.to_vec()), now);
    }

    pub fn deposed(&mut self) {
        self.0.deposed();
    }

    pub const fn doubt(&mut self) {
        self.0.doubt();
    }

    pub const fn doubts(&self) -> bool {
        self.0.doubts()
    }

    pub fn wants_sync(&self, now: Duration) -> bool {
        self.0.wants_sync(now)
    }

    pub fn sync(&mut self, facts: &[KeeperFact], now: Duration) {
        self.0.sync(&convert_list(facts.to_vec()), now);
    }

    pub fn applied(&mut self, command: &Command, outcome: &Outcome, now: Duration) {
        let outcome = convert_outcome(outcome.clone());
        self.0.applied(&command.clone().into(), &outcome, now);
    }

    pub fn poll(
        &mut self,
        now: Duration,
        wall: UnixMillis,
        new_id: &mut dyn FnMut(&JobSpec) -> JobId,
    ) -> Vec<Change> {
        convert_list(self.0.poll(now, wall, new_id))
    }

    pub fn wake(&self, now: Duration, wall: UnixMillis) -> Option<Duration> {
        self.0.wake(now, wall)
    }
}
