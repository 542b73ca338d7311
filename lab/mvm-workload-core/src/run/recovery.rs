//! Waits for the system to serve again after its faults, and decides whether a timeout is a
//! violation.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use futures_util::future::join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{
    scenario::{Failure, Run},
    starvation::{HostLoad, LoadMeter},
};
use mvm_text::duration::show;

use super::{downgrade_to_unknown, phases::is_decided, status::with_wait_status, unknown};
use crate::{
    faults::Failovers,
    load::Load,
    nemesis::{FaultInjector, Operator, Traffic},
    pool::{ClientPool, PoolState},
    protocol::MISSING,
    record::ViolationKind,
};

/// The wait of a run whose verdict is decided, which only prepares the final reads. It is at least
/// twice the longest restart.
const DECIDED_RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two attempts to start servers that have ended.
pub(super) const SUPERVISE_INTERVAL: Duration = Duration::from_secs(5);
/// After this time of a recovery, clients send one operation at a time. Reads that succeed would
/// otherwise keep a server too busy to bring its replicas up to date.
const FULL_LOAD_MAX: Duration = Duration::from_secs(20);
/// The time for a second `setup`, and then for the clients to succeed.
const SETUP_TIMEOUT: Duration = Duration::from_secs(15);
/// A machine may be overloaded if it wanted a processor for more than this share of the time. Three
/// such machines on two processors wait for only a third of it.
const OVERLOAD_SHARE: f64 = 0.8;

/// The reason why the steps of a run ended early.
pub(super) enum PhaseError {
    NotRecovered(FailedRecovery),
    /// The system did not recover, and the host or a client may be the cause.
    Inconclusive(String),
    /// The system served all final reads, but a later check failed without a clear cause.
    Unconfirmed(String),
    /// The lab itself failed.
    Lab(Failure),
}

/// A recovery that failed by the system's own fault.
pub(super) struct FailedRecovery {
    /// Safety if data is known to be gone, and otherwise liveness.
    pub(super) kind: ViolationKind,
    pub(super) why: String,
}

impl PhaseError {
    /// Runs `work` as a step of the run, and keeps the kind of its error.
    pub(super) async fn step(
        run: &Run,
        name: &'static str,
        work: impl Future<Output = Result<(), PhaseError>> + Send,
    ) -> Result<(), PhaseError> {
        let mut result = Ok(());
        let step = async {
            result = work.await;
            result.as_ref().map_err(PhaseError::failure).copied()
        };
        let _ = run.step(name, step).await;
        result
    }

    pub(super) fn failure(&self) -> Failure {
        match self {
            PhaseError::NotRecovered(failed) => Failure::broken(&failed.why),
            PhaseError::Inconclusive(why) | PhaseError::Unconfirmed(why) => unknown(why),
            PhaseError::Lab(failure) => failure.clone(),
        }
    }
}

impl From<Failure> for PhaseError {
    fn from(failure: Failure) -> PhaseError {
        PhaseError::Lab(downgrade_to_unknown(failure))
    }
}

pub(super) struct Recovery<'a> {
    run: &'a Run,
    traffic: Traffic<'a>,
    pub(super) machines: &'a FaultInjector<'a>,
    operator: &'a Operator<'a>,
    has_script: bool,
    pub(super) allowed: Duration,
    /// When the faults were last healed.
    pub(super) healed: Instant,
}

