//! Holds a server at a file call until its kill or power loss, while the schedule's clock stops.
//!
//! A fault of the schedule that misses its call happens all the same, as a timed one. Untried
//! points get added bursts, which a miss usually drops. Only the injection announces a kill, so
//! a crash after a miss has no excuse.

use std::{pin::pin, time::Duration};

use async_recursion::async_recursion as boxed;
use fastrand::Rng;
use mvm_clock::{Instant, sleep, timeout};
use mvm_lab_core::{
    fault::NemesisKind,
    machine::{Trace, TraceFrom, TraceTarget},
    scenario::Outcome,
};
use mvm_verdict::{Code, Evidence};

use super::{
    Nemesis, Origin, admission::first_burst, injector::Injection, position::ScheduleClock,
};
use crate::{
    coverage::PointTable,
    faults::{
        AIMED_KINDS, Action, Activity, Aim, AimBudget, AimPlanner, PlannedFault, Site, cost_clock,
    },
    hunt::Episode,
};

/// A run or hunt with less time for faults would spend it on learning.
const TIME_MIN: Duration = Duration::from_secs(15);
/// The length of a trace of normal work.
const WINDOW: Duration = Duration::from_secs(2);
/// A replay waits so many times longer, because its call is known to matter.
const REPLAY_PATIENCE: u32 = 4;
/// The time between an added burst and the next one.
const GAP_MS: u64 = 100;

/// The state of a run that chooses its aims. A replay has them in its schedule.
pub(super) struct Aiming {
    pub(super) planner: AimPlanner,
    /// The points of earlier episodes. Those of this run are in its coverage.
    inherited: PointTable,
    budget: AimBudget,
    cost: Box<dyn Fn() -> Duration + Send + Sync>,
    must_cover_kinds: bool,
    /// For an added burst that is not yet paid: the cost before it, and the faults queued after it.
    added: Option<(Duration, usize)>,
}

/// The trace for one fault. Dropping it detaches.
pub(super) struct AimedTrace {
    trace: Trace,
    machine: String,
    /// It has a hit once the server is held.
    aim: Aim,
}

/// The result of the wait before a fault.
pub(super) enum Approach {
    Ready(Option<Box<AimedTrace>>),
    Skipped,
    Stopped,
}

/// Returns whether the server ended by itself. Its report may lag, and a kill would excuse it.
fn has_ended(traced: Option<&AimedTrace>) -> bool {
    traced.is_some_and(|it| it.trace.has_lost_processes())
}

