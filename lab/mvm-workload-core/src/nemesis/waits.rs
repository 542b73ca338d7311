//! The waits for which a schedule's clock stops: for progress, for some work between two bursts,
//! and for a failover.

use std::time::Duration;

use mvm_clock::{Instant, sleep, timeout};
use mvm_lab_core::{fault::NemesisKind, scenario::Outcome};

use super::{Nemesis, Traffic, position::ScheduleClock, timeline::EndingQueue};
use crate::{
    faults::{Action, Failovers, FaultLayer, PlannedFault, Target, millis},
    load::Load,
    pool::{ClientPool, PoolState},
};

/// The time that a burst waits for the system to make progress, once all servers are back. Then it
/// must recover as at the end.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// After a restart, so many operations succeed before the next burst, unless that takes longer than
/// `every`. Other outages and cuts get a fifth of both.
const WORK_OPERATIONS: u32 = 100;
/// Without a named leader, a failover shows as a standstill that ends during the fault. It lasts at
/// least so long, and as long as so many operations usually take.
const STANDSTILL_MIN: (Duration, u32) = (Duration::from_millis(500), 20);

impl Nemesis<'_> {
    /// Waits for a successful change after the last fault, for some work, and for the leader. A
    /// fault on a system that does nothing tests nothing. A burst that `is_gated` also waits for
    /// the running test commands.
    pub(super) async fn await_progress(&self, endings: &EndingQueue<'_>, is_gated: bool) -> bool {
        let pool = match self.traffic {
            Traffic::Clients(pool) => pool,
            Traffic::Commands(own) => {
                // One command may run for the whole time, so the system gets a fixed rest.
                self.publish_position(ScheduleClock::WaitsFor("the system to recover"));
                endings.all_free().await;
                own.gate.open();
                sleep(self.section.every * (2 * self.fifths_of_work()).min(5) / 5).await;
                if is_gated {
                    self.publish_position(ScheduleClock::WaitsFor("the running commands"));
                    own.gate.close().await;
                }
                return true;
            }
        };
        self.publish_position(ScheduleClock::WaitsFor("the system to make progress"));
        let since = self.last_end;
        let gives_up = async {
            endings.all_free().await;
            sleep(PROGRESS_TIMEOUT.min(self.section.every * 3)).await;
        };
        tokio::select! {
            biased;
            () = pool.until(|state| state.makes_progress(since, &[])) => {}
            () = gives_up => return false,
        }
        self.await_work(pool).await;
        pool.leader(LEADER_TIMEOUT).await;
        true
    }

    /// Returns the share of [`WORK_OPERATIONS`] that is due after the last faults.
    fn fifths_of_work(&self) -> u32 {
        let ended = &self.record.faults[self.worked_after..];
        // A fault without a gap aims at the moment in which the last one ends.
        if ended.iter().any(|fault| fault.end_ms() == self.now_ms) {
            return 0;
        }
        let fifths = ended.iter().map(|fault| match fault.action.layer() {
            FaultLayer::Outage if fault.action.ends_server() => 5,
            FaultLayer::Outage | FaultLayer::Cut => 1,
            FaultLayer::Degradation => 0,
        });
        fifths.max().unwrap_or(0)
    }

    async fn await_work(&self, pool: &ClientPool<'_>) {
        let fifths = self.fifths_of_work();
        let goal = pool.state().coverage.succeeded() + u64::from(WORK_OPERATIONS * fifths / 5);
        let has_worked = |state: &PoolState| state.coverage.succeeded() >= goal;
        pool.within(self.section.every * fifths / 5, has_worked)
            .await;
    }

    /// Sets the load of a burst, and lets it take effect. Returns false if a change of the schedule
    /// is due instead of the burst.
    pub(super) async fn change_load(&self, load: Load) -> bool {
        if load != Load::Normal {
            self.traffic.set_load(load);
            let lead = (self.section.every / 5).min(Duration::from_secs(1));
            let _ = timeout(lead, self.changes.until_due()).await;
        }
        let is_dropped = self.changes.is_due();
        if is_dropped {
            self.traffic.set_load(Load::Normal);
        }
        !is_dropped
    }

    /// Waits until other machines have taken over from those of the recorded fault at `place`.
    pub(super) async fn await_failover(&mut self, pool: &ClientPool<'_>, place: usize) {
        self.publish_position(ScheduleClock::WaitsFor("a failover"));
        // The turns of an idle episode would look like a standstill.
        pool.state().is_mixed = false;
        let (began, fault) = (Instant::now(), self.record.faults[place].clone());
        let allowed = Duration::from_millis(fault.failover_limit_ms.unwrap_or(0));
        let operations = pool.state().coverage.succeeded().max(1);
        let usual = self.created.elapsed().div_f64(operations as f64);
        let works_without = |state: &PoolState| state.makes_progress(began, &fault.machines);
        let has_reacted = |state: &PoolState| {
            if fault.hits_leader() {
                is_deposed(&fault, state)
            } else {
                works_without(state)
            }
        };
        let waited = pool.within(allowed, has_reacted);
        let has_happened = self.unless_stopped(waited).await;
        let took = began.elapsed();
        if has_happened == Some(false) {
            // A system may rightly ride out a cut from only some machines.
            if fault.from.is_empty() {
                self.failovers.observe(&fault.action, None);
            }
            return;
        }
        self.extend_limit(place, took);
        // Paced clients also pause without a fault, and may only read between two rests.
        let rests = 3 * pool.state().pacer.last_rest;
        // If a follower was hit, the others just continue.
        let stood_still = fault.leader.is_none()
            && took >= STANDSTILL_MIN.0.max(usual * STANDSTILL_MIN.1).max(rests);
        if has_happened.is_some() && (fault.hits_leader() || stood_still) {
            self.failovers.observe(&fault.action, Some(took));
            let served = pool.within(self.section.every * 3, works_without);
            self.unless_stopped(served).await;
        }
    }

    /// Notes what the recorded fault at `place`, which ends now, has shown about failovers.
    pub(super) fn note_reaction(&mut self, place: usize) {
        let (span, fault) = (self.spans[place], &self.record.faults[place]);
        let lasted = Duration::from_nanos(span.to.saturating_sub(span.from));
        let Some(pool) = self.traffic.clients() else {
            return;
        };
        let sites = &self.machines.sites;
        let state = &mut *pool.state();
        if fault.action.holds() && fault.machines.iter().any(|name| sites.has_peer(name)) {
            state.coverage.system.note_hold(lasted);
        }
        state
            .coverage
            .system
            .note_failovers(self.failovers.longest(), state.leader_changes);
        // The failover may have come just after the wait for it.
        if fault.until_failover && fault.hits_leader() && is_deposed(fault, state) {
            self.extend_limit(place, lasted);
        }
    }

    /// Has a replay wait long enough for a reaction that took this long.
    fn extend_limit(&mut self, place: usize, took: Duration) {
        let limit = &mut self.record.faults[place].failover_limit_ms;
        *limit = (*limit).max(Some(millis(Failovers::allowed_in_replay(
            took,
            self.section,
        ))));
    }

    /// Takes the leader out with a fault of `kind` until another machine leads, before the
    /// schedule begins.
    pub(crate) async fn change_leader(
        &mut self,
        pool: &ClientPool<'_>,
        kind: NemesisKind,
        leader: &str,
        allowed: Duration,
    ) -> Outcome {
        let fault = PlannedFault::new(
            Action::taking_out(kind),
            Target::Leader,
            vec![leader.to_owned()],
        );
        let Ok(injection) = self.machines.inject(&fault, self.traffic).await else {
            return Ok(());
        };
        self.record.leader_change = Some(kind);
        self.traffic.coverage().count_opening_fault(kind);
        pool.set_disturbed(fault.machines.clone());
        let began = Instant::now();
        let has_changed = pool
            .within(allowed, |state| is_deposed(&fault, state))
            .await;
        self.failovers
            .observe(&fault.action, has_changed.then(|| began.elapsed()));
        pool.set_disturbed(Vec::new());
        self.machines.end(&fault, &injection.ids).await
    }
}

fn is_deposed(fault: &PlannedFault, state: &PoolState) -> bool {
    state
        .leader
        .as_ref()
        .is_some_and(|leader| !fault.machines.contains(leader))
}
