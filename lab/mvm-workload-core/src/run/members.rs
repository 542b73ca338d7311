//! Each current, undamaged member that was ready before the faults must be ready after the
//! recovery: its services are up, its health check and the client's `ready` succeed, and it shares
//! the data set of a built-in client.
//!
//! This file observes and waits. [`rule`] says what follows for a member that is still absent.

mod rule;

use std::{collections::BTreeSet, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::scenario::Run;
use mvm_verdict::{Code, Evidence};

use self::rule::{Absence, Condition};
use super::{
    health,
    recovery::{LIMITS_MAX, Recovery},
    status::with_wait_status,
    supervisor::{DownService, SUPERVISE_INTERVAL},
    unavailability::last_exit,
};
use crate::spec::Spec;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A container's restart policy delays two starts by less than this.
const TWO_RESTART_DELAYS: Duration = Duration::from_secs(130);
/// Without clients, a machine that wants a processor for this share of the time is at work.
const WORKING_SHARE: f64 = 0.5;

/// The checks that passed before the faults. The supervisor knows the services that ran.
pub(super) struct Members {
    /// The containers that were healthy.
    healthy: Vec<String>,
    /// The machines at which `ready` succeeded, until it has done so again.
    ready: Vec<String>,
}

impl Members {
    pub(super) async fn find(run: &Run, spec: &Spec, mut ready: Vec<String>) -> Members {
        ready.retain(|name| spec.machines.contains(name));
        let healthy = health::healthy_containers(run, spec).await;
        Members { healthy, ready }
    }

    /// Waits for the health checks before a last command, which may stop services on purpose.
    /// Those that fail count as missing, and get another chance after it.
    #[boxed]
    pub(super) async fn note_unhealthy(&self, recovery: &mut Recovery<'_>) {
        let (run, excused, allowed) = (recovery.run, recovery.excused(), recovery.allowed);
        let mut names = self.healthy.clone();
        names.retain(|name| !excused.contains(name) && !recovery.machines.is_reserved(name));
        let waits = Vec::from_iter(names.iter().map(|name| health::confirm(run, name, allowed)));
        let results = recovery.supervised(join_all(waits)).await;
        let unhealthy = results.into_iter().filter_map(|it| it.err()?.machine);
        recovery.missing.extend(unhealthy);
    }

    /// Waits for the members, and reports those that do not come back. If services
    /// `may_be_stopped` on purpose by now, only members that the recovery never saw up count.
    #[boxed]
    pub(super) async fn confirm(mut self, recovery: &Recovery<'_>, may_be_stopped: bool) {
        let run = recovery.run;
        self.healthy
            .retain(|name| !recovery.machines.is_reserved(name));
        self.ready
            .retain(|name| !recovery.machines.is_reserved(name));
        if may_be_stopped {
            let was_back = |name: &mut String| !recovery.missing.contains(name);
            let back = Vec::from_iter(self.healthy.extract_if(.., was_back));
            for name in health::failing(run, &back).await {
                run.remark(format!(
                    "{name} was healthy before the faults, but not at the end"
                ));
            }
            if recovery.missing.is_empty() {
                return;
            }
        }
        let mut absences = self.await_health(recovery).await;
        let what = || "each member to be ready again".to_owned();
        let others = self.await_others(recovery, &absences);
        let mut others = with_wait_status(run, recovery.allowed, what, others).await;
        // A container that ends at every start is reported as that, which is no timeout.
        for Absence { seen, .. } in &mut others {
            let unhealthy = absences.extract_if(.., |it| it.seen.machine == seen.machine);
            seen.doubts.extend(unhealthy.flat_map(|it| it.seen.doubts));
        }
        absences.extend(others);
        absences.extend(self.look_at_excused(recovery, !absences.is_empty()).await);
        for evidence in rule::evidence(&absences) {
            if !may_be_stopped
                || evidence
                    .machine
                    .iter()
                    .any(|it| recovery.missing.contains(it))
            {
                run.report(evidence);
            }
        }
    }

    #[boxed]
    async fn await_health(&self, recovery: &Recovery<'_>) -> Vec<Absence> {
        if self.healthy.is_empty() {
            return Vec::new();
        }
        let (run, excused, mut errors) = (recovery.run, recovery.excused(), Vec::new());
        let awaited = self.healthy.iter().filter(|name| !excused.contains(name));
        let waits =
            Vec::from_iter(awaited.map(|name| health::confirm(run, name, recovery.allowed)));
        let step = async {
            let results = recovery.supervised(join_all(waits)).await;
            errors.extend(results.into_iter().filter_map(Result::err));
            errors.first().cloned().map_or(Ok(()), Err)
        };
        let _ = run.step("health checks", step).await;
        let condition = Condition::Unhealthy;
        errors
            .into_iter()
            .map(|seen| Absence { condition, seen })
            .collect()
    }

    /// Waits for services and for `ready`. Of an `unhealthy` member, it returns only the services
    /// that end at every start.
    #[boxed]
    async fn await_others(
        &mut self,
        recovery: &Recovery<'_>,
        unhealthy: &[Absence],
    ) -> Vec<Absence> {
        let (run, allowed, excused) = (recovery.run, recovery.allowed, recovery.excused());
        let unhealthy = Vec::from_iter(unhealthy.iter().filter_map(|it| it.seen.machine.clone()));
        recovery.supervisor.await_recent_starts().await;
        // This also counts the ends so far, so that later ones are known to be new.
        recovery.supervisor.down().await;
        let began = run.observer().mark_load();
        let limit = began.max(recovery.healed + allowed);
        let (mut last_return, mut fewest) = (recovery.healed, None);
        let (mut measured, mut is_working) = (began, true);
        let (members, mut joined) = (self.ready.clone(), Vec::new());
        loop {
            let mut down = recovery.supervisor.down_or_unproven().await;
            down.retain(|service| !excused.contains(&service.machine));
            let mut skipped = [&excused[..], &unhealthy].concat();
            skipped.extend(down.iter().map(|service| service.machine.clone()));
            let mut unready = self
                .ask_ready(recovery, SUPERVISE_INTERVAL, |name| !skipped.contains(name))
                .await;
            let mut back = members.clone();
            back.retain(|name| !skipped.contains(name) && !self.ready.contains(name));
            if back != joined {
                // Each round has a new marker, so a member that lags needs ever longer rounds.
                let wait = (began.elapsed() / 2).max(SUPERVISE_INTERVAL);
                let apart = find_apart(recovery, back.clone(), wait).await;
                joined = if apart.is_empty() { back } else { Vec::new() };
                unready.extend(apart);
            }
            // A start that failed before another member's return may succeed now.
            let count = down.len() + unready.len();
            if count < *fewest.get_or_insert(count) {
                (last_return, fewest) = (Instant::now(), Some(count));
            }
            let is_ending = |service: &DownService| service.keeps_ending(last_return, limit);
            let (ending, mut open): (Vec<_>, Vec<_>) = down.into_iter().partition(is_ending);
            if measured.elapsed() >= 2 * SUPERVISE_INTERVAL {
                let counts = |name: &str| ending.iter().all(|service| service.machine != name);
                let load = run.observer().load_since(measured, counts);
                is_working = load.busy > WORKING_SHARE || load.starvation().is_some();
                measured = run.observer().mark_load();
            }
            let for_starts = open.iter().map(|service| time_for_starts(service, allowed));
            let mut extra = for_starts.max().unwrap_or_default();
            let is_settled = open.is_empty() && unready.is_empty();
            open.retain(|service| !unhealthy.contains(&service.machine));
            if is_working && open.len() + unready.len() > 0 {
                extra = extra.max((LIMITS_MAX - 1) * allowed);
            }
            if is_settled || Instant::now() >= limit + extra {
                let ending = ending.iter().map(|service| ending_service(run, service));
                return ending
                    .chain(open.iter().map(down_service))
                    .chain(unready)
                    .collect();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Tries `ready`, at least once, at the machines that `is_asked` selects.
    async fn ask_ready(
        &mut self,
        recovery: &Recovery<'_>,
        allowed: Duration,
        is_asked: impl Fn(&String) -> bool,
    ) -> Vec<Absence> {
        let asked = Vec::from_iter(self.ready.extract_if(.., |name| is_asked(name)));
        let Some(pool) = recovery.traffic.clients() else {
            return Vec::new();
        };
        let unready = recovery
            .supervised(pool.launcher().unready(&asked, allowed))
            .await;
        let mut absences = Vec::new();
        for (name, why) in unready {
            absences.push(unready_member(&name, &why));
            self.ready.push(name);
        }
        absences
    }

    /// Looks once at the exempt members, and at the damaged ones if they `may_be_needed`.
    #[boxed]
    async fn look_at_excused(
        &mut self,
        recovery: &Recovery<'_>,
        may_be_needed: bool,
    ) -> Vec<Absence> {
        let (mut names, damaged) = (
            BTreeSet::from_iter(recovery.excused()),
            recovery.machines.damaged(),
        );
        names.retain(|name| may_be_needed || !damaged.contains(name));
        if names.is_empty() {
            return Vec::new();
        }
        let mut down = recovery.supervisor.down().await;
        down.retain(|service| names.remove(&service.machine));
        let mut absences = Vec::from_iter(down.iter().map(down_service));
        self.healthy.retain(|name| names.contains(name));
        for name in health::failing(recovery.run, &self.healthy).await {
            names.remove(&name);
            let text = format!("{name} was not healthy after the faults");
            absences.push(absence(Condition::Unhealthy, &name, text));
        }
        absences.extend(
            self.ask_ready(recovery, Duration::ZERO, |name| names.contains(name))
                .await,
        );
        for absence in &mut absences {
            absence.condition = match absence.seen.machine.iter().any(|it| damaged.contains(it)) {
                true => Condition::Damaged,
                false => Condition::Exempt,
            };
        }
        absences
    }
}

/// Returns those of these members that lack a new marker, written where clients were served.
#[boxed]
async fn find_apart(
    recovery: &Recovery<'_>,
    mut members: Vec<String>,
    wait: Duration,
) -> Vec<Absence> {
    let Some(pool) = recovery.traffic.clients() else {
        return Vec::new();
    };
    members.sort_by_cached_key(|name| {
        !pool
            .state()
            .changed_at(recovery.healed)
            .any(|it| it == name)
    });
    let apart = recovery
        .supervised(pool.launcher().apart(&members, wait))
        .await;
    apart
        .iter()
        .map(|(name, why)| unready_member(name, why))
        .collect()
}

fn unready_member(name: &str, why: &str) -> Absence {
    let text = format!("{name} is no longer ready ({why})");
    absence(Condition::Running, name, text)
}

/// Returns the time after the limit in which a service shows whether it still ends at every start.
fn time_for_starts(service: &DownService, allowed: Duration) -> Duration {
    if service.has_restart_policy {
        allowed.max(TWO_RESTART_DELAYS + 2 * service.probation)
    } else if service.has_ended {
        allowed.max(4 * SUPERVISE_INTERVAL + 2 * service.probation)
    } else {
        Duration::ZERO
    }
}

fn ending_service(run: &Run, service: &DownService) -> Absence {
    let (machine, name) = (
        &service.machine,
        service.name.as_deref().unwrap_or_default(),
    );
    let text = format!("{machine} did not come back after the faults: {name} ends at every start");
    let mut absence = absence(Condition::Ending, machine, text);
    absence.seen.details = last_exit(run, |exit| exit.machine == *machine);
    absence
}

fn down_service(service: &DownService) -> Absence {
    let condition = match service.name {
        Some(_) => Condition::Running,
        None => Condition::Unsupervised,
    };
    absence(condition, &service.machine, service.to_string())
}

fn absence(condition: Condition, machine: &str, text: String) -> Absence {
    let seen = Evidence::new(Code::MemberDown, text).on(machine);
    Absence { condition, seen }
}
