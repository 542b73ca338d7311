//! A workload of clients: their start, the final reads, and the check of their history.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::{BoxFuture, join};
use mvm_check_core::checkers::Validity;
use mvm_clock::Instant;
use mvm_lab_core::{
    fault::NemesisKind,
    scenario::{Failure, Outcome, Run},
};
use mvm_text::{counted, duration::show};
use mvm_verdict::{Code, Evidence, Level, Verdict};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::{
    nemesis::{FaultInjector, Nemesis, Traffic},
    pool::{ClientFailure, ClientLauncher, ClientPool, PoolState},
    process::ClientProcess,
    run::{
        bypass::BypassCheck,
        check::{self, Ending},
        cluster::RunningCluster,
        errors,
        fault_phase::FaultPhase,
        final_reads::{self, Recovered},
        members::Members,
        pipeline::{self, Driver},
        ports::failed_service,
        records,
        recovery::Recovery,
        results::Summary,
        servers,
        status::{InterruptReporter, record_leaders, with_wait_status},
        unavailability::describe,
        watch::unless_violated,
    },
    spec::{ClientSpec, Source, Spec},
    totals::RunTotals,
};

/// The kinds that can replace a leader, the quickest and mildest first.
const LEADER_CHANGE_KINDS: [NemesisKind; 7] = {
    use NemesisKind::{Crash, Hang, Kill, Partition, Pause, Power, Stop};
    [Partition, Stop, Hang, Pause, Kill, Crash, Power]
};
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// After the recovery, for operations that have never succeeded.
const SUCCESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Sets the system up, and continues as [`pipeline::run`].
#[boxed]
pub(in crate::run) async fn run(run: &Run, requested: &Spec) -> Outcome<Json> {
    let requested = &ClientSpec::new(requested.clone())?;
    let starting = Box::pin(RunningCluster::start(run, requested));
    let cluster = &unless_violated(run, requested, starting).await?;
    let setting_up = Box::pin(set_up(run, cluster));
    let (launcher, observer, machines) = unless_violated(run, requested, setting_up).await?;
    let pool = ClientPool::new(launcher, run.network().seed().0, run.began().into());
    let (spec, pool) = (
        &cluster.spec,
        &pool.map_err(|error| Failure::trouble(&error))?,
    );
    let driver = ClientDriver {
        run,
        requested,
        spec,
        cluster,
        pool,
        machines: &machines,
        observer: Mutex::new(Some(observer)),
        bypass: BypassCheck::new(run, spec, pool),
        ending: Mutex::new(Ending::Aborted),
    };
    let mut unfinished = InterruptReporter {
        run,
        spec,
        pool: Some(pool),
    };
    let counts = pipeline::run(requested, &driver, &machines, cluster.first_start).await;
    unfinished.pool = None;
    counts
}

/// Finds the services of the cluster. Also returns the client that has run `setup`.
async fn set_up<'a>(
    run: &'a Run,
    cluster: &'a RunningCluster<'a>,
) -> Outcome<(ClientLauncher<'a>, ClientProcess, FaultInjector<'a>)> {
    let spec = &cluster.spec;
    let launcher = ClientLauncher::for_run(spec, cluster.addresses.clone(), run);
    let finding = FaultInjector::new(run, spec);
    let (observer, machines) = join(launcher.set_up(spec.section.setup), finding).await;
    let observer = match observer {
        Ok(observer) => observer,
        Err(failure @ ClientFailure::Refused(_)) => {
            return Err(cluster.did_not_serve(errors::of_client_setup(spec, failure)));
        }
        Err(failure) => return Err(errors::of_client_setup(spec, failure)),
    };
    if let Some(evidence) = machines.wrong_server_at_start() {
        return Err(cluster.did_not_serve(evidence));
    }
    Ok((launcher, observer, machines))
}

struct ClientDriver<'a> {
    run: &'a Run,
    requested: &'a ClientSpec,
    /// With the servers that were found.
    spec: &'a ClientSpec,
    cluster: &'a RunningCluster<'a>,
    pool: &'a ClientPool<'a>,
    machines: &'a FaultInjector<'a>,
    /// The client that has run `setup`, until the work begins.
    observer: Mutex<Option<ClientProcess>>,
    bypass: BypassCheck<'a>,
    ending: Mutex<Ending>,
}

