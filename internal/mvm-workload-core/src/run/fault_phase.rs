//! The order of a run's faults: the schedule, the search for a failover, slow reboots, and then
//! what is still missing.

use std::time::Duration;

use mvm_lab_core::fault::NemesisKind;
use mvm_topology::OperationTarget;

use super::{phases::RunPhases, recovery::PhaseError};
use crate::{
    coverage::OmittedFault,
    faults::{PlannedFault, Planner, SearchRound, split_off_reboots},
    nemesis::ScheduleOutcome,
    spec::Source,
};

/// The number of times that faults that did not count are drawn again.
const CATCH_UPS: u32 = 3;

impl RunPhases<'_> {
    pub(super) async fn inject(&mut self) -> Result<(), PhaseError> {
        let (spec, time) = (self.spec, self.spec.section.time);
        self.remove_spares().await?;
        let mut planner = Planner::new(self.nemesis.record.seed, self.shape.clone());
        match spec.source() {
            Source::Seed => {
                let mut schedule = planner.fill(time);
                planner.cover(&mut schedule, &self.shape.kinds);
                planner.cover_roles(&mut schedule, |_, _| false);
                planner.cover_partial_cuts(&mut schedule);
                self.pool
                    .state()
                    .coverage
                    .expect_faults(&self.shape.kinds, &[]);
                // What a single run learns serves no later episode.
                let rounds = SearchRound::earned(time / 2, &spec.faults);
                self.follow_drawn(schedule, &rounds, &mut planner).await?;
            }
            Source::Hunt(hunt) => {
                let schedule = hunt.episode(&planner, time, &self.left_out);
                let rounds = hunt.take_rounds(&spec.faults);
                self.follow_drawn(schedule, &rounds, &mut planner).await?;
            }
            Source::Replay { faults, .. } => {
                self.expect(faults);
                self.follow(faults.clone(), time).await?;
            }
        }
        self.conclude_coverage();
        Ok(())
    }

    async fn remove_spares(&mut self) -> Result<(), PhaseError> {
        for site in &self.spec.sites.0 {
            if site.is_spare {
                self.nemesis.operator.remove_spare(&site.machine);
                self.recovery.heal_and_wait(self.nemesis.failovers).await?;
            }
        }
        Ok(())
    }

    fn expect(&self, schedule: &[PlannedFault]) {
        let kinds = Vec::from_iter(schedule.iter().map(|fault| fault.action.kind()));
        let coverage = &mut self.pool.state().coverage;
        coverage.expect_faults(&kinds, &self.left_out);
        if !kinds.is_empty() {
            coverage.system.expect(&self.shape.sites);
        }
    }

    async fn follow_drawn(
        &mut self,
        schedule: Vec<PlannedFault>,
        rounds: &[SearchRound],
        planner: &mut Planner,
    ) -> Result<(), PhaseError> {
        self.expect(&schedule);
        if schedule.is_empty() {
            return self.follow(schedule, self.spec.section.time).await;
        }
        let [cheap, slow] = if self.shape.boots_slowly {
            split_off_reboots(schedule)
        } else {
            [schedule, Vec::new()]
        };
        // With a named leader, the first round shows all later faults how long to wait. Without
        // one, a round is expensive, and ordinary faults may make it needless.
        let early = usize::from(self.pool.state().leader.is_some());
        let (early, late) = rounds.split_at(early.min(rounds.len()));
        for (rounds, schedule) in [(early, cheap), (late, slow)] {
            for round in rounds {
                self.search_failover(*round).await?;
            }
            self.follow(schedule, Duration::ZERO).await?;
        }
        for _ in 0..CATCH_UPS {
            let (coverage, mut schedule) = (self.pool.state().coverage.clone(), Vec::new());
            planner.cover(&mut schedule, &coverage.missing_faults());
            if let Source::Seed = self.spec.source() {
                planner.cover_roles(&mut schedule, |role, kind| {
                    coverage.system.has_hit(role, kind)
                });
            }
            self.follow(schedule, Duration::ZERO).await?;
        }
        self.complete_rollout(planner).await
    }

    /// Upgrades the machines that the schedule has left behind.
    async fn complete_rollout(&mut self, planner: &mut Planner) -> Result<(), PhaseError> {
        let (machines, mut schedule) = (self.recovery.machines, Vec::new());
        for _ in 0..machines.upgrades_left() {
            planner.append_alone(&mut schedule, NemesisKind::Upgrade);
        }
        self.follow(schedule, Duration::ZERO).await?;
        if machines.upgrades_left() > 0 {
            let coverage = &mut self.pool.state().coverage;
            let why = coverage.fault_errors.get(&NemesisKind::Upgrade);
            let why = why.map_or("the faults ended early", String::as_str);
            coverage.untested = Some(format!("not all machines were upgraded: {why}"));
        }
        Ok(())
    }

    /// Searches each role apart: a coordinator may react at once, and the store after a minute.
    async fn search_failover(&mut self, round: SearchRound) -> Result<(), PhaseError> {
        let leader = self.pool.state().leader.clone();
        let roles = round.probes(&self.shape, leader.as_deref(), &self.spec.faults);
        let was_timed = self.nemesis.failovers.is_timed && !(round.is_first() && roles.len() > 1);
        let mut are_timed = true;
        for probes in roles {
            self.nemesis.failovers.is_timed = was_timed;
            self.search_role(round, probes).await?;
            are_timed &= self.nemesis.failovers.is_timed;
            self.nemesis.failovers.is_timed = are_timed;
        }
        Ok(())
    }

    /// Takes one machine after the other out until the system reacts. At most one of these faults
    /// lasts for its whole limit.
    async fn search_role(
        &mut self,
        round: SearchRound,
        probes: Vec<PlannedFault>,
    ) -> Result<(), PhaseError> {
        for probe in &probes {
            let before = self.nemesis.failovers;
            if before.is_timed {
                break;
            }
            self.follow(vec![probe.clone()], Duration::ZERO).await?;
            if self.nemesis.failovers.missed > before.missed {
                return Ok(());
            }
        }
        if let Some(mut hold) = probes.into_iter().next()
            && hold.leader.is_none()
            && round.holds_blindly(self.nemesis.failovers)
        {
            hold.until_failover = false;
            hold.lasts_ms = hold.failover_limit_ms.take().unwrap_or(0);
            self.follow(vec![hold], Duration::ZERO).await?;
        }
        Ok(())
    }

    /// Injects a schedule, and lets clients work until `time` at least, unless the run must end.
    async fn follow(
        &mut self,
        schedule: Vec<PlannedFault>,
        time: Duration,
    ) -> Result<(), PhaseError> {
        if self.nemesis.must_stop() || schedule.is_empty() && time.is_zero() {
            return Ok(());
        }
        self.nemesis.await_restarts().await?;
        self.nemesis.add(schedule);
        while self.nemesis.work(time).await? == ScheduleOutcome::Stalled {
            self.recovery.heal_and_wait(self.nemesis.failovers).await?;
        }
        // Only then is it known which operations have succeeded.
        if !self.nemesis.operator.is_idle() && !self.nemesis.must_stop() {
            self.recovery.heal_and_wait(self.nemesis.failovers).await?;
        }
        Ok(())
    }

    /// Leaves out the kinds that no further draw could make count, and says what was spared.
    fn conclude_coverage(&self) {
        let is_replay = matches!(self.spec.source(), Source::Replay { .. });
        let mut state = self.pool.state();
        for kind in state.coverage.missing_faults() {
            let was_injected = self.nemesis.spans.iter().any(|span| span.kind == kind);
            // A damaged server may rightly refuse to start.
            let was_tried = was_injected || self.recovery.machines.has_unbootable();
            let error = state.coverage.fault_errors.get(&kind).cloned();
            // It may have failed in the original run too, or need a fault that was shrunk away.
            if let Some(reason) = error.filter(|_| is_replay) {
                self.run
                    .remark(format!("{kind} did not succeed in this replay"));
                state.coverage.leave_out(OmittedFault { kind, reason });
            } else if was_tried && (is_replay || kind.damages()) {
                let reason = "its target was not running".to_owned();
                state.coverage.leave_out(OmittedFault { kind, reason });
            }
        }
        for &kind in &self.shape.kinds {
            let operation = self.spec.faults.declared.operation(kind);
            let targets = operation.and_then(|operation| operation.targets.as_deref());
            if state.leader.is_none() && matches!(targets, Some([OperationTarget::Leader])) {
                self.run.remark(format!(
                    "{kind} could not aim at the leader, because the client named none"
                ));
            }
        }
        if state.is_full() {
            self.run
                .remark("the faults end early, because a longer history could not be checked");
        } else if !state.pacer.last_rest.is_zero() {
            self.run.note("the clients were paced, so that the history fits into memory; short episodes (--for) run more operations");
        }
        // A hunt says it for all of its episodes together.
        if !state.has_violation() && !matches!(self.spec.request.source, Source::Hunt(_)) {
            for remark in state.coverage.system.remarks() {
                self.run.remark(remark);
            }
        }
    }
}
