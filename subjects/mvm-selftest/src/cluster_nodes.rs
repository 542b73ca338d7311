//! Topologies that run an mvm-ci node in each machine, and checks on the resulting cluster.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use mvm_lab_core::{
    lab::Lab,
    machine::Machine,
    scenario::{Failure, Outcome, Preparation, Run, Scenario, ScenarioFuture},
    wait::{self, ProbeResult},
};
use mvm_text::listed;
use mvm_topology::{MachineConfig, ServiceSpec, Topology};
use mvm_verdict::Code;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{
    api::{self, NodeResponse, SubmitOutcome},
    deadline::{in_time, timed},
    ledger::Ledger,
    services::SERVICE,
};

/// The path of the program in the guests.
pub(super) const PROGRAM: &str = "/usr/bin/mvm-ci";
/// An emulated guest runs at a tenth of the host's speed, and many may share a CPU.
pub(super) const FORM_TIMEOUT: Duration = Duration::from_secs(120);
/// Replication takes milliseconds; a rejoining node may need an election and a snapshot first.
pub(super) const AGREE_TIMEOUT: Duration = Duration::from_secs(60);
/// A stopping node waits for its jobs and releases its workflows.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
/// The page size for listings, large enough for all jobs of a scenario.
const LIST_LIMIT: usize = 500;

/// One node's view of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterView {
    pub(super) leader: Option<String>,
    pub(super) term: u64,
    pub(super) quorum: bool,
}

impl std::fmt::Display for ClusterView {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let leader = self.leader.as_deref().unwrap_or("no node");
        let quorum = if self.quorum { "with" } else { "without" };
        write!(
            formatter,
            "{leader} leads in term {}, {quorum} a quorum",
            self.term
        )
    }
}

impl ClusterView {
    /// Checks that `after` has the same leader and term. An election violates nothing, and a stall
    /// of the host that the lab cannot observe may cause one.
    pub(super) fn check_same_leader(&self, after: &ClusterView, what: &str) -> Outcome {
        if (self.term, &self.leader) == (after.term, &after.leader) {
            Ok(())
        } else {
            Err(Failure::new(
                Code::Unchecked,
                format!("before {what}: {self}; after it: {after}"),
            ))
        }
    }
}

/// A scenario that begins with three nodes that have formed a cluster.
pub(super) fn three_nodes(
    program: &Path,
    name: &'static str,
    about: &'static str,
    run: for<'a> fn(&'a Run) -> ScenarioFuture<'a>,
) -> Scenario {
    Scenario {
        name: name.into(),
        about: about.into(),
        topology: topology(program, &["node1", "node2", "node3"]),
        prepare: Some(formed()),
        run: Box::new(run),
    }
}

/// The lease duration in [`three_with_workers`]: longer than an election, yet quick to expire.
pub(super) const LEASE: Duration = Duration::from_secs(6);
/// Jobs that each worker of [`three_with_workers`] runs at once.
pub(super) const SLOTS: usize = 4;

/// Like [`three_nodes`], with short leases. node2 and node3 run jobs; node1 only accepts them.
pub(super) fn three_with_workers(
    program: &Path,
    name: &'static str,
    about: &'static str,
    run: for<'a> fn(&'a Run) -> ScenarioFuture<'a>,
) -> Scenario {
    let mut scenario = three_nodes(program, name, about, run);
    for machine in &mut scenario.topology.machines {
        let slots = if machine.name == "node1" { 0 } else { SLOTS };
        for service in &mut machine.services {
            let lease_ms = LEASE.as_millis().to_string();
            let settings = [
                ("MVM_CI_SLOTS", slots.to_string()),
                ("MVM_CI_LEASE_MS", lease_ms),
            ];
            let settings = settings.map(|(key, value)| (key.to_owned(), value));
            service.environment.extend(settings);
        }
    }
    scenario
}

/// Returns a topology of `names`, each machine with a node that knows all the others.
pub(super) fn topology(program: &Path, names: &[&str]) -> Topology {
    let members: Vec<String> = names
        .iter()
        .zip(1..)
        .map(|(name, id)| format!("{id}={name}"))
        .collect();
    let machines = names.iter().zip(1..).map(|(name, id)| MachineConfig {
        memory_mib: 384,
        data_disk: true,
        services: vec![node_service(id, &members.join(","))],
        ..MachineConfig::new(*name)
    });
    let mut topology = Topology::new(machines.collect());
    topology.verdict = serde_json::from_value(json!({ "deny": { "crash": true } }))
        .expect("a topology can deny crashes");
    topology
        .image
        .renamed_programs
        .push((program.to_owned(), PROGRAM.to_owned()));
    topology
}