impl<'a> Recovery<'a> {
    pub(super) fn new(
        run: &'a Run,
        traffic: Traffic<'a>,
        machines: &'a FaultInjector<'a>,
        operator: &'a Operator<'a>,
        has_script: bool,
        allowed: Duration,
    ) -> Recovery<'a> {
        let healed = Instant::now();
        Recovery {
            run,
            traffic,
            machines,
            operator,
            has_script,
            allowed,
            healed,
        }
    }

    /// Heals all faults, and waits until each client and one change have succeeded. Test
    /// commands check the recovery themselves, so for them it waits only until servers listen.
    pub(super) async fn heal_and_wait(&mut self, failovers: Failovers) -> Result<(), PhaseError> {
        let Some(pool) = self.traffic.clients() else {
            self.heal(failovers).await?;
            self.machines.start_servers().await.map_err(Failure::from)?;
            tokio::select! {
                biased;
                () = self.machines.await_all_servers() => {}
                never = self.supervise() => match never {},
            }
            self.operator.note_recovery();
            return Ok(());
        };
        let recovered = self.recover(pool, failovers).await;
        self.operator.note_recovery();
        self.traffic.set_load(Load::Normal);
        match recovered {
            // Not after an inconclusive one: a client's setup may erase a correct system's data.
            Err(PhaseError::NotRecovered(failed)) => Err(PhaseError::NotRecovered(
                self.look_for_lost_data(pool, failed).await,
            )),
            ended => ended,
        }
    }

    /// Finds out whether the recovery failed because tables or streams are gone. Most clients do
    /// not mark such errors, so this runs `setup` again, after which the final reads show the loss.
    /// The result is always an error: a run that needed this help never passes.
    async fn look_for_lost_data(
        &self,
        pool: &ClientPool<'_>,
        failed: FailedRecovery,
    ) -> FailedRecovery {
        let excused = self.machines.damaged();
        let mut down = pool.state().unserved(self.healed, &excused);
        if down.is_empty() {
            // Only changes fail, as when a read of a missing stream returns nothing.
            down = pool.state().unserved(Instant::now(), &excused);
        }
        let is_marked = down
            .values()
            .any(|why| why.split(':').next() == Some(MISSING));
        let what = || "the client's setup, in case what it created is gone".to_owned();
        let repair = self.set_up_again(pool, &down);
        let has_helped = with_wait_status(self.run, 2 * SETUP_TIMEOUT, what, repair).await;
        let down = describe(&down);
        let needed_setup = format!(
            "the system served only after setup ran again, so what that created was probably lost: {down}"
        );
        if is_marked {
            FailedRecovery {
                kind: ViolationKind::Safety,
                why: format!("data was lost, as what setup created is gone: {down}"),
            }
        } else if has_helped {
            FailedRecovery {
                why: needed_setup,
                ..failed
            }
        } else {
            failed
        }
    }

    /// Runs `setup` at these machines, and returns whether one of them then serves.
    async fn set_up_again(&self, pool: &ClientPool<'_>, down: &BTreeMap<String, String>) -> bool {
        let began = Instant::now();
        // New writes must not hide the loss.
        pool.seal();
        let attempts = down
            .keys()
            .map(|machine| pool.set_up_again(machine, SETUP_TIMEOUT));
        if !join_all(attempts).await.contains(&true) {
            return false;
        }
        self.run
            .note("setup ran again, in case what it created is gone; this run cannot pass");
        let serves = |state: &PoolState| {
            let unserved = state.unserved(began, &[]);
            state.makes_progress(began, &[]) && down.keys().any(|name| !unserved.contains_key(name))
        };
        pool.within(SETUP_TIMEOUT.min(self.allowed), serves).await
    }

    async fn heal(&mut self, failovers: Failovers) -> Result<(), PhaseError> {
        self.machines.heal().await?;
        self.traffic.set_disturbed(Vec::new());
        self.healed = Instant::now();
        let restart = 2 * self.machines.longest_restart();
        let allowed = self
            .allowed
            .max(restart)
            .max(2 * failovers.longest().unwrap_or_default());
        self.allowed = allowed;
        if !self.operator.is_idle() {
            self.finish_operations().await?;
            self.healed = Instant::now();
        }
        Ok(())
    }

    async fn recover(
        &mut self,
        pool: &ClientPool<'_>,
        failovers: Failovers,
    ) -> Result<(), PhaseError> {
        self.heal(failovers).await?;
        let (allowed, restart) = (self.allowed, 2 * self.machines.longest_restart());
        let (healed, excused) = (self.healed, self.machines.damaged());
        let is_back = |state: &PoolState| {
            state.serves_all(healed, &excused) && state.makes_progress(healed, &[])
        };
        let is_moot = async {
            pool.until(is_decided).await;
            sleep(DECIDED_RECOVERY_TIMEOUT.max(restart)).await;
        };
        let what = || {
            format!(
                "the recovery; so far, {}",
                lacks(&pool.state(), healed, &excused)
            )
        };
        let mut meter = LoadMeter::start(&self.run.lab).await;
        let has_recovered = tokio::select! {
            biased;
            has_recovered = with_wait_status(self.run, allowed, what, pool.within(allowed, is_back)) => has_recovered,
            () = is_moot => return Ok(()),
            never = self.supervise() => match never {},
            never = meter.watch() => match never {},
        };
        if has_recovered {
            self.allowed = allowed.max(2 * healed.elapsed());
            return Ok(());
        }
        // Machines that serve may well be busy. That is no excuse for one that idles and does not.
        let (down, works) = {
            let state = pool.state();
            (
                state.unserved(healed, &[]),
                state.makes_progress(healed + allowed * 3 / 4, &[]),
            )
        };
        let load = meter
            .load(|machine| !works || down.contains_key(machine))
            .await;
        let state = pool.state();
        let why = lacks(&state, healed, &excused);
        let why = format!(
            "did not recover within {} after the faults: {why}",
            show(round(allowed))
        );
        let is_dispensable =
            failovers.were_seen() && self.machines.count() > 2 && state.writes_outside(&excused);
        let doubt = if let Some(overload) = overload(&load) {
            overload
        } else if state.lacks_only_silent_clients(healed, &excused) {
            "these clients hang in open; have them report an error within 10s".to_owned()
        } else if let Some(machine) = excused.iter().find(|name| {
            !self.machines.is_server(name) || down.contains_key(*name) && !is_dispensable
        }) {
            format!(
                "{machine} may stay down after the damage to its data, and the system was not seen to work without it"
            )
        } else if let Some(machine) = down
            .keys()
            .find(|name| self.has_script && !self.machines.can_start(name))
        {
            format!(
                "the server of {machine} is not a service or unit, so it may never have been started again"
            )
        } else {
            self.run.note(format!(
                "the unavailable machines were not overloaded: none was busy for more than {:.0} % of the wait",
                (load.busy * 100.0).ceil()
            ));
            return Err(PhaseError::NotRecovered(FailedRecovery {
                kind: ViolationKind::Liveness,
                why: format!("the system {why}"),
            }));
        };
        Err(PhaseError::Inconclusive(format!(
            "the system {why}; but {doubt}"
        )))
    }

    /// Waits for the remaining steps of operations and member changes. One that never succeeds is
    /// no violation, since its command may be wrong.
    async fn finish_operations(&self) -> Result<(), PhaseError> {
        let restart = 2 * self.machines.longest_restart();
        let allowed = self.allowed + 2 * self.operator.longest_timeout();
        let is_moot = async {
            match self.traffic {
                Traffic::Clients(pool) => pool.until(is_decided).await,
                Traffic::Commands(own) => _ = own.has_violation.wait_for(|has| *has).await,
            }
            sleep((3 * DECIDED_RECOVERY_TIMEOUT).max(restart)).await;
        };
        let what = || {
            self.operator
                .unfinished()
                .lines()
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        let finished = self.operator.finish(allowed);
        tokio::select! {
            biased;
            () = with_wait_status(self.run, allowed, what, finished) => {}
            () = is_moot => {}
            never = self.supervise() => match never {},
        }
        if self.operator.is_idle() {
            return Ok(());
        }
        Err(PhaseError::Inconclusive(format!(
            "after {} without other faults, could not finish {}",
            show(round(self.healed.elapsed())),
            self.operator.unfinished()
        )))
    }

    /// A server may end while its peers are away, and rely on being started again.
    async fn supervise(&self) -> Infallible {
        loop {
            sleep(SUPERVISE_INTERVAL).await;
            if self.healed.elapsed() >= FULL_LOAD_MAX {
                self.traffic.set_load(Load::Idle);
            }
            // If it fails, the machine is reported as not serving.
            let _ = self.machines.start_servers().await;
        }
    }
}

