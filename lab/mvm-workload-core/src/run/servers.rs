//! Finds the servers of a workload that names none: the machines that listen on its port.
//!
//! A run without one of its servers would pass without having tested it. So a machine is left out
//! only with evidence that it has another job, the verdict line names it, and the run does not pass
//! if it listens in the end.

use std::{collections::BTreeSet, future::pending, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join_all, try_join_all};
use mvm_clock::{Instant, sleep};
use mvm_lab_core::{
    machine::Machine,
    scenario::{Failure, Outcome, Run},
};
use mvm_text::{duration::show, listed};
use mvm_topology::{Container, MachineConfig};
use mvm_verdict::{Code, Evidence};
use parking_lot::Mutex;

use super::{inputs, ports, status::with_logged_status};
use crate::{faults::have_one_role, spec::ClientSpec};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A machine without a container has no readiness, so it gets this time to open its ports.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(15);
const REMEDY: &str = "name the servers with --servers or in the workload";

/// The state of the cluster in which servers are looked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterStage {
    Starting,
    Formed,
}

/// A machine that may be a server.
struct Candidate<'m> {
    config: &'m MachineConfig,
    /// Whether its image exposes the workload's port.
    exposes_port: bool,
    open_ports: Vec<u16>,
    state: CandidateState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CandidateState {
    Starting,
    Ready,
    /// Its container has exited with 0.
    Completed,
    Failed,
}

/// Starts the machines that are off, and returns `spec` with the servers that listen or must.
#[boxed]
pub(super) async fn find(run: &Run, spec: &ClientSpec, stage: ClusterStage) -> Outcome<ClientSpec> {
    let (machines, port, allowed) = (spec.servers(run), spec.client.port, spec.section.setup);
    let configs = Vec::from_iter(machines.iter().map(|machine| &machine.member().config));
    if !spec.section.servers.is_empty() || configs.iter().all(|one| have_one_role(one, configs[0]))
    {
        return Ok(spec.clone());
    }
    if stage == ClusterStage::Starting {
        try_join_all(run.lab.routers().map(|router| ports::start_if_off(router))).await?;
        try_join_all(run.machines().map(|machine| ports::start_if_off(machine))).await?;
    }
    let (ready, awaited) = (&Mutex::new(BTreeSet::new()), Mutex::new(String::new()));
    let settling = machines.iter().map(|machine| async move {
        match (stage, &machine.member().config.container) {
            (ClusterStage::Formed, _) => {}
            // A later step reports a container that has failed.
            (ClusterStage::Starting, Some(_)) => drop(machine.wait_until_healthy().await),
            (ClusterStage::Starting, None) => sleep(SETTLING_TIME.min(allowed / 2)).await,
        }
        ready.lock().insert(machine.name());
        pending::<()>().await;
    });
    let began = Instant::now();
    let decided = async {
        loop {
            let observed = machines.iter().map(|machine| {
                let is_ready = ready.lock().contains(machine.name());
                observe(machine, port, is_ready)
            });
            let undecided = match choose(&try_join_all(observed).await?, port) {
                Ok(servers) => return Ok(servers),
                Err(undecided) => listed(undecided),
            };
            if began.elapsed() >= allowed {
                return Err(Failure::new(
                    Code::NotReady,
                    format!(
                        "nothing listens on port {port} of {undecided} after {}; if that is intended, {REMEDY}",
                        show(allowed)
                    ),
                ));
            }
            *awaited.lock() = format!(" of {undecided}; if that is needless, {REMEDY}");
            sleep(POLL_INTERVAL).await;
        }
    };
    let text = || {
        format!(
            "waiting up to {} for port {port}{}",
            show(allowed),
            awaited.lock()
        )
    };
    let servers = tokio::select! {
        biased;
        _ = join_all(settling) => unreachable!("they stay pending"),
        servers = with_logged_status(run, text, decided) => servers?,
    };
    for machine in servers.iter().map(|name| run.machine(name)) {
        if let Some(how) = container_end(machine).await {
            return Err(ports::closed_container(
                machine,
                port,
                &format!("has ended ({how})"),
            ));
        }
    }
    if servers == spec.machines {
        return Ok(spec.clone());
    }
    let found = spec.with_servers(servers).and_then(ClientSpec::new)?;
    if stage == ClusterStage::Formed {
        let others = listed(left_out(spec, &found));
        let text = format!(
            "clients did not use {others}, where nothing listened on port {port} (`servers` overrides this)"
        );
        run.report(Evidence::new(Code::PartialCoverage, text).about("servers"));
    }
    Ok(found)
}

/// Fails if a machine that was left out has turned out to be a server that starts slowly.
pub(super) async fn confirm(run: &Run, spec: &ClientSpec, found: &ClientSpec) -> Outcome {
    let port = spec.client.port;
    for name in left_out(spec, found) {
        if run.machine(name).is_listening(port).await.unwrap_or(false) {
            run.forget_formed(&inputs::of(spec));
            return Err(Failure::new(Code::TestError, format!(
                "{name} began to listen on port {port} after the servers were chosen, so it was not tested; {REMEDY}")).on(name));
        }
    }
    Ok(())
}

fn left_out<'s>(spec: &'s ClientSpec, found: &ClientSpec) -> Vec<&'s String> {
    Vec::from_iter(
        spec.machines
            .iter()
            .filter(|name| !found.machines.contains(name)),
    )
}

