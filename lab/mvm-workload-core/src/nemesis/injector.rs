//! Injects the faults of a schedule into the lab, starts servers again after them, and always ends
//! with everything healed.

mod reservations;
mod restarts;
mod supervision;
mod threads;
mod tracing;
mod versions;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_clock::{Instant, timeout};
use mvm_lab_core::{
    PowerLoss,
    fault::{Fault, FaultId, NetworkFault},
    machine::{
        ClientCut, Guard, Lost, Machine, MachineError, Server, ThreadPauses, is_refused_start,
    },
    operation::RecordedOperation,
    scenario::{Outcome, Run},
};
use mvm_topology::Exemption;
use mvm_verdict::{Code, Evidence};
use parking_lot::Mutex;
use tokio::runtime::Handle;

pub(crate) use self::supervision::SupervisedService;
use super::{Traffic, services::Services};
use crate::{
    faults::{Action, PlannedFault, Site, Sites, Victim, among, millis},
    spec::Spec,
};

/// The faults of the lab that one of a schedule has put in force.
#[derive(Default)]
pub(super) struct Injection {
    pub(super) ids: Vec<FaultId>,
    /// The machines that it could not hit, and the first reason.
    pub(super) missed: Vec<String>,
    pub(super) error: Option<String>,
}

/// Injects and reverts faults on the machines of a run.
pub(crate) struct FaultInjector<'r> {
    pub(crate) run: &'r Run,
    pub(crate) spec: &'r Spec,
    /// Those that faults hit or clients use.
    machines: Vec<&'r Arc<Machine>>,
    /// Those of a machine are replaced when its version changes.
    services: BTreeMap<String, Mutex<Arc<Services>>>,
    /// With the further services, and without the kinds that the running system rules out.
    pub(crate) sites: Sites,
    /// The faults that a script had injected before.
    earlier: Vec<FaultId>,
    state: Mutex<InjectorState>,
}

#[derive(Default)]
struct InjectorState {
    /// There are none while all is healed.
    guards: Vec<Guard>,
    client_cuts: Vec<ClientCut>,
    /// Machines whose start has not ended. If it was cut short, they are on and lack files and
    /// services.
    starting: BTreeSet<String>,
    /// Machines whose clock is behind after a pause.
    paused: BTreeSet<String>,
    /// Machines whose threads may still pause.
    pausing: Vec<String>,
    damaged: BTreeSet<String>,
    /// Machines on which only the operator starts and stops anything.
    reserved: BTreeSet<String>,
    /// Machines whose known services are those of another version.
    outdated: BTreeSet<String>,
    version_change: Option<RecordedOperation>,
    /// The version at which each machine's server was last examined, and its fingerprint.
    fingerprints: BTreeMap<String, (usize, String)>,
    /// Machines whose server had the same fingerprint in two versions.
    unchanged: BTreeSet<String>,
    /// Damaged machines that cannot mount their disk any more, and stay off.
    unbootable: BTreeSet<String>,
    /// Machines whose server was not seen to listen after its last restart.
    late: BTreeSet<String>,
    /// The notes about servers that were not running. One that keeps exiting is reported once per
    /// recovery.
    reported: BTreeSet<String>,
    /// The number of times that each service had ended and was started again, by machine and name.
    revivals: BTreeMap<(String, Option<String>), u64>,
    /// The time that the last servers took to listen again, after a kill and after a boot.
    restarts: [Option<Duration>; 2],
    longest_restart: Duration,
}

