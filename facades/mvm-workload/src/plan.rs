//! Runs a workload from Rust.

use std::{path::PathBuf, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_fault_core::FaultChoice;
use mvm_lab::{
    scenario::{Failure, Outcome, Run, Scenario},
    topology::{FaultKind, FaultPlan, Topology, WorkloadKind, WorkloadPlan},
};
use mvm_lab_core::topology::WorkloadSection;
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
        };
        plan.workload.at_least_once = plan.spec(false)?.settings().at_least_once;
        Ok(plan)
    }

    fn spec(&self, is_prepared: bool) -> Result<Spec, PlanError> {
        let order = Order {
            test: self.test.clone(),
            program: self.program.clone(),
            schedule: self.schedule.clone(),
            keep_going: self.keep_going,
            ..Order::default()
        };
        let section = WorkloadSection::from_released(&self.workload, &self.faults);
        let kind = self.workload.kind;
        let request = Request {
            is_prepared,
            ..order.request(&self.topology)
        };
        Spec::new(&self.topology, &section, request).map_err(|error| match error {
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
            kind: self.kind.map(model_of),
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
    let spec = Plan::new(&topology, order)?.spec(false)?;
    Ok(mvm_workload_core::scenario(spec, name, topology))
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
    mvm_workload_core::run(run, &spec).await
}
