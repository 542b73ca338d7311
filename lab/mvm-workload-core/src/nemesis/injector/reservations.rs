//! Hands a machine to the operator. No fault reboots a reserved machine, and healing does not start
//! its server, which may have stale data or none.

use std::time::Duration;

use mvm_clock::{Instant, sleep};
use mvm_lab_core::observe::ExpectedEnds;

use super::{FaultInjector, restarts::LISTEN_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl FaultInjector<'_> {
    /// No outage may be in force or still be ending on the machine.
    pub(crate) fn reserve(&self, machine: &str) {
        self.state.lock().reserved.insert(machine.to_owned());
    }

    pub(crate) fn release(&self, machine: &str) {
        self.state.lock().reserved.remove(machine);
    }

    pub(crate) fn is_reserved(&self, machine: &str) -> bool {
        self.state.lock().reserved.contains(machine)
    }

    pub(crate) fn expect_ends(&self, machine: &str, ends: ExpectedEnds) {
        self.run.observer().expect_ends(machine, ends);
    }

    pub(crate) async fn stop_server(&self, name: &str) -> Result<(), String> {
        let server = self.server(name).ok_or("the server was not found")?;
        let stopped = self.run.machine(name).stop_server(&server).await;
        stopped.map_err(|error| error.to_string())
    }

    /// Starts a machine's services, and the machine too if it is reserved. If that fails, the next
    /// step or the recovery reports it.
    pub(crate) async fn revive(&self, name: &str) {
        let machine = self.run.machine(name);
        if self.is_reserved(name) {
            let _ = self.ensure_on(machine).await;
        }
        let _ = self.start_services(machine).await;
    }

    /// Keeps starting a server until it listens, or has had its time for that.
    pub(crate) async fn bring_up(&self, name: &str) {
        let (began, port) = (Instant::now(), self.services(name).port);
        while began.elapsed() < LISTEN_TIMEOUT {
            self.revive(name).await;
            sleep(POLL_INTERVAL.max(began.elapsed() / 4)).await;
            if self.listens(name, port.as_slice()).await {
                return;
            }
        }
    }
}