impl<'r> FaultInjector<'r> {
    /// Finds the services of each machine.
    #[boxed]
    pub(crate) async fn new(run: &'r Run, spec: &'r Spec) -> FaultInjector<'r> {
        let is_involved = |site: &Site| site.is_target || site.is_server || !site.kinds.is_empty();
        let sites = Vec::from_iter(spec.sites.machines());
        let found = sites.iter().map(|site| async move {
            (
                site.machine.clone(),
                Services::find(run.machine(&site.machine), site, spec).await,
            )
        });
        let services = BTreeMap::from_iter(join_all(found).await);
        for (name, found) in &services {
            run.observer().set_servers(name, found.supervised());
        }
        let with_services = |site: &Site| match is_involved(site) {
            true => services[&site.machine].sites(site, spec),
            false => vec![site.clone()],
        };
        let involved = services
            .keys()
            .filter(|name| spec.sites.machine(name).is_some_and(is_involved));
        FaultInjector {
            run,
            spec,
            machines: involved.map(|name| run.machine(name)).collect(),
            sites: Sites(spec.sites.machines().flat_map(with_services).collect()),
            services: services
                .into_iter()
                .map(|(name, found)| (name, Mutex::new(Arc::new(found))))
                .collect(),
            earlier: run.lab.faults().iter().map(|fault| fault.id).collect(),
            state: Mutex::default(),
        }
    }

    /// Returns the number of machines that clients use.
    pub(crate) fn count(&self) -> usize {
        self.spec.machines.len()
    }

    pub(crate) fn is_server(&self, machine: &String) -> bool {
        self.spec.machines.contains(machine)
    }

    /// Returns whether the lab can start the server of a machine.
    pub(crate) fn can_start(&self, machine: &str) -> bool {
        self.server(machine)
            .is_some_and(|server| server.service.is_some())
    }

    /// Returns the machines whose data was damaged. A correct server may refuse to run there.
    pub(crate) fn damaged(&self) -> Vec<String> {
        self.state.lock().damaged.iter().cloned().collect()
    }

    pub(crate) fn has_unbootable(&self) -> bool {
        !self.state.lock().unbootable.is_empty()
    }

    pub(crate) fn longest_restart(&self) -> Duration {
        self.state.lock().longest_restart
    }

    /// Injects a fault. If that fails on some machines, it is in force on the others; it is an
    /// error if it fails on all.
    pub(super) async fn inject(
        &self,
        fault: &PlannedFault,
        traffic: Traffic<'_>,
    ) -> Result<Injection, String> {
        self.prepare_for(fault);
        if fault.action.kind().changes_version() {
            return self.change_version(fault).await;
        }
        for name in &fault.machines {
            self.update_services(name).await;
        }
        if fault.action.has_steps() {
            return Ok(Injection::default());
        }
        if let Action::ClientCut { replies } = fault.action {
            let lost = if replies {
                Lost::Replies
            } else {
                Lost::Requests
            };
            let cuts = fault
                .machines
                .iter()
                .map(|name| self.run.machine(name).cut_clients(lost));
            self.state.lock().client_cuts = cuts.collect();
            self.run
                .note(format!("{}: {}", fault.machines.join(", "), fault.action));
            return Ok(Injection::default());
        }
        if let Action::ThreadPause { ms, seed } = fault.action {
            let lasts_ms = fault.lasts_ms;
            let state = ThreadPauses::On { ms, seed, lasts_ms };
            return Ok(self.begin_thread_pauses(fault, state).await);
        }
        if let Action::Corrupt { .. } = fault.action {
            return self.corrupt(fault).await;
        }
        let victims = self.victims(fault);
        let Some((prelude, lasts)) = fault.action.prelude(&victims) else {
            return self.inject_action(fault).await;
        };
        let prelude = self.inject_each(prelude).await?;
        let stalled = Instant::now();
        let is_acknowledged = if let Some(pool) = traffic.clients() {
            pool.within(lasts, |state| {
                fault.on_acknowledgement && state.changed_at(stalled).next().is_some()
            })
            .await
        } else {
            let _ = timeout(lasts, traffic.until_quiet_is_wanted()).await;
            false
        };
        let injection = if is_acknowledged {
            // A later write of the same key would hide the loss.
            traffic.seal();
            let (machines, writes) = (fault.machines.clone(), PowerLoss::Drop);
            self.inject_each(vec![Fault::PowerLoss { machines, writes }])
                .await
        } else if traffic.wants_quiet() {
            Err("a quiet period begins".to_owned())
        } else {
            self.inject_action(fault).await
        };
        self.revert(&prelude.ids)
            .await
            .map_err(|failure| failure.message)?;
        injection
    }

    fn prepare_for(&self, fault: &PlannedFault) {
        let mut state = self.state.lock();
        if state.guards.is_empty() {
            state.guards = self
                .machines
                .iter()
                .map(|machine| machine.guard())
                .collect();
        }
        if fault.action.damages() {
            state.damaged.extend(fault.machines.iter().cloned());
        }
        for site in self.sites.machines().filter(|site| site.is_hit_by(fault)) {
            let (name, kind) = (&site.machine, fault.action.kind());
            if site.loses_command_files(kind) {
                let text = format!(
                    "{kind} may have destroyed files of the test commands in {name}, so later \
                     violations are unknown; to count them, name it with --servers"
                );
                let doubt = Evidence::new(Code::CommandFiles, text).on(name);
                self.run
                    .report(doubt.at(millis(self.run.recorder.elapsed())));
            }
        }
        if fault.action == Action::Pause {
            state.paused.extend(fault.machines.iter().cloned());
        }
    }

    async fn inject_action(&self, fault: &PlannedFault) -> Result<Injection, String> {
        let others = self.sites.others(fault);
        let mut faults = fault.action.faults(&self.victims(fault), &others);
        let mut members = fault.machines.clone();
        if fault.action == Action::Bridge {
            members.extend(others);
        }
        let mut exemptions = self.spec.faults.exempt.values();
        let spares_links = exemptions.any(|it| it.contains(&Exemption::Network));
        if spares_links || members.len() < self.run.machines().count() {
            faults = faults
                .into_iter()
                .flat_map(|fault| among(fault, &members))
                .collect();
        }
        if fault.action == Action::Partition && !fault.from.is_empty() {
            let pairs = members
                .iter()
                .flat_map(|one| fault.from.iter().map(|other| (one.clone(), other.clone())));
            faults = pairs
                .map(|(one, other)| NetworkFault::Cut { one, other }.into())
                .collect();
        }
        if spares_links {
            faults = Vec::from_iter(faults.iter().flat_map(|it| self.sites.by_link(it)));
        }
        faults.retain(|fault| match fault {
            Fault::Network {
                fault:
                    NetworkFault::Cut {
                        one: from,
                        other: to,
                    }
                    | NetworkFault::OneWay { from, to },
                ..
            } => self.sites.are_linked(from, to),
            _ => true,
        });
        self.inject_each(faults).await
    }

    /// Damage spares a second service of a machine if that is no target, or has no replica.
    fn may_damage(&self, machine: &str, service: &Option<String>) -> bool {
        let sites = self.sites.0.iter();
        let sites =
            Vec::from_iter(sites.filter(|site| service.is_some() && site.service == *service));
        sites
            .iter()
            .all(|site| site.machine != machine || (site.is_target && sites.len() > 1))
    }

    /// Damages a file that a server has open now, and crashes its machine, so that it must read
    /// the file again.
    async fn corrupt(&self, fault: &PlannedFault) -> Result<Injection, String> {
        let mut damage = Vec::new();
        for mut victim in self.victims(fault) {
            let services = self.services(&victim.name);
            let servers = services.all();
            let servers = Vec::from_iter(
                servers.filter(|server| self.may_damage(&victim.name, &server.service)),
            );
            for server in servers {
                let now = match server.port {
                    Some(port) => self.run.machine(&victim.name).server(port).await.ok(),
                    None => None,
                };
                victim
                    .files
                    .extend_from_slice(&now.as_ref().unwrap_or(server).files);
            }
            damage.extend(fault.action.damage(&victim));
        }
        self.inject_each(damage).await?;
        self.inject_action(fault).await
    }

    async fn inject_each(&self, faults: Vec<Fault>) -> Result<Injection, String> {
        let results = self.run.lab.inject_together(&faults).await;
        let mut injection = Injection::default();
        for (fault, result) in faults.iter().zip(results) {
            match result {
                Ok(id) => injection.ids.push(id),
                Err(error) => {
                    injection.missed.extend_from_slice(fault.machines());
                    injection.error.get_or_insert(error.to_string());
                }
            }
        }
        if injection.ids.is_empty() {
            Err(injection
                .error
                .unwrap_or_else(|| "the fault has no target".to_owned()))
        } else {
            Ok(injection)
        }
    }

    fn victims(&self, fault: &PlannedFault) -> Vec<Victim> {
        let victim = |name: &String| {
            let services = self.services(name);
            let server = services.get(fault.service.as_deref());
            Victim {
                name: name.clone(),
                disks: self.run.machine(name).disk_names(),
                process: server
                    .map(|server| server.process.clone())
                    .unwrap_or_default(),
                files: Vec::new(),
            }
        };
        fault.machines.iter().map(victim).collect()
    }

    fn services(&self, machine: &str) -> Arc<Services> {
        self.services[machine].lock().clone()
    }

    /// Returns the port that clients use, or else that of a machine's main server.
    pub(super) fn port(&self, machine: &str) -> Option<u16> {
        let used = self.spec.section.client().map(|client| client.port);
        used.or_else(|| self.services.get(machine)?.lock().port)
    }

    /// Returns a machine's main server, if it was found in the current version.
    pub(super) fn server(&self, machine: &str) -> Option<Server> {
        let server = self.services.get(machine)?.lock().get(None).cloned();
        server.filter(|_| !self.is_outdated(machine))
    }

    /// Ends a cut of clients. Unlike other faults, it ends at once.
    pub(super) fn reconnect_clients(&self) {
        let cuts = std::mem::take(&mut self.state.lock().client_cuts);
        if !cuts.is_empty() {
            self.run.note("the client-cut ends");
        }
    }

    async fn revert(&self, ids: &[FaultId]) -> Outcome {
        // The start of a damaged machine may fail, so it is left to `ensure_on`.
        let damaged = self.damaged();
        let is_down_by = |id| {
            damaged
                .iter()
                .any(|name| self.run.machine(name).is_down_by(id))
        };
        let ids = Vec::from_iter(ids.iter().filter(|id| !is_down_by(**id)).copied());
        // One that fails must not keep the others from it.
        let reverted = join_all(ids.iter().map(|id| self.run.lab.revert(*id))).await;
        Ok(reverted.into_iter().collect::<Result<(), _>>()?)
    }

    /// Ends a fault, and starts what it had ended.
    pub(super) async fn end(&self, fault: &PlannedFault, ids: &[FaultId]) -> Outcome {
        let machines = || fault.machines.iter().map(|name| self.run.machine(name));
        if fault.action.reboots() {
            self.state
                .lock()
                .starting
                .extend(fault.machines.iter().cloned());
        }
        if let Action::DiskErrors { .. } = fault.action {
            join_all(machines().map(|machine| machine.crash())).await;
        }
        self.revert(ids).await?;
        if fault.action.ends_server() || fault.action == Action::Pause {
            let revived = machines().map(|machine| async move {
                if self.ensure_on(machine).await? && fault.action.ends_server() {
                    self.start_services(machine).await?;
                }
                Ok(())
            });
            join_all(revived)
                .await
                .into_iter()
                .collect::<Result<(), MachineError>>()?;
        }
        if fault.action.kind().changes_version()
            && let Some(band) = self.state.lock().version_change.take()
        {
            band.end();
        }
        Ok(())
    }

    async fn start_services(&self, machine: &Machine) -> Result<(), MachineError> {
        let services = self.services(machine.name());
        for server in services.all() {
            self.start_server(machine, server).await?;
        }
        Ok(())
    }

    async fn start_server(&self, machine: &Machine, server: &Server) -> Result<bool, MachineError> {
        // The current version may not have this service.
        if self.is_outdated(machine.name()) && !versions::may_have(machine, server) {
            return Ok(false);
        }
        match machine.start_server(server).await {
            Err(_) if self.is_outdated(machine.name()) => Ok(false),
            started => started,
        }
    }

    /// Starts a machine that is off and sets its clock after a pause. Returns false if damage keeps
    /// it from starting.
    async fn ensure_on(&self, machine: &Machine) -> Result<bool, MachineError> {
        let name = machine.name();
        if self.state.lock().unbootable.contains(name) {
            return Ok(false);
        }
        if !machine.is_on().await {
            self.state.lock().starting.insert(machine.name().to_owned());
            let is_damaged = self.state.lock().damaged.contains(name);
            match machine.start().await {
                Err(error) if is_damaged && is_refused_start(&error) => {
                    machine.crash().await;
                    self.state.lock().unbootable.insert(name.to_owned());
                    self.run.note(error.to_string());
                    self.run
                        .remark(format!("{name} stayed off after damage to its file system"));
                    return Ok(false);
                }
                started => started?,
            }
        }
        self.state.lock().starting.remove(machine.name());
        if self.state.lock().paused.contains(machine.name()) {
            machine.resync_clock().await?;
            self.state.lock().paused.remove(machine.name());
        }
        Ok(true)
    }

    fn own_faults(&self) -> Vec<FaultId> {
        let ids = self.run.lab.faults().into_iter().map(|fault| fault.id);
        let ids = BTreeSet::from_iter(ids.filter(|id| !self.earlier.contains(id)));
        ids.into_iter().collect()
    }

    /// Ends all faults of the workload, and starts the machines and servers that do not run.
    pub(crate) async fn heal(&self) -> Outcome {
        if self.state.lock().guards.is_empty() {
            return Ok(());
        }
        self.reconnect_clients();
        self.state.lock().reported.clear();
        let mut half_started = self.state.lock().starting.clone();
        half_started.retain(|name| !self.is_reserved(name));
        join_all(
            half_started
                .iter()
                .map(|name| self.run.machine(name).crash()),
        )
        .await;
        // A machine cannot start on a disk that stalls.
        let guards = std::mem::take(&mut self.state.lock().guards);
        let mut results = join_all(guards.into_iter().map(Guard::put_back)).await;
        self.state.lock().guards = self
            .machines
            .iter()
            .map(|machine| machine.guard())
            .collect();
        let reverted = self.revert(&self.own_faults()).await;
        let pausing = std::mem::take(&mut self.state.lock().pausing);
        self.set_thread_pauses(&pausing, ThreadPauses::Off).await;
        // No tracer may slow the recovery.
        join_all(self.machines.iter().map(|machine| machine.end_traces())).await;
        results.push(self.start_servers().await);
        reverted?;
        results.into_iter().collect::<Result<(), MachineError>>()?;
        std::mem::take(&mut self.state.lock().guards)
            .into_iter()
            .for_each(Guard::keep);
        Ok(())
    }
}