impl Driver for ClientDriver<'_> {
    fn traffic(&self) -> Traffic<'_> {
        Traffic::Clients(self.pool)
    }

    fn work(&self) -> BoxFuture<'_, ()> {
        let observer = self.observer.lock().take().expect("the work begins once");
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.pool.until(|state| state.broken.is_some()) => {}
                never = record_leaders(self.run, self.pool) => match never {},
                never = self.pool.run(observer) => match never {},
            }
        })
    }

    fn start<'s>(&'s self, faults: &'s mut FaultPhase<'_>) -> BoxFuture<'s, Outcome<Members>> {
        Box::pin(async move {
            let members = Members::find(self.run, self.spec, self.cluster.ready.clone()).await;
            self.run
                .step("start the clients", self.start_clients(faults))
                .await?;
            self.bypass.begin_faults();
            Ok(members)
        })
    }

    fn progress(&self) -> String {
        let operations = self.pool.state().coverage.succeeded();
        format!(
            "{} succeeded",
            counted(operations, "operation", "operations")
        )
    }

    fn needs_more_time(&self, _: Duration) -> bool {
        false
    }

    fn end_faults(&self) -> Outcome {
        self.pool.follow(None);
        self.bypass.end_faults();
        let state = self.pool.state();
        let text = if let Some(violation) = state.checker.violation() {
            format!("the checker found a violation during the faults: {violation}")
        } else if !state.has_violation() {
            return Ok(());
        } else if self.run.properties().violation().is_some() {
            "a property was violated during the faults".to_owned()
        } else {
            "a service failed during the faults".to_owned()
        };
        Err(Failure::broken(text))
    }

    fn always_finishes(&self) -> bool {
        true
    }

    fn finish<'s>(
        &'s self,
        recovery: &'s Recovery<'_>,
        so_far: &'s Outcome,
    ) -> BoxFuture<'s, Outcome> {
        Box::pin(self.read_all(recovery, so_far))
    }

    fn end_work(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let has_recovered = *self.ending.lock() == Ending::Complete;
            self.bypass.conclude(has_recovered).await;
            self.pool.end_clients();
        })
    }

    fn may_stop_services(&self) -> bool {
        false
    }

    fn inspect(&self) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            // The history is then that of two servers, so not even a violation counts.
            if let Some(evidence) = self.machines.wrong_server_now().await {
                self.pool.state().broken.get_or_insert(evidence);
            }
            servers::confirm(self.run, self.requested, self.spec).await
        })
    }

    fn check<'s>(&'s self, nemesis: &'s mut Nemesis<'_>, _: bool) -> BoxFuture<'s, Summary> {
        let (run, state) = (self.run, self.pool.state());
        let totals = RunTotals::of(state.checker.events(), &nemesis.spans, state.leader_changes);
        run.note(match state.leader {
            Some(_) => totals.summary(),
            None => totals.counts(),
        });
        let (record, ending) = (&mut nemesis.record, *self.ending.lock());
        record.exercised = Some(totals);

        Box::pin(async move {
            let (history, findings) = check::check(run, self.spec, self.pool, record, ending).await;
            if history.validity == Validity::Invalid {
                self.bypass.remark_on_anomaly();
            }
            Summary {
                counts: json!({ "validity": history.validity.to_string(), "exercised": totals }),
                history: Some((history, findings)),
            }
        })
    }
}

