//! Separates the transfers of the working clients from those that the lab itself causes.
//!
//! Both use the same ports, because `setup` may hand its addresses to a proxy for all clients. So
//! they are separated by time: a transfer during a request of the lab is uncertain.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use super::ClientPool;

#[derive(Default)]
pub(crate) struct Meter {
    ports: Vec<Arc<AtomicU64>>,
    open_requests: usize,
    transfers: Transfers,
    /// The uncertain transfers when the last request of the lab had ended.
    settled: u64,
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
    pub(super) fn new(ports: Vec<Arc<AtomicU64>>) -> Meter {
        Meter {
            ports,
            ..Meter::default()
        }
    }

    pub(crate) fn read(&mut self) -> Transfers {
        let ports = self.ports.iter();
        let total: u64 = ports.map(|port| port.load(Ordering::Relaxed)).sum();
        if self.open_requests == 0 {
            self.transfers.certain = total - self.transfers.uncertain;
        } else {
            self.transfers.uncertain = total - self.transfers.certain;
        }
        self.transfers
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
        let ports = vec![Arc::<AtomicU64>::default(), Arc::default()];
        let mut meter = Meter::new(ports.clone());
        let [begin, end]: [fn(&mut Meter); 2] = [Meter::begin_request, Meter::end_request];
        let steps = [(begin, 1), (begin, 20), (end, 300), (end, 4000)];
        for (place, (step, transfers)) in steps.into_iter().enumerate() {
            ports[place % 2].fetch_add(transfers, Ordering::Relaxed);
            step(&mut meter);
        }
        ports[0].fetch_add(50_000, Ordering::Relaxed);
        let found = meter.read();
        assert_eq!((found.certain, found.uncertain), (50_001, 4320));
    }
}
