//! Runs a schedule on its own clock, which stops while the run waits for the system.
//!
//! One task begins the faults in their order. Faults end beside it, because a restart may take long
//! and the other machines can be hit meanwhile. A fault that collides with one in force is moved,
//! with all that follow it.

use std::{collections::VecDeque, path::Path, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::{
    StreamExt as _,
    future::{join_all, try_join},
    stream::FuturesUnordered,
};
use mvm_clock::{Instant, Watched, timeout};
use mvm_lab_core::{
    fault::FaultId,
    scenario::{Failure, Outcome, Run},
};
use mvm_topology::FaultSection;
use tokio::sync::{mpsc, watch};

use super::{
    FaultInjector, Origin, Traffic,
    admission::{burst_reconfigures, first_burst},
    aiming::{AimedTrace, Aiming, Approach},
    injector::Injection,
    operator::{Operator, Procedure},
    position::{ScheduleClock, SchedulePosition},
};
use crate::{
    branch::{self, ChangeReader, fault_point},
    faults::{
        Action, Activity, Casting, Failovers, FaultLayer, PlannedFault, Shape, emulated,
        machines_needed, millis, without_clients,
    },
    load::Load,
    pool::ScheduleProgress,
    pool::holders::HoldGuard,
    record::Record,
    totals::FaultSpan,
};

/// The reason why the injection of a schedule returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScheduleOutcome {
    Done,
    /// No fault is in force, and the system must recover: it makes no progress, or the next fault
    /// must wait until an earlier operator fault is complete.
    Stalled,
    /// The run must end, or a quiet period begins.
    Stopped,
}

/// A fault in force, with the machines that it hit.
pub(super) struct ActiveFault {
    pub(super) fault: PlannedFault,
    pub(super) ids: Vec<FaultId>,
    pub(super) procedure: Option<Arc<Procedure>>,
    /// The trace of its steps, or of the restart after it.
    pub(super) traced: Option<Box<AimedTrace>>,
    /// Its place in the spans and in the record.
    pub(super) span: usize,
    hold: Option<HoldGuard>,
}

/// Injects the faults of a run, and records them.
pub(crate) struct Nemesis<'a> {
    run: &'a Run,
    pub(super) traffic: Traffic<'a>,
    pub(super) machines: &'a FaultInjector<'a>,
    pub(crate) operator: &'a Operator<'a>,
    pub(super) section: &'a FaultSection,
    /// With the kinds that were requested and can happen.
    pub(crate) shape: Shape,
    pub(crate) origin: Origin,
    pub(crate) changes: ChangeReader,
    /// The length of the schedules that are drawn and will follow the present one.
    pub(crate) later_ms: u64,
    pub(crate) failovers: Failovers,
    pub(crate) record: Record,
    /// The input of [`Costs::add`](crate::faults::Costs::add).
    pub(crate) cost_marks: Vec<(usize, Duration)>,
    /// Whether the hunt's time is over, and no further burst is needed.
    pub(crate) is_overdue: Box<dyn Fn() -> bool + Send + Sync + 'a>,
    /// The faults on the clock of the history.
    pub(crate) spans: Vec<FaultSpan>,
    /// The schedule's clock.
    pub(crate) now_ms: u64,
    pub(super) queue: VecDeque<PlannedFault>,
    pub(super) active: Vec<ActiveFault>,
    pub(super) aiming: Option<Aiming>,
    pub(super) casting: Casting<'a>,
    pub(super) created: Instant,
    pub(super) last_end: Instant,
    /// The system has had its time to work after so many of the recorded faults.
    pub(super) worked_after: usize,
    /// Clients work at least until the schedule's clock has this value.
    time_ms: u64,
    position: watch::Sender<SchedulePosition>,
}

/// The queue of the task that ends faults.
pub(super) struct EndingQueue<'a> {
    sender: mpsc::UnboundedSender<ActiveFault>,
    /// A machine is in here once for each fault that is still ending on it.
    busy: &'a Watched<Vec<String>>,
}

