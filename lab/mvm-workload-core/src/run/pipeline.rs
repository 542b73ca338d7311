//! The steps of every workload after its set-up: start, faults, recovery, finish, members, check
//! and record. Steps only report evidence; the run's policy decides.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::{FutureExt as _, future::BoxFuture};
use mvm_clock::Instant;
use mvm_lab_core::scenario::{Outcome, Run};
use mvm_verdict::{Code, Evidence};
use serde_json::{Value as Json, json};

use super::{
    errors, fault_gaps,
    fault_phase::FaultPhase,
    inputs,
    members::Members,
    recovery::Recovery,
    results::{self, Summary},
    status::with_status,
    watch::{self, has_harm, until_spoiled},
};
use crate::{
    hunt::FAULT_STEP,
    nemesis::{FaultInjector, Nemesis, Operator, Traffic},
    spec::Spec,
};

/// The work that runs beside the faults: clients, or test commands.
pub(super) trait Driver: Sync {
    fn traffic(&self) -> Traffic<'_>;

    /// Does the work, from before [`Driver::start`] until after [`Driver::finish`]. Returns only if
    /// the run cannot continue, for a reason that [`Driver::check`] reports.
    fn work(&self) -> BoxFuture<'_, ()>;

    /// Prepares for the first fault, and returns the members that are ready.
    fn start<'s>(&'s self, faults: &'s mut FaultPhase<'_>) -> BoxFuture<'s, Outcome<Members>>;

    /// Describes the work so far, for the status line.
    fn progress(&self) -> String;

    /// Returns whether faults that have `lasted` for their time should continue.
    fn needs_more_time(&self, lasted: Duration) -> bool;

    /// Notes the end of the faults. The error describes a violation that was found during them.
    fn end_faults(&self) -> Outcome;

    /// Returns whether [`Driver::finish`] may still show harm after a violation or an error.
    fn always_finishes(&self) -> bool;

    /// Runs the final reads or the last command. `so_far` has the first error since the start.
    fn finish<'s>(
        &'s self,
        recovery: &'s Recovery<'_>,
        so_far: &'s Outcome,
    ) -> BoxFuture<'s, Outcome>;

    /// Checks and ends what [`Driver::work`] has left running.
    fn end_work(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Returns whether [`Driver::finish`] may have stopped services on purpose.
    fn may_stop_services(&self) -> bool;

    /// Collects the last evidence from the machines.
    fn inspect(&self) -> BoxFuture<'_, Outcome>;

    /// Checks the work, and reports its gaps if the run `is_complete`.
    fn check<'s>(
        &'s self,
        nemesis: &'s mut Nemesis<'_>,
        is_complete: bool,
    ) -> BoxFuture<'s, Summary>;
}

/// Returns the counts of the run. An error belongs to the set-up; later ones are reported.
///
/// `machines` has the workload as the set-up has completed it.
#[boxed]
pub(super) async fn run(
    requested: &Spec,
    driver: &dyn Driver,
    machines: &FaultInjector<'_>,
    first_start: Duration,
) -> Outcome<Json> {
    let (run, spec, traffic) = (machines.run, machines.spec, driver.traffic());
    let operator = Operator::new(traffic, machines);
    let faults = FaultPhase::new(run, spec, traffic, machines, &operator, first_start)?;
    machines.release_edges().await;
    let is_scripted = spec.request.has_script || spec.request.is_prepared;
    run.observer().begin_workload(is_scripted).await;
    if run.observer().has_failure() || run.observer().trouble().is_some() {
        // A run from the checkpoint would not see it, and pass.
        run.forget_formed(&inputs::of(requested));
    }
    let mut pipeline = Pipeline {
        run,
        driver,
        faults,
        is_complete: true,
    };
    tokio::select! {
        biased;
        () = until_spoiled(run, spec, traffic) => pipeline.is_complete = false,
        () = pipeline.use_machines(&operator) => {}
    }
    Ok(pipeline.conclude(spec).await)
}

struct Pipeline<'a> {
    run: &'a Run,
    driver: &'a dyn Driver,
    faults: FaultPhase<'a>,
    /// Whether no step has failed or was left out.
    is_complete: bool,
}