impl ClientDriver<'_> {
    async fn start_clients(&self, faults: &mut FaultPhase<'_>) -> Outcome {
        // `setup` has run again since the records were stored.
        let confirmed = records::confirm_preload(self.run, self.spec, self.pool.launcher()).await;
        confirmed.map_err(|failure| self.cluster.did_not_serve(failure))?;
        if self.spec.model.custom.is_some() {
            let is_allowed = |it: &Evidence| {
                it.code == Code::NothingTested && self.run.level(it) == Level::Allow
            };
            self.pool
                .try_model(self.spec.section.setup, is_allowed)
                .await;
            if self.pool.state().broken.is_some() {
                // That ends the work, and the check reports it.
                return std::future::pending().await;
            }
        }
        // Branches then share the start of the clients, and the translated code of operations.
        if mvm_clock::is_simulated() {
            self.await_clients(false).await?;
        }
        faults.pass_formed().await?;
        self.choose_leader(faults)
            .await
            .map_err(errors::of_faults)?;
        self.await_clients(faults.nemesis.record.leader_change.is_some())
            .await
    }

    /// Lets the clients work, and waits until each has succeeded.
    async fn await_clients(&self, has_changed_leader: bool) -> Outcome {
        let (began, allowed) = (Instant::now(), self.spec.section.setup);
        self.pool.begin();
        let is_over = |state: &PoolState| state.serves_all(began, &[]) || state.is_decided();
        let what = || {
            format!(
                "all clients; so far, {}",
                describe(&self.pool.state().unserved(began, &[]))
            )
        };
        let is_ready =
            with_wait_status(self.run, allowed, what, self.pool.within(allowed, is_over)).await;
        // A change of the leader is a fault, which may end services.
        if !has_changed_leader && let Some(failure) = failed_service(self.run, self.spec).await {
            return Err(self.cluster.did_not_serve(failure));
        }
        if is_ready {
            return Ok(());
        }
        let unserved = describe(&self.pool.state().unserved(began, &[]));
        let failure = Failure::new(
            Code::NotReady,
            format!(
                "the system was not ready within {}: {unserved}",
                show(allowed)
            ),
        );
        Err(self.cluster.did_not_serve(failure))
    }

    /// Replaces the first leader, if it has led too many episodes or the original run replaced it.
    async fn choose_leader(&self, faults: &mut FaultPhase<'_>) -> Outcome {
        let Some(mut leader) = self.pool.leader(LEADER_TIMEOUT).await else {
            return Ok(());
        };
        let sites = &faults.nemesis.shape.sites;
        let can_hit = |kind: &NemesisKind| {
            sites
                .machine(&leader)
                .is_some_and(|site| site.kinds.contains(kind))
        };
        let mut allowed = faults.nemesis.failovers.allowed(&self.spec.faults);
        let kind = match &self.spec.request.source {
            Source::Replay {
                faults,
                leader_change,
            } => {
                let limits = faults.iter().filter_map(|fault| fault.failover_limit_ms);
                allowed = limits
                    .map(Duration::from_millis)
                    .fold(allowed, Duration::max);
                leader_change.filter(can_hit)
            }
            Source::Hunt(_) | Source::Seed => faults
                .episode
                .as_ref()
                .filter(|episode| episode.has_led_too_often(&leader, sites.count_peers(&leader)))
                .and_then(|_| LEADER_CHANGE_KINDS.into_iter().find(can_hit)),
        };
        if let Some(kind) = kind {
            // This fault is not part of the schedule, so operations must not depend on it.
            self.pool.pause();
            faults
                .nemesis
                .change_leader(self.pool, kind, &leader, allowed)
                .await?;
            leader = self.pool.state().leader.clone().unwrap_or(leader);
        }
        if let Source::Hunt(hunt) = &self.spec.request.source {
            hunt.begins_with(&leader);
        }
        faults.nemesis.record.first_leader = Some(leader);
        Ok(())
    }

    /// Runs the final reads, and compares the records.
    async fn read_all(&self, recovery: &Recovery<'_>, so_far: &Outcome) -> Outcome {
        let (run, pool, healed, allowed) = (self.run, self.pool, recovery.healed, recovery.allowed);
        self.bypass.end_watch().await;
        let has_recovered = so_far.is_ok();
        let is_complete = |state: &PoolState| {
            !has_recovered || state.is_decided() || state.coverage.missing_operations().is_empty()
        };
        pool.within(SUCCESS_TIMEOUT, is_complete).await;
        // An exempt member that has come back must have the data, like any other.
        let (mut excused, unserved) = (recovery.excused(), pool.state().unserved(healed, &[]));
        excused.retain(|name| {
            self.machines.damaged().contains(name)
                || unserved.contains_key(name)
                || recovery.missing.contains(name)
        });
        let recovered = Recovered {
            healed,
            allowed,
            excused: excused.clone(),
            has_recovered,
        };
        let read = final_reads::read_all(run, pool, recovered).await;
        *self.ending.lock() = match so_far.as_ref().and(read.as_ref()) {
            Ok(()) => Ending::Complete,
            Err(failure) if run.verdict_of(failure) == Verdict::Failed => Ending::NotRecovered,
            Err(_) => Ending::Aborted,
        };
        // The earlier failure explains why reads fail.
        if !has_recovered || pool.state().is_decided() {
            return Ok(());
        }
        read?;
        records::compare(run, self.spec, pool, allowed, excused).await
    }
}
