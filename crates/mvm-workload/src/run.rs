//! A run from its first client to its verdict: set-up, faults, recovery, last reads.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join, join_all, try_join_all};
use mvm_check::checkers::Validity;
use mvm_lab::{
    Forward,
    node::Node,
    scenario::{Failure, Outcome, Run, Scenario, ScenarioFuture},
    script::{Workload, WorkloadFuture},
    topology::{FaultKind, Topology, WorkloadKind, WorkloadPlan},
    verdict::Verdict,
};
use mvm_text::{
    counted,
    duration::{self, show},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    crew::{Crew, Port, State},
    judge::{self, Exercised, Judged},
    nemesis::Nemesis,
    plan::{Order, Plan, PlanError},
    saved::{self, Broken, Saved},
    schedule::{self, Wish},
};

/// How long the last reads may take in all.
const LAST_ALLOWED: Duration = Duration::from_secs(180);
/// How long the whole history may be judged.
const JUDGE_ALLOWED: Duration = Duration::from_secs(120);
/// How long clients may take to say whether they know who leads.
const LEADER_ALLOWED: Duration = Duration::from_secs(60);

/// A topology's workload as a scenario without a script.
///
/// # Errors
///
/// If it cannot be run.
pub fn scenario(name: String, topology: Topology, order: &Order) -> Result<Scenario, PlanError> {
    let plan = Plan::new(&topology, order)?;
    let kind = plan.workload.kind;
    let clients = counted(plan.workload.clients, "client", "clients");
    Ok(Scenario {
        name: name.into(),
        about: format!("a workload: {kind}, {clients}").into(),
        topology,
        prepare: None,
        run: Box::new(move |on| -> ScenarioFuture<'_> {
            let plan = plan.clone();
            Box::pin(async move { run(on, &plan).await.map(drop) })
        }),
    })
}

/// The workload of a topology for its script.
pub struct Scripted {
    topology: Topology,
    order: Order,
}

/// What a script says instead of the topology.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Arguments {
    kind: Option<WorkloadKind>,
    faults: Option<Vec<FaultKind>>,
    seconds: Option<f64>,
    clients: Option<u16>,
}

impl Scripted {
    /// What `order` says wins over what the script says.
    ///
    /// # Errors
    ///
    /// If it cannot be run, whatever the script says.
    pub fn new(topology: Topology, order: Order) -> Result<Scripted, PlanError> {
        Plan::new(&topology, &order)?;
        Ok(Scripted { topology, order })
    }

    fn plan(&self, arguments: Json) -> Result<Plan, String> {
        let told: Arguments =
            serde_json::from_value(arguments).map_err(|error| error.to_string())?;
        let time = told.seconds.map(Duration::try_from_secs_f64).transpose();
        let time = time.map_err(|error| error.to_string())?;
        let time = time.map(|time| duration::within(time, WorkloadPlan::TIME));
        let time = time.transpose().map_err(|error| format!("time: {error}"))?;
        let order = Order {
            kind: self.order.kind.or(told.kind),
            faults: self.order.faults.clone().or(told.faults),
            time: self.order.time.or(time),
            clients: self.order.clients.or(told.clients),
            ..self.order.clone()
        };
        Plan::new(&self.topology, &order).map_err(|error| error.to_string())
    }
}

impl Workload for Scripted {
    fn run<'a>(&'a self, on: &'a Run, arguments: Json) -> WorkloadFuture<'a> {
        Box::pin(async move {
            let plan = self.plan(arguments).map_err(unknown)?;
            run(on, &plan).await
        })
    }

    fn run_for_script<'a>(&'a self, on: &'a Run, arguments: Json) -> WorkloadFuture<'a> {
        Box::pin(async move {
            let plan = self.plan(arguments).map_err(unknown)?;
            Ok(match run_to_end(on, &plan).await? {
                End::Passed(counted) => counted,
                End::Violation(kind, message) => json!({ "violation": kind, "message": message }),
            })
        })
    }
}

