//! The released way to run a workload from Rust. Its types cannot grow, so they convert to those of `spec`.

use std::{path::PathBuf, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_lab_core::{
    fault::FaultChoice,
    scenario::{Failure, Outcome, Run, Scenario},
    topology::{FaultKind, FaultPlan, Topology, WorkloadKind, WorkloadPlan, WorkloadSection},
};
use mvm_text::{listed, quoted};
use serde_json::Value as Json;

use crate::{
    clients,
    schedule::Fault,
    spec::{Request, Source, Spec, SpecError},
};

/// What is asked for beside the topology. What is not given is as the topology says.
#[derive(Clone, Debug, Default)]
pub struct Order {
    /// The test's path, by which a run is repeated.
    pub test: String,
    /// The program whose command `client` runs the clients that come with it.
    pub program: PathBuf,
    /// What the system is used as.
    pub kind: Option<WorkloadKind>,
    /// From which kinds faults are drawn.
    pub faults: Option<Vec<FaultKind>>,
    /// For how long faults are made.
    pub time: Option<Duration>,
    /// How many clients there are.
    pub clients: Option<u16>,
    /// The faults themselves, instead of drawn ones.
    pub schedule: Option<Vec<Fault>>,
    /// Whether the run goes on when a promise was broken.
    pub keep_going: bool,
}

/// Why a workload cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The topology has none.
    #[error(
        "could not find a workload: the topology needs a section [workload], with kind, client and port"
    )]
    NoWorkload,
    /// There is no such client.
    #[error(
        "could not find the client {}: there are {}; a client of your own is a program = [...]",
        quoted(.name),
        known.join(", ")
    )]
    Client {
        /// What was asked for.
        name: String,
        /// What there is.
        known: Vec<&'static str>,
    },
    /// The client does not know this kind.
    #[error(
        "could not use the client {} for {kind}: it supports {}",
        quoted(.name),
        listed(.known.iter())
    )]
    Kind {
        /// The client.
        name: String,
        /// What was asked for.
        kind: WorkloadKind,
        /// What it knows.
        known: &'static [WorkloadKind],
    },
    /// The promise is too weak to be checked.
    #[error(
        "could not check {0} for this consistency: append and set support every level, bank all except read-committed, and the others only linearizable"
    )]
    Consistency(WorkloadKind),
    /// The kind has no operation that only reads.
    #[error("could not use reads = \"local\" for {0}: the kind must be register, set or bank")]
    Reads(WorkloadKind),
    /// The topology has changed since the faults were saved.
    #[error(
        "could not use the schedule: it names {}, and the topology has no such machine",
        quoted(.name)
    )]
    Machine {
        /// What the schedule says.
        name: String,
    },
    /// Nobody would ask anything.
    #[error("could not run a workload of {0} clients: it must be 1 to 100")]
    Clients(u16),
}

/// What is run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The section `workload`, with what was said instead.
    pub workload: WorkloadPlan,
    /// The section `faults`, with what was said instead.
    pub faults: FaultPlan,
    /// The faults themselves, instead of drawn ones.
    pub schedule: Option<Vec<Fault>>,
    /// The test's path.
    pub test: String,
    /// Whether the run goes on when a promise was broken.
    pub keep_going: bool,
    topology: Topology,
    program: PathBuf,
}

impl Plan {
    /// Puts the topology and an order together. Fault kinds that the topology rules out are left out of the run, which notes them.
    ///
    /// # Errors
    ///
    /// If they ask for what cannot be.
    pub fn new(topology: &Topology, order: &Order) -> Result<Plan, PlanError> {
        let mut workload = topology.workload.clone().ok_or(PlanError::NoWorkload)?;
        let mut faults = topology.faults.clone();
        workload.kind = order.kind.unwrap_or(workload.kind);
        workload.time = order.time.unwrap_or(workload.time);
        workload.clients = order.clients.unwrap_or(workload.clients);
        if let Some(kinds) = &order.faults {
            faults.kinds.clone_from(kinds);
        }
        if let Some(schedule) = &order.schedule {
            faults.kinds = schedule.iter().map(|fault| fault.act.kind()).collect();
        }
        let mut plan = Plan {
            workload,
            faults,
            schedule: order.schedule.clone(),
            test: order.test.clone(),
            keep_going: order.keep_going,
            topology: topology.clone(),
            program: order.program.clone(),
        };
        plan.workload.at_least_once = plan.spec()?.section.at_least_once;
        Ok(plan)
    }

    fn spec(&self) -> Result<Spec, PlanError> {
        let order = Order {
            test: self.test.clone(),
            program: self.program.clone(),
            schedule: self.schedule.clone(),
            keep_going: self.keep_going,
            ..Order::default()
        };
        let section = WorkloadSection::from_released(&self.workload, &self.faults);
        let kind = self.workload.kind;
        Spec::new(&self.topology, &section, order.request(&self.topology)).map_err(|error| {
            match error {
                SpecError::Client(name) => PlanError::Client {
                    name,
                    known: clients::NAMES.to_vec(),
                },
                SpecError::Kind { name, .. } => {
                    let known = clients::kinds(&name).unwrap_or_default();
                    PlanError::Kind { name, kind, known }
                }
                SpecError::Consistency { .. } => PlanError::Consistency(kind),
                SpecError::Reads(_) => PlanError::Reads(kind),
                SpecError::Machine(name) => PlanError::Machine { name },
                SpecError::Clients(clients) => PlanError::Clients(clients),
                SpecError::Impossible(_) => unreachable!("a plan requires no fault kind"),
            }
        })
    }
}

