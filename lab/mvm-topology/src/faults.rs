//! The faults that are injected while a workload runs, and their targets.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_fault_core::{FaultChoice, NemesisKind};
use mvm_text::listed;
use serde::{Deserialize, Serialize};

use crate::{
    exemption::Exemption, machine::MachineConfig, operations::DeclaredFaults,
    service::is_same_service, suggestion::is_near_miss, workload::WorkloadSection,
};

/// The section `faults`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultSection {
    /// The fault kinds that each run draws from. If empty, no faults are injected.
    pub kinds: FaultChoice,
    /// The average interval between faults.
    pub every: Duration,
    /// The time limit for every client to succeed again after the last fault ends.
    pub recovery: Duration,
    /// The machines that faults hit.
    pub machines: FaultMachines,
    /// The only kinds that may hit a group, machine, service or unit, by its name.
    pub only: BTreeMap<String, FaultChoice>,
    /// The classes of faults that spare a group or machine, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exempt: BTreeMap<String, Vec<Exemption>>,
    /// The longest wait for the system's reaction to a fault, if the topology sets it.
    pub failover: Option<Duration>,
    /// Whether kills and power losses are aimed at file calls, if the topology sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aim: Option<bool>,
    /// The named operations, and the steps of member changes.
    pub declared: DeclaredFaults,
}

impl Default for FaultSection {
    fn default() -> FaultSection {
        FaultSection {
            kinds: FaultChoice::default(),
            every: Duration::from_secs(5),
            recovery: Duration::from_secs(120),
            machines: FaultMachines::default(),
            only: BTreeMap::new(),
            exempt: BTreeMap::new(),
            failover: None,
            aim: None,
            declared: DeclaredFaults::default(),
        }
    }
}

/// The machines that faults hit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultMachines {
    /// The workload's servers.
    #[default]
    Servers,
    /// All but NAT routers and one-shot containers.
    All,
    /// These groups and machines.
    Named(Vec<String>),
}

impl FaultSection {
    /// Returns whether a run removes or adds members.
    pub fn changes_members(&self) -> bool {
        !self.declared.members.spares.is_empty()
            || self.kinds.kinds.iter().any(|kind| kind.changes_members())
    }

    /// Describes the first operation or step that the section needs and that is not declared.
    pub fn missing_declaration(&self) -> Option<String> {
        let steps = self.declared.members.missing_steps();
        if self.changes_members() && !steps.is_empty() {
            return Some(format!(
                "changes of members need these steps in [faults.members]: {}",
                listed(steps)
            ));
        }
        let limits = self.only.values().flat_map(FaultChoice::mentioned);
        let mut kinds = self.kinds.mentioned().chain(limits);
        kinds.find_map(|kind| self.declared.missing_operation(kind))
    }

    /// Describes the first undeclared subtraction that is nearly a built-in kind. One that this
    /// section or `base` selects may be a client's operation.
    pub fn misspelt_subtraction(&self, base: &FaultChoice) -> Option<String> {
        let lists = self.only.values().chain([&self.kinds]);
        lists
            .flat_map(|list| list.subtracted.iter().copied())
            .filter(|kind| self.declared.operation(*kind).is_none())
            .filter(|kind| !self.kinds.kinds.contains(kind) && !base.kinds.contains(kind))
            .filter(|kind| {
                let mut known = NemesisKind::BUILT_IN.iter();
                known.any(|known| is_near_miss(kind.name(), known.name()))
            })
            .find_map(|kind| self.declared.missing_operation(kind))
    }

    /// Returns whether a machine is a target of faults.
    pub fn hits(&self, machine: &MachineConfig, workload: &WorkloadSection) -> bool {
        match &self.machines {
            FaultMachines::Servers => workload.is_server(machine),
            FaultMachines::All => machine.is_under_test(),
            FaultMachines::Named(names) => names.iter().any(|name| machine.is_named(name)),
        }
    }

    /// Returns whether `servers` or `machines` has the name of a machine or of its group.
    pub fn names(&self, machine: &MachineConfig, workload: &WorkloadSection) -> bool {
        workload.servers.contains(&machine.name)
            || matches!(self.machines, FaultMachines::Named(_)) && self.hits(machine, workload)
    }

    /// Returns the exemptions of a machine and of its group.
    pub fn exemptions(&self, machine: &MachineConfig) -> BTreeSet<Exemption> {
        let own = self
            .exempt
            .iter()
            .filter(|(name, _)| machine.is_named(name));
        own.flat_map(|(_, classes)| classes).copied().collect()
    }

    /// Returns whether the limits of a machine and of its group allow a kind.
    pub fn allows(&self, kind: NemesisKind, machine: &MachineConfig) -> bool {
        let mut limits = self.only.iter();
        limits.all(|(name, kinds)| !machine.is_named(name) || kinds.allows(kind))
    }

    /// Returns whether the limit of a service or unit allows a kind.
    pub fn allows_service(&self, kind: NemesisKind, service: &str) -> bool {
        let mut limits = self.only.iter();
        limits.all(|(name, kinds)| !is_same_service(name, service) || kinds.allows(kind))
    }
}
