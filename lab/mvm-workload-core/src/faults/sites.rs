//! The machines and services of a system, with their roles and the fault kinds that can hit each.
//! `eligibility` derives them from a topology, and the nemesis adds what only a running system
//! shows.

use std::collections::{BTreeMap, BTreeSet};

use mvm_lab_core::fault::NemesisKind;
use mvm_topology::Exemption;

use super::{Action, PlannedFault, Target};

/// A machine with its main server, or one further service of a machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Site {
    pub(crate) machine: String,
    pub(crate) service: Option<String>,
    /// The name of the machines that do the same job.
    pub(crate) role: String,
    /// Whether clients use the machine.
    pub(crate) is_server: bool,
    pub(crate) has_disk: bool,
    /// Whether it is a member only during `add-member`.
    pub(crate) is_spare: bool,
    /// The number of its versions after the first.
    pub(crate) upgrades: usize,
    /// Whether the topology lets faults hit it.
    pub(crate) is_target: bool,
    pub(crate) exemptions: BTreeSet<Exemption>,
    /// Whether it is a container with test commands that the topology does not name as a target.
    pub(crate) has_command_files: bool,
    /// The machines that share a segment with it, if faults may hit the link.
    pub(crate) neighbours: Vec<String>,
    pub(crate) kinds: Vec<NemesisKind>,
    /// The requested kinds that cannot hit it, each with the reason.
    pub(crate) omitted: BTreeMap<NemesisKind, String>,
}

impl Site {
    /// `db1`, or `db1/backup` for a further service.
    pub(crate) fn name(&self) -> String {
        self.with_service(&self.machine)
    }

    /// `db`, or `db/backup` for a further service.
    pub(crate) fn role_name(&self) -> String {
        self.with_service(&self.role)
    }

    fn with_service(&self, name: &str) -> String {
        match &self.service {
            Some(service) => format!("{name}/{service}"),
            None => name.to_owned(),
        }
    }

    /// Returns whether it is exempt from all classes of faults.
    pub(crate) fn is_exempt(&self) -> bool {
        self.exemptions.len() == Exemption::ALL.len()
    }

    /// Removes the kinds for which `why_not` has a reason.
    pub(crate) fn rule_out(&mut self, why_not: impl Fn(NemesisKind) -> Option<String>) {
        let reasons = self
            .kinds
            .iter()
            .filter_map(|kind| Some((*kind, why_not(*kind)?)));
        self.omitted.extend(reasons);
        self.kinds.retain(|kind| !self.omitted.contains_key(kind));
    }

    /// Returns whether `other` may take over from it.
    pub(super) fn is_peer_of(&self, other: &Site) -> bool {
        self.role == other.role || self.is_server && other.is_server
    }

    pub(crate) fn is_hit_by(&self, fault: &PlannedFault) -> bool {
        self.service == fault.service && fault.machines.contains(&self.machine)
    }
}

/// All sites, also those that faults spare. Routers and one-shot containers are not among them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sites(pub(crate) Vec<Site>);

impl Sites {
    /// Returns equal servers on one segment.
    pub(super) fn uniform(machines: &[String], kinds: &[NemesisKind]) -> Sites {
        let site = |machine: &String| Site {
            machine: machine.clone(),
            is_server: true,
            is_target: true,
            neighbours: Vec::from_iter(machines.iter().filter(|other| *other != machine).cloned()),
            kinds: kinds.to_vec(),
            ..Site::default()
        };
        Sites(machines.iter().map(site).collect())
    }

    pub(crate) fn machines(&self) -> impl Iterator<Item = &Site> {
        self.0.iter().filter(|site| site.service.is_none())
    }

    pub(crate) fn machine(&self, name: &str) -> Option<&Site> {
        self.machines().find(|site| site.machine == name)
    }

    /// Returns whether another machine may take over from this one.
    pub(crate) fn has_peer(&self, machine: &str) -> bool {
        self.count_peers(machine) > 1
    }

    /// Counts a machine and those that may take over from it.
    pub(crate) fn count_peers(&self, machine: &str) -> usize {
        self.machines()
            .filter(|other| self.are_peers(machine, &other.machine))
            .count()
    }

    pub(super) fn are_peers(&self, one: &str, other: &str) -> bool {
        let both = self.machine(one).zip(self.machine(other));
        both.is_some_and(|(one, other)| one.is_peer_of(other))
    }

    pub(crate) fn are_linked(&self, one: &str, other: &String) -> bool {
        self.machine(one)
            .is_some_and(|site| site.neighbours.contains(other))
    }

    /// Returns whether a fault may hit each of its machines.
    pub(crate) fn allow(&self, fault: &PlannedFault) -> bool {
        let hit = self.0.iter().filter(|site| site.is_hit_by(fault));
        let allowed = hit.filter(|site| site.kinds.contains(&fault.action.kind()));
        allowed.count() == fault.machines.len() && self.exempt_from(fault).is_none()
    }

    /// Returns a machine that a fault names, although it is exempt from it.
    pub(crate) fn exempt_from(&self, fault: &PlannedFault) -> Option<&str> {
        let covers = |class: &Exemption| class.covers(fault.action.kind());
        let names = fault.machines.iter().chain(&fault.from);
        let mut named = names.filter_map(|name| self.machine(name));
        Some(&named.find(|it| it.exemptions.iter().any(covers))?.machine)
    }

    /// Returns why a kind can hit nothing, if that is so.
    pub(crate) fn why_not(&self, kind: NemesisKind) -> Option<String> {
        let count = self
            .0
            .iter()
            .filter(|site| site.kinds.contains(&kind))
            .count();
        (count < victims_needed(kind)).then(|| {
            let reason = self.0.iter().find_map(|site| site.omitted.get(&kind));
            reason
                .map_or("faults.machines has no machine for it", String::as_str)
                .to_owned()
        })
    }

    /// Returns the machines on the other side of a network fault.
    pub(crate) fn others(&self, fault: &PlannedFault) -> Vec<String> {
        if !fault.from.is_empty() {
            return fault.from.clone();
        }
        let is_other = |site: &&Site| match fault.action {
            _ if fault.machines.contains(&site.machine) => false,
            Action::Partition => fault.target != Target::All,
            Action::Bridge => site.is_server,
            _ => true,
        };
        Vec::from_iter(
            self.machines()
                .filter(is_other)
                .map(|site| site.machine.clone()),
        )
    }
}

/// Returns the fewest machines that must allow a kind.
pub(super) const fn victims_needed(kind: NemesisKind) -> usize {
    if matches!(kind, NemesisKind::Bridge | NemesisKind::Ring) {
        3
    } else {
        1
    }
}