/// Nothing is known of the system.
fn unknown(message: impl Into<String>) -> Failure {
    Failure {
        verdict: Verdict::Unknown,
        message: message.into(),
    }
}

/// Runs a workload on the machines of a lab, and leaves history, schedule and verdict in the run folder. Returns what was counted.
///
/// # Errors
///
/// If a promise was broken, or if nothing was proved.
#[boxed]
pub async fn run(run: &Run, plan: &Plan) -> Outcome<Json> {
    match run_to_end(run, plan).await? {
        End::Passed(counted) => Ok(counted),
        End::Violation(_, message) => Err(Failure::broken(message)),
    }
}

/// The end of a run that proved something.
enum End {
    Passed(Json),
    Violation(Broken, String),
}

async fn run_to_end(run: &Run, plan: &Plan) -> Outcome<End> {
    let reached = run
        .step("the machines are up and listen", Reached::new(run, plan))
        .await?;
    let seed = run.network().seed().0;
    let folder = run.folder.path();
    let (ports, addresses) = (reached.ports.clone(), reached.addresses.clone());
    let crew = Crew::new(plan, seed, folder, run.began(), ports, addresses);
    let crew = crew.map_err(|error| Failure::trouble(&error))?;
    let nemesis = Nemesis::new(
        run,
        Saved {
            version: Saved::VERSION,
            test: plan.test.clone(),
            seed,
            kind: plan.workload.kind,
            clients: plan.workload.clients,
            time_ms: u64::try_from(plan.workload.time.as_millis()).unwrap_or(u64::MAX),
            keep_going: plan.keep_going,
            faults: Vec::new(),
            exercised: None,
            broken: None,
        },
    );
    let clients = (0..usize::from(plan.workload.clients)).map(|client| crew.client(client));
    // None of them ends by itself.
    let at_work = join(
        join_all(clients),
        join(crew.observe(), crew.judge_in_rounds()),
    );
    let cut_short: fn(&State) -> bool = match plan.keep_going {
        true => |state: &State| state.broken.is_some(),
        false => |state: &State| state.broken.is_some() || state.judge.has_convicted(),
    };
    let ended = tokio::select! {
        biased;
        () = crew.until(cut_short) => Ok(()),
        ended = phases(run, plan, &crew, &nemesis) => ended,
        _ = at_work => Ok(()),
    };
    let healed = nemesis.heal().await;
    let ended = ended.and(healed.map_err(Stopped::from));
    conclude(run, plan, &crew, &nemesis, ended).await
}

/// How the phases of a run came to their end before the last.
enum Stopped {
    /// Clients were not served again.
    NotAlive(String),
    /// The lab or a client had trouble.
    Trouble(Failure),
}

impl From<Failure> for Stopped {
    /// A command that fails while a machine comes back, on a slow host for one, convicts nobody.
    fn from(failure: Failure) -> Stopped {
        Stopped::Trouble(match failure.verdict {
            Verdict::Failed => unknown(failure.message),
            _ => failure,
        })
    }
}

