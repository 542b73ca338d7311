//! Decides from a topology which role each machine has, and which fault kinds can hit it.

use mvm_lab_core::fault::NemesisKind;
use mvm_topology::{Exemption, FaultSection, MachineConfig, Topology, WorkloadSection};

use super::{Site, Sites, machines_needed, sparing::EXEMPT_NEIGHBOURS};

impl Sites {
    /// Returns a site for each machine. `faults` and `workload` replace the topology's sections.
    pub(crate) fn of(
        topology: &Topology,
        workload: &WorkloadSection,
        faults: &FaultSection,
    ) -> Sites {
        let takes_part = |machine: &&MachineConfig| {
            workload.is_server(machine)
                || faults.hits(machine, workload)
                || !machine.is_nat_router() && !machine.is_one_shot()
        };
        let mut machines = Vec::from_iter(topology.machines.iter().filter(takes_part));
        machines.sort_by_key(|machine| &machine.name);
        let system = System {
            topology,
            workload,
            faults,
            machines,
        };
        Sites(
            system
                .machines
                .iter()
                .map(|machine| system.site(machine))
                .collect(),
        )
    }
}

struct System<'t> {
    topology: &'t Topology,
    workload: &'t WorkloadSection,
    faults: &'t FaultSection,
    machines: Vec<&'t MachineConfig>,
}

impl System<'_> {
    fn site(&self, machine: &MachineConfig) -> Site {
        let (role, members) = self.role(machine);
        let mut site = Site {
            machine: machine.name.clone(),
            role,
            is_server: self.workload.is_server(machine),
            has_disk: self.has_disk(machine),
            is_spare: self.faults.declared.members.is_spare(machine),
            upgrades: machine.version_names().len().saturating_sub(1),
            is_target: self.is_target(machine),
            exemptions: self.faults.exemptions(machine),
            neighbours: names(&self.all(|other| {
                are_linked(machine, other) && !self.keeps_links(machine) && !self.keeps_links(other)
            })),
            ..Site::default()
        };
        site.kinds.clone_from(&self.faults.kinds.kinds);
        site.kinds.retain(|kind| self.is_meant_for(*kind, machine));
        let copies = members
            .iter()
            .filter(|member| self.has_disk(member))
            .count();
        site.rule_out(|kind| self.why_not(kind, machine, copies));
        site
    }

    /// Returns whether the topology aims a kind at a machine. If it aims it at none, this is true
    /// for the targets, so that [`System::why_not`] gives the reason.
    fn is_meant_for(&self, kind: NemesisKind, machine: &MachineConfig) -> bool {
        let (declared, is_target) = (&self.faults.declared, self.is_target(machine));
        if declared.members.is_spare(machine) {
            kind == NemesisKind::AddMember
        } else if kind == NemesisKind::AddMember {
            is_target && declared.members.spares.is_empty()
        } else if kind == NemesisKind::ClientCut || kind.changes_members() {
            is_target && self.workload.is_server(machine)
        } else if kind.changes_version() {
            has_upgrades(machine) || is_target && self.all(has_upgrades).is_empty()
        } else {
            let operation = declared.operation(kind);
            operation
                .and_then(|operation| operation.names(machine))
                .unwrap_or(is_target)
        }
    }

    fn all(&self, is_chosen: impl Fn(&MachineConfig) -> bool) -> Vec<&MachineConfig> {
        self.machines
            .iter()
            .copied()
            .filter(|machine| is_chosen(machine))
            .collect()
    }

    /// Returns the name and the members of a machine's role. Compose files and many topologies
    /// declare equal machines one by one: with numbered names, or as servers that run the same.
    fn role(&self, machine: &MachineConfig) -> (String, Vec<&MachineConfig>) {
        let group = self.all(|other| other.role() == machine.role());
        if group.len() > 1 {
            return (machine.role().to_owned(), group);
        }
        let numbered = self.numbered_like(machine);
        if numbered.len() > 1 {
            return (stem(machine).to_owned(), numbered);
        }
        let alike = self.all(|other| {
            self.workload.is_server(other)
                && runs_the_same(machine, other)
                && self.numbered_like(other).len() == 1
        });
        if self.workload.is_server(machine) && alike.len() > 1 {
            return (names(&alike).join("+"), alike);
        }
        (machine.role().to_owned(), group)
    }

    fn numbered_like(&self, machine: &MachineConfig) -> Vec<&MachineConfig> {
        self.all(|other| stem(other) == stem(machine))
    }

    /// `copies` is the number of machines with a disk in its role.
    fn why_not(&self, kind: NemesisKind, machine: &MachineConfig, copies: usize) -> Option<String> {
        use NemesisKind::{ClientCut, Clock, Cpu, Hang, Kill, Pause, Stop};
        let (name, choice) = (&machine.name, &self.faults.kinds);
        if self
            .faults
            .exemptions(machine)
            .iter()
            .any(|it| it.covers(kind))
        {
            return Some(format!("{name} is exempt (by label or faults.exempt)"));
        }
        if !self.faults.allows(kind, machine) {
            return Some(format!("faults.only limits the kinds for {name}"));
        }
        if kind == ClientCut && self.workload.client().is_none() {
            return Some("test commands use the network of the machines".to_owned());
        }
        if kind.is_operator_fault() {
            return self.why_no_operator_fault(kind, machine);
        }
        if kind.damages() && self.faults.changes_members() {
            return Some("damage during a change of members could cost the majority".to_owned());
        }
        if machines_needed(kind) > 1 {
            return self.why_no_links(machines_needed(kind), machine);
        }
        let is_named = choice.named.contains(&kind);
        let lacks = format!("{name} has no disk (data_disk = true)");
        match (kind, self.has_disk(machine)) {
            (ClientCut | Stop | Pause | Hang | Clock | Cpu | NemesisKind::ThreadPause, _) => None,
            (Kill, _) if is_named || choice.starts_from_all() => None,
            // Files in memory survive a kill, but a server without a disk may not be meant to keep
            // anything.
            (Kill, false) => Some(format!("{lacks}; name kill to inject it anyway")),
            (_, false) => Some(lacks),
            (_, true) => {
                let is_meant = is_named && self.all(|other| self.is_target(other)).len() == 1;
                let is_fatal = kind.damages() && copies < 2 && !is_meant;
                is_fatal
                    .then(|| format!("no other machine has the role of {name}, and so its data"))
            }
        }
    }

    fn why_no_operator_fault(&self, kind: NemesisKind, machine: &MachineConfig) -> Option<String> {
        let (name, members) = (&machine.name, &self.faults.declared.members);
        if kind == NemesisKind::AddMember {
            members
                .spares
                .is_empty()
                .then(|| "faults.members has no spares".to_owned())
        } else if kind.changes_members() {
            let all = self.all(|other| self.workload.is_server(other) && !members.is_spare(other));
            (all.len() < 3).then(|| "the cluster has fewer than 3 members".to_owned())
        } else if !kind.changes_version() {
            None
        } else if !has_upgrades(machine) {
            Some("no machine has upgrades".to_owned())
        } else if !members.spares.is_empty() {
            Some("the spares of faults.members would keep their old version".to_owned())
        } else {
            (!self.has_disk(machine)).then(|| format!("{name} has no disk (data_disk = true)"))
        }
    }

    fn why_no_links(&self, needed: usize, machine: &MachineConfig) -> Option<String> {
        let (name, neighbours) = (&machine.name, self.all(|other| are_linked(machine, other)));
        if self.machines.len() < needed {
            return Some(format!("the topology has fewer than {needed} machines"));
        }
        if neighbours.is_empty() {
            return Some(format!("no machine shares a segment with {name}"));
        }
        if neighbours.iter().all(|other| self.keeps_links(other)) {
            return Some(format!("{name} {EXEMPT_NEIGHBOURS}"));
        }
        let are_servers = |other: &MachineConfig| {
            self.workload.is_server(machine) && self.workload.is_server(other)
        };
        let partners = self.all(|other| {
            other.name != *name
                && !self.keeps_links(other)
                && self.is_target(other)
                && (are_linked(machine, other) || are_servers(other))
        });
        (needed > 2 && partners.len() < 2)
            .then(|| format!("faults hit fewer than {needed} connected machines"))
    }

    fn keeps_links(&self, machine: &MachineConfig) -> bool {
        self.faults
            .exemptions(machine)
            .contains(&Exemption::Network)
    }

    fn is_target(&self, machine: &MachineConfig) -> bool {
        self.faults.hits(machine, self.workload)
    }

    fn has_disk(&self, machine: &MachineConfig) -> bool {
        has_root_disk(machine, self.topology) || machine.data_disk || !machine.disks_mib.is_empty()
    }
}

