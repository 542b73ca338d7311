//! Brings up the cluster of a run: from the checkpoint of an earlier run, or by forming it and
//! taking that checkpoint.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::{TryFutureExt as _, future::join_all};
use mvm_clock::Instant;
use mvm_lab_core::{
    durations,
    machine::ClientPort,
    scenario::{Failure, Outcome, Run},
    simulation::ClientMachine,
};
use mvm_machine_core::cache::Cache;
use mvm_verdict::Code;

use super::{
    errors, inputs, ports, records,
    servers::{self, ClusterStage},
    status::with_wait_status,
};
use crate::{
    commands::read_catalogs,
    faults::emulated,
    pool::{Addresses, ClientLauncher, ServerPort},
    spec::{ClientSpec, Spec},
};

/// Whole operating systems start within this time under KVM, and not under emulation.
const QUICK_START: Duration = Duration::from_secs(12);

/// Machines that listen, with their ports on the host.
pub(super) struct RunningCluster<'r> {
    run: &'r Run,
    /// The workload, with the servers that were found.
    pub(super) spec: ClientSpec,
    pub(super) addresses: Addresses,
    /// The time that it took to form on this host.
    pub(super) first_start: Duration,
    /// The machines at which the client's `ready` succeeded before the faults.
    pub(super) ready: Vec<String>,
    /// The inputs of the checkpoint that it was restored from.
    restored: Option<String>,
    _ports: Vec<ClientPort>,
}

impl<'r> RunningCluster<'r> {
    pub(super) async fn start(run: &'r Run, spec: &ClientSpec) -> Outcome<RunningCluster<'r>> {
        let inputs = inputs::of(spec);
        // Outside of any step: if a script must start again, this future is dropped here.
        let is_restored = !spec.request.is_prepared && run.restore_formed(&inputs).await?;
        let started = RunningCluster::reach(run, spec, inputs, is_restored);
        run.step("start the cluster", started.map_err(errors::of_setup))
            .await
    }

    #[boxed]
    async fn reach(
        run: &'r Run,
        spec: &ClientSpec,
        inputs: String,
        is_restored: bool,
    ) -> Outcome<RunningCluster<'r>> {
        let (program, earlier) = (&spec.request.program, spec.request.client_setup.as_ref());
        let clients = ClientMachine::start(run, &spec.client, program, earlier);
        let clients = clients.await?.map(Arc::new);
        let (mut ready, mut first_servers) = (Vec::new(), None);
        let first_start = if is_restored {
            recall_first_start(spec)
        } else {
            let (took, servers, formed) =
                ports::unless_a_service_fails(run, spec, form(run, spec, clients.as_ref())).await?;
            (ready, first_servers) = (formed, Some(servers));
            remember_first_start(spec, took);
            read_catalogs(run, spec.section.setup).await;
            if !spec.request.is_prepared {
                run.keep_formed(&inputs).await?;
            }
            took
        };
        reset_sdk_seeds(run).await;
        let found = servers::find(run, spec, ClusterStage::Formed).await;
        let spec = &found.inspect_err(|_| run.forget_formed(&inputs))?;
        let (addresses, ports) = open_ports(run, spec, clients.as_ref())?;
        let launcher = ClientLauncher::for_run(spec, addresses.clone(), run);
        if first_servers.is_some_and(|servers| servers != spec.machines) {
            let confirmed = launcher.confirm_one_data_set(spec.section.setup).await;
            confirmed.inspect_err(|_| run.forget_formed(&inputs))?;
        }
        let spec = &launcher
            .complete_spec()
            .await
            .map_err(|why| Failure::new(Code::TestError, why))?;
        let restored = is_restored.then_some(inputs);
        let mut cluster = RunningCluster {
            run,
            spec: spec.clone(),
            addresses,
            first_start,

            ready,
            restored,
            _ports: ports,
        };
        if is_restored {
            cluster.ready = cluster.until_ready(spec).await?;
        }
        Ok(cluster)
    }

    /// A restore is a jump of the clocks, after which replicas may have to connect again.
    async fn until_ready(&self, spec: &ClientSpec) -> Outcome<Vec<String>> {
        let launcher = ClientLauncher::for_run(spec, self.addresses.clone(), self.run);
        let allowed = spec.section.setup;
        let what = || launcher.with_errors("each server to be ready");
        let ready = with_wait_status(self.run, allowed, what, launcher.until_ready(allowed)).await;
        ready.map_err(|failure| self.did_not_serve(errors::of_client_setup(spec, failure)))
    }

