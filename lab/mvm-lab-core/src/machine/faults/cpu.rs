//! CPU limits. As under a cgroup quota, a machine that exceeds its share is stopped until it is
//! within the share again. Its clocks keep running.
//!
//! The limiter polls QEMU's CPU time every few milliseconds, so it needs no access to cgroups.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_clock::{Instant, sleep};
use mvm_fault_core::Fault;
use mvm_machine_core::{machine::Running, process::Brake};
use tokio::task::JoinHandle;

use super::state::MachineSetting;
use crate::{
    event::InjectedFault,
    machine::{Machine, MachineError},
};

const NO_LIMIT: f64 = 1.0;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// An idle machine accumulates budget for at most this time.
const PERIOD: Duration = Duration::from_millis(100);

/// Keeps a machine to its share until it is dropped.
#[derive(Debug)]
pub(crate) struct CpuLimiter(JoinHandle<()>);

impl Drop for CpuLimiter {
    fn drop(&mut self) {
        // Aborting the task also releases its hold on QEMU.
        self.0.abort();
    }
}

impl CpuLimiter {
    fn start(brake: Brake, share: f64) -> CpuLimiter {
        CpuLimiter(tokio::spawn(limit(brake, share)))
    }
}

/// Lets a machine run no more than its share, until it ends.
async fn limit(brake: Brake, share: f64) {
    let Ok(used) = brake.processor_time() else {
        return;
    };
    let mut budget = CpuBudget::new(share, Instant::now(), used);
    loop {
        sleep(POLL_INTERVAL).await;
        let Ok(used) = brake.processor_time() else {
            return;
        };
        let rest = budget.rest(Instant::now(), used);
        if !rest.is_zero() {
            let Ok(_held) = brake.hold() else {
                return;
            };
            sleep(rest).await;
        }
    }
}

/// The CPU time that a machine may still use.
#[derive(Debug)]
struct CpuBudget {
    share: f64,
    looked: Instant,
    used: Duration,
    /// In CPU seconds; negative if the machine has exceeded its share.
    left: f64,
}

impl CpuBudget {
    fn new(share: f64, now: Instant, used: Duration) -> CpuBudget {
        CpuBudget {
            share,
            looked: now,
            used,
            left: 0.0,
        }
    }

    /// Accounts for the total CPU time `used`, and returns how long to stop the machine.
    fn rest(&mut self, now: Instant, used: Duration) -> Duration {
        let passed = now.saturating_duration_since(self.looked).as_secs_f64();
        let spent = used.saturating_sub(self.used).as_secs_f64();
        let most = PERIOD.as_secs_f64() * self.share;
        self.left = (self.left + passed * self.share).min(most) - spent;
        self.looked = now;
        self.used = used;
        Duration::from_secs_f64((-self.left / self.share).max(0.0))
    }
}

impl Machine {
    /// Limits the machine to this share of one host CPU, from 0.01 to 1 (no limit), until the next
    /// call. After a restart, the limit applies again once the services have started.
    ///
    /// # Errors
    ///
    /// For another share; if the machine is off.
    pub async fn cpu(&self, limit: f64) -> Result<(), MachineError> {
        let fault = |machine| Fault::CpuLimit { machine, limit };
        self.inject(fault).await.map(drop)
    }

    pub(super) async fn limit_cpu(
        &self,
        new: &InjectedFault,
        limit: f64,
    ) -> Result<(), MachineError> {
        // This also detects a machine that has exited by itself.
        if !self.is_on().await {
            return Err(self.off());
        }
        let setting = MachineSetting::Cpu((limit < NO_LIMIT).then_some(limit));
        self.set(new, setting, self.apply_cpu()).await
    }

    #[boxed]
    pub(super) async fn apply_cpu(&self) -> Result<(), MachineError> {
        let qemu = self.qemu().await;
        let running = qemu.running().ok_or_else(|| self.off())?;
        let applied = self.state.lock().faults.applied.cpu;
        if applied != self.wanted().cpu {
            self.restart_cpu_limiter(running);
        }
        Ok(())
    }

    pub(crate) fn has_cpu_limit(&self) -> bool {
        self.wanted().cpu.is_some()
    }

    /// Replaces the CPU limiter to match the ledger.
    pub(crate) fn restart_cpu_limiter(&self, running: &Running) {
        let share = self.wanted().cpu;
        self.state.lock().faults.applied.cpu = share;
        let limiter = share.map(|share| CpuLimiter::start(running.brake().clone(), share));
        self.state.lock().limiter = limiter;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the share of ten seconds for which a CPU-bound machine runs.
    fn running(share: f64) -> f64 {
        let began = Instant::now();
        let (mut now, mut used) = (began, Duration::ZERO);
        let mut budget = CpuBudget::new(share, now, used);
        while now - began < Duration::from_secs(10) {
            now += POLL_INTERVAL;
            used += POLL_INTERVAL;
            let rest = budget.rest(now, used);
            now += rest;
        }
        used.as_secs_f64() / (now - began).as_secs_f64()
    }

    #[test]
    fn a_busy_machine_has_its_share() {
        for share in [0.01, 0.1, 0.5, 0.9] {
            let had = running(share);
            assert!((had / share - 1.0).abs() < 0.1, "{had} instead of {share}");
        }
    }

    #[test]
    fn a_machine_that_was_idle_has_no_more_than_a_period_saved() {
        let began = Instant::now();
        let mut budget = CpuBudget::new(0.1, began, Duration::ZERO);
        let later = began + Duration::from_secs(60);
        assert_eq!(budget.rest(later, Duration::ZERO), Duration::ZERO);
        // It has 10 ms; 20 ms more take 200 ms.
        let rest = budget.rest(later, Duration::from_millis(30));
        assert!((rest.as_secs_f64() - 0.2).abs() < 1e-6, "{rest:?}");
    }
}