async fn phases(
    run: &Run,
    plan: &Plan,
    crew: &Crew<'_>,
    nemesis: &Nemesis<'_>,
) -> Result<(), Stopped> {
    run.step("the set-up is complete: all clients are served", async {
        let allowed = plan.workload.setup;
        let served = crew.all_served(allowed).await;
        served.map_err(|why| unknown(format!("within {}, {why}", show(allowed))))
    })
    .await?;
    let looked = crew.until(State::has_looked_for_leader);
    let _ = tokio::time::timeout(LEADER_ALLOWED, looked).await;
    // Who leads now does not matter: a seed draws the same faults each time.
    let knows_leader = crew.state().knows_leader();
    let machines: Vec<String> = run.nodes().map(|node| node.name().to_owned()).collect();
    let schedule = plan.schedule.clone().unwrap_or_else(|| {
        let kinds = plan.fair_kinds();
        if let Some(name) = &plan.forgetful
            && kinds.len() < plan.faults.kinds.len()
        {
            run.note(format!(
                "{name} has no disk (data_disk = true), so no machine is killed"
            ));
        }
        schedule::draw(&Wish {
            seed: run.network().seed().0,
            kinds: &kinds,
            machines: &machines,
            every: plan.faults.every,
            time: plan.workload.time,
            knows_leader,
        })
    });
    run.step("clients work while faults happen", async {
        let time = plan.workload.time;
        // A run that is repeated has all of its faults, however late they are.
        let faults_end = match plan.schedule {
            Some(_) => Duration::MAX,
            None => time,
        };
        let faults = nemesis.work(&schedule, crew, faults_end);
        tokio::select! {
            (made, ()) = join(faults, tokio::time::sleep(time)) => made,
            () = crew.until(State::is_full) => {
                run.note("the time is over sooner: a longer history could not be judged");
                Ok(())
            }
        }
    })
    .await?;
    run.step("all is healed", nemesis.heal()).await?;
    crew.forget();
    let allowed = plan.faults.recovery;
    let mut not_alive = None;
    let alive = run.step("all clients are served again", async {
        crew.all_served(allowed).await.map_err(|why| {
            let why = format!("{} after all faults were over, {why}", show(allowed));
            if crew.state().lost_clients_alone() {
                return unknown(why);
            }
            not_alive = Some(why.clone());
            Failure::broken(why)
        })
    });
    let alive = alive.await;
    if let Some(why) = not_alive {
        return Err(Stopped::NotAlive(why));
    }
    alive?;
    run.step("all is read once more", async {
        let read = crew.read_all(LAST_ALLOWED, allowed).await;
        read.map_err(|_elapsed| {
            unknown(format!(
                "the last reads took more than {}",
                show(LAST_ALLOWED)
            ))
        })
    })
    .await?;
    Ok(())
}

/// Judges what there is, and writes it down.
async fn conclude(
    run: &Run,
    plan: &Plan,
    crew: &Crew<'_>,
    nemesis: &Nemesis<'_>,
    ended: Result<(), Stopped>,
) -> Outcome<End> {
    let (mut saved, spans) = nemesis.happened();
    let (case, exercised, has_changes, broken) = {
        let mut state = crew.state();
        let exercised = Exercised::of(state.judge.events(), &spans, state.leader_changes);
        let has_changes = judge::has_changes(state.judge.events());
        let broken = state.broken.clone();
        (state.last_case(), exercised, has_changes, broken)
    };
    run.note(exercised.words());
    let judged = tokio::task::spawn_blocking(move || case.judge_with_findings(JUDGE_ALLOWED)).await;
    let failed = |error| {
        (
            Judged::unknown(format!("the checker failed: {error}")),
            json!(null),
        )
    };
    let (mut judged, mut findings) = judged.unwrap_or_else(failed);
    let is_valid = judged.validity == Validity::Valid;
    let mut failure = None;
    if let Some(why) = broken {
        // What such a client wrote convicts nobody.
        failure = Some(unknown(why));
    } else if judged.validity == Validity::Invalid {
        saved.broken = Some(Broken::Safety);
        failure = Some(Failure::broken(judged.reason.clone()));
    } else {
        match ended {
            Ok(()) => {}
            Err(Stopped::Trouble(trouble)) => failure = Some(trouble),
            Err(Stopped::NotAlive(why)) => {
                saved.broken = Some(Broken::Liveness);
                judged.reason = format!("the system did not recover: {why}");
                judged.explanation.insert(0, judged.reason.clone());
                failure = Some(Failure::broken(judged.reason.clone()));
            }
        }
    }
    let lacks = exercised.lacks(!plan.faults.kinds.is_empty());
    let lacks = lacks.or((!has_changes).then_some("no change was acknowledged"));
    if failure.is_none() && !is_valid {
        failure = Some(unknown(judged.reason.clone()));
    } else if failure.is_none()
        && let Some(why) = lacks
    {
        failure = Some(unknown(format!("the run proves nothing: {why}")));
    }
    if let Some(failure) = &failure
        && failure.verdict != Verdict::Failed
    {
        (judged, findings) = (Judged::unknown(failure.message.clone()), json!(null));
    }
    saved.exercised = Some(exercised);
    let folder = run.folder.path();
    let written = saved
        .write(folder)
        .and_then(|()| saved::write_judged(folder, &judged, &findings));
    match (failure, saved.broken) {
        (Some(failure), Some(kind)) => Ok(End::Violation(kind, failure.message)),
        (Some(failure), None) => Err(failure),
        (None, _) => {
            written.map_err(|error| Failure::trouble(&error))?;
            let validity = judged.validity.to_string();
            Ok(End::Passed(
                json!({ "validity": validity, "exercised": exercised }),
            ))
        }
    }
}

