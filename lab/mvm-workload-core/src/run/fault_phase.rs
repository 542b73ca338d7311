//! The order of a run's faults: the schedule, the search for a failover, slow reboots, and then
//! what is still missing.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_clock::Instant;
use mvm_lab_core::{
    fault::NemesisKind,
    scenario::{Outcome, Run},
};
use mvm_text::duration::show;
use mvm_verdict::{Code, Evidence, Level, Scope};

use super::{
    cluster::starts_slowly, recovery::Recovery, status::with_status, suspicion::until_suspected,
};
use crate::{
    branch::{self, ChangeReader, FORMED, FaultChange},
    coverage::OmittedFault,
    faults::{PlannedFault, Planner, SearchRound, cost_clock, millis, split_off_reboots},
    generator::Mix,
    hunt::Episode,
    nemesis::{CommandTraffic, FaultInjector, Nemesis, Operator, Origin, ScheduleOutcome, Traffic},
    record::Record,
    spec::{Source, Spec, SpecError},
};

/// The number of times that faults that did not count are drawn again.
const CATCH_UPS: u32 = 3;
/// The number of times that the workload's time is added for a singleton driver.
const EXTENSIONS: u32 = 4;
/// Quiet periods may add twice the workload's time to a run, and at least this much.
const QUIET_BUDGET_MIN: Duration = Duration::from_secs(120);

pub(super) struct FaultPhase<'a> {
    run: &'a Run,
    pub(super) spec: &'a Spec,
    pub(super) traffic: Traffic<'a>,
    pub(super) recovery: Recovery<'a>,
    pub(super) nemesis: Nemesis<'a>,
    /// Known once the cluster has formed.
    pub(super) episode: Option<Episode>,
    pub(super) left_out: Vec<OmittedFault>,
    /// The reason why the faults ended before their time.
    pub(super) early_end: Option<&'static str>,
    /// The gaps that the coverage does not show.
    pub(super) gaps: Vec<Evidence>,
}

