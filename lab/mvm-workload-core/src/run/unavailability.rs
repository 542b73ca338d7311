//! Describes a system that does not serve its clients at the recovery's limit, with the doubts that
//! were observed, and looks for lost data as its cause.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use mvm_clock::Instant;
use mvm_lab_core::{
    observe::{Incident, IncidentKind},
    scenario::Run,
};
use mvm_text::duration::show;
use mvm_verdict::{Code, Evidence, Verdict};

use super::{
    status::{round, with_wait_status},
    supervisor::DownService,
};
use crate::{
    nemesis::FaultInjector,
    pool::{ClientPool, PoolState},
    protocol::UNCLEAR_ROLE,
};

/// The time for a second `setup`, and then for the clients to succeed.
const SETUP_TIMEOUT: Duration = Duration::from_secs(15);
/// A machine keeps computing if it wants a processor for more than this share of the time.
const COMPUTING_SHARE: f64 = 0.8;

/// The observations of a wait for clients that has reached its limit.
pub(super) struct Unavailability<'a> {
    pub(super) machines: &'a FaultInjector<'a>,
    pub(super) pool: &'a ClientPool<'a>,
    pub(super) healed: Instant,
    pub(super) allowed: Duration,
    /// The machines that are damaged or exempt.
    pub(super) excused: Vec<String>,
    pub(super) services: Vec<DownService>,
    /// The share of the time for which each machine was busy while the clients rested.
    pub(super) busy_at_rest: BTreeMap<String, f64>,
    pub(super) has_seen_failover: bool,
}

