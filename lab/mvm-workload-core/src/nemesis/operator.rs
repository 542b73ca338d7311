//! Runs the steps of named operations and of member changes.
//!
//! The timeline only says when such a fault begins and when its end is due. The steps run beside
//! it, so a slow one delays no other fault, and the recovery waits for those that are left.

mod members;
mod steps;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use mvm_clock::{Instant, Watched, timeout};
use mvm_lab_core::{fault::NemesisKind, observe::ExpectedEnds, operation::RecordedOperation};
use mvm_topology::DeclaredFaults;
use parking_lot::Mutex;

pub(super) use self::steps::FIND_SERVER;
use self::steps::{StepName, StepRunner};
use super::{FaultInjector, Traffic};
use crate::faults::{Action, PlannedFault, Target};

/// The assumed duration of steps that have not succeeded yet.
const FIRST_GUESS: Duration = Duration::from_millis(500);
/// The schedule's clock stops for steps for at most so many times `faults.every`.
const LONGEST_WAIT: u32 = 3;

/// The steps of one fault, from its beginning until all are done.
pub(super) struct Procedure {
    fault: PlannedFault,
    began: Instant,
    /// Whether the steps that begin the fault are over.
    has_begun: Watched<bool>,
    is_end_due: Watched<bool>,
    /// The current step of each target, with its last error.
    status: Mutex<BTreeMap<String, String>>,
}

impl Procedure {
    pub(super) fn end(&self) {
        self.is_end_due.set(true);
    }

    async fn until_end(&self) {
        self.is_end_due.wait_for(|is_due| *is_due).await;
    }

    const fn kind(&self) -> NemesisKind {
        self.fault.action.kind()
    }
}

