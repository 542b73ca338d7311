//! Heals the faults, and supervises the system until its clients succeed and its services are up.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::scenario::{Failure, Outcome, Run};
use mvm_text::duration::show;
use mvm_verdict::{Code, Evidence, Level};

use super::{
    errors,
    status::{round, with_wait_status},
    supervisor::Supervisor,
    unavailability::{Unavailability, lacks},
};
use crate::{
    faults::Failovers,
    load::Load,
    nemesis::{FaultInjector, Operator, Traffic},
    pool::{ClientPool, PoolState},
};

/// A wait that load extends lasts for at most so many times its limit.
pub(super) const LIMITS_MAX: u32 = 3;
/// The wait of a run whose verdict is decided, which only prepares the final reads. It is at least
/// twice the longest restart.
const DECIDED_RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time of a recovery, clients send one operation at a time. Reads that succeed would
/// otherwise keep a server too busy to bring its replicas up to date.
const FULL_LOAD_MAX: Duration = Duration::from_secs(20);
/// At the limit, the load without clients is measured for this time. They then get it once more.
const REST: Duration = Duration::from_secs(4);
/// The pause between two looks at the services is a tenth of the time so far, within these limits.
const POLL_INTERVAL: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];

pub(super) struct Recovery<'a> {
    pub(super) run: &'a Run,
    pub(super) traffic: Traffic<'a>,
    pub(super) machines: &'a FaultInjector<'a>,
    pub(super) supervisor: Supervisor<'a>,
    operator: &'a Operator<'a>,
    pub(super) allowed: Duration,
    /// When the faults were last healed.
    pub(super) healed: Instant,
    /// The machines with a service that the last recovery never saw up.
    pub(super) missing: BTreeSet<String>,
    /// Whether the last recovery has ended with an error.
    pub(super) has_failed: bool,
}

