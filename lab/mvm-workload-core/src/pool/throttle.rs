//! Limits the open operations of each server while its latency without a fault nears the timeout.
//! An overloaded system spends its time on requests that clients have given up.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_clock::Instant;

/// The limit is halved if over a quarter of a window takes this long, and grows by one if all of it
/// takes under a third of that.
const SLOW: Duration = Duration::from_millis(1500);
const WINDOW: usize = 8;
/// Races need so many open operations in the whole system.
const CONCURRENCY_MIN: usize = 3;
/// A client that has not asked for this long holds up no others.
const ABSENCE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Throttle {
    servers: usize,
    limit: usize,
    limit_max: usize,
    /// The lowest limit, if it was ever lowered.
    pub(crate) lowest: Option<usize>,
    pub(super) is_enabled: bool,
    has_fault: bool,
    /// The clients whose last operation succeeded, with no fault since. Others may be slow because
    /// of a restart or an election.
    pub(super) settled: BTreeSet<usize>,
    pub(super) running: BTreeSet<usize>,
    /// The first and the latest request of each client that waits.
    waiting: BTreeMap<usize, (Instant, Instant)>,
    latencies: Vec<Duration>,
}

impl Throttle {
    pub(super) fn new(clients: usize, servers: usize) -> Throttle {
        Throttle {
            servers,
            limit: clients.div_ceil(servers),
            limit_max: clients.div_ceil(servers),
            ..Throttle::default()
        }
    }

    pub(crate) fn note_faults(&mut self, has_fault: bool) {
        self.has_fault = has_fault;
        self.settled.clear();
    }

    /// Returns whether a client may begin an operation. If not, it must keep asking.
    pub(super) fn admits(&mut self, client: usize, now: Instant) -> bool {
        let since = self.waiting.remove(&client).map_or(now, |(first, _)| first);
        let earlier = self.waiting.iter().filter_map(|(other, (first, latest))| {
            ((*first, *other) < (since, client) && now < *latest + ABSENCE).then_some(other)
        });
        let is_peer = |other: &&usize| **other % self.servers == client % self.servers;
        let is_free = earlier.chain(&self.running).filter(is_peer).count() < self.limit;
        if !is_free {
            self.waiting.insert(client, (since, now));
        }
        is_free
    }

    /// `latency` is `None` for an operation that may block on purpose.
    pub(super) fn complete(&mut self, client: usize, latency: Option<Duration>, is_served: bool) {
        self.running.remove(&client);
        self.waiting.remove(&client);
        if self.settled.remove(&client) && self.is_enabled {
            self.latencies.extend(latency);
        }
        if is_served && !self.has_fault {
            self.settled.insert(client);
        }
        if self.latencies.len() < WINDOW {
            return;
        }
        let window = std::mem::take(&mut self.latencies);
        let lower = CONCURRENCY_MIN.div_ceil(self.servers).max(self.limit / 2);
        if window.iter().filter(|it| **it >= SLOW).count() > WINDOW / 4 && lower < self.limit {
            (self.limit, self.lowest) = (lower, Some(lower.min(self.lowest.unwrap_or(lower))));
        } else if window.iter().all(|it| *it < SLOW / 3) {
            self.limit = self.limit_max.min(self.limit + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_latency_without_a_fault_lowers_the_concurrency_and_all_clients_get_turns() {
        let (mut throttle, mut now) = (Throttle::new(12, 2), Instant::now());
        throttle.is_enabled = true;
        for (has_fault, latency, open) in
            [(true, SLOW, 12), (false, SLOW, 4), (false, SLOW / 9, 12)]
        {
            throttle.note_faults(has_fault);
            let rounds = [(); 20].map(|()| {
                now += ABSENCE / 10;
                let begins = |it: &usize| throttle.admits(*it, now) && throttle.running.insert(*it);
                let round = Vec::from_iter((0..12).filter(begins));
                for client in &round {
                    throttle.complete(*client, Some(latency), true);
                }
                round
            });
            assert_eq!(rounds[19].len(), open);
            assert_eq!(BTreeSet::from_iter(rounds[15..].concat()).len(), 12);
        }
    }
}