impl Pipeline<'_> {
    #[boxed]
    async fn use_machines(&mut self, operator: &Operator<'_>) {
        let (driver, machines) = (self.driver, self.faults.recovery.machines);
        let members = tokio::select! {
            biased;
            () = driver.work() => None,
            members = self.run_beside_work() => members,
            never = operator.run() => match never {},
        };
        self.is_complete &= members.is_some();
        driver.end_work().await;
        // A script may continue after a violation.
        self.report(machines.heal().await.map_err(errors::of_faults));
        if watch::has_traced_harm(self.run) {
            // It counts only if it recurs untraced, and the last start may have been traced too.
            for machine in self.run.machines() {
                machine.end_traces().await;
            }
            machines.await_all_servers().await;
            if machines.start_servers().await.is_ok() {
                machines.await_all_servers().await;
            }
        }
        // The work has ended, because `ready` may write, and members may need the processors.
        if let Some(members) = members
            && !driver.traffic().is_decided()
            && !has_harm(self.run)
        {
            members
                .confirm(&self.faults.recovery, driver.may_stop_services())
                .await;
            machines.report_unchanged_servers().await;
        }
        self.report(driver.inspect().await);
    }

    /// Returns the members that were ready before the faults, if the system has recovered.
    #[boxed]
    async fn run_beside_work(&mut self) -> Option<Members> {
        let (run, driver) = (self.run, self.driver);
        self.faults.recovery.supervisor.find_socket_servers().await;
        let started = driver.start(&mut self.faults).await;
        let members = self.report(started)?;
        self.report(self.faults.nemesis.save(run.folder.path()))?;
        let mut so_far = Ok(());
        let faults = async {
            so_far = self.inject().await;
            driver.end_faults().and(so_far.clone())
        };
        let has_failed = run.step(FAULT_STEP, faults).await.is_err();
        self.report(so_far.clone());
        if has_failed && !driver.always_finishes() {
            return None;
        }
        let recovery = &mut self.faults.recovery;
        if !recovery.has_failed {
            let recovered = recovery.heal_and_wait(self.faults.nemesis.failovers);
            let recovered = run.step("heal and recover", recovered).await;
            self.faults.nemesis.mark_cost();
            self.report(recovered.clone());
            so_far = so_far.and(recovered);
        }
        if so_far.is_ok() && driver.may_stop_services() && !has_harm(run) {
            members.note_unhealthy(&mut self.faults.recovery).await;
        }
        if so_far.is_ok() || driver.always_finishes() {
            let finished = driver.finish(&self.faults.recovery, &so_far).await;
            self.report(finished);
        }
        so_far.is_ok().then_some(members)
    }

    async fn inject(&mut self) -> Outcome {
        let (driver, position) = (self.driver, self.faults.nemesis.position());
        let began = Instant::now();
        let text = || format!("{}; {}", *position.borrow(), driver.progress());
        let is_unfinished = move || driver.needs_more_time(began.elapsed());
        self.faults.limit_time(is_unfinished);
        let watch = self.faults.watch_reads().then(|_| std::future::pending());
        let injected = tokio::select! {
            biased;
            injected = with_status(text, self.faults.inject(&is_unfinished)) => injected,
            never = watch => never,
        };
        injected.map_err(errors::of_faults)
    }

    fn report<T>(&mut self, outcome: Outcome<T>) -> Option<T> {
        self.is_complete &= outcome.is_ok();
        outcome
            .map_err(|error| watch::end_with(self.run, error))
            .ok()
    }

    async fn conclude(mut self, spec: &Spec) -> Json {
        let (run, traffic) = (self.run, self.driver.traffic());
        let nemesis = &mut self.faults.nemesis;
        nemesis.record.exits = run.observer().finish().await;
        fault_gaps::discount_shared_data(run, spec, nemesis.origin, traffic);
        let table = traffic.coverage().to_string();
        table.lines().for_each(|line| run.note(line));
        results::complete_times(run, nemesis);
        let is_complete = self.is_complete && !traffic.is_decided() && !has_harm(run);
        let mut summary = self.driver.check(nemesis, is_complete).await;
        run.observer().check_volumes(has_harm(run)).await;
        if is_complete && !has_harm(run) {
            fault_gaps::find(&self.faults)
                .into_iter()
                .for_each(|gap| run.report(gap));
        }
        // The violation that ended the steps may not have been confirmed.
        if !is_complete && run.conclusion().decisive().is_none() {
            run.report(Evidence::new(
                Code::Unchecked,
                "the workload ended before all of its steps had run",
            ));
        }
        let coverage = traffic.coverage().clone();
        summary.counts["coverage"] = json!(coverage);
        results::save(run, spec, self.faults.nemesis, coverage, summary)
    }
}