impl Nemesis<'_> {
    /// Has the following schedules aimed, which are drawn for `time`.
    pub(crate) fn begin_aiming(&mut self, episode: Option<&Episode>, time: Duration) {
        let so_far = time.saturating_mul(episode.map_or(1, |it| it.part.saturating_add(1)));
        let aims = self.section.aim.unwrap_or(so_far >= TIME_MIN);
        let mut planner = AimPlanner::new(episode.map_or(self.record.seed, Episode::turn));
        if episode.is_none_or(|it| it.part == 0) {
            planner.keep_first_triggers();
        }
        self.aiming = (aims && self.origin != Origin::Replay).then(|| Aiming {
            planner,
            inherited: episode.map(|it| it.points.clone()).unwrap_or_default(),
            budget: AimBudget::new(&self.shape.kinds),
            cost: Box::new(cost_clock()),
            must_cover_kinds: episode.is_some_and(Episode::must_cover_kinds),
            added: None,
        });
    }

    /// Aims faults of a drawn schedule. A recorded one keeps only the aims that hit.
    pub(super) fn aim_schedule(&mut self, schedule: &mut [PlannedFault]) {
        for fault in &mut *schedule {
            let can_aim = AIMED_KINDS.contains(&fault.action.kind());
            fault
                .aim
                .take_if(|aim| aim.hit.take().is_none() || !can_aim);
        }
        if let Some(aiming) = &mut self.aiming {
            aiming.added = None;
            aiming.planner.mark(schedule, &self.shape, |fault| {
                let process = self.machines.traceable(fault, fault.traced_machine());
                process.is_some() && !self.traffic.is_gated(fault)
            });
        }
    }

    /// Adds a burst for the most promising untried point, if the budget has room. A burst's cost
    /// lasts until the system works again.
    pub(super) fn add_aimed_burst(&mut self) {
        let queued = self.queue.len();
        let has_begun = |it: &&mut Aiming| it.added.is_none_or(|(_, rest)| queued <= rest);
        let Some(aiming) = self.aiming.as_mut().filter(has_begun) else {
            return;
        };
        let cost = (aiming.cost)();
        if let Some((before, _)) = aiming.added.take() {
            aiming.budget.spent += cost.saturating_sub(before);
        }
        let is_covered = self.traffic.coverage().faults_to_inject().is_empty();
        // A burst continues if its next fault begins just as the previous one ends.
        let mut ended = self.record.faults[self.worked_after..].iter();
        if aiming.budget.has_room(cost)
            && ended.all(|it| it.end_ms() != self.now_ms)
            && (is_covered || !aiming.must_cover_kinds)
            && self.operator.is_idle()
            && !first_burst(&self.queue).any(|it| it.between_commands)
            && let Some(burst) = self.draw_aimed_burst()
            && let Some(aiming) = &mut self.aiming
        {
            aiming.added = Some((cost, queued));
            self.postpone(burst[0].lasts_ms + GAP_MS);
            for mut fault in burst.into_iter().rev() {
                fault.at_ms = self.now_ms;
                self.queue.push_front(fault);
            }
        }
    }

    /// Only repeats earlier faults. So an operation first runs untraced, and a crash in it counts.
    /// A single run, which should be short, repeats only operations.
    fn draw_aimed_burst(&mut self) -> Option<Vec<PlannedFault>> {
        let (table, is_hunt) = (self.points()?, self.origin == Origin::Episode);
        let mut ranked = Vec::new();
        for (place, earlier) in self.record.faults.iter().enumerate().rev() {
            let machine = earlier.traced_machine();
            let activities = match earlier.action {
                _ if self.machines.traceable(earlier, machine).is_none() => continue,
                Action::Operation { name } => vec![Activity::Operation(name)],
                Action::Kill | Action::Power { .. } if is_hunt => {
                    vec![Activity::Work, Activity::Recovery]
                }
                _ => continue,
            };
            let role = self.role(earlier, machine);
            let planner = &mut self.aiming.as_mut()?.planner;
            let is_new_operation = earlier.action.has_steps() && place >= self.worked_after;
            for during in activities {
                let bursts = AIMED_KINDS.map(|it| planner.burst(earlier, during, it, &self.shape));
                for (burst, price) in bursts.into_iter().flatten().zip(0..) {
                    let (kind, known) = (burst.last()?.action.kind(), table.get(&role, during));
                    let is_slow = kind.reboots() && self.shape.weights.is_slow(NemesisKind::Power);
                    if is_slow && price > 0 || self.traffic.is_gated(burst.last()?) {
                        continue;
                    }
                    let rank = known.map_or(Some(0), |set| set.best_untried(kind));
                    let rank = rank.filter(|_| is_hunt || price == 0 && !is_slow);
                    // The schedule itself aims at no operation, so tried ones get a few more.
                    let repeats = is_new_operation && planner.random.u32(0..6) == 0;
                    let rank = rank
                        .map(|it| it + 2 * price)
                        .or(repeats.then_some(u64::MAX));
                    ranked.extend(rank.map(|it| ((it, during == Activity::Recovery), burst)));
                }
            }
        }
        Some(ranked.into_iter().min_by_key(|it| it.0)?.1)
    }

    /// Attaches for a fault that is due, or for the one that is aimed into it, and waits for the
    /// call if the fault begins there.
    #[boxed]
    pub(super) async fn approach(&mut self, fault: &mut PlannedFault) -> Approach {
        let (machine, mut procedure) = (fault.traced_machine().clone(), None);
        let traced = match (fault.aims_during(), &fault.action) {
            (None, &Action::Operation { name }) => {
                let next = self.queue.front().cloned();
                let next = next.filter(|it| it.aims_during() == Some(Activity::Operation(name)));
                let traced = self.attach(next.as_ref().unwrap_or(fault), &machine).await;
                return Approach::Ready(traced);
            }
            // A supervisor in the guest may start the server before the fault ends.
            (Some(Activity::Recovery), Action::Kill) => {
                return Approach::Ready(self.attach(fault, &machine).await);
            }
            // A branch that replaces the later faults chooses no targets, and must keep this one.
            (None | Some(Activity::Recovery), _) => {
                fault.aim = self.with_target(fault, &machine);
                return Approach::Ready(None);
            }
            (Some(Activity::Work), _) => {
                let role = self.role(fault, &machine);
                if self
                    .points()
                    .is_some_and(|it| it.get(&role, Activity::Work).is_none())
                {
                    let mut learning = self.attach(fault, &machine).await;
                    self.await_call(&mut learning, sleep(WINDOW)).await;
                    let has_ended = has_ended(learning.as_deref());
                    self.detach(fault, learning, None).await;
                    if has_ended {
                        return Approach::Skipped;
                    }
                }
                self.attach(fault, &machine).await
            }
            (Some(Activity::Operation(_)), _) => self.active.last_mut().and_then(|operation| {
                procedure = Some(operation.procedure.clone()?);
                operation.traced.take()
            }),
        };
        let mut traced = traced.filter(|it| fault.machines.contains(&it.machine));
        let window = WINDOW * self.aiming.as_ref().map_or(REPLAY_PATIENCE, |_| 1);
        let activity = async {
            let Some(procedure) = &procedure else {
                return sleep(window).await;
            };
            self.operator.await_progress(procedure, 1.0).await;
            // The server may continue after its response.
            sleep(window / 4).await;
        };
        match self.await_call(&mut traced, activity).await {
            None => Approach::Stopped,
            Some(true) => {
                fault.action = Action::taking_out(fault.action.kind());
                fault.on_acknowledgement = false;
                Approach::Ready(traced)
            }
            Some(false) => {
                let has_ended = has_ended(traced.as_deref());
                self.detach(fault, traced, None).await;
                match has_ended || self.can_drop_burst().await {
                    true => Approach::Skipped,
                    false => Approach::Ready(None),
                }
            }
        }
    }

    /// Returns whether the fault that missed was added, and the system still serves. If the tracer
    /// has broken the server, the fault must restart it.
    async fn can_drop_burst(&self) -> bool {
        let added = self.aiming.as_ref().and_then(|it| it.added);
        let is_added = added.is_some_and(|(_, rest)| self.queue.len() == rest);
        let Some(pool) = self.traffic.clients().filter(|_| is_added) else {
            return false;
        };
        let (since, damaged) = (Instant::now(), self.machines.damaged());
        pool.within(self.section.every, |it| {
            it.serves_all_but_holders(since, &damaged)
        })
        .await
    }

    /// Starts the servers of the active fault at `place`, and injects it again at its call.
    #[boxed]
    pub(super) async fn aim_at_recovery(&mut self, place: usize) -> Outcome {
        let (active, machines) = (&mut self.active[place], self.machines);
        let (mut fault, mut traced) = (active.fault.clone(), active.traced.take());
        let (ids, machine) = (
            std::mem::take(&mut active.ids),
            fault.traced_machine().clone(),
        );
        let again = PlannedFault {
            action: Action::taking_out(fault.action.kind()),
            ..fault.clone()
        };
        if fault.action.reboots() {
            traced = self.attach(&fault, &machine).await;
        }
        // A start cannot be cancelled, so a server that blocks it is released.
        let mut started = pin!(machines.end(&again, &ids));
        let blocks = async {
            traced.as_ref()?.trace.hit().await?;
            sleep(self.section.every).await;
            Some(())
        };
        let result = tokio::select! {
            biased;
            result = &mut started => Some(result),
            Some(()) = blocks => None,
        };
        match result {
            Some(result) => result?,
            None => tokio::join!(biased; started, self.detach(&mut fault, traced.take(), None)).0?,
        }
        let mut injection = None;
        let recovery = self.until_recovered(&again, &machine);
        if let Some(is_held) = self.await_call(&mut traced, recovery).await {
            if is_held {
                injection = machines.inject(&again, self.traffic).await.ok();
                self.traffic.seal();
            }
            self.detach(&mut fault, traced, injection.as_ref()).await;
        }
        let active = &mut self.active[place];
        self.record.faults[active.span].aim.clone_from(&fault.aim);
        (active.fault, active.ids) = (fault, injection.unwrap_or_default().ids);
        self.save(machines.run.folder.path())
    }

    async fn until_recovered(&self, fault: &PlannedFault, machine: &str) {
        self.machines.await_processes(fault).await;
        self.machines.await_server(fault, machine).await;
        let since = Instant::now();
        let (Some(pool), None) = (self.traffic.clients(), &fault.service) else {
            return sleep(WINDOW).await;
        };
        // An outage of other machines may prevent all progress.
        if self.traffic.disturbed() == fault.machines {
            pool.within(self.section.every * 2, |it| it.makes_progress(since, &[]))
                .await;
        }
        pool.within(WINDOW, |it| it.changed_at(since).any(|at| at == machine))
            .await;
    }

    async fn attach(&mut self, fault: &PlannedFault, machine: &str) -> Option<Box<AimedTrace>> {
        let aim = self.with_target(fault, machine)?;
        let from = match aim.during {
            Activity::Recovery => TraceFrom::NextStart,
            Activity::Work | Activity::Operation(_) => TraceFrom::Now,
        };
        let trace = self
            .machines
            .trace(fault, machine, from, aim.target.clone())
            .await;
        if let (Err(_), Some(Aiming { budget, .. })) = (&trace, &mut self.aiming) {
            budget.divisor = budget.divisor.saturating_mul(2);
        }
        let trace = trace
            .inspect_err(|why| self.note_untraced(machine, why))
            .ok()?;
        let machine = machine.to_owned();
        Some(Box::new(AimedTrace {
            trace,
            machine,
            aim,
        }))
    }

    fn with_target(&mut self, fault: &PlannedFault, machine: &str) -> Option<Aim> {
        let mut aim = fault.aim.clone()?;
        let recorded = self.substitute(fault).map(|it| it.0).or(aim.target);
        aim.target = recorded.or_else(|| self.choose(fault, machine));
        Some(aim)
    }

    /// If a recorded target is gone, returns the next of its activity, and whether any is untried.
    fn substitute(&self, fault: &PlannedFault) -> Option<(TraceTarget, bool)> {
        let (aim, kind) = (fault.aim.as_ref()?, fault.action.kind());
        let (old, coverage) = (aim.target.as_ref()?, self.traffic.coverage());
        let role = self.role(fault, fault.traced_machine());
        let set = coverage.points.get(&role, aim.during)?;
        (self.machines.spec.request.reaims && set.has_lost(old)).then_some(())?;
        let seed = self.record.seed ^ self.spans.len() as u64;
        let mut new = set.choose(kind, &mut Rng::with_seed(seed))?;
        new.hold_ms = old.hold_ms;
        Some((new, set.best_untried(kind).is_some()))
    }

    /// Returns a brief copy of the last of `faults` and its operation, if a substitute is untried.
    pub(crate) fn substitute_burst(&self, faults: &[PlannedFault]) -> Option<Vec<PlannedFault>> {
        self.substitute(faults.last()?).filter(|it| it.1)?;
        let is_pair = matches!(faults.last()?.aims_during()?, Activity::Operation(_));
        let mut burst = faults.rchunks(1 + usize::from(is_pair)).next()?.to_vec();
        for fault in &mut burst {
            (fault.at_ms, fault.lasts_ms) = (GAP_MS, GAP_MS);
        }
        Some(burst)
    }

    fn choose(&mut self, fault: &PlannedFault, machine: &str) -> Option<TraceTarget> {
        let table = self.points()?;
        let set = table.get(&self.role(fault, machine), fault.aims_during()?)?;
        set.choose(
            fault.action.kind(),
            &mut self.aiming.as_mut()?.planner.random,
        )
    }

    /// Returns whether the server was held during `activity`, or `None` if the faults must stop.
    async fn await_call(
        &self,
        traced: &mut Option<Box<AimedTrace>>,
        activity: impl Future<Output = ()>,
    ) -> Option<bool> {
        let Some(AimedTrace { trace, aim, .. }) = traced.as_deref_mut() else {
            return Some(false);
        };
        self.publish_position(ScheduleClock::WaitsFor("a file call"));
        let hold = Duration::from_millis(aim.target.as_ref().map_or(0, |it| it.hold_ms));
        let hit = self.unless_stopped(async {
            tokio::select! {
                biased;
                hit = trace.hit() => hit,
                () = activity => timeout(hold.min(WINDOW), trace.hit()).await.ok().flatten(),
            }
        });
        aim.hit = hit.await?.filter(|_| trace.is_holding());
        Some(aim.hit.is_some())
    }

    /// Ends the trace of a server that was held for this `injection`. Any other trace continues.
    pub(super) async fn confirm_hit(
        &self,
        fault: &mut PlannedFault,
        traced: &mut Option<Box<AimedTrace>>,
        injection: Option<&Injection>,
    ) {
        if let held @ Some(_) = traced.take_if(|it| it.aim.hit.is_some()) {
            let target = |it: &PlannedFault| it.aim.as_ref().and_then(|aim| aim.target.clone());
            let recorded = target(fault);
            self.detach(fault, held, injection).await;
            // A replay may have no operation besides those that its faults interrupt. A substitute
            // may be a write of the clients, which does not show that the operation works.
            if let (None, Some(Activity::Operation(name))) = (&self.aiming, fault.aims_during())
                && fault.aimed_hit().is_some()
                && target(fault) == recorded
            {
                let (kind, mut coverage) =
                    (Action::Operation { name }.kind(), self.traffic.coverage());
                if coverage.missing_faults().contains(&kind) {
                    coverage.count_fault(kind, fault.target);
                }
            }
        }
    }

    /// Ends a trace, counts its points, and writes its target and hit into `fault`.
    async fn detach(
        &self,
        fault: &mut PlannedFault,
        traced: Option<Box<AimedTrace>>,
        injection: Option<&Injection>,
    ) {
        let run = self.machines.run;
        if let Some(AimedTrace {
            trace,
            machine,
            mut aim,
        }) = traced.map(|it| *it)
        {
            let report = trace.finish().await;
            aim.hit
                .take_if(|_| injection.is_none_or(|it| it.missed.contains(&machine)));
            if let Some(why) = report.error.filter(|_| aim.hit.is_none()) {
                self.note_untraced(&machine, &why);
            } else {
                let coverage = &mut *self.traffic.coverage();
                let set = coverage
                    .points
                    .entry(&self.role(fault, &machine), aim.during);
                set.learn(report.points);
                if let Some(target) = &aim.target {
                    set.count_try(target.point.clone(), fault.action.kind(), aim.hit.is_some());
                }
            }
            fault.aim = Some(aim);
            if let Some(hit) = fault.aimed_hit() {
                return run.note(format!("aimed fault: {machine}: {hit}"));
            }
        }
        if let Some(aim) = &fault.aim
            && let Some(target) = &aim.target
        {
            let missed = format!("missed its point: {}, during {}", target.point, aim.during);
            let (kind, missed) = (fault.action.kind(), missed.replace(char::is_control, " "));
            match self.aiming {
                Some(_) => run.note(format!("{kind} {missed}")),
                None => run.remark(format!("a replayed {kind} {missed}")),
            }
        }
    }

    fn note_untraced(&self, machine: &str, why: &str) {
        let text = format!("a fault of {machine} could not be aimed: {why}");
        let remark = Evidence::new(Code::Note, text).about("tracer");
        self.machines.run.report(remark);
    }

    /// Returns all known points, if the run chooses its aims.
    fn points(&self) -> Option<PointTable> {
        let mut table = self.aiming.as_ref()?.inherited.clone();
        table.add(&self.traffic.coverage().points);
        Some(table)
    }

    fn role(&self, fault: &PlannedFault, machine: &str) -> String {
        let mut sites = self.machines.sites.0.iter();
        let site = sites.find(|it| it.machine == machine && it.service == fault.service);
        site.map(Site::role_name).unwrap_or_default()
    }
}