/// For a workload that is cancelled. Its script may continue, and must find the machines as they
/// were.
impl Drop for FaultInjector<'_> {
    fn drop(&mut self) {
        let state = std::mem::take(&mut *self.state.lock());
        if state.guards.is_empty() || Handle::try_current().is_err() {
            return;
        }
        for id in self.own_faults() {
            // Without its lab, there is no network to heal.
            let _ = self.run.lab.revert_network(id);
        }
        let machines = self
            .machines
            .iter()
            .filter(|machine| !state.reserved.contains(machine.name()))
            .map(|machine| (Arc::clone(machine), self.services(machine.name())));
        let machines = Vec::from_iter(machines);
        // If the run ends, too, so does this, and the machines with it.
        self.run.spawn_background(async move {
            join_all(state.guards.into_iter().map(Guard::put_back)).await;
            let restored = machines
                .iter()
                .map(|(machine, services)| restore(machine, services, &state.starting));
            join_all(restored).await;
        });
    }
}

/// A script that misses the machine learns from its next command why it does not start.
async fn restore(machine: &Machine, services: &Services, half_started: &BTreeSet<String>) {
    if half_started.contains(machine.name()) {
        machine.crash().await;
    }
    let _ = if machine.is_on().await {
        machine.resync_clock().await
    } else {
        machine.start().await
    };
    for server in services.all() {
        let _ = machine.start_server(server).await;
    }
}