pub(crate) fn has_root_disk(machine: &MachineConfig, topology: &Topology) -> bool {
    machine.container.is_some() || machine.image.unwrap_or(topology.image.kind).has_root_disk()
}

fn has_upgrades(machine: &MachineConfig) -> bool {
    machine.version_names().len() > 1
}

fn are_linked(one: &MachineConfig, other: &MachineConfig) -> bool {
    one.name != other.name
        && one
            .segments
            .iter()
            .any(|segment| other.segments.contains(segment))
}

fn runs_the_same(one: &MachineConfig, other: &MachineConfig) -> bool {
    fn software(machine: &MachineConfig) -> Vec<&String> {
        let services = machine.services.iter().map(|service| &service.name);
        let image = machine.container.iter().map(|container| &container.image);
        let units = machine
            .provision
            .units
            .keys()
            .chain(&machine.disabled_units);
        services
            .chain(image)
            .chain(units)
            .chain(&machine.packages)
            .collect()
    }
    software(one) == software(other)
}

/// Returns whether two machines are of one group, or differ only in the numbers of their names.
pub(crate) fn have_one_role(one: &MachineConfig, other: &MachineConfig) -> bool {
    one.role() == other.role() || stem(one) == stem(other)
}

/// Returns a machine's name without its number.
fn stem(machine: &MachineConfig) -> &str {
    machine
        .name
        .trim_end_matches(char::is_numeric)
        .trim_end_matches(['-', '_'])
}

fn names(machines: &[&MachineConfig]) -> Vec<String> {
    machines
        .iter()
        .map(|machine| machine.name.clone())
        .collect()
}
