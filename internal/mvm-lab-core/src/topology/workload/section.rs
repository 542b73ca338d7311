//! All that a topology file says about its workload. [`WorkloadPlan`] and [`FaultPlan`] were released, and have only a part of it.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use mvm_check_core::checkers::DataModel;
use mvm_fault_core::FaultChoice;
use mvm_text::{listed, quoted};

use super::{CLIENTS_DEFAULT, ClientPlan, FaultPlan, Promise, Reads, WorkloadKind, WorkloadPlan};
use crate::topology::{MachineConfig, Topology};

/// The models that workloads have, in the order of [`WorkloadSection::KIND_NAMES`], each with its released kind.
const KINDS: [(DataModel, Option<WorkloadKind>); 8] = [
    (DataModel::Register, Some(WorkloadKind::Register)),
    (DataModel::Set, Some(WorkloadKind::Set)),
    (DataModel::Append, Some(WorkloadKind::Append)),
    (DataModel::Bank, Some(WorkloadKind::Bank)),
    (DataModel::Queue, Some(WorkloadKind::Queue)),
    (DataModel::Lock, Some(WorkloadKind::Lock)),
    (DataModel::Counter, None),
    (DataModel::RwRegister, None),
];

/// The sections `workload` and `faults`. The fields are those of [`WorkloadPlan`] and [`FaultPlan`].
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadSection {
    pub kind: DataModel,
    pub client: ClientPlan,
    pub port: u16,
    pub ports: Vec<u16>,
    /// The machines that clients use and that faults hit. If it is empty, these are all but NAT routers and one-shot containers.
    pub servers: Vec<String>,
    pub consistency: Promise,
    pub reads: Reads,
    pub at_least_once: bool,
    /// The default depends on the number of machines.
    pub clients: Option<u16>,
    pub time: Duration,
    pub setup: Duration,
    pub folder: PathBuf,
    pub faults: FaultChoice,
    pub every: Duration,
    pub recovery: Duration,
}

impl WorkloadSection {
    /// The names of the workloads in files and flags.
    pub const KIND_NAMES: &'static [&'static str] = &[
        "register",
        "set",
        "append",
        "bank",
        "queue",
        "lock",
        "counter",
        "rw-register",
    ];

    /// Returns the workload with this name.
    pub fn kind_named(name: &str) -> Option<DataModel> {
        let mut models = KINDS.iter().map(|(model, _)| *model);
        models.find(|model| model.to_string() == name)
    }

    /// Returns the model of a released kind.
    pub fn model_of(kind: WorkloadKind) -> DataModel {
        let found = KINDS.iter().find(|(_, released)| *released == Some(kind));
        found.expect("each released kind is listed").0
    }

    /// Returns the released kind of a model.
    pub fn released_kind(model: DataModel) -> Option<WorkloadKind> {
        KINDS.iter().find(|(known, _)| *known == model)?.1
    }

    /// Returns the number of clients in a topology with so many machines: each gets one that writes and one that only reads.
    pub fn clients_among(&self, machines: usize) -> u16 {
        let enough = u16::try_from(2 * machines).unwrap_or(u16::MAX);
        let usual = enough.clamp(CLIENTS_DEFAULT, *super::CLIENTS.end());
        self.clients.unwrap_or(usual)
    }

    /// Returns whether a machine runs the system under test.
    pub fn is_server(&self, machine: &MachineConfig) -> bool {
        match self.servers.is_empty() {
            true => {
                !machine.is_nat_router()
                    && !machine
                        .container()
                        .is_some_and(|container| container.is_one_shot())
            }
            false => self.servers.contains(&machine.name),
        }
    }

    /// Replaces the groups among the servers by their machines, and refuses unknown names.
    pub(in crate::topology) fn choose_servers(
        &mut self,
        topology: &Topology,
        groups: &BTreeMap<String, Vec<String>>,
    ) -> Result<(), String> {
        let machines = topology
            .machines
            .iter()
            .filter(|machine| !machine.is_nat_router());
        let known = Vec::from_iter(machines.map(|machine| &machine.name));
        for name in std::mem::take(&mut self.servers) {
            match groups.get(&name) {
                Some(group) => self.servers.extend_from_slice(group),
                None if known.contains(&&name) => self.servers.push(name),
                None => {
                    return Err(format!(
                        "could not find the server {}; there are {}",
                        quoted(&name),
                        listed(known)
                    ));
                }
            }
        }
        match topology
            .machines
            .iter()
            .any(|machine| self.is_server(machine))
        {
            true => Ok(()),
            false => Err("the workload has no server".to_owned()),
        }
    }

    /// Widens the released types. They do not say whether a fault kind was named, so none is required.
    pub fn from_released(plan: &WorkloadPlan, faults: &FaultPlan) -> WorkloadSection {
        let choice = match faults.kinds == FaultPlan::default().kinds {
            true => FaultChoice::default(),
            false => FaultChoice::if_possible(faults.kinds.iter().map(|kind| (*kind).into())),
        };
        WorkloadSection {
            kind: WorkloadSection::model_of(plan.kind),
            client: plan.client.clone(),
            port: plan.port,
            ports: plan.ports.clone(),
            servers: Vec::new(),
            consistency: plan.consistency,
            reads: plan.reads,
            at_least_once: plan.at_least_once,
            clients: Some(plan.clients),
            time: plan.time,
            setup: plan.setup,
            folder: plan.folder.clone(),
            faults: choice,
            every: faults.every,
            recovery: faults.recovery,
        }
    }

    /// Returns the released form, if it has this kind.
    pub(in crate::topology) fn released(&self) -> Option<WorkloadPlan> {
        Some(WorkloadPlan {
            kind: WorkloadSection::released_kind(self.kind)?,
            client: self.client.clone(),
            port: self.port,
            ports: self.ports.clone(),
            consistency: self.consistency,
            reads: self.reads,
            at_least_once: self.at_least_once,
            clients: self.clients.unwrap_or(CLIENTS_DEFAULT),
            time: self.time,
            setup: self.setup,
            folder: self.folder.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_name() {
        let names = KINDS.map(|(model, _)| model.to_string());
        assert_eq!(names, WorkloadSection::KIND_NAMES);
    }
}