async fn observe(machine: &Machine, port: u16, is_ready: bool) -> Outcome<Candidate<'_>> {
    let config = &machine.member().config;
    let has_ended = container_end(machine).await.is_some();
    let state = match (has_ended, is_ready) {
        (true, _) if machine.has_completed(true).await.is_ok() => CandidateState::Completed,
        (true, _) => CandidateState::Failed,
        (false, true) => CandidateState::Ready,
        (false, false) => CandidateState::Starting,
    };
    Ok(Candidate {
        config,
        exposes_port: machine.image_exposes(port),
        open_ports: machine.listening_ports().await?,
        state,
    })
}

pub(super) async fn container_end(machine: &Machine) -> Option<String> {
    machine.member().config.container.as_ref()?;
    machine.service_ended(Container::SERVICE).await
}

/// Returns the servers, or else the machines that are still in doubt.
fn choose(candidates: &[Candidate<'_>], port: u16) -> Result<Vec<String>, Vec<String>> {
    let listeners = Vec::from_iter(
        candidates
            .iter()
            .filter(|one| one.open_ports.contains(&port)),
    );
    let (mut servers, mut undecided) = (Vec::new(), Vec::new());
    let has_ended = |one: &Candidate<'_>| {
        matches!(
            one.state,
            CandidateState::Completed | CandidateState::Failed
        )
    };
    let have_all_ended = candidates.iter().all(has_ended);
    for one in candidates {
        let name = one.config.name.clone();
        if have_all_ended
            || one.state == CandidateState::Failed
            || one.must_listen(port, &listeners)
        {
            servers.push(name);
        } else if listeners.is_empty() || !one.has_other_job(&listeners) {
            undecided.push(name);
        }
    }
    // A server that has ended is reported at once.
    let is_doomed = candidates
        .iter()
        .any(|one| has_ended(one) && servers.contains(&one.config.name));
    if is_doomed || undecided.is_empty() {
        Ok(servers)
    } else if listeners.is_empty() && !servers.is_empty() {
        Err(servers)
    } else {
        Err(undecided)
    }
}

impl Candidate<'_> {
    /// A machine is a server if it declares the port, or has the role of one that listens on it.
    fn must_listen(&self, port: u16, listeners: &[&Candidate<'_>]) -> bool {
        let mut declared = self
            .config
            .container
            .iter()
            .flat_map(|container| &container.ports);
        declared.any(|declared| declared.number == port && !declared.is_udp)
            || listeners
                .iter()
                .any(|other| have_one_role(self.config, other.config))
    }

    /// A machine that may have the servers' software must listen on a port that they do not have,
    /// as a sentinel does. A replica that is still joining has none, or only that of its peers.
    fn has_other_job(&self, listeners: &[&Candidate<'_>]) -> bool {
        let may_be_alike = self.exposes_port
            || self.image().is_none()
            || listeners.iter().any(|other| other.image() == self.image());
        let is_own = |port| {
            listeners
                .iter()
                .all(|other| !other.open_ports.contains(port))
        };
        match self.state {
            CandidateState::Completed => true,
            CandidateState::Ready => !may_be_alike || self.open_ports.iter().any(is_own),
            CandidateState::Starting | CandidateState::Failed => false,
        }
    }

    fn image(&self) -> Option<&str> {
        Some(&self.config.container.as_ref()?.image)
    }
}

#[cfg(test)]
mod tests {
    use mvm_topology::Port;

    use super::{
        CandidateState::{Completed, Failed, Ready, Starting},
        *,
    };

    #[test]
    fn a_machine_is_left_out_only_if_it_has_another_job() {
        let machine = |name: &str, image: &str| {
            let port = Port {
                number: 1,
                is_udp: false,
                published: None,
            };
            let ports = Vec::from_iter((image == "declares").then_some(port));
            MachineConfig::new(name).with_container(Container {
                ports,
                ..Container::new(image)
            })
        };
        for (name, image, ports, state, expected) in [
            ("proxy", "other", &[1][..], Starting, "db1, proxy"),
            ("web", "other", &[80], Ready, "db1"),
            ("worker", "other", &[], Ready, "db1"),
            ("sentinel", "db", &[3], Ready, "db1"),
            ("init", "db", &[], Completed, "db1"),
            ("web", "other", &[80], Starting, "web?"),
            ("replica", "db", &[2], Ready, "replica?"),
            ("replica", "exposes", &[], Ready, "replica?"),
            ("replica", "declares", &[3], Ready, "db1, replica"),
            ("replica", "other", &[], Failed, "db1, replica"),
            ("db2", "other", &[3], Ready, "db1, db2"),
            ("db2", "db", &[], Completed, "db1, db2"),
        ] {
            let (server, other) = (machine("db1", "db"), machine(name, image));
            let candidates = [(&server, &[1, 2][..], Ready), (&other, ports, state)];
            let candidates = candidates.map(|(config, ports, state)| Candidate {
                config,
                exposes_port: image == "exposes",
                open_ports: ports.to_vec(),
                state,
            });
            let chosen = choose(&candidates, 1).map_or_else(|names| listed(names) + "?", listed);
            assert_eq!(chosen, expected, "{name} of {image}");
        }
    }
}