    /// Returns `failure` of a cluster that never served. If it came from a checkpoint, that may be
    /// the cause, and is removed.
    pub(super) fn did_not_serve(&self, mut failure: Failure) -> Failure {
        let Some(inputs) = &self.restored else {
            return failure;
        };
        self.run.forget_formed(inputs);
        failure.message += "; the cluster came from a checkpoint, and the next run forms it again";
        failure
    }
}

/// Gives a cluster the same random numbers, whether it was formed or restored.
pub(super) async fn reset_sdk_seeds(run: &Run) {
    join_all(run.machines().map(|machine| machine.reset_sdk_seed())).await;
}

/// Returns whether the start of the cluster suggests that reboots are expensive.
pub(super) fn starts_slowly(spec: &Spec, first_start: Duration) -> bool {
    spec.has_root_disk && emulated().unwrap_or(first_start) > QUICK_START
}

/// Returns the time that a restored cluster took to form. If the test has moved since, that is not
/// known, and may be all that it was allowed.
pub(super) fn recall_first_start(spec: &Spec) -> Duration {
    let test = spec.request.selection.label(&spec.request.test);
    let known = host_cache().map(|cache| durations::of_first_starts(&cache).expected(&test));
    known
        .filter(|known| *known < Duration::MAX)
        .unwrap_or(spec.section.setup / 2)
}

pub(super) fn remember_first_start(spec: &Spec, took: Duration) {
    if let Some(cache) = host_cache() {
        let mut starts = durations::of_first_starts(&cache);
        starts.observe(&spec.request.selection.label(&spec.request.test), took);
        starts.save();
    }
}

/// Virtual time is no evidence about this host.
fn host_cache() -> Option<Cache> {
    Cache::for_user()
        .ok()
        .filter(|_| !mvm_clock::is_simulated())
}

/// Starts the machines that are off, and waits until the system serves. Returns how long that took,
/// the servers, and those at which `ready` succeeded.
#[boxed]
async fn form(
    run: &Run,
    spec: &ClientSpec,
    clients: Option<&Arc<ClientMachine>>,
) -> Outcome<(Duration, Vec<String>, Vec<String>)> {
    // A script that has started machines has done a part of it.
    let is_begun = join_all(run.machines().map(|machine| machine.is_on()))
        .await
        .contains(&true);
    let began = if is_begun {
        run.began().into()
    } else {
        Instant::now()
    };
    let spec = &servers::find(run, spec, ClusterStage::Starting).await?;
    let allowed = spec.section.setup;
    ports::start_all(run, spec).await?;
    let (addresses, _ports) = open_ports(run, spec, clients)?;
    let launcher = ClientLauncher::for_run(spec, addresses, run);
    let of_client = |failure| errors::of_client_setup(spec, failure);
    let formed = async {
        drop(launcher.set_up(allowed).await.map_err(of_client)?);
        launcher.confirm_one_data_set(allowed).await?;
        launcher.until_formed(allowed).await.map_err(of_client)
    };
    let what = || launcher.with_errors("the client's setup, and for each server to be ready");
    let ready = with_wait_status(run, allowed, what, formed).await?;
    // Loading is no evidence about the time of a boot.
    let took = began.elapsed();
    records::preload(run, spec, &launcher).await?;
    Ok((took, spec.machines.clone(), ready))
}

fn open_ports(
    run: &Run,
    spec: &ClientSpec,
    clients: Option<&Arc<ClientMachine>>,
) -> Outcome<(Addresses, Vec<ClientPort>)> {
    let (mut addresses, mut ports) = (Addresses::default(), Vec::new());
    for machine in run.machines() {
        for (port, place) in std::iter::once(&spec.client.port)
            .chain(&spec.client.ports)
            .zip(0..)
        {
            let opened = match clients {
                Some(clients) => clients.client_port(machine, *port),
                None => machine.client_port(*port)?,
            };
            let address = opened.address().to_string();
            let known = machine
                .member()
                .cards
                .iter()
                .map(|card| card.ipv4.to_string());
            let container = machine
                .member()
                .config
                .container
                .clone()
                .unwrap_or_default();
            for guest in known
                .chain([machine.name().to_owned()])
                .chain(container.names().cloned())
            {
                addresses
                    .by_guest
                    .insert(format!("{guest}:{port}"), address.clone());
            }
            let machine = machine.name().to_owned();
            addresses.machines.insert(address.clone(), machine.clone());
            if place == 0 && spec.machines.contains(&machine) {
                let state = opened.state();
                addresses.servers.push(ServerPort {
                    machine,
                    address,
                    state,
                });
            }
            addresses.counters.push(opened.counter());
            ports.push(opened);
        }
    }
    addresses.valid_in = clients.cloned();
    Ok((addresses, ports))
}
