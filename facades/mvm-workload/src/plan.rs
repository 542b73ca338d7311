//! Runs a workload from Rust.

use std::{path::PathBuf, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_fault_core::{FaultChoice, NemesisKind};
use mvm_lab::{
    scenario::{Failure, Outcome, Run, Scenario},
    topology::{FaultKind, FaultPlan, Topology, WorkloadKind, WorkloadPlan},
};

use mvm_text::{listed, quoted};
use mvm_workload_core::spec::{Request, Source, Spec, SpecError};
use serde_json::Value as Json;

use crate::{clients, kind::model_of, schedule::Fault};

/// Overrides of a topology's workload. `None` keeps the topology's value.
#[derive(Clone, Debug, Default)]
pub struct Order {
    /// The test's path, by which a run is repeated.
    pub test: String,
    /// The program whose command `client` runs the built-in clients.
    pub program: PathBuf,
    /// The workload to run.
    pub kind: Option<WorkloadKind>,
    /// The fault kinds to draw from.
    pub faults: Option<Vec<FaultKind>>,
    /// The duration of the fault phase.
    pub time: Option<Duration>,
    /// The number of clients.
    pub clients: Option<u16>,
    /// A fixed schedule, instead of a drawn one.
    pub schedule: Option<Vec<Fault>>,
    /// Whether the run continues after a violation.
    pub keep_going: bool,
}

/// The reason why a workload cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The topology has no workload.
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
        /// The requested value.
        name: String,
        /// The built-in clients.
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
        /// The requested value.
        kind: WorkloadKind,
        /// The client's workloads.
        known: &'static [WorkloadKind],
    },
    /// The workload cannot be checked for so weak a consistency level.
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
        /// The unknown machine.
        name: String,
    },
    /// The number of clients is out of range.
    #[error("could not run a workload of {0} clients: it must be 1 to 100")]
    Clients(u16),
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The section `workload`, with the overrides applied.
    pub workload: WorkloadPlan,
    /// The section `faults`, with the overrides applied.
    pub faults: FaultPlan,
    /// A fixed schedule, instead of a drawn one.
    pub schedule: Option<Vec<Fault>>,
    /// The test's path.
    pub test: String,
    /// Whether the run continues after a violation.
    pub keep_going: bool,
    topology: Topology,
    program: PathBuf,
    /// Whether the order replaces the fault kinds, including those that `faults` cannot hold.
    replaces_faults: bool,
}

impl Plan {
    /// Puts the topology and an order together. Fault kinds that the topology rules out are left
    /// out of the run, which notes them.
    ///
    /// # Errors
    ///
    /// If the resulting workload is invalid, or does not fit the topology.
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
            replaces_faults: order.faults.is_some(),
        };
        if let Ok(spec) = plan.spec(false)?
            && let Some(settings) = spec.settings()
        {
            plan.workload.at_least_once = settings.at_least_once;
        }
        Ok(plan)
    }

    /// The inner error has no released form, so it is reported when the plan runs.
    fn spec(&self, is_prepared: bool) -> Result<Result<Spec, SpecError>, PlanError> {
        let order = Order {
            test: self.test.clone(),
            program: self.program.clone(),
            schedule: self.schedule.clone(),
            keep_going: self.keep_going,
            ..Order::default()
        };
        let mut topology = internal_topology(Topology {
            workload: Some(self.workload.clone()),
            faults: self.faults.clone(),
            ..self.topology.clone()
        });
        if self.replaces_faults {
            topology.faults.kinds = mvm_topology::FaultSection::from(self.faults.clone()).kinds;
            topology.faults.kinds.named.clear();
        }
        let kind = self.workload.kind;
        let request = Request {
            is_prepared,
            ..order.request(&self.topology)
        };
        let error = match Spec::new(&topology, request) {
            Ok(spec) => return Ok(Ok(spec)),
            Err(error) => error,
        };
        Err(match error {
            SpecError::NoWorkload => PlanError::NoWorkload,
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
            SpecError::Impossible(_)
            | SpecError::Servers(_)
            | SpecError::Commands(_)
            | SpecError::Faults(_)
            | SpecError::Model(_)
            | SpecError::PreloadSize(_)
            | SpecError::Records(_) => {
                return Ok(Err(error));
            }
        })
    }
}

/// Converts a topology with the released rules: the number of clients does not grow with the
/// machines, and a released fault kind that cannot happen is left out with a note.
pub(crate) fn internal_topology(topology: Topology) -> mvm_topology::Topology {
    let clients = topology.workload.as_ref().map(|plan| plan.clients);
    let mut topology = mvm_topology::Topology::from(topology);
    if let Some(section) = &mut topology.workload {
        section.clients = clients;
    }
    let released = Vec::from_iter(FaultKind::ALL.iter().copied().map(NemesisKind::from));
    topology
        .faults
        .kinds
        .named
        .retain(|kind| !released.contains(kind));
    topology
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
            kind: self
                .kind
                .map(model_of)
                .map(mvm_topology::WorkloadKind::Model),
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
    Ok(match Plan::new(&topology, order)?.spec(false)? {
        Ok(spec) => {
            let scenario = mvm_workload_core::scenario(spec, name, topology.clone().into());
            Scenario {
                topology,
                ..scenario.try_into().expect("it has no preparation")
            }
        }
        Err(error) => Scenario {
            name: name.into(),
            about: "a workload that cannot run".into(),
            topology,
            prepare: None,
            run: Box::new(move |_| Box::pin(std::future::ready(Err(Failure::trouble(&error))))),
        },
    })
}

/// Runs a workload on the machines of a lab, and leaves history, schedule and verdict in the run
/// folder. Returns what was counted.
///
/// # Errors
///
/// If it found a violation, or proved nothing.
#[boxed]
pub async fn run(run: &Run, plan: &Plan) -> Outcome<Json> {
    // The caller may have prepared the machines in ways that no checkpoint's key knows of.
    let spec = plan.spec(true).map_err(|error| Failure::trouble(&error))?;
    let spec = spec.map_err(|error| Failure::trouble(&error))?;
    let ended = mvm_workload_core::run(run.as_ref(), &spec).await;
    ended.map_err(|error| (run.as_ref(), error).into())
}