/// The machines' ports on the host.
struct Reached {
    ports: Vec<Port>,
    /// From what machines know of each other to the host's addresses.
    addresses: BTreeMap<String, String>,
    /// While these are kept.
    _forwards: Vec<Forward>,
}

impl Reached {
    /// Starts machines that are off, waits until something listens, and forwards.
    async fn new(run: &Run, plan: &Plan) -> Outcome<Reached> {
        try_join_all(run.nodes().map(start_if_off)).await?;
        let port = plan.workload.port;
        try_join_all(
            run.nodes()
                .map(|node| listens(node, port, plan.workload.setup)),
        )
        .await?;
        let (mut ports, mut addresses, mut forwards) = (Vec::new(), BTreeMap::new(), Vec::new());
        for node in run.nodes() {
            for port in std::iter::once(port).chain(plan.workload.ports.iter().copied()) {
                let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
                let forward = node.forward(any, port).await?;
                let address = forward.local_addr().to_string();
                let cards = node.member().cards.iter();
                let known = cards.map(|card| card.ipv4.to_string());
                for guest in known.chain([node.name().to_owned()]) {
                    let guest = format!("{guest}:{port}");
                    addresses.insert(guest, address.clone());
                }
                if port == plan.workload.port {
                    ports.push(Port {
                        machine: node.name().to_owned(),
                        address,
                    });
                }
                forwards.push(forward);
            }
        }
        Ok(Reached {
            ports,
            addresses,
            _forwards: forwards,
        })
    }
}

async fn start_if_off(node: &Arc<Node>) -> Outcome {
    match node.is_on().await {
        true => Ok(()),
        false => Ok(node.start().await?),
    }
}

async fn listens(node: &Arc<Node>, port: u16, allowed: Duration) -> Outcome {
    let waited = node.wait_for_open_port(port, allowed).await;
    waited.map_err(|error| {
        let name = node.name();
        unknown(format!(
            "nothing listens on port {port} of {name}, which [workload] names: {error}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_has_the_range_of_the_topology_for_its_time() {
        let text = "machines.a = {}\nworkload = { kind = 'set', client = 'etcd', port = 1 }";
        let topology = Topology::parse(text, "t.toml".as_ref()).unwrap();
        let scripted = Scripted::new(topology, Order::default()).unwrap();
        assert!(scripted.plan(json!({ "seconds": 86_400 })).is_ok());
        let error = scripted.plan(json!({ "seconds": 90_000 })).unwrap_err();
        assert_eq!(error, "time: 1d 1h is out of range: it must be 1s to 1d");
    }

    #[test]
    fn trouble_of_the_lab_convicts_nobody() {
        let Stopped::Trouble(failure) = Stopped::from(Failure::broken("no systemd")) else {
            panic!("it is trouble");
        };
        assert_eq!(failure.verdict, Verdict::Unknown);
        assert_eq!(failure.message, "no systemd");
    }
}