impl<'a> Recovery<'a> {
    pub(super) fn new(
        traffic: Traffic<'a>,
        machines: &'a FaultInjector<'a>,
        operator: &'a Operator<'a>,
        allowed: Duration,
    ) -> Recovery<'a> {
        Recovery {
            run: machines.run,
            traffic,
            machines,
            supervisor: Supervisor::new(machines),
            operator,
            allowed,
            healed: Instant::now(),
            missing: BTreeSet::new(),
            has_failed: false,
        }
    }

    /// Raises the limit to twice the time that a start, a failover or a recovery has taken.
    pub(super) fn allow_for(&mut self, taken: Duration) {
        if 2 * taken > self.allowed {
            self.allowed = 2 * taken;
            self.run.note(format!(
                "the system is slow, so a recovery may take {} (a larger faults.recovery overrides this)",
                show(round(self.allowed))
            ));
        }
    }

    /// Returns the machines that are not awaited: the damaged ones, and those that the topology
    /// allows to stay down.
    pub(super) fn excused(&self) -> Vec<String> {
        let damaged = self.machines.damaged();
        let names = self.run.machines().map(|machine| machine.name().to_owned());
        let is_excused = |name: &String| {
            let down = Evidence::new(Code::MemberDown, "").on(name);
            damaged.contains(name) || self.run.level(&down) == Level::Allow
        };
        names.filter(is_excused).collect()
    }

    /// Heals all faults, and waits until each client and one change have succeeded, and until all
    /// services are up. Only the former is an error here: `members` reports the services.
    #[boxed]
    pub(super) async fn heal_and_wait(&mut self, failovers: Failovers) -> Outcome {
        let recovered = self.recover(failovers).await;
        self.operator.note_recovery();
        self.traffic.set_load(Load::Normal);
        self.has_failed = recovered.is_err();
        recovered.map_err(errors::of_faults)
    }

    async fn recover(&mut self, failovers: Failovers) -> Outcome {
        self.heal(failovers).await?;
        let Some(pool) = self.traffic.clients() else {
            self.supervisor.restart().await?;
            self.missing = self.await_services().await;
            return Ok(());
        };
        let waited = tokio::select! {
            biased;
            waited = self.await_clients(pool, failovers) => waited,
            () = self.until_moot(DECIDED_RECOVERY_TIMEOUT) => None,
        };
        pool.begin();
        // A client that has ended may be the only cause.
        if let Some(unavailability) = waited.filter(|_| pool.state().died.is_none()) {
            pool.set_load(Load::Normal);
            return Err(unavailability.explain().await);
        }
        if !self.traffic.is_decided() {
            self.allow_for(self.healed.elapsed());
            // If it fails, the service is reported as down.
            let _ = self.supervisor.restart().await;
            self.missing = self.await_services().await;
        }
        Ok(())
    }

    async fn heal(&mut self, failovers: Failovers) -> Outcome {
        self.machines.heal().await?;
        self.traffic.set_disturbed(Vec::new());
        self.healed = Instant::now();
        let slowest = self
            .machines
            .longest_restart()
            .max(failovers.longest().unwrap_or_default());
        self.allow_for(slowest);
        if !self.operator.is_idle() {
            self.finish_operations().await?;
        }
        self.healed = self.run.observer().mark_load();
        self.supervisor.begin_recovery();
        if let Some(pool) = self.traffic.clients() {
            pool.state().holders.recover_within(self.allowed);
        }
        Ok(())
    }

    /// Returns what was seen, unless the clients succeed again.
    #[boxed]
    async fn await_clients(
        &self,
        pool: &'a ClientPool<'a>,
        failovers: Failovers,
    ) -> Option<Unavailability<'a>> {
        let (healed, excused) = (self.healed, self.excused());
        let is_back = |state: &PoolState| {
            state.serves_all(healed, &excused) && state.makes_progress(healed, &[])
        };
        let what = || {
            format!(
                "the recovery; so far, {}",
                lacks(&pool.state(), healed, &excused)
            )
        };
        let mut left = self.allowed;
        while !left.is_zero() {
            let wait = self.supervised(pool.within(left, is_back));
            if with_wait_status(self.run, left, what, wait).await {
                return None;
            }
            pool.set_load(Load::Idle);
            let load = self.run.observer().load_since(healed, |_| true);
            let starved = load.starvation().map_or(0.0, |_| load.starved);
            left = time_left(self.allowed, healed.elapsed(), starved);
        }
        let mut busy_at_rest = BTreeMap::new();
        if !self.traffic.is_decided() {
            busy_at_rest = self.rest(pool).await;
            if self.supervised(pool.within(REST, is_back)).await {
                return None;
            }
        }
        let services = self.supervisor.down().await;
        let is_back = is_back(&pool.state());
        (!is_back).then_some(Unavailability {
            machines: self.machines,
            pool,
            healed,
            allowed: self.allowed,
            excused,
            services,
            busy_at_rest,
            has_seen_failover: failovers.were_seen(),
        })
    }

    /// Measures how busy each machine is without the clients and the supervisor.
    async fn rest(&self, pool: &ClientPool<'_>) -> BTreeMap<String, f64> {
        pool.pause();
        // Servers first work off the requests that they have.
        sleep(REST / 2).await;
        let (observer, began) = (self.run.observer(), self.run.observer().mark_load());
        sleep(REST).await;
        pool.set_load(Load::Normal);
        pool.begin();
        let names = self.run.machines().map(|machine| machine.name());
        let busy = |name: &str| observer.load_since(began, |other| other == name).busy;
        names.map(|name| (name.to_owned(), busy(name))).collect()
    }

    /// Waits until each service has been up, or the limit has passed. Test commands may end a
    /// service again at any time. Returns the machines of the others.
    #[boxed]
    async fn await_services(&self) -> BTreeSet<String> {
        let excused = self.excused();
        let wait = async {
            let mut missing = self.supervisor.down().await;
            missing.retain(|service| !service.listens);
            while missing
                .iter()
                .any(|service| !excused.contains(&service.machine))
                && self.healed.elapsed() < self.allowed
                && (self.machines.spec.request.keep_going || !self.traffic.is_decided())
            {
                if self.healed.elapsed() >= FULL_LOAD_MAX {
                    self.traffic.set_load(Load::Idle);
                }
                sleep((self.healed.elapsed() / 10).clamp(POLL_INTERVAL[0], POLL_INTERVAL[1])).await;
                let down = self.supervisor.down().await;
                missing.retain(|old| {
                    down.iter()
                        .any(|it| !it.listens && it.machine == old.machine && it.name == old.name)
                });
            }
            missing.into_iter().map(|service| service.machine).collect()
        };
        let what = || "all services to be up again".to_owned();
        with_wait_status(self.run, self.allowed, what, wait).await
    }

    /// Waits for the remaining steps of operations and member changes. One that never succeeds is
    /// no violation, since its command may be wrong.
    async fn finish_operations(&self) -> Outcome {
        let allowed = self.allowed + 2 * self.operator.longest_timeout();
        let what = || {
            self.operator
                .unfinished()
                .lines()
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        let finished = self.supervised(self.operator.finish(allowed));
        tokio::select! {
            biased;
            () = with_wait_status(self.run, allowed, what, finished) => {}
            () = self.until_moot(3 * DECIDED_RECOVERY_TIMEOUT) => {}
        }
        if self.operator.is_idle() {
            return Ok(());
        }
        let (waited, steps) = (
            show(round(self.healed.elapsed())),
            self.operator.unfinished(),
        );
        let text = format!("after {waited} without other faults, could not finish {steps}");
        Err(Failure::new(Code::TestError, text))
    }

    async fn until_moot(&self, grace: Duration) {
        self.traffic.until_decided().await;
        sleep(grace.max(2 * self.machines.longest_restart())).await;
    }

    /// Awaits `wait` while the services that end are started again.
    pub(super) async fn supervised<T>(&self, wait: impl Future<Output = T>) -> T {
        let lower_load = async {
            sleep(FULL_LOAD_MAX).await;
            self.traffic.set_load(Load::Idle);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            result = wait => result,
            never = self.supervisor.run() => match never {},
            never = lower_load => never,
        }
    }
}

/// Returns the rest of a wait in whole seconds. The `starved` share of its time does not count.
fn time_left(allowed: Duration, elapsed: Duration, starved: f64) -> Duration {
    let limit = (allowed + elapsed.mul_f64(starved)).min(LIMITS_MAX * allowed);
    Duration::from_secs(limit.saturating_sub(elapsed).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starved_time_extends_a_wait_up_to_a_bound() {
        for (elapsed, starved, left) in [(60, 0.0, 0), (60, 0.5, 30), (120, 0.5, 0), (170, 1.0, 10)]
        {
            let [allowed, elapsed, left] = [60, elapsed, left].map(Duration::from_secs);
            assert_eq!(time_left(allowed, elapsed, starved), left);
        }
    }
}