impl EndingQueue<'_> {
    pub(super) async fn all_free(&self) {
        self.busy.wait_for(Vec::is_empty).await;
    }
}

impl<'a> Nemesis<'a> {
    pub(crate) fn new(
        run: &'a Run,
        traffic: Traffic<'a>,
        machines: &'a FaultInjector<'a>,
        operator: &'a Operator<'a>,
        section: &'a FaultSection,
        shape: Shape,
        record: Record,
    ) -> Nemesis<'a> {
        Nemesis {
            run,
            traffic,
            machines,
            operator,
            section,
            shape,
            origin: Origin::Seed,
            changes: ChangeReader::default(),
            later_ms: 0,
            failovers: Failovers::default(),
            record,
            cost_marks: Vec::new(),
            is_overdue: Box::new(|| false),
            spans: Vec::new(),
            now_ms: 0,
            queue: VecDeque::new(),
            active: Vec::new(),
            aiming: None,
            casting: Casting::new(&machines.sites),
            created: Instant::now(),
            worked_after: 0,
            last_end: Instant::now(),
            time_ms: 0,
            position: watch::Sender::default(),
        }
    }

    pub(crate) fn position(&self) -> watch::Receiver<SchedulePosition> {
        self.position.subscribe()
    }

    pub(super) fn end_ms(&self) -> u64 {
        let active = self.active.iter().map(|active| &active.fault);
        let ends = active.chain(&self.queue).map(PlannedFault::end_ms);
        ends.fold(self.time_ms.max(self.now_ms), u64::max)
    }

    pub(super) fn publish_position(&self, clock: ScheduleClock) {
        let end_ms = self.end_ms();
        if let Some(pool) = self.traffic.clients() {
            pool.follow(Some(ScheduleProgress {
                done: Duration::from_millis(self.now_ms),
                end: Duration::from_millis(end_ms),
                is_running: matches!(clock, ScheduleClock::RunsSince(_)),
            }));
        }
        self.position.send_replace(SchedulePosition {
            injected: self.spans.len(),
            queued: self.queue.len(),
            now_ms: self.now_ms,
            end_ms,
            clock,
        });
    }

    /// Notes that the cost of the faults so far has been paid.
    pub(crate) fn mark_cost(&mut self) {
        let cost = emulated().unwrap_or_else(|| self.created.elapsed());
        self.cost_marks.push((self.record.faults.len(), cost));
    }

    pub(crate) fn must_stop(&self) -> bool {
        self.traffic.must_stop(self.record.keep_going)
    }

    /// Waits for the servers that were not back when the last schedule ended.
    pub(crate) async fn await_restarts(&self) -> Outcome {
        if self.now_ms > 0 {
            self.publish_position(ScheduleClock::WaitsFor("a restart"));
            self.machines.start_servers().await?;
            self.unless_stopped(self.machines.await_all_servers()).await;
        }
        Ok(())
    }

    /// Sets the next faults, whose times count from now. Clients work until `time` at least.
    pub(crate) fn set_schedule(&mut self, mut schedule: Vec<PlannedFault>, time: Duration) {
        schedule.sort_by_key(|fault| fault.at_ms);
        self.aim_schedule(&mut schedule);
        if let Traffic::Commands(_) = self.traffic {
            let hold = self.section.failover.unwrap_or(self.shape.every);
            without_clients(&mut schedule, hold);
            for fault in &mut schedule {
                fault.between_commands |= self.traffic.is_gated(fault);
            }
        }
        (self.queue, self.time_ms) = (schedule.into(), millis(time));
        self.postpone(self.now_ms);
    }

    /// Injects the rest of the schedule. No fault is in force afterwards.
    #[boxed]
    pub(crate) async fn work(&mut self) -> Outcome<ScheduleOutcome> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let (busy, machines) = (&Watched::default(), self.machines);
        let (is_over, traffic) = (&Watched::default(), self.traffic);
        let ending = async {
            let mut ending = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    Some(active) = receiver.recv() => ending.push(end(machines, traffic, active, busy, is_over)),
                    Some(ended) = ending.next() => ended?,
                    else => return Ok::<(), Failure>(()),
                }
            }
        };
        let beginning = async {
            let endings = EndingQueue { sender, busy };
            let progress = self.follow(&endings).await?;
            while !self.active.is_empty() {
                self.end(0, &endings);
            }
            is_over.set(true);
            Ok(progress)
        };
        let ended = try_join(beginning, ending).await;
        if let Traffic::Commands(own) = self.traffic {
            own.gate.has_faults.set(true);
            own.gate.open();
        }
        self.traffic.set_load(Load::Normal);
        if let Some(pool) = self.traffic.clients() {
            pool.follow(None);
        }
        Ok(ended?.0)
    }

    async fn follow(&mut self, endings: &EndingQueue<'_>) -> Outcome<ScheduleOutcome> {
        /// A singleton driver waits for no later fault.
        const OPENING_MS: u64 = 3000;
        // The recorded fault whose failover is awaited before the clock runs again.
        let mut deposed: Option<usize> = None;
        loop {
            self.apply_changes()?;
            let first_end = self
                .active
                .iter()
                .map(|active| active.fault.end_ms())
                .zip(0..)
                .min();
            let next_start = self.queue.front().map(|fault| fault.at_ms);
            let ends = first_end
                .filter(|(end_ms, _)| next_start.is_none_or(|start_ms| *end_ms <= start_ms));
            let due_ms = ends
                .map(|(end_ms, _)| end_ms)
                .or(next_start)
                .unwrap_or(self.time_ms);
            if let Traffic::Commands(own) = self.traffic {
                // A cut or an outage must hit a driver that is at work.
                let next = self.queue.front().map(|fault| fault.action.layer());
                if ends.is_some() || next != Some(FaultLayer::Degradation) || due_ms > OPENING_MS {
                    own.gate.has_faults.set(true);
                }
            }
            if due_ms > self.now_ms {
                if let Some((place, pool)) = deposed.take().zip(self.traffic.clients()) {
                    self.await_failover(pool, place).await;
                }
                if !self.advance_to(due_ms).await {
                    return Ok(ScheduleOutcome::Stopped);
                }
                if self.changes.is_due() {
                    continue;
                }
            }
            if let Some((_, place)) = ends {
                self.repeat(place).await?;
                let awaited = self.active[place].fault.until_restarted;
                self.end(place, endings);
                if awaited {
                    self.publish_position(ScheduleClock::WaitsFor("a restart"));
                    self.unless_stopped(endings.all_free()).await;
                }
            } else if next_start.is_none() {
                return Ok(ScheduleOutcome::Done);
            } else if let Some(progress) = self.begin_next(endings, &mut deposed).await? {
                return Ok(progress);
            }
        }
    }

    /// Lets the clock run, at most until the next change. Returns false if the run must end first.
    async fn advance_to(&mut self, due_ms: u64) -> bool {
        let (began, lasts) = (Instant::now(), Duration::from_millis(due_ms - self.now_ms));
        self.publish_position(ScheduleClock::RunsSince(began));
        let wait = timeout(lasts, self.changes.until_due());
        let continues = self.unless_stopped(wait).await.is_some();
        self.now_ms += u64::try_from(began.elapsed().min(lasts).as_millis()).unwrap_or(0);
        self.publish_position(ScheduleClock::Stopped);
        continues
    }

    pub(super) async fn unless_stopped<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.traffic.until_stop(self.record.keep_going) => None,
            () = self.traffic.until_quiet_is_wanted() => None,
            result = wait => Some(result),
        }
    }

    /// Begins the first fault of the queue, or moves it. Returns why the schedule cannot continue,
    /// if it cannot.
    async fn begin_next(
        &mut self,
        endings: &EndingQueue<'_>,
        deposed: &mut Option<usize>,
    ) -> Outcome<Option<ScheduleOutcome>> {
        if !self.operator.is_settled() {
            match self.active.iter().map(|active| active.fault.end_ms()).max() {
                None if burst_reconfigures(&self.queue) => {
                    return Ok(Some(ScheduleOutcome::Stalled));
                }
                Some(end_ms) if self.queue[0].action.kind().reconfigures() => {
                    self.postpone(end_ms.saturating_sub(self.now_ms).max(1));
                    return Ok(None);
                }
                _ => {}
            }
        }
        if self.active.is_empty() {
            if self.origin == Origin::Episode && !self.spans.is_empty() && (self.is_overdue)() {
                self.traffic.end_early("the hunt's time was over");
                return Ok(Some(ScheduleOutcome::Stopped));
            }
            let is_gated = first_burst(&self.queue).any(|fault| fault.between_commands);
            match self
                .unless_stopped(self.await_progress(endings, is_gated))
                .await
            {
                Some(true) => self.add_aimed_burst(),
                Some(false) => return Ok(Some(ScheduleOutcome::Stalled)),
                None => return Ok(Some(ScheduleOutcome::Stopped)),
            }
            self.worked_after = self.record.faults.len();
        }
        let mut fault = self.cast_next();
        if !self.retarget(&mut fault) {
            // The remaining steps of an earlier burst may free its machine.
            if self.active.is_empty() && !self.operator.is_idle() {
                return Ok(Some(ScheduleOutcome::Stalled));
            }
            self.queue.pop_front();
            self.note_skipped(&fault, "no machine was in the state for it");
            return Ok(None);
        }
        if let Some(end_ms) = self.collision(&fault) {
            self.postpone(end_ms.saturating_sub(self.now_ms).max(1));
            return Ok(None);
        }
        let others = self.machines.sites.others(&fault);
        let is_free =
            |fault: &PlannedFault, busy: &[String]| !must_await_restart(fault, &others, busy);
        if !is_free(&fault, &endings.busy.get()) {
            self.publish_position(ScheduleClock::WaitsFor("a restart"));
            let freed = endings.busy.wait_for(|busy| is_free(&fault, busy));
            // Another machine may lead by then, so the fault is cast again.
            return Ok(self
                .unless_stopped(freed)
                .await
                .is_none()
                .then_some(ScheduleOutcome::Stopped));
        }
        fault.at_ms = self.now_ms;
        self.publish_position(ScheduleClock::Stopped);
        if self.active.is_empty() && !self.change_load(fault.load).await {
            return Ok(None);
        }
        self.queue.pop_front();
        if self.active.is_empty() {
            self.mark_cost();
        }
        // The remaining members may be too few for a failover.
        fault.until_failover &= !self.operator.is_changing_members();
        if fault.until_failover && fault.failover_limit_ms.is_none() {
            fault.failover_limit_ms = Some(millis(self.failovers.next_wait(self.section)));
        }
        let down = self.not_running(&fault).await;
        let is_severe = fault.action.layer() != FaultLayer::Degradation
            || self.operator.is_severe(fault.action.kind());
        if let Some(pool) = self.traffic.clients() {
            pool.sprint_into_fault().await;
            if is_severe {
                pool.await_holder().await;
            }
        }
        let hold = self.traffic.hold_mutexes_if(is_severe);
        let mut traced = match self.approach(&mut fault).await {
            Approach::Ready(traced) => traced,
            Approach::Skipped => return Ok(None),
            Approach::Stopped => {
                self.queue.push_front(fault);
                return Ok(Some(ScheduleOutcome::Stopped));
            }
        };
        let from = self.history_time();
        let injection = self.machines.inject(&fault, self.traffic).await;
        self.confirm_hit(&mut fault, &mut traced, injection.as_ref().ok())
            .await;
        match injection {
            Ok(Injection { ids, missed, error }) => {
                if let Some(error) = error {
                    self.run
                        .note(format!("could inject only a part of {fault}: {error}"));
                    fault.narrow(&missed, self.machines.sites.count_peers(&fault.machines[0]));
                }
                // Steps count once they have succeeded, and thread pauses at their end.
                let counts_later =
                    fault.action.has_steps() || matches!(fault.action, Action::ThreadPause { .. });
                if !counts_later && self.count(&fault, &down) && fault.until_failover {
                    *deposed = Some(self.spans.len());
                }
                self.began(fault, ids, traced, hold, from)?;
                branch::pass(&fault_point(self.record.faults.len())).await;
                self.await_steps().await;
            }
            Err(why) => {
                if fault.action.kind().is_operator_fault() {
                    self.note_skipped(&fault, &why);
                } else {
                    self.run.note(format!("could not inject {fault}: {why}"));
                }
                self.traffic.set_load(Load::Normal);
            }
        }
        Ok(None)
    }

    /// Lets the steps of the latest fault get as far as the schedule asks.
    async fn await_steps(&self) {
        if let Some(ActiveFault {
            fault,
            procedure: Some(procedure),
            ..
        }) = self.active.last()
            && let Some(share) = fault.until_progress
        {
            self.publish_position(ScheduleClock::WaitsFor("an operation"));
            self.unless_stopped(self.operator.await_progress(procedure, share))
                .await;
        }
    }

    /// Returns the machines on which a fault would test nothing.
    async fn not_running(&self, fault: &PlannedFault) -> Vec<String> {
        // A signal fails without a process, and a slow disk also slows a start.
        if matches!(
            fault.action,
            Action::Kill | Action::Stop | Action::SlowDisk { .. } | Action::ThreadPause { .. }
        ) || fault.action.kind().is_operator_fault()
        {
            return Vec::new();
        }
        let down = fault.machines.iter().map(|name| async move {
            (!self.machines.is_running(name).await).then(|| name.clone())
        });
        join_all(down).await.into_iter().flatten().collect()
    }

    /// Counts a fault for its machines that were not `down`, and returns whether it had any.
    fn count(&self, fault: &PlannedFault, down: &[String]) -> bool {
        if fault.machines.iter().all(|name| down.contains(name)) {
            self.run.note(format!(
                "{fault} does not count, because its target was not running"
            ));
            return false;
        }
        let (mut hit, sites) = (fault.clone(), &self.machines.sites);
        hit.narrow(down, sites.count_peers(&fault.machines[0]));
        self.traffic.coverage().count_hit(&hit, sites);
        true
    }

    fn cast_next(&mut self) -> PlannedFault {
        let leader = self.traffic.leader();
        let active = Vec::from_iter(self.active.iter().map(|active| &active.fault));
        self.casting
            .cast(&self.queue[0], leader.as_deref(), &active)
    }

    /// Returns when the last fault in force ends that `fault` collides with.
    fn collision(&self, fault: &PlannedFault) -> Option<u64> {
        let colliding = self
            .active
            .iter()
            .filter(|active| fault.collides_with(&active.fault));
        colliding.map(|active| active.fault.end_ms()).max()
    }

    pub(super) fn postpone(&mut self, ms: u64) {
        for fault in &mut self.queue {
            fault.at_ms = fault.at_ms.saturating_add(ms);
        }
    }

    fn began(
        &mut self,
        fault: PlannedFault,
        ids: Vec<FaultId>,
        traced: Option<Box<AimedTrace>>,
        hold: Option<HoldGuard>,
        from: u64,
    ) -> Outcome {
        // The writes that are in flight now are the likeliest to be lost.
        if fault.action.layer() != FaultLayer::Degradation {
            self.traffic.seal();
        }
        self.spans.push(FaultSpan {
            kind: fault.action.kind(),
            from,
            to: u64::MAX,
        });
        self.record.faults.push(fault.clone());
        let span = self.spans.len() - 1;
        let procedure = self.operator.begin(&fault);
        self.active.push(ActiveFault {
            fault,
            ids,
            procedure,
            traced,
            span,
            hold,
        });
        self.publish_disturbed();
        self.save(self.run.folder.path())
    }

    async fn repeat(&mut self, place: usize) -> Outcome {
        if self.active[place].fault.aims_during() == Some(Activity::Recovery) {
            return self.aim_at_recovery(place).await;
        }
        if self.active[place].fault.again.is_empty() {
            return Ok(());
        }
        self.publish_position(ScheduleClock::WaitsFor(
            "restarts, which the fault hits again",
        ));
        let active = &mut self.active[place];
        active.ids = self
            .machines
            .repeat(&mut active.fault, active.ids.clone(), self.traffic)
            .await?;
        self.record.faults[active.span]
            .again
            .clone_from(&active.fault.again);
        self.save(self.run.folder.path())
    }

    fn end(&mut self, place: usize, endings: &EndingQueue<'_>) {
        let mut active = self.active.remove(place);
        active.traced = None;
        if let Some(procedure) = &active.procedure {
            procedure.end();
        }
        if active.fault.action.layer() == FaultLayer::Cut {
            self.traffic.seal();
        }
        if active.fault.action.needs_guest() {
            endings
                .busy
                .modify(|busy| busy.extend(active.fault.machines.iter().cloned()));
        }
        (self.spans[active.span].to, self.last_end) = (self.history_time(), Instant::now());
        self.note_reaction(active.span);
        if let Action::ClientCut { .. } = active.fault.action {
            self.machines.reconnect_clients();
        }
        if self.active.is_empty() {
            self.traffic.set_load(Load::Normal);
        }
        self.publish_disturbed();
        if let Some(pool) = self.traffic.clients() {
            pool.sprint();
        }
        // If the receiver has failed, that error ends the schedule.
        let _ = endings.sender.send(active);
    }

    fn publish_disturbed(&self) {
        if let Some(pool) = self.traffic.clients() {
            pool.state().throttle.note_faults(!self.active.is_empty());
        }
        let faults = self.active.iter().map(|active| &active.fault);
        let severe = faults.filter(|fault| fault.action.layer() != FaultLayer::Degradation);
        self.traffic
            .set_disturbed(severe.flat_map(|fault| fault.machines.clone()).collect());
    }

    fn history_time(&self) -> u64 {
        u64::try_from(Instant::from(self.run.began()).elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    pub(crate) fn save(&self, folder: &Path) -> Outcome {
        self.record
            .write(folder)
            .map_err(|error| Failure::trouble(&error))
    }
}

/// Returns whether a fault would test nothing while the `busy` machines restart: they include one
/// of its own, or all `others` that its links lead to.
fn must_await_restart(fault: &PlannedFault, others: &[String], busy: &[String]) -> bool {
    let is_busy = |name| busy.contains(name);
    let needs_peer = machines_needed(fault.action.kind()) > 1 && !others.is_empty();
    let slows_restart = matches!(fault.action, Action::SlowDisk { .. });
    !slows_restart && fault.machines.iter().any(is_busy) || needs_peer && others.iter().all(is_busy)
}

/// Ends a fault, and frees each of its machines when its server is back or the schedule is over.
async fn end(
    machines: &FaultInjector<'_>,
    traffic: Traffic<'_>,
    active: ActiveFault,
    busy: &Watched<Vec<String>>,
    is_over: &Watched<bool>,
) -> Outcome {
    let (fault, ids, _hold) = (active.fault, active.ids, active.hold);
    if let Action::ThreadPause { .. } = fault.action {
        machines.end_thread_pauses(&fault, traffic).await;
    }
    machines.end(&fault, &ids).await?;
    if !fault.action.needs_guest() {
        return Ok(());
    }
    let fault = &fault;
    let freed = fault.machines.iter().map(|machine| async move {
        tokio::select! {
            biased;
            () = machines.await_server(fault, machine) => {}
            _ = is_over.wait_for(|is_over| *is_over) => {}
        }
        busy.modify(|busy| {
            if let Some(place) = busy.iter().position(|name| name == machine) {
                busy.swap_remove(place);
            }
        });
    });
    join_all(freed).await;
    Ok(())
}
