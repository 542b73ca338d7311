//! Separates the transfers of the working clients from those that the lab itself causes.
//!
//! Both use the same ports, because `setup` may hand its addresses to a proxy for all clients. So
//! they are separated by time: a transfer during a request of the lab is uncertain.

use std::{collections::HashSet, mem, sync::Arc};

use mvm_lab_core::machine::PortCounter;

use super::ClientPool;

/// With fewer distinct changes, their keys and values may fit into a few distinct transfers. No
/// more than the second number are counted.
const DISTINCT_CHANGES: [usize; 2] = [50, 10_000];

#[derive(Default)]
pub(crate) struct Meter {
    ports: Vec<Arc<PortCounter>>,
    open_requests: usize,
    transfers: Transfers,
    /// The uncertain transfers when the last request of the lab had ended.
    settled: u64,
    /// The distinct acknowledged changes.
    changes: HashSet<String>,
}

/// The transfers between clients and machines so far, in both directions.
#[derive(Clone, Copy, Default)]
pub(crate) struct Transfers {
    pub(crate) certain: u64,
    pub(crate) uncertain: u64,
}

impl Transfers {
    pub(crate) const fn total(self) -> u64 {
        self.certain + self.uncertain
    }
}

impl Meter {
    pub(super) fn new(ports: Vec<Arc<PortCounter>>) -> Meter {
        Meter {
            ports,
            ..Meter::default()
        }
    }

    pub(crate) fn read(&mut self) -> Transfers {
        let ports = self.ports.iter();
        let total: u64 = ports.map(|port| port.transfers()).sum();
        if self.open_requests == 0 {
            self.transfers.certain = total - self.transfers.uncertain;
        } else {
            self.transfers.uncertain = total - self.transfers.certain;
        }
        self.transfers
    }

    /// Takes a description of all that an acknowledged change has told a server, or got from it.
    pub(super) fn add_change(&mut self, change: impl FnOnce() -> String) {
        if self.changes.len() < DISTINCT_CHANGES[1] {
            self.changes.insert(change());
        }
    }

    /// Returns whether the requests, and whether the replies, since the last call were too uniform
    /// to carry the changes of so many clients. A proxy may join one change of each.
    pub(crate) fn take_uniformity(&mut self, clients: u16) -> [bool; 2] {
        let distinct = self.ports.iter().map(|port| port.take_distinct());
        let used = Vec::from_iter(distinct.filter(|[requests, _]| *requests > 0));
        let capacity = used.len() * PortCounter::DISTINCT_MAX * usize::from(clients);
        let are_many = mem::take(&mut self.changes).len() >= capacity.max(DISTINCT_CHANGES[0]);
        [0, 1].map(|direction| {
            let most = used.iter().map(|counts| counts[direction]).max();
            are_many && most.is_some_and(|most| most < PortCounter::DISTINCT_MAX)
        })
    }

    /// Returns a mark for [`Meter::is_quiet_since`].
    pub(super) const fn mark(&self) -> u64 {
        self.settled
    }

    /// Returns whether no request of the lab that had transfers was open since `mark`.
    pub(super) fn is_quiet_since(&mut self, mark: u64) -> bool {
        self.read().uncertain == mark
    }

    pub(super) fn begin_request(&mut self) {
        self.read();
        self.open_requests += 1;
    }

    pub(super) fn end_request(&mut self) {
        let uncertain = self.read().uncertain;
        self.open_requests -= 1;
        if self.open_requests == 0 {
            self.settled = uncertain;
        }
    }
}

impl ClientPool<'_> {
    /// Awaits a request that is no operation of the history, such as a question for the leader.
    pub(super) async fn unmetered<T>(&self, request: impl Future<Output = T>) -> T {
        self.state().meter.begin_request();
        let _open = OpenRequest(self);
        request.await
    }
}

struct OpenRequest<'p, 's>(&'p ClientPool<'s>);

impl Drop for OpenRequest<'_, '_> {
    fn drop(&mut self) {
        self.0.state().meter.end_request();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_are_uncertain_while_any_request_of_the_lab_is_open() {
        let ports = vec![Arc::<PortCounter>::default(), Arc::default()];
        let mut meter = Meter::new(ports.clone());
        let [begin, end]: [fn(&mut Meter); 2] = [Meter::begin_request, Meter::end_request];
        let steps = [(begin, 1), (begin, 20), (end, 300), (end, 4000)];
        for (place, (step, transfers)) in steps.into_iter().enumerate() {
            (0..transfers).for_each(|_| ports[place % 2].add(b"", true));
            step(&mut meter);
        }
        (0..50_000).for_each(|_| ports[0].add(b"", false));
        let found = meter.read();
        assert_eq!((found.certain, found.uncertain), (50_001, 4320));
    }

    #[test]
    fn a_few_distinct_requests_cannot_carry_many_distinct_changes() {
        let ports = Vec::from_iter((0..20).map(|_| Arc::<PortCounter>::default()));
        let mut meter = Meter::new(ports.clone());
        // Each case has 500 changes and requests, of which so many are distinct.
        for (case, values, requests, used, clients, expected) in [
            ("requests", 500, 500, 3, 6, false),
            ("pings", 500, 2, 3, 6, true),
            ("a few addends", 5, 5, 1, 1, false),
            ("a digit at a time", 500, 10, 1, 1, false),
            ("batches for many ports", 500, 5, 20, 6, false),
        ] {
            for number in 0..500 {
                meter.add_change(|| (number % values).to_string());
                for port in &ports[..used] {
                    port.add(&i64::to_le_bytes(number % requests), true);
                    port.add(&i64::to_le_bytes(number), false);
                }
            }
            assert_eq!(meter.take_uniformity(clients), [expected, false], "{case}");
        }
    }
}