impl Unavailability<'_> {
    pub(super) async fn explain(&self) -> Evidence {
        let run = self.machines.run;
        let harm = self.evidence(&self.pool.state());
        // A client's setup may erase the data of a correct system.
        if run.verdict_of(&harm) != Verdict::Failed {
            return harm;
        }
        self.look_for_lost_data(harm).await
    }

    fn evidence(&self, state: &PoolState) -> Evidence {
        let (run, failing) = (self.machines.run, self.failing(state));
        let (allowed, why) = (
            show(round(self.allowed)),
            lacks(state, self.healed, &self.excused),
        );
        let text = format!("the system did not recover within {allowed} after the faults: {why}");
        let mut harm = Evidence::new(Code::NoRecovery, text)
            .with_details(last_exit(run, |exit| failing.contains_key(&exit.machine)))
            .with_doubts(self.missing_help(state));
        harm.machine = failing
            .keys()
            .next()
            .filter(|_| failing.len() == 1)
            .cloned();
        // Machines that serve may well be busy. That is no excuse for one that idles and does not.
        let works = state.makes_progress(self.healed + self.allowed * 3 / 4, &[]);
        let may_be_slow =
            |name: &str| (!works || failing.contains_key(name)) && !self.keeps_ending(name);
        let silent = failing
            .keys()
            .filter(|name| !state.answers_promptly(name, self.healed));
        let closed = self
            .services
            .iter()
            .filter(|it| it.port.is_some() && !it.listens);
        let mut silent = silent.chain(closed.map(|service| &service.machine));
        if silent.any(|name| may_be_slow(name) && !self.excused.contains(name)) {
            let load = run.observer().load_since(self.healed, may_be_slow);
            harm = harm
                .after_waiting(self.healed.elapsed())
                .with_doubts(load.doubts());
        }
        let mut shares = self.busy_at_rest.iter();
        let computing = shares.find(|(name, busy)| **busy > COMPUTING_SHARE && may_be_slow(name));
        harm.with_doubts(computing.map(|(name, busy)| {
            let text = format!(
                "while the clients rested, {name} was busy for {:.0} % of that time, so it may be \
                 catching up; unless its server spins, raise recovery in [faults]",
                busy * 100.0
            );
            Evidence::new(Code::CatchingUp, text).on(name)
        }))
    }

    /// Returns the machines whose clients fail, each with its last error.
    fn failing(&self, state: &PoolState) -> BTreeMap<String, String> {
        match state.unserved(self.healed, &self.excused) {
            // Only changes fail, as when a read of a missing stream returns nothing.
            none if none.is_empty() => state.unserved(Instant::now(), &self.machines.damaged()),
            unserved => unserved,
        }
    }

    /// More time would not help a machine whose missing services all end at every start.
    fn keeps_ending(&self, machine: &str) -> bool {
        let lately = self.healed + self.healed.elapsed() * 3 / 4;
        let mut own = self
            .services
            .iter()
            .filter(|it| it.machine == machine)
            .peekable();
        own.peek().is_some()
            && own.all(|it| it.awaits_restart || it.keeps_ending(self.healed, lately))
    }

    /// Returns the doubt that the system lacks a client or a member through no fault of its own.
    fn missing_help(&self, state: &PoolState) -> Option<Evidence> {
        if state.lacks_only_silent_clients(self.healed, &self.excused) {
            let text = "these clients hang in open; have them report an error within 10s";
            return Some(Evidence::new(Code::ClientStalled, text));
        }
        let (machines, unserved) = (self.machines, state.unserved(self.healed, &[]));
        if unserved.values().any(|why| why.contains(UNCLEAR_ROLE)) {
            let text = "clients do not use a writable replica whose replication is only stopped; \
                        if it was promoted, have the failover run RESET REPLICA ALL (MySQL) or \
                        DROP SUBSCRIPTION (PostgreSQL)";
            return Some(Evidence::new(Code::NeedsMember, text));
        }
        let damaged = machines.damaged();
        let mut down = self.excused.clone();
        down.retain(|name| {
            unserved.contains_key(name)
                || self.services.iter().any(|service| service.machine == *name)
                || damaged.contains(name) && !machines.is_server(name)
        });
        let is_dispensable = matches!(&down[..], [one] if machines.is_server(one))
            && self.has_seen_failover
            && machines.count() > 2
            && state.writes_outside(&down);
        if let Some(name) = down.first().filter(|_| !is_dispensable) {
            let why = match damaged.contains(name) {
                true => "may stay down after the damage to its data",
                false => "is allowed to stay down",
            };
            let text = format!("{name} {why}, and the system was not seen to work without it");
            return Some(Evidence::new(Code::NeedsMember, text).on(name));
        }
        let has_script = machines.spec.request.has_script;
        let name = unserved
            .keys()
            .find(|name| has_script && !machines.can_start(name))?;
        let text = format!(
            "the server of {name} is not a service or unit, so it may never have been started again"
        );
        Some(Evidence::new(Code::NeedsMember, text).on(name))
    }

    /// Finds out whether the recovery failed because tables or streams are gone. Most clients do
    /// not mark such errors, so this runs `setup` again, after which the final reads show the loss.
    async fn look_for_lost_data(&self, mut harm: Evidence) -> Evidence {
        let down = self.failing(&self.pool.state());
        let is_marked = down
            .keys()
            .any(|name| self.pool.state().reports_missing(name));
        let what = || "the client's setup, in case what it created is gone".to_owned();
        let repair = self.set_up_again(&down);
        let has_helped = with_wait_status(self.machines.run, 2 * SETUP_TIMEOUT, what, repair).await;
        let down = describe(&down);
        if is_marked {
            harm.code = Code::LostData;
            harm.message = format!("data was lost, as what setup created is gone: {down}");
        } else if has_helped {
            harm.message = format!(
                "the system served only after setup ran again, so what that created was probably \
                 lost: {down}"
            );
        }
        // The load was no excuse, and that of the second setup must not become one.
        harm.waited_ms = None;
        harm
    }

    /// Runs `setup` at these machines, and returns whether one of them then serves.
    async fn set_up_again(&self, down: &BTreeMap<String, String>) -> bool {
        let (began, pool) = (Instant::now(), self.pool);
        // New writes must not hide the loss.
        pool.seal();
        let attempts = down
            .keys()
            .map(|machine| pool.set_up_again(machine, SETUP_TIMEOUT));
        if !join_all(attempts).await.contains(&true) {
            return false;
        }
        self.machines
            .run
            .note("setup ran again, in case what it created is gone; this run cannot pass");
        let serves = |state: &PoolState| {
            let unserved = state.unserved(began, &[]);
            state.makes_progress(began, &[]) && down.keys().any(|name| !unserved.contains_key(name))
        };
        pool.within(SETUP_TIMEOUT.min(self.allowed), serves).await
    }
}

/// Explains the latest exit that `is_meant` selects. One that fails the run is shown anyway.
pub(super) fn last_exit(run: &Run, is_meant: impl Fn(&Incident) -> bool) -> Vec<String> {
    let exit = run.observer().incidents().into_iter().rfind(|it| {
        matches!(it.kind, IncidentKind::Exit | IncidentKind::Crash) && !it.fails && is_meant(it)
    });
    exit.map(|exit| exit.explanation()).unwrap_or_default()
}

/// Returns what is missing of a recovery.
pub(super) fn lacks(state: &PoolState, healed: Instant, excused: &[String]) -> String {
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
