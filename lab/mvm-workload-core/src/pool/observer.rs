//! The client that asks which machine leads.

use std::time::Duration;

use mvm_clock::{Instant, sleep};

use super::{
    ClientPool, OPERATION_TIMEOUT,
    addresses::any_open,
    launcher::{is_unsupported, request_without_arguments},
};
use crate::{
    process::ClientProcess,
    protocol::{self, Completion},
};

/// While the leader is disturbed, a fault may be waiting for its successor.
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Otherwise only the count of changes needs it, and each question costs slow machines as much as
/// several operations.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(2);

impl ClientPool<'_> {
    /// Returns the leader as the observer finds it now, or else the last one that it named.
    pub(crate) async fn leader(&self, allowed: Duration) -> Option<String> {
        let now = Instant::now();
        self.leader_wanted.notify_one();
        self.within(allowed, |state| {
            state.is_leader_unsupported || state.leader_asked >= Some(now)
        })
        .await;
        self.state().leader.clone()
    }

    /// Asks until the run ends, or until the client turns out not to support it.
    pub(super) async fn observe(&self, mut program: ClientProcess) {
        let client = self.launcher.observer();
        let mut machine = self.launcher.machine_of(client);
        loop {
            let began = Instant::now();
            // A machine that is cut off or paused does not learn of its successor.
            let must_move = |state: &super::PoolState| self.undisturbed(state, machine) != machine;
            let line = request_without_arguments(protocol::LEADER);
            let answer = tokio::select! {
                biased;
                () = self.until(must_move) => None,
                answer = self.unmetered(program.ask(&line, OPERATION_TIMEOUT)) => Some(answer),
            };
            match answer {
                Some(Ok(answer)) if is_unsupported(&answer) => {
                    return self.change(|state| state.is_leader_unsupported = true);
                }
                // Its connection may be broken for good.
                Some(Ok(answer)) if answer.end != Completion::Ok => {
                    self.learn(None, began);
                    sleep(FAILOVER_POLL_INTERVAL).await;
                }
                Some(Ok(answer)) => {
                    self.learn(answer.value.as_str(), began);
                    let is_open = |state: &super::PoolState| {
                        state.leader.as_ref().is_none_or(|leader| {
                            state.disturbed.contains(leader) || state.absent.contains(leader)
                        })
                    };
                    let is_due = async {
                        sleep(FAILOVER_POLL_INTERVAL).await;
                        self.within(LEADER_POLL_INTERVAL, is_open).await
                    };
                    tokio::select! {
                        biased;
                        _ = is_due => {}
                        () = self.leader_wanted.notified() => {}
                    }
                    continue;
                }
                Some(Err(lost)) => {
                    let failure =
                        self.launcher
                            .failure(client, machine, protocol::LEADER, began, &lost);
                    self.change(|state| state.record_failure(client, failure));
                    sleep(FAILOVER_POLL_INTERVAL).await;
                }
                None => {}
            }
            drop(program);
            (program, machine) = self.reopen_observer(machine).await;
        }
    }

    /// Opens the observer at the next machine that lets it.
    async fn reopen_observer(&self, mut machine: usize) -> (ClientProcess, usize) {
        let client = self.launcher.observer();
        loop {
            any_open(&self.launcher.addresses.servers).await;
            machine = self.undisturbed(
                &self.state(),
                (machine + 1) % self.launcher.addresses.servers.len(),
            );
            match self.unmetered(self.launcher.open(client, machine)).await {
                Ok(program) => return (program, machine),
                Err(failure) => self.change(|state| state.record_failure(client, failure)),
            }
            sleep(FAILOVER_POLL_INTERVAL).await;
        }
    }

    /// Returns the first machine from `machine` on that listens and is not disturbed, or else that
    /// one.
    pub(super) fn undisturbed(&self, state: &super::PoolState, machine: usize) -> usize {
        let count = self.launcher.addresses.servers.len();
        let is_free = |machine: &usize| {
            let server = &self.launcher.addresses.servers[*machine];
            !server.refuses()
                && !state.disturbed.contains(&server.machine)
                && !state.absent.contains(&server.machine)
        };
        (0..count)
            .map(|step| (machine + step) % count)
            .find(is_free)
            .unwrap_or(machine)
    }

    fn learn(&self, address: Option<&str>, asked: Instant) {
        let found = address.and_then(|address| self.launcher.addresses.machine_at(address));
        let has_changed = self.change(|state| {
            state.leader_asked = Some(asked);
            let old = found.and_then(|found| state.leader.replace(found.to_owned()));
            let has_changed = old.is_some() && old != state.leader;
            state.leader_changes += u64::from(has_changed);
            has_changed
        });
        if has_changed {
            self.sprint();
        }
    }
}