impl<'a> FaultPhase<'a> {
    pub(super) fn new(
        run: &'a Run,
        spec: &'a Spec,
        traffic: Traffic<'a>,
        machines: &'a FaultInjector<'a>,
        operator: &'a Operator<'a>,
        first_start: Duration,
    ) -> Outcome<FaultPhase<'a>> {
        let mut choice = spec.faults.kinds.clone();
        let ruled_out = OmittedFault::remove_from(&mut choice, &machines.sites)
            .map_err(SpecError::Impossible)?;
        let record = Record::new(spec, run.network().seed().0);
        let shape = spec.shape(
            &machines.sites,
            &choice.kinds,
            starts_slowly(spec, first_start),
        );
        let mut nemesis = Nemesis::new(
            run,
            traffic,
            machines,
            operator,
            &spec.faults,
            shape,
            record,
        );
        if let Source::Replay { .. } = spec.request.source {
            nemesis.origin = Origin::Replay;
        }
        let mut recovery = Recovery::new(traffic, machines, operator, spec.faults.recovery);
        recovery.allow_for(first_start);
        Ok(FaultPhase {
            run,
            spec,
            traffic,
            recovery,
            nemesis,
            episode: None,
            early_end: None,
            gaps: Vec::new(),
            left_out: [spec.left_out.clone(), ruled_out].concat(),
        })
    }

    /// Passes [`FORMED`], and learns whether the run is an episode. Nothing before may depend on
    /// that, because deterministic episodes share that part.
    pub(super) async fn pass_formed(&mut self) -> Outcome {
        branch::pass(FORMED).await;
        let mut changes = ChangeReader::default();
        while let Some(change) = changes.take()? {
            if let FaultChange::Episode(episode) = change {
                self.episode = Some(episode);
            }
        }
        if let Source::Hunt(hunt) = &self.spec.request.source {
            hunt.expect(&self.nemesis.shape, &self.left_out);
            hunt.budget().timeout = self.spec.script_timeout();
            if !mvm_clock::is_simulated() {
                self.episode = Some(hunt.episode_for(self.run.folder.path()));
            }
        }
        if let Some(episode) = &self.episode {
            self.run.set_scope(Scope::Part);
            self.nemesis.failovers = episode.failovers;
            if let Some(time) = episode.time {
                self.nemesis.record.time_ms = millis(time);
                let time = show(time);
                self.run.note(format!(
                    "this episode has {time} of faults; --time fixes the length"
                ));
            }
            if self.nemesis.origin == Origin::Seed {
                self.nemesis.origin = Origin::Episode;
            }
        }
        if let Some(pool) = self.traffic.clients() {
            self.nemesis.record.dequeues = pool.plan_dequeues(self.episode.as_ref());
            let mix = pool.plan_mix(self.episode.as_ref());
            if let Some(mix) = mix.as_ref().filter(|mix| **mix != Mix::default()) {
                self.run.note(format!("the mix of this run: {mix}"));
            }
            self.nemesis.record.mix = mix;
        }
        Ok(())
    }

    /// Returns a future that ends the faults of an episode whose reads suggest a loss.
    pub(super) fn watch_reads(&self) -> impl Future<Output = Option<()>> + use<'a> {
        let (traffic, request, machines) =
            (self.traffic, &self.spec.request, self.recovery.machines);
        // A stream with a retention limit always seems to lose events.
        let may_discard = self.run.level(&Evidence::new(Code::StreamGap, "")) == Level::Allow;
        let episode = self.episode.as_ref().filter(|_| !may_discard);
        let patience = episode.and_then(|episode| episode.patience);
        let (position, kinds) = (self.nemesis.position(), self.nemesis.shape.kinds.clone());
        async move {
            let patience = patience.filter(|_| !request.keep_going)?;
            loop {
                until_suspected(traffic.clients()?, patience).await;
                // An earlier end would make the run of a correct system unknown.
                if machines.upgrades_left() == 0
                    && (kinds.is_empty() || position.borrow().injected > 0)
                {
                    break;
                }
            }
            // A schedule that a change has set is followed to its end.
            let mut changes = ChangeReader::default();
            while let Some(change) = changes.take().ok()? {
                matches!(change, FaultChange::Episode(_)).then_some(())?;
            }
            if let Source::Hunt(hunt) = &request.source {
                hunt.note_suspicion();
            }
            traffic.end_early("reads keep missing acknowledged writes");
            Some(())
        }
    }

    /// Has an episode end between two bursts once its hunt's time is over, unless that would leave
    /// a gap.
    pub(super) fn limit_time(&mut self, is_unfinished: impl Fn() -> bool + Send + Sync + 'a) {
        let Some(episode) = self.episode.clone() else {
            return;
        };
        let (traffic, machines, cost) = (self.traffic, self.recovery.machines, cost_clock());
        let time = self.spec.section.time;
        self.nemesis.is_overdue = Box::new(move || {
            let is_overdue = episode.is_overdue(cost(), time, &traffic.coverage());
            is_overdue && machines.upgrades_left() == 0 && !is_unfinished()
        });
    }

    /// Injects all faults. They continue for a while after their time if the work `is_unfinished`.
    #[boxed]
    pub(super) async fn inject(&mut self, is_unfinished: &(dyn Fn() -> bool + Sync)) -> Outcome {
        let (spec, time, began) = (self.spec, self.spec.section.time, Instant::now());
        self.remove_spares().await?;
        self.nemesis
            .begin_aiming(self.episode.as_ref(), self.length());
        let mut planner = Planner::new(self.nemesis.record.seed, self.nemesis.shape.clone());
        match (&spec.request.source, &self.episode) {
            (Source::Seed | Source::Hunt(_), None) => {
                let mut schedule = planner.fill(time);
                planner.cover(&mut schedule, &self.nemesis.shape.kinds);
                planner.cover_roles(&mut schedule, |_, _| false);
                planner.cover_partial_cuts(&mut schedule);
                self.traffic
                    .coverage()
                    .expect_faults(&self.nemesis.shape.kinds, &[]);
                // What a single run learns serves no later episode.
                let rounds = SearchRound::earned(time / 2, &spec.faults);
                self.follow_drawn(schedule, &rounds, &mut planner).await?;
            }
            (Source::Seed | Source::Hunt(_), Some(episode)) => {
                let shape = &self.nemesis.shape;
                let schedule = match self.traffic {
                    Traffic::Commands(_) => {
                        episode.schedule_for_commands(shape, time, &spec.faults)
                    }
                    _ => episode.schedule_for_clients(shape, time),
                };
                let rounds = episode.rounds(time, &spec.faults);
                self.nemesis.shape = episode.weigh(&self.nemesis.shape);
                planner = episode.planner(&self.nemesis.shape);
                self.follow_drawn(schedule, &rounds, &mut planner).await?;
            }
            (Source::Replay { faults, .. }, _) => {
                self.expect(faults);
                self.follow(faults.clone(), time).await?;
                for last in 0..faults.len() {
                    while let Some(burst) = self.nemesis.substitute_burst(&faults[..=last]) {
                        let before = self.traffic.coverage().points.clone();
                        self.follow(burst, Duration::ZERO).await?;
                        if self.traffic.coverage().points == before {
                            break;
                        }
                    }
                }
            }
        }
        for _ in 0..EXTENSIONS {
            if is_unfinished() && self.nemesis.origin != Origin::Replay {
                self.follow(planner.fill(time), Duration::ZERO).await?;
            }
        }
        // A change may have come during the recovery after the last fault.
        while self.nemesis.changes.is_due() && !self.nemesis.must_stop() {
            self.work().await?;
        }
        self.conclude_coverage();
        self.note_lost_time(began.elapsed());
        if let (Source::Hunt(hunt), Some(_)) = (&spec.request.source, self.early_end) {
            hunt.budget().note_early_end(self.length());
        }
        Ok(())
    }

    fn length(&self) -> Duration {
        let own = self.episode.as_ref().and_then(|episode| episode.time);
        own.unwrap_or(self.spec.section.time)
    }

    async fn remove_spares(&mut self) -> Outcome {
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
        let coverage = &mut self.traffic.coverage();
        coverage.expect_faults(&kinds, &self.left_out);
        // A replay names all of its kinds.
        let has = |kinds: &[NemesisKind]| kinds.contains(&NemesisKind::ThreadPause);
        coverage.thread_pause_is_optional = match self.nemesis.origin {
            Origin::Replay => has(&kinds),
            _ => has(&self.nemesis.shape.kinds) && !has(&self.spec.faults.kinds.named),
        };
        if !kinds.is_empty() {
            coverage.system.expect(&self.nemesis.shape.sites);
        }
        if kinds.iter().any(|kind| kind.damages()) {
            for line in self.nemesis.shape.sites.replicas() {
                self.run.note(line);
            }
        }
    }

    async fn follow_drawn(
        &mut self,
        schedule: Vec<PlannedFault>,
        rounds: &[SearchRound],
        planner: &mut Planner,
    ) -> Outcome {
        self.expect(&schedule);
        if schedule.is_empty() {
            return self.follow(schedule, self.length()).await;
        }
        let [cheap, slow] = if self.nemesis.shape.weights.is_slow(NemesisKind::Crash) {
            split_off_reboots(schedule)
        } else {
            [schedule, Vec::new()]
        };
        // With a named leader, the first round shows all later faults how long to wait. Without
        // one, a round is expensive, and ordinary faults may make it needless.
        let early = usize::from(self.traffic.leader().is_some());
        let (early, late) = rounds.split_at(early.min(rounds.len()));
        let length_ms =
            |part: &[PlannedFault]| part.iter().map(PlannedFault::end_ms).fold(0, u64::max);
        self.nemesis.later_ms = length_ms(&cheap) + length_ms(&slow);
        for (rounds, schedule) in [(early, cheap), (late, slow)] {
            for round in rounds {
                self.search_failover(*round).await?;
            }
            self.nemesis.later_ms = self.nemesis.later_ms.saturating_sub(length_ms(&schedule));
            self.follow(schedule, Duration::ZERO).await?;
        }
        for _ in 0..CATCH_UPS {
            let (coverage, mut schedule) = (self.traffic.coverage().clone(), Vec::new());
            planner.cover(&mut schedule, &coverage.faults_to_inject());
            if self.nemesis.origin == Origin::Seed {
                planner.cover_roles(&mut schedule, |role, kind| {
                    coverage.system.has_hit(role, kind)
                });
            }
            self.follow(schedule, Duration::ZERO).await?;
        }
        self.complete_rollout(planner).await
    }

    /// Upgrades the machines that the schedule has left behind.
    async fn complete_rollout(&mut self, planner: &mut Planner) -> Outcome {
        let (machines, mut schedule) = (self.recovery.machines, Vec::new());
        for _ in 0..machines.upgrades_left() {
            planner.append_alone(&mut schedule, NemesisKind::Upgrade);
        }
        self.follow(schedule, Duration::ZERO).await?;
        let is_changed = self.nemesis.origin == Origin::Change || self.nemesis.changes.is_due();
        if machines.upgrades_left() > 0 && !is_changed {
            let coverage = self.traffic.coverage();
            let why = coverage.fault_errors.get(&NemesisKind::Upgrade);
            let why = why.map_or("the faults ended early", String::as_str);
            let text = format!("the run proves nothing: not all machines were upgraded: {why}");
            self.gaps
                .push(Evidence::new(Code::MissingFault, text).about(NemesisKind::Upgrade.name()));
        }
        Ok(())
    }

    /// Searches each role apart: a coordinator may react at once, and the store after a minute.
    async fn search_failover(&mut self, round: SearchRound) -> Outcome {
        // Only clients show a failover.
        if self.traffic.clients().is_none() {
            return Ok(());
        }
        let leader = self.traffic.leader();
        let roles = round.probes(&self.nemesis.shape, leader.as_deref(), &self.spec.faults);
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
    async fn search_role(&mut self, round: SearchRound, probes: Vec<PlannedFault>) -> Outcome {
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

    /// Injects a schedule, and lets clients work until `time` at least, unless the run must end or
    /// a change has replaced all of its schedules.
    async fn follow(&mut self, schedule: Vec<PlannedFault>, time: Duration) -> Outcome {
        if self.nemesis.must_stop()
            || self.nemesis.origin == Origin::Change
            || schedule.is_empty() && time.is_zero()
        {
            return Ok(());
        }
        self.nemesis.await_restarts().await?;
        self.nemesis.set_schedule(schedule, time);
        self.work().await
    }

    /// Injects the rest of the schedule, with the recoveries and quiet periods that it needs.
    async fn work(&mut self) -> Outcome {
        loop {
            let resumed = Instant::now();
            match (self.nemesis.work().await?, self.traffic) {
                (ScheduleOutcome::Stalled, _) => {
                    self.recovery.heal_and_wait(self.nemesis.failovers).await?
                }
                (ScheduleOutcome::Stopped, Traffic::Commands(own)) if !self.nemesis.must_stop() => {
                    self.keep_quiet(own, resumed).await?
                }
                (ScheduleOutcome::Stopped | ScheduleOutcome::Done, _) => break,
            }
        }
        // Only then is it known which operations have succeeded.
        if !self.nemesis.operator.is_idle() && !self.nemesis.must_stop() {
            self.recovery.heal_and_wait(self.nemesis.failovers).await?;
        }
        Ok(())
    }

    /// Heals everything, and waits for the end of a quiet period. The schedule's clock stops.
    async fn keep_quiet(&mut self, commands: &CommandTraffic, resumed: Instant) -> Outcome {
        self.run.note("a quiet period begins");
        self.recovery.heal_and_wait(self.nemesis.failovers).await?;
        let budget = QUIET_BUDGET_MIN.max(2 * self.length());
        let granted = commands.quiet.grant(resumed, budget);
        let text = || "waiting for the end of a quiet period".to_owned();
        let has_ended = tokio::select! {
            biased;
            () = self.traffic.until_stop(self.spec.request.keep_going) => return Ok(()),
            has_ended = with_status(text, granted) => has_ended,
        };
        if has_ended {
            self.run.note("the quiet period ends");
        } else {
            commands
                .early_end
                .set(Some("quiet periods used up the time"));
        }
        Ok(())
    }

    /// Leaves out the kinds that no further draw could make count.
    fn conclude_coverage(&mut self) {
        let is_replay = matches!(self.nemesis.origin, Origin::Replay | Origin::Change);
        let missing = self.traffic.coverage().missing_faults();
        for kind in missing {
            let was_injected = self.nemesis.spans.iter().any(|span| span.kind == kind);
            // A damaged server may rightly refuse to start.
            let was_tried = was_injected || self.recovery.machines.has_unbootable();
            let error = self.traffic.coverage().fault_errors.get(&kind).cloned();
            let is_required =
                self.episode.is_none() && self.spec.faults.kinds.named.contains(&kind);
            // It may have failed in the original run too, or need a fault that was shrunk away.
            if let Some(reason) = error.filter(|_| is_replay) {
                let text = format!("{kind} did not succeed in this replay");
                self.gaps
                    .push(Evidence::new(Code::MissingFault, text).about(kind.name()));
                self.traffic
                    .coverage()
                    .leave_out(OmittedFault { kind, reason });
            } else if was_tried && (is_replay || kind.damages() && !is_required) {
                let reason = "its target was not running".to_owned();
                self.traffic
                    .coverage()
                    .leave_out(OmittedFault { kind, reason });
            }
        }
    }

    /// Notes what has shortened or slowed the faults, which `took` this long.
    fn note_lost_time(&mut self, took: Duration) {
        self.early_end = self.traffic.early_end();
        let why = match self.traffic {
            Traffic::Clients(pool) => {
                let state = pool.state();
                if let Some(why) = self.early_end {
                    self.run.note(format!("the faults end early: {why}"));
                }
                if let Some(limit) = state.throttle.lowest {
                    let text = format!(
                        "latency neared the timeout, so concurrency fell to {limit} for each server (in a single run, `clients` overrides this)"
                    );
                    self.run.note(text.clone());
                    self.gaps
                        .push(Evidence::new(Code::Note, text).about("concurrency"));
                }
                if !state.is_full() && !state.pacer.last_rest.is_zero() {
                    self.run.note(
                        "the clients were paced, so that the history fits into memory; short \
                         episodes (--for) run more operations",
                    );
                }
                state.is_full().then_some(
                    "the faults end early, because a longer history could not be checked",
                )
            }
            Traffic::Commands(own) => (2 * own.quiet.spent() > took
                && !self.nemesis.shape.kinds.is_empty())
            .then_some("quiet periods took most of the time for faults"),
        };
        self.gaps
            .extend(why.map(|why| Evidence::new(Code::PartialCoverage, why).about("time")));
    }
}