pub(crate) struct Operator<'a> {
    traffic: Traffic<'a>,
    machines: &'a FaultInjector<'a>,
    declared: &'a DeclaredFaults,
    /// The procedures that are not done, oldest first, and those of them that have not started.
    open: Watched<Vec<Arc<Procedure>>>,
    queued: Watched<Vec<Arc<Procedure>>>,
    /// Whether members or versions have changed since the last recovery.
    is_reconfigured: Mutex<bool>,
    /// The time that each kind last took to begin.
    durations: Mutex<BTreeMap<NemesisKind, Duration>>,
    /// When a step last succeeded.
    last_success: Mutex<Instant>,
    /// The last output of `prepare` for each machine.
    prepared: Mutex<BTreeMap<String, String>>,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(traffic: Traffic<'a>, machines: &'a FaultInjector<'a>) -> Operator<'a> {
        Operator {
            traffic,
            machines,
            declared: &machines.spec.faults.declared,
            open: Watched::default(),
            queued: Watched::default(),
            is_reconfigured: Mutex::default(),
            durations: Mutex::default(),
            last_success: Mutex::new(Instant::now()),
            prepared: Mutex::default(),
        }
    }

    /// Runs procedures until the future is dropped, which leaves them half done.
    #[boxed]
    pub(crate) async fn run(&self) -> Infallible {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                queued = self.queued.wait_for(|queued| !queued.is_empty()) => {
                    self.queued.set(Vec::new());
                    for procedure in queued {
                        running.push(self.perform(procedure));
                    }
                }
                Some(()) = running.next() => {}
            }
        }
    }

    /// Notes that a fault begins, and starts its steps if it has any.
    pub(super) fn begin(&self, fault: &PlannedFault) -> Option<Arc<Procedure>> {
        let kind = fault.action.kind();
        *self.is_reconfigured.lock() |= kind.reconfigures();
        if !fault.action.has_steps() {
            return None;
        }
        if kind.changes_members() || self.declared.is_outage(kind) {
            for name in &fault.machines {
                self.machines.reserve(name);
                self.machines.expect_ends(name, ExpectedEnds::Exits);
            }
        }
        let procedure = Arc::new(Procedure {
            fault: fault.clone(),
            began: Instant::now(),
            has_begun: Watched::default(),
            is_end_due: Watched::default(),
            status: Mutex::default(),
        });
        for list in [&self.open, &self.queued] {
            list.modify(|list| list.push(Arc::clone(&procedure)));
        }
        Some(procedure)
    }

    /// Begins to remove a spare. That does not count as a fault.
    pub(crate) fn remove_spare(&self, name: &str) {
        let machines = vec![name.to_owned()];
        self.begin(&PlannedFault::new(
            Action::RemoveMember,
            Target::One,
            machines,
        ));
    }

    /// Waits as [`PlannedFault::until_progress`] describes.
    pub(super) async fn await_progress(&self, procedure: &Procedure, share: f64) {
        let usual = self.durations.lock().get(&procedure.kind()).copied();
        let mut allowed = self.machines.spec.faults.every * LONGEST_WAIT;
        if (0.0..1.0).contains(&share) {
            allowed = allowed.min(usual.unwrap_or(FIRST_GUESS).mul_f64(share));
        }
        let _ = timeout(
            allowed,
            procedure.has_begun.wait_for(|has_begun| *has_begun),
        )
        .await;
    }

    /// Returns whether the steps of a kind take a server out.
    pub(super) fn is_severe(&self, kind: NemesisKind) -> bool {
        kind.changes_members() || self.declared.is_outage(kind)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.open.get().is_empty()
    }

    /// Returns whether a change of members or versions may begin.
    pub(super) fn is_settled(&self) -> bool {
        self.is_idle() && !*self.is_reconfigured.lock()
    }

    pub(super) fn is_changing_members(&self) -> bool {
        self.open
            .get()
            .iter()
            .any(|open| open.kind().changes_members())
    }

    pub(crate) fn note_recovery(&self) {
        *self.is_reconfigured.lock() = false;
    }

    /// Ends all procedures, and waits for their remaining steps. Gives up if none succeeds for
    /// `allowed`. Cancel safe.
    pub(crate) async fn finish(&self, allowed: Duration) {
        for procedure in self.open.get() {
            procedure.end();
        }
        let mut left = allowed;
        while !left.is_zero() && !self.is_idle() {
            let _ = timeout(left, self.open.wait_for(Vec::is_empty)).await;
            left = allowed.saturating_sub(self.last_success.lock().elapsed());
        }
    }

    /// Returns the longest time that one attempt at a remaining step may take.
    pub(crate) fn longest_timeout(&self) -> Duration {
        let open = self.open.get().into_iter();
        open.map(|open| self.declared.timeout(open.kind()))
            .max()
            .unwrap_or_default()
    }

    /// Describes the steps that have not succeeded yet.
    pub(crate) fn unfinished(&self) -> String {
        let mut steps = Vec::new();
        for procedure in self.open.get() {
            steps.extend(procedure.status.lock().values().cloned());
        }
        steps.join("; ")
    }

    #[boxed]
    async fn perform(&self, procedure: Arc<Procedure>) {
        let (run, kind, names) = (
            self.machines.run,
            procedure.kind(),
            &procedure.fault.machines,
        );
        if self.await_turn(&procedure).await {
            let _hold = self.traffic.hold_mutexes_if(self.is_severe(kind));
            let band = RecordedOperation::begin(&run.recorder, kind.name(), names);
            if kind.changes_members() {
                self.change_members(&procedure).await;
            } else {
                self.operate(&procedure, &band).await;
            }
            band.end();
        } else {
            run.note(format!(
                "{kind} is skipped, because the previous one is still running"
            ));
        }
        self.open
            .modify(|open| open.retain(|other| !Arc::ptr_eq(other, &procedure)));
    }

    /// Waits for earlier runs of an operation on the same machines. Returns false if its own end is
    /// due first. Procedures that reserve their machines never wait.
    async fn await_turn(&self, own: &Arc<Procedure>) -> bool {
        if self.declared.is_outage(own.kind()) {
            return true;
        }
        let is_rival = |other: &Procedure| {
            other.kind() == own.kind()
                && other
                    .fault
                    .machines
                    .iter()
                    .any(|name| own.fault.machines.contains(name))
        };
        let turn = self.open.wait_for(|open| {
            let first = open.iter().find(|other| is_rival(other));
            first.is_none_or(|first| Arc::ptr_eq(first, own))
        });
        tokio::select! {
            biased;
            _ = turn => true,
            () = own.until_end() => false,
        }
    }

    async fn operate(&self, procedure: &Procedure, band: &RecordedOperation) {
        let (kind, mut beginnings) = (procedure.kind(), Vec::new());
        if let Some(pool) = self.traffic.clients() {
            pool.begin_operation(kind.name());
        }
        for name in &procedure.fault.machines {
            beginnings.push(async move {
                let mut steps = StepRunner::new(self, procedure, name);
                let begun = steps.attempt(StepName::Begin, 0).await;
                (steps, begun)
            });
        }
        let (mut failed, mut endings) = (Vec::new(), Vec::new());
        for (steps, begun) in join_all(beginnings).await {
            if let Err(why) = begun {
                band.fail(&why);
                failed.push(steps.target.to_owned());
                self.traffic.coverage().fault_errors.insert(kind, why);
            }
            // A command that failed may still have had an effect.
            endings.push(self.end_operation(kind, steps));
        }
        // This comes before the seal, whose new holders have not outlasted the outage.
        self.count(procedure, &failed);
        // A later write of the same key would hide one that the outage has lost.
        if self.declared.is_outage(kind) {
            self.traffic.seal();
        }
        if self.declared.is_outage(kind) || self.step(kind, StepName::End).is_some() {
            procedure.until_end().await;
            join_all(endings).await;
        }
        if let Some(pool) = self.traffic.clients() {
            let overrun = (!failed.is_empty()).then(|| self.declared.timeout(kind));
            pool.end_operation(kind.name(), overrun.unwrap_or_default());
        }
    }

    async fn end_operation(&self, kind: NemesisKind, mut steps: StepRunner<'_>) {
        steps.complete(StepName::End).await;
        if self.declared.is_outage(kind) {
            steps.start_server().await;
            self.machines
                .expect_ends(steps.target, ExpectedEnds::LateExits);
            self.machines.release(steps.target);
        }
    }

    /// Notes that a fault has begun, and counts it for the machines on which it has not `failed`.
    fn count(&self, procedure: &Procedure, failed: &[String]) {
        procedure.has_begun.set(true);
        let (mut hit, sites) = (procedure.fault.clone(), &self.machines.sites);
        if failed.len() < hit.machines.len() {
            hit.narrow(failed, sites.count_peers(&procedure.fault.machines[0]));
            let mut coverage = self.traffic.coverage();
            coverage.count_hit(&hit, sites);
            if self.is_severe(procedure.kind()) {
                coverage.mutexes.count(procedure.kind(), hit.target);
            }
            self.durations
                .lock()
                .insert(procedure.kind(), procedure.began.elapsed());
        }
    }
}