/// Returns the cause and the remedy, if a lack of processor time may explain a timeout.
pub(super) fn overload(load: &HostLoad) -> Option<String> {
    if let Some(starvation) = load.starvation() {
        return Some(format!(
            "{starvation}; use a quieter host, or a longer recovery in [faults]"
        ));
    }
    (load.busy > OVERLOAD_SHARE).then(|| {
        format!(
            "a machine was busy for {:.0} % of that time, so it may only be too slow; unless its server spins, use fewer clients, or a longer recovery in [faults]",
            load.busy * 100.0
        )
    })
}

/// Returns what is missing of a recovery.
fn lacks(state: &PoolState, healed: Instant, excused: &[String]) -> String {
    match state.unserved(healed, excused) {
        unserved if unserved.is_empty() => "no change succeeded".to_owned(),
        unserved => describe(&unserved),
    }
}

/// `n1 was unavailable (connection refused), n2 was unavailable (no leader)`
pub(super) fn describe(unserved: &BTreeMap<String, String>) -> String {
    let machines = unserved
        .iter()
        .map(|(machine, why)| format!("{machine} was unavailable ({why})"));
    Vec::from_iter(machines).join(", ")
}

pub(super) fn round(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs().max(1))
}

#[cfg(test)]
mod tests {
    use mvm_verdict::Verdict;

    use super::*;

    #[test]
    fn trouble_of_the_lab_is_no_violation() {
        let failure = PhaseError::from(Failure::broken("no systemd")).failure();
        assert_eq!(
            (failure.conclusion().verdict(), failure.message.as_str()),
            (Verdict::Unknown, "no systemd")
        );
    }
}
