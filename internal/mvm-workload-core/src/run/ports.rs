//! Boots the machines and waits for the workload's port, but not for a server that has already
//! failed.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{
    AgentError,
    node::{Node, NodeError},
    scenario::{Failure, Outcome, Run},
};
use mvm_text::{duration::show, listed};
use mvm_topology::Container;
use tokio::sync::watch;

use super::{status::with_logged_status, unknown};
use crate::{failed_service::FailedService, spec::Spec};

/// After this time, the status shows the result of the last attempt to connect.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The machines that have booted and do not listen yet, with what was last seen.
type ClosedPorts<'r> = watch::Sender<BTreeMap<&'r str, String>>;

/// Each machine's time for its port begins when it has booted. One note names all machines that are
/// still awaited.
pub(super) async fn start_all(run: &Run, spec: &Spec) -> Outcome {
    let (port, allowed) = (spec.section.port, spec.section.setup);
    let routers = run.lab.routers().map(|router| start_if_off(router));
    try_join_all(routers).await?;
    let closed = &ClosedPorts::default();
    let started = run.nodes().map(|node| async move {
        if spec.machines.iter().any(|server| server == node.name()) {
            start(node, port, allowed, closed).await
        } else {
            start_other(node).await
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
    // A server may listen long before its cluster can fail over. A script has waited for what it
    // needs.
    let checked = spec
        .servers(run)
        .into_iter()
        .filter(|node| node.has_health_check() && !spec.request.has_script);
    try_join_all(checked.map(|node| node.wait_until_healthy())).await?;
    Ok(())
}

async fn start_if_off(node: &Node) -> Outcome {
    if !node.is_on().await {
        node.start().await?;
    }
    Ok(())
}

/// Starts a machine that is no server. Faults must not begin while a one-shot container still sets
/// the system up.
async fn start_other(node: &Node) -> Outcome {
    start_if_off(node).await?;
    if node
        .member()
        .config
        .container
        .as_ref()
        .is_some_and(|container| container.is_one_shot)
    {
        node.wait_until_healthy().await?;
    }
    Ok(())
}

async fn start<'r>(
    node: &'r Node,
    port: u16,
    allowed: Duration,
    closed: &ClosedPorts<'r>,
) -> Outcome {
    start_if_off(node).await?;
    let (name, began) = (node.name(), Instant::now());
    let is_container = node.member().config.container.is_some();
    let mut seen = String::new();
    while seen.is_empty() || began.elapsed() < allowed {
        if is_container
            && !seen.is_empty()
            && node.service_ended(Container::SERVICE).await.is_some()
        {
            break;
        }
        closed.send_modify(|closed| drop(closed.insert(name, seen)));
        let attempt = allowed.saturating_sub(began.elapsed()).min(ATTEMPT_TIMEOUT);
        seen = match node.wait_for_open_port(port, attempt).await {
            Err(NodeError::Agent {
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
        let state = match node.service_ended(Container::SERVICE).await {
            Some(how) => format!("its container has ended ({how})"),
            None => format!("its container has run for {}", show(allowed)),
        };
        return Err(unknown(format!(
            "nothing listens on port {port} of {name}, and {state}; if it is not a server, name the servers with --servers or in the workload{}",
            node.last_output()
        )));
    }
    Err(unknown(format!(
        "nothing listens on port {port} of {name}, which [workload] names, after {}{seen}",
        show(allowed)
    )))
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
    for node in run.nodes() {
        if let Some(FailedService { name, how, output }) = FailedService::all(node).await.first() {
            let output = match output.as_str() {
                "" => "it printed nothing".to_owned(),
                output => format!("its last lines:\n{output}"),
            };
            let machine = node.name();
            return Some(unknown(format!(
                "the service {name} of {machine} ended before any fault ({how}); {output}"
            )));
        }
    }
    None
}