/// Returns a preparation that starts all machines and waits until their nodes agree on a leader.
pub fn formed() -> Preparation {
    Preparation {
        name: "formed",
        run: Box::new(|run| -> ScenarioFuture<'_> { Box::pin(form(run)) }),
    }
}

async fn form(run: &Run) -> Outcome {
    let cluster = &Cluster::new(&run.lab);
    run.step("the machines boot, a node starts in each", async {
        Ok(run.lab.start_all().await?)
    })
    .await?;
    run.step("the cluster forms, one leader, all agree", async {
        let started = Instant::now();
        let view = cluster
            .wait_for_leader(&cluster.names(), FORM_TIMEOUT)
            .await?;
        run.note(format!(
            "{} leads in term {}, {:.1} s after the last machine was up",
            view.leader.unwrap_or_default(),
            view.term,
            started.elapsed().as_secs_f64()
        ));
        Ok(())
    })
    .await
}

/// Returns the service of a node. Authentication is off, since the lab's network is private.
pub(super) fn node_service(id: u64, members: &str) -> ServiceSpec {
    let environment = BTreeMap::from([
        ("MVM_CI_NODE_ID".to_owned(), id.to_string()),
        ("MVM_CI_MEMBERS".to_owned(), members.to_owned()),
        ("MVM_CI_LISTEN".to_owned(), format!("0.0.0.0:{}", api::PORT)),
        ("MVM_CI_AUTH".to_owned(), "none".to_owned()),
        ("MVM_CI_DATA_DIR".to_owned(), "/data/mvm-ci".to_owned()),
        (
            "MVM_CI_SECRET_RAFT".to_owned(),
            "raft-secret-of-the-lab".to_owned(),
        ),
        (
            "MVM_CI_SECRET_STORE".to_owned(),
            "store-secret-of-the-lab".to_owned(),
        ),
    ]);
    ServiceSpec {
        environment,
        ..ServiceSpec::new(SERVICE, [PROGRAM, "serve"])
    }
}

/// The cluster under test, with a ledger of the jobs submitted to it.
pub(super) struct Cluster<'a> {
    pub(super) lab: &'a Lab,
    names: Vec<String>,
    ledger: Mutex<Ledger>,
    keeps_jobs_pending: bool,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(lab: &'a Lab) -> Cluster<'a> {
        let names = lab.machines().map(|node| node.name().to_owned());
        // Skip auxiliary machines, which run no node.
        let mut names = Vec::from_iter(names.filter(|name| name.starts_with("node")));
        // node10 follows node9.
        names.sort_by_key(|name| name.matches(char::is_numeric).count());
        Cluster {
            lab,
            names,
            ledger: Mutex::default(),
            keeps_jobs_pending: false,
        }
    }

    /// Submits jobs that no worker takes. Nodes with slots would try to fetch the ordinary ones.
    pub(super) fn with_pending_jobs(self) -> Self {
        Self {
            keeps_jobs_pending: true,
            ..self
        }
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }

    pub(super) fn others(&self, name: &str) -> Vec<&str> {
        self.names()
            .into_iter()
            .filter(|other| *other != name)
            .collect()
    }

    pub(super) fn machine(&self, name: &str) -> &Machine {
        self.lab.machine(name)
    }

    /// Node ids count from 1 in the order of names.
    pub(super) fn id_of(&self, name: &str) -> u64 {
        let place = self.names.iter().position(|known| known == name);
        place.map_or(0, |place| place as u64 + 1)
    }

    /// Polls `probe` until it is done. A timeout gets its verdict from [`in_time`].
    pub(super) async fn until<T, F: Future<Output = ProbeResult<T>>>(
        &self,
        condition: &str,
        timeout: Duration,
        probe: impl FnMut() -> F,
    ) -> Outcome<T> {
        in_time(self.lab, wait::until(condition, timeout, probe)).await
    }

    /// Waits until every one of `names` is ready and all name the same leader in the same term.
    pub(super) async fn wait_for_leader(
        &self,
        names: &[&str],
        timeout: Duration,
    ) -> Outcome<ClusterView> {
        let condition = format!("{} agree on a leader", names.join(", "));
        let view = self
            .until(&condition, timeout, || self.probe_agreement(names))
            .await?;
        for name in names {
            let role = if view.leader.as_deref() == Some(*name) {
                "leader"
            } else {
                "follower"
            };
            self.machine(name).set_role(role);
        }
        Ok(view)
    }

    pub(super) async fn probe_agreement(&self, names: &[&str]) -> ProbeResult<ClusterView> {
        let mut views = Vec::new();
        for name in names {
            match self.view(name).await {
                Ok(view) => views.push(view),
                Err(seen) => return ProbeResult::NotYet(seen),
            }
        }
        let first = views[0].clone();
        let led = first
            .leader
            .as_deref()
            .is_some_and(|leader| names.contains(&leader));
        if led && views.iter().all(|view| *view == first && view.quorum) {
            ProbeResult::Done(first)
        } else {
            ProbeResult::NotYet(listed(
                names
                    .iter()
                    .zip(&views)
                    .map(|(name, view)| format!("{name} ({view})")),
            ))
        }
    }

    /// Returns the view of a node that must respond.
    pub(super) async fn view_in_time(&self, name: &str) -> Outcome<ClusterView> {
        let (view, timing) = timed(self.lab, self.view(name)).await;
        view.map_err(|observation| timing.missed(observation))
    }

    /// Asks one node for its own view of the cluster; the error is an observation.
    pub(super) async fn view(&self, name: &str) -> Result<ClusterView, String> {
        if let Some(how) = self.machine(name).service_ended(SERVICE).await {
            let log = self.machine(name).service_log(SERVICE);
            return Err(format!(
                "the service on {name} has ended ({how}); see {}",
                log.display()
            ));
        }
        let answer = api::get(self.machine(name), "/cluster")
            .await
            .map_err(|error| error.to_string())?;
        let text = || format!("{name} answered {}: {}", answer.status, answer.body);
        if answer.status != 200 {
            return Err(text());
        }
        let leader = answer.body["leader"].as_u64().map(|id| self.name_of(id));
        let term = answer.body["term"].as_u64().ok_or_else(text)?;
        let quorum = answer.body["quorum"].as_bool().ok_or_else(text)?;
        Ok(ClusterView {
            leader,
            term,
            quorum,
        })
    }

    /// Node ids count from 1 in the order of names.
    pub(super) fn name_of(&self, id: u64) -> String {
        let index = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
        index
            .and_then(|index| self.names.get(index))
            .cloned()
            .unwrap_or_else(|| format!("unknown node {id}"))
    }

    /// Asks a node to stop, which it must do in time and without an error.
    pub(super) async fn stop(&self, name: &str) -> Outcome {
        let started = Instant::now();
        let stopping = self.machine(name).stop_service(SERVICE, STOP_TIMEOUT);
        let (how, timing) = timed(self.lab, stopping).await;
        let how = how?;
        let message = format!("{name}'s service was asked to stop and ended with {how}");
        if how == "exit code 0" {
            Ok(())
        } else if started.elapsed() < STOP_TIMEOUT {
            Err(Failure::broken(message))
        } else {
            Err(timing.missed(message))
        }
    }

    /// Repeats an idempotent request to a node until it is complete.
    pub(super) async fn post(&self, name: &str, path: &str, body: Value, key: &str) -> Outcome {
        let condition = format!("{name} completes POST {path}");
        self.until(&condition, AGREE_TIMEOUT, || async {
            match api::call(self.machine(name), "POST", path, Some((body.clone(), key))).await {
                Ok(answer) if matches!(answer.status, 200 | 201) => ProbeResult::Done(()),
                Ok(answer) => ProbeResult::NotYet(format!("{}: {}", answer.status, answer.body)),
                Err(error) => ProbeResult::NotYet(error.to_string()),
            }
        })
        .await
    }

    /// Drains or resumes nodes. A drained node takes no jobs and no workflows.
    pub(super) async fn drain(&self, names: &[&str], draining: bool) -> Outcome {
        for name in names {
            let (body, key) = (
                json!({ "draining": draining }),
                format!("drain-{name}-{draining}"),
            );
            self.post(name, "/api/v1/node/drain", body, &key).await?;
        }
        Ok(())
    }

    /// Submits a job to a node and records the outcome in the ledger.
    pub(super) async fn submit(
        &self,
        name: &str,
        url: &str,
    ) -> Outcome<(SubmitOutcome, NodeResponse)> {
        let node = self.machine(name);
        let answer = match self.keeps_jobs_pending {
            true => in_time(self.lab, api::submit_large(node, url, 0)).await?,
            false => in_time(self.lab, api::submit(node, url)).await?,
        };
        let Some(submitted) = SubmitOutcome::of(&answer) else {
            return Err(Failure::broken(format!(
                "{name} returned {} for {url}: {}",
                answer.status, answer.body
            )));
        };
        self.ledger.lock().record(url.to_owned(), submitted.clone());
        Ok((submitted, answer))
    }

    /// Submits a job that must be accepted.
    pub(super) async fn accept(&self, name: &str, url: &str) -> Outcome {
        let (result, timing) = timed(self.lab, self.submit(name, url)).await;
        match result? {
            (SubmitOutcome::Accepted, _) => Ok(()),
            (submitted, answer) => Err(timing.missed(format!(
                "{name} did not accept {url} but answered {} ({submitted}): {}",
                answer.status, answer.body
            ))),
        }
    }

    /// Retries a submission under the same idempotency key until it is accepted.
    pub(super) async fn submit_until_accepted(
        &self,
        name: &str,
        url: &str,
        timeout: Duration,
    ) -> Outcome {
        let condition = format!("{name} accepts {url}");
        let accepted = self.until(&condition, timeout, || async {
            match self.submit(name, url).await {
                Ok((SubmitOutcome::Accepted, _)) => ProbeResult::Done(()),
                Ok((_, answer)) => ProbeResult::NotYet(format!(
                    "{name} answered {}: {}",
                    answer.status, answer.body
                )),
                Err(failure) => ProbeResult::NotYet(failure.message),
            }
        });
        accepted.await
    }

    /// Checks each node's job list against the ledger: first with a linearizable read, which the
    /// leader serves, and then with local reads until the replica has caught up.
    pub(super) async fn check_job_lists(&self, names: &[&str]) -> Outcome {
        for name in names {
            let wrong = |read: &str, differences: String| {
                Failure::broken(format!("a {read} read on {name} is wrong: {differences}"))
            };
            let listed = self.read_jobs(name).await?;
            let checked = self.ledger.lock().check(&listed);
            checked.map_err(|differences| wrong("linearizable", differences))?;
            let condition = format!("{name} lists exactly the jobs that were accepted (local)");
            let checked = self.until(&condition, AGREE_TIMEOUT, || async {
                match self.listed(name, "local").await {
                    Ok(listed) => self.ledger.lock().check_replica(&listed),
                    Err(refusal) => ProbeResult::NotYet(refusal),
                }
            });
            checked
                .await?
                .map_err(|differences| wrong("local", differences))?;
        }
        Ok(())
    }

    pub(super) fn count_submissions(&self, kind: &SubmitOutcome) -> usize {
        self.ledger.lock().count(kind)
    }

    /// Returns the URLs of all jobs by a linearizable read, which is repeated if it is refused.
    pub(super) async fn read_jobs(&self, name: &str) -> Outcome<Vec<String>> {
        self.until(&format!("{name} lists its jobs"), AGREE_TIMEOUT, || async {
            let listed = self.listed(name, "linearizable").await;
            listed.map_or_else(ProbeResult::NotYet, ProbeResult::Done)
        })
        .await
    }

    /// The URLs of the jobs that a node lists. Commands and workflows are not in the ledger.
    async fn listed(&self, name: &str, consistency: &str) -> Result<Vec<String>, String> {
        let path = format!("/queue/list?limit={LIST_LIMIT}&consistency={consistency}");
        let answer = api::get(self.machine(name), &path)
            .await
            .map_err(|error| error.to_string())?;
        if answer.status != 200 {
            return Err(format!(
                "{name} answered {}: {}",
                answer.status, answer.body
            ));
        }
        let jobs = answer.body["jobs"]
            .as_array()
            .ok_or_else(|| format!("no jobs in {}", answer.body))?;
        let url = |job: &Value| job["payload"]["url"].as_str().map(str::to_owned);
        jobs.iter()
            .filter(|job| job["kind"] != "process" && job["kind"] != "flow")
            .map(url)
            .collect::<Option<Vec<_>>>()
            .ok_or_else(|| format!("a job without a url in {}", answer.body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_of_a_node_is_denied() {
        let crash = Failure::new(Code::Crash, "").within(mvm_verdict::Context::Script);
        let policy = topology(PROGRAM.as_ref(), &["node1"]).policy();
        assert_eq!(policy.level(&crash), mvm_verdict::Level::Deny);
    }
}
