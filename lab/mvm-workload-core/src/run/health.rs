//! The health checks of containers: they must pass before a workload's faults, and again after its
//! recovery.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{
    machine::Machine,
    scenario::{Failure, Outcome, Run},
};
use mvm_topology::Container;
use mvm_verdict::{Code, Evidence};

use super::supervisor::SUPERVISE_INTERVAL;
use crate::spec::Spec;

/// Waits until all containers are healthy, and flushes their first start. The client's `setup`
/// comes later, because the system must keep its effects without our help.
#[boxed]
pub(super) async fn prepare(run: &Run, spec: &Spec) -> Outcome {
    // A server may listen long before its cluster can fail over. A script has waited for what it
    // needs, and Rust code may have stopped other services.
    let mut waits = Vec::new();
    for machine in run.machines() {
        let is_server = spec.machines.iter().any(|name| name == machine.name());
        if machine.has_health_check()
            && !spec.request.has_script
            && (is_server || !spec.request.is_prepared)
        {
            waits.push(machine.wait_until_healthy());
        }
    }
    try_join_all(waits).await?;
    try_join_all(run.machines().map(|machine| machine.flush_first_start())).await?;
    Ok(())
}

/// Returns the containers that are healthy before the faults.
pub(super) async fn healthy_containers(run: &Run, spec: &Spec) -> Vec<String> {
    let was_awaited =
        spec.section.client().is_some() && !spec.request.has_script && !spec.request.is_prepared;
    let mut healthy = Vec::new();
    for machine in Vec::from_iter(run.machines()) {
        let name = machine.name();
        if !machine.has_health_check() || has_exited(machine).await {
            continue;
        }
        if was_awaited || machine.passes_health_check().await {
            healthy.push(name.to_owned());
        } else {
            let text =
                format!("{name} was not healthy before the faults, so it need not be after them");
            run.report(Evidence::new(Code::PartialCoverage, text).on(name));
        }
    }
    healthy
}

/// Returns those of these containers that fail one check now.
pub(super) async fn failing(run: &Run, names: &[String]) -> Vec<String> {
    let mut failing = Vec::new();
    for name in names {
        if !run.machine(name).passes_health_check().await {
            failing.push(name.clone());
        }
    }
    failing
}

/// Waits until a container is healthy again. The error is a `member-down`, or one of the lab.
#[boxed]
pub(super) async fn confirm(run: &Run, name: &str, allowed: Duration) -> Outcome {
    let (machine, began) = (run.machine(name), Instant::now());
    let has_no_port = machine
        .container()
        .is_some_and(|own| own.config.ports.is_empty());
    while let Err(mut failure) = machine.confirm_health(allowed).await.map_err(Failure::from) {
        // Any service may exit while its peers are away, and is then started again.
        if !failure.code.is_harm() && !has_exited(machine).await || began.elapsed() > allowed {
            if failure.code.is_harm() {
                (failure.code, failure.subject) = (Code::MemberDown, None);
            }
            failure
                .message
                .insert_str(0, "a service was not healthy after the faults: ");
            return Err(run.observer().diagnose(failure.on(name)).await);
        }
        if has_no_port && matches!(machine.has_completed(true).await, Ok(true)) {
            break;
        }
        sleep(SUPERVISE_INTERVAL).await;
        // The supervisor may not know it, or may start it at this moment.
        if has_exited(machine).await && machine.start_service(Container::SERVICE).await.is_ok() {
            run.note(format!("{name} was not running, and is started again"));
        }
    }
    Ok(())
}

async fn has_exited(machine: &Machine) -> bool {
    machine.service_ended(Container::SERVICE).await.is_some()
}