impl Order {
    pub(crate) fn request(self, topology: &Topology) -> Request {
        let any = topology
            .machines
            .first()
            .map_or("", |machine| &machine.name);
        let replay = |faults: Vec<Fault>| Source::Replay {
            faults: faults.iter().map(|fault| fault.widened(any)).collect(),
            leader_change: None,
        };
        let choice =
            |kinds: Vec<FaultKind>| FaultChoice::if_possible(kinds.into_iter().map(Into::into));
        Request {
            test: self.test,
            program: self.program,
            kind: self.kind.map(WorkloadSection::model_of),
            faults: self.faults.map(choice),
            time: self.time,
            clients: self.clients,
            keep_going: self.keep_going,
            source: self.schedule.map(replay).unwrap_or_default(),
            ..Request::default()
        }
    }
}

/// Returns a topology's workload as a scenario without a script.
///
/// # Errors
///
/// If it cannot be run.
pub fn scenario(name: String, topology: Topology, order: &Order) -> Result<Scenario, PlanError> {
    Ok(Plan::new(&topology, order)?
        .spec()?
        .scenario(name, topology))
}

/// Runs a workload on the machines of a lab, and leaves history, schedule and verdict in the run folder. Returns what was counted.
///
/// # Errors
///
/// If it found a violation, or proved nothing.
#[boxed]
pub async fn run(run: &Run, plan: &Plan) -> Outcome<Json> {
    let mut spec = plan.spec().map_err(|error| Failure::trouble(&error))?;
    // The caller may have prepared the machines in ways that no checkpoint's key knows of.
    spec.request.is_prepared = true;
    crate::run::run(run, &spec).await?.into_result()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::schedule::{Act, Target};

    fn plan(text: &str, order: &Order) -> Result<Plan, String> {
        let text = format!("[machines.n1]\n{text}");
        let topology = Topology::parse(&text, Path::new("topology.toml")).unwrap();
        Plan::new(&topology, order).map_err(|error| error.to_string())
    }

    #[test]
    fn an_order_wins_over_the_topology() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let order = Order {
            kind: Some(WorkloadKind::Append),
            faults: Some(vec![FaultKind::Crash]),
            clients: Some(3),
            program: "mvm-ci".into(),
            ..Order::default()
        };
        let plan = plan(text, &order).unwrap();
        assert_eq!(plan.workload.kind, WorkloadKind::Append);
        assert_eq!(plan.workload.clients, 3);
        assert_eq!(plan.faults.kinds, [FaultKind::Crash]);
        assert_eq!(plan.spec().unwrap().command, ["mvm-ci", "client", "etcd"]);
    }

    #[test]
    fn only_machines_with_disks_are_killed() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let order = Order {
            faults: Some(vec![FaultKind::Crash, FaultKind::Pause, FaultKind::Power]),
            ..Order::default()
        };
        let kinds = |text: &str| {
            listed(
                plan(text, &order)
                    .unwrap()
                    .spec()
                    .unwrap()
                    .section
                    .faults
                    .kinds,
            )
        };
        assert_eq!(kinds(text), "pause");
        for disk in ["data_disk = true", "image = \"debian\""] {
            assert_eq!(
                kinds(&format!("{disk}\n{text}")),
                "crash, power, pause",
                "{disk}"
            );
        }
    }

    #[test]
    fn jobs_of_mvm_ci_may_come_twice() {
        let text = "[workload]\nkind = \"queue\"\nport = 3020\n";
        let of = |client: &str| plan(&format!("{text}{client}"), &Order::default()).unwrap();
        assert!(of("client = \"queue\"\n").workload.at_least_once);
        assert!(!of("client = \"redis\"\n").workload.at_least_once);
    }

    #[test]
    fn a_schedule_of_other_machines_is_refused() {
        let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
        let of = |machine: &str| Order {
            schedule: Some(vec![Fault {
                at_ms: 0,
                lasts_ms: 1000,
                act: Act::Crash,
                target: Target::One,
                machines: vec![machine.to_owned()],
            }]),
            ..Order::default()
        };
        assert_eq!(
            plan(text, &of("n1")).unwrap().faults.kinds,
            [FaultKind::Crash]
        );
        let error = plan(text, &of("n9")).unwrap_err();
        assert!(error.contains("it names \"n9\""), "{error}");
    }

    #[test]
    fn what_cannot_be_is_told() {
        let of =
            |kind: &str, more: &str| format!("[workload]\nkind = \"{kind}\"\nport = 1\n{more}");
        for (text, why) in [
            (String::new(), "needs a section [workload]"),
            (
                of("register", "client = \"etdc\"\n"),
                "there are etcd, redis",
            ),
            (
                of("queue", "client = \"etcd\"\n"),
                "could not use the client \"etcd\" for queue: it supports register, set, append, bank, lock",
            ),
            (
                of(
                    "lock",
                    "program = [\"a\"]\nconsistency = \"serializable\"\n",
                ),
                "could not check lock for this consistency",
            ),
            (
                of("append", "client = \"etcd\"\nreads = \"local\"\n"),
                "the kind must be register, set or bank",
            ),
        ] {
            let error = plan(&text, &Order::default()).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
