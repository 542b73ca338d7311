//! Boots the machines and waits for the workload's port, but not for a server that has already
//! failed.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{
    AgentError,
    machine::{Machine, MachineError},
    scenario::{Failure, Outcome, Run},
};
use mvm_text::{duration::show, listed};
use mvm_topology::Container;
use mvm_verdict::Code;
use tokio::sync::watch;

use super::status::with_logged_status;
use crate::{
    failed_service::FailedService,
    spec::{ClientSpec, Spec},
};

/// After this time, the status shows the result of the last attempt to connect.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The machines that have booted and do not listen yet, with what was last seen.
type ClosedPorts<'r> = watch::Sender<BTreeMap<&'r str, String>>;

/// Each machine's time for its port begins when it has booted. One note names all machines that are
/// still awaited.
pub(super) async fn start_all(run: &Run, spec: &ClientSpec) -> Outcome {
    let (port, allowed) = (spec.client.port, spec.section.setup);
    let routers = run.lab.routers().map(|router| start_if_off(router));
    try_join_all(routers).await?;
    let closed = &ClosedPorts::default();
    let started = run.machines().map(|machine| async move {
        if spec.machines.iter().any(|server| server == machine.name()) {
            start(machine, port, allowed, closed).await
        } else {
            start_other(machine).await
        }
    });
    let text = || {
        let closed = closed.borrow();
        let Some(seen) = closed.values().next() else {
            return "waiting for the machines to boot".to_owned();
        };
        let (allowed, machines) = (show(allowed), listed(closed.keys()));
        format!("waiting up to {allowed} for port {port} of {machines}{seen}")
    };
    with_logged_status(run, text, try_join_all(started)).await?;
    super::health::prepare(run, spec).await
}

pub(super) async fn start_if_off(machine: &Machine) -> Outcome {
    if !machine.is_on().await {
        machine.start().await?;
    }
    Ok(())
}

/// Starts a machine that is no server. Faults must not begin while a one-shot container still sets
/// the system up.
async fn start_other(machine: &Machine) -> Outcome {
    start_if_off(machine).await?;
    if machine
        .member()
        .config
        .container
        .as_ref()
        .is_some_and(|container| container.is_one_shot)
    {
        machine.wait_until_healthy().await?;
    }
    Ok(())
}

async fn start<'r>(
    machine: &'r Machine,
    port: u16,
    allowed: Duration,
    closed: &ClosedPorts<'r>,
) -> Outcome {
    start_if_off(machine).await?;
    let (name, began) = (machine.name(), Instant::now());
    let is_container = machine.member().config.container.is_some();
    let mut seen = String::new();
    while seen.is_empty() || began.elapsed() < allowed {
        if is_container
            && !seen.is_empty()
            && machine.service_ended(Container::SERVICE).await.is_some()
        {
            break;
        }
        closed.send_modify(|closed| drop(closed.insert(name, seen)));
        let attempt = allowed.saturating_sub(began.elapsed()).min(ATTEMPT_TIMEOUT);
        seen = match machine.wait_for_open_port(port, attempt).await {
            Err(MachineError::Agent {
                source: AgentError::PortClosed { last, .. },
                ..
            }) => format!(": {last}"),
            waited => {
                closed.send_modify(|closed| drop(closed.remove(name)));
                return Ok(waited?);
            }
        };
    }
    if is_container {
        let state = match machine.service_ended(Container::SERVICE).await {
            Some(how) => format!("has ended ({how})"),
            None => format!("has run for {}", show(allowed)),
        };
        return Err(closed_container(machine, port, &state));
    }
    Err(Failure::new(
        Code::NotReady,
        format!(
            "nothing listens on port {port} of {name}, which [workload] names, after {}{seen}",
            show(allowed)
        ),
    )
    .on(name))
}

pub(super) fn closed_container(machine: &Machine, port: u16, state: &str) -> Failure {
    Failure::new(Code::NotReady, format!(
        "nothing listens on port {port} of {}, and its container {state}; if it is not a server, name the servers with --servers or in the workload{}",
        machine.name(),
        machine.last_output())).on(machine.name())
}

/// Awaits a part of the set-up, unless a service fails first.
pub(super) async fn unless_a_service_fails<T>(
    run: &Run,
    spec: &Spec,
    work: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    let mut work = std::pin::pin!(work);
    let failure = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(failure) = failed_service(run, spec).await {
                return failure;
            }
        }
    };
    let done = tokio::select! {
        biased;
        done = &mut work => done,
        failure = failure => return Err(failure),
    };
    failed_service(run, spec).await.map_or(done, Err)
}

/// Finds a service of the topology that ended with an error. If another server has its port, a run
/// would test that one.
pub(super) async fn failed_service(run: &Run, spec: &Spec) -> Option<Failure> {
    // A script or Rust code may have killed it, or expect its end.
    if spec.request.has_script || spec.request.is_prepared {
        return None;
    }
    for machine in run.machines() {
        if let Some(FailedService { name, how, output }) = FailedService::all(machine).await.first()
        {
            let output = match output.as_str() {
                "" => "it printed nothing".to_owned(),
                output => format!("its last lines:\n{output}"),
            };
            let machine = machine.name();
            return Some(
                Failure::new(
                    Code::NotReady,
                    format!(
                        "the service {name} of {machine} ended before any fault ({how}); {output}"
                    ),
                )
                .on(machine)
                .about(name),
            );
        }
    }
    None
}
