//! Brings a system to the point at which its test commands begin, and finds its servers.

use std::{convert::Infallible, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::{
    TryFutureExt as _,
    future::{join_all, try_join_all},
};
use mvm_clock::{Instant, sleep, timeout};
use mvm_lab_core::{
    container_test::TEMPLATE_DIRECTORY,
    machine::Machine,
    scenario::{Failure, Outcome, Run},
};
use mvm_text::duration::show;
use mvm_topology::TestCommand;
use mvm_verdict::{Code, Evidence};

use super::{
    cluster::{recall_first_start, remember_first_start, reset_sdk_seeds},
    errors, inputs, ports,
    servers::{SETTLING_TIME, container_end},
    status::with_wait_status,
};
use crate::{
    commands::{Templates, mark_output_files, read_catalogs, read_output_files},
    spec::{Source, Spec},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Shorter than [`SETTLING_TIME`], after which a system may be refused.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(5);

/// A system that is set up, with its test commands.
pub(super) struct Harness {
    /// The workload, with the servers that were found.
    pub(super) spec: Spec,
    pub(super) templates: Templates,
    /// The commands that were found and cannot run.
    pub(super) gaps: Vec<Evidence>,
    /// The time that the set-up took on this host.
    pub(super) first_start: Duration,
    /// The seed that a replay needs for the same set-up.
    pub(super) setup_seed: Option<u64>,
}

impl Harness {
    #[boxed]
    pub(super) async fn start(run: &Run, spec: &Spec, named: &[TestCommand]) -> Outcome<Harness> {
        let (inputs, is_cached) = (inputs::of(spec), !spec.request.is_prepared);
        // Scripts start machines themselves, and deterministic runs form their own clusters.
        let is_shared = is_cached && !spec.request.has_script && !mvm_clock::is_simulated();
        if let Some(seed) = spec.request.setup_seed {
            run.demand_setup_seed(seed);
        } else if let Source::Hunt(hunt) = &spec.request.source
            && is_shared
            && hunt.budget().renews_cluster(recall_first_start(spec))
        {
            run.note("this episode forms a new cluster, so that the set-up varies");
            run.demand_setup_seed(run.network().seed().0);
        }
        // Outside of any step: if a script must start again, this future is dropped here.
        let is_restored = is_cached && run.restore_formed(&inputs).await?;
        let started = async {
            let first_start = if is_restored {
                run.observer().end_setup();
                recall_first_start(spec)
            } else {
                let took =
                    ports::unless_a_service_fails(run, spec, set_up(run, spec, named)).await?;
                remember_first_start(spec, took);
                read_catalogs(run, spec.section.setup).await;
                if is_cached {
                    run.keep_formed(&inputs).await?;
                }
                took
            };
            reset_sdk_seeds(run).await;
            let found = Templates::find(run, named).await;
            let (templates, gaps) = found.inspect_err(|_| run.forget_formed(&inputs))?;
            if let Source::Hunt(hunt) = &spec.request.source {
                hunt.budget().has_only_entrypoints = templates.is_empty();
            }
            let (requested, mut spec) = (spec, find_servers(run, spec, &templates).await?);
            spec.spare_command_files(requested, &templates.holders());
            Ok(Harness {
                setup_seed: spec
                    .request
                    .setup_seed
                    .or(is_shared.then(|| run.setup_seed())),
                spec,
                templates,
                gaps,
                first_start,
            })
        };
        run.step("start the cluster", started.map_err(errors::of_setup))
            .await
    }
}

/// Starts the machines that are off, and returns the time until the system was ready.
#[boxed]
async fn set_up(run: &Run, spec: &Spec, named: &[TestCommand]) -> Outcome<Duration> {
    let (began, allowed) = (Instant::now(), spec.section.setup);
    if named.is_empty() {
        // The default test of containers has started them already.
        join_all(Vec::from_iter(run.machines().map(|it| it.report_crashes()))).await;
    }
    try_join_all(run.lab.routers().map(|router| ports::start_if_off(router))).await?;
    try_join_all(run.machines().map(|machine| ports::start_if_off(machine))).await?;
    if spec.request.selection.no_setup_complete {
        until_ready(run).await?;
        run.properties().complete_setup();
    }
    if named.is_empty() {
        let what = || "a program to report setup_complete (see --no-setup-complete)".to_owned();
        let reported = timeout(allowed, until_setup_complete(run));
        let Ok(ended) = with_wait_status(run, allowed, what, reported).await else {
            let allowed = show(allowed);
            return Err(Failure::new(
                Code::NotReady,
                format!(
                    "no program reported setup_complete within {allowed}; an entrypoint or a service must, because no test command starts before it. If it is only slow, raise setup in [workload]; if none ever does, pass --no-setup-complete"
                ),
            ));
        };
        ended?;
        run.observer().end_setup();
        mark_output_files(run).await;
    } else if !spec.request.is_prepared {
        until_ready(run).await?;
    }
    try_join_all(run.machines().map(|machine| machine.flush_first_start())).await?;
    Ok(began.elapsed())
}

async fn until_setup_complete(run: &Run) -> Outcome {
    tokio::select! {
        biased;
        () = run.properties().setup_complete() => Ok(()),
        hopeless = until_hopeless(run) => hopeless,
        never = poll_output_files(run) => match never {},
    }
}

async fn poll_output_files(run: &Run) -> Infallible {
    loop {
        sleep(OUTPUT_INTERVAL).await;
        read_output_files(run, "antithesis_setup").await;
    }
}

/// Returns whether there is a sign of an SDK or of a template.
async fn resembles_harness(run: &Run) -> bool {
    let command = "test -d /opt/antithesis";
    let looks = Vec::from_iter(run.machines().map(|machine| machine.execute(command)));
    let outputs = join_all(looks).await;
    outputs.iter().flatten().any(|output| output.success())
        || run.properties().snapshot().iter().next().is_some()
}

/// Fails once it is clear that no workload will run.
#[boxed]
async fn until_hopeless(run: &Run) -> Outcome {
    if !resembles_harness(run).await {
        // An entrypoint may yet copy them into place.
        until_ready(run).await?;
        sleep(SETTLING_TIME).await;
        if !resembles_harness(run).await {
            return Err(Failure::new(
                Code::TestError,
                format!(
                    "could not find test commands: no machine has {TEMPLATE_DIRECTORY}, and no program reported setup_complete; name commands in [[workload.command]], or use clients, such as --workload register --client etcd"
                ),
            ));
        }
    }
    while join_all(run.machines().map(|machine| container_end(machine)))
        .await
        .contains(&None)
    {
        sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new(
        Code::TestError,
        "all containers exited before any test command could run",
    ))
}

async fn until_ready(run: &Run) -> Outcome {
    try_join_all(
        run.machines()
            .map(|machine| until_machine_is_ready(machine)),
    )
    .await
    .map(drop)
}

/// Only containers have a readiness. Other services get some time to open a port.
async fn until_machine_is_ready(machine: &Machine) -> Outcome {
    if machine.container().is_some() {
        return Ok(machine.wait_until_healthy().await?);
    }
    let began = Instant::now();
    while declares_services(machine)
        && began.elapsed() < SETTLING_TIME
        && machine.listening_ports().await?.is_empty()
    {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A container's entrypoint does not count, since it may only keep the container alive.
fn declares_services(machine: &Machine) -> bool {
    machine.container().is_none()
        && !(machine.member().config.services.is_empty() && machine.declared_units().is_empty())
}

/// Leaves out the machines that only drive the system, unless no target would remain.
#[boxed]
async fn find_servers(run: &Run, spec: &Spec, templates: &Templates) -> Outcome<Spec> {
    if !spec.section.servers.is_empty() {
        return Ok(spec.clone());
    }
    let holders = templates.holders();
    let (mut running, mut servers) = (Vec::new(), Vec::new());
    for name in &spec.machines {
        let machine = run.machine(name);
        if container_end(machine).await.is_some() {
            continue;
        }
        running.push(name.clone());
        let may_drive = templates.is_empty() || holders.contains(name);
        if !may_drive || serves(machine).await? {
            servers.push(name.clone());
        }
    }
    let is_exempt = |name: &String| spec.sites.machine(name).is_some_and(|it| it.is_exempt());
    if servers.iter().all(is_exempt) {
        servers = running;
    }
    Ok(spec.with_servers(servers)?)
}

/// A container serves if it declares a port, or listens on TCP, on a UDP port that is not
/// ephemeral, or on a Unix socket in a shared volume. Another machine serves if a service runs.
pub(super) async fn serves(machine: &Machine) -> Outcome<bool> {
    Ok(match machine.container() {
        Some(own) => {
            !own.config.ports.is_empty()
                || !machine.listening_ports().await?.is_empty()
                || machine.listens_without_tcp().await?
        }
        None => !machine.servers_besides(None).await?.is_empty(),
    })
}
