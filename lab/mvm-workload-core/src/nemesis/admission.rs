//! The rules that keep operator faults safe. They apply when a fault is due, so they also hold in
//! replays and in shrunk schedules.

use super::Nemesis;
use crate::faults::{Action, PlannedFault, Site, Target};

impl Nemesis<'_> {
    /// Takes a fault off the machines that it must not hit now. If none remains, it moves to
    /// another machine. Returns false if there is none.
    pub(super) fn retarget(&self, fault: &mut PlannedFault) -> bool {
        let (sites, kind) = (&self.machines.sites, fault.action.kind());
        if kind.reconfigures() {
            fault.machines.truncate(1);
        }
        let mut unfit = fault.machines.clone();
        unfit.retain(|name| {
            sites
                .machine(name)
                .is_some_and(|site| !self.may_hit(&fault.action, site))
        });
        if unfit.len() < fault.machines.len() {
            let count = sites.count_peers(&fault.machines[0]);
            fault.narrow(&unfit, count);
            return true;
        }
        // Damage must stay on one machine, and an operation may be meant for the leader alone.
        let is_bound = kind.damages()
            || matches!(fault.action, Action::Operation { .. }) && fault.target == Target::Leader;
        let other = sites.0.iter().find(|site| {
            site.service == fault.service
                && site.kinds.contains(&kind)
                && self.may_hit(&fault.action, site)
        });
        let Some(other) = other.filter(|_| !is_bound) else {
            return false;
        };
        fault.machines = vec![other.machine.clone()];
        fault.target = if fault.hits_leader() {
            Target::Leader
        } else {
            Target::One
        };
        true
    }

    fn may_hit(&self, action: &Action, site: &Site) -> bool {
        let is_free = !self.machines.is_reserved(&site.machine);
        match action {
            Action::Upgrade | Action::Downgrade => {
                self.machines.next_version(action.kind(), site).is_some()
            }
            Action::AddMember => site.is_spare,
            Action::RemoveMember | Action::ReplaceMember => {
                site.kinds.contains(&action.kind()) && self.machines.has_newest_version(site)
            }
            Action::Operation { .. } => is_free && !self.traffic.absent().contains(&site.machine),
            _ => is_free || !action.needs_guest(),
        }
    }

    /// Notes why a fault did not happen.
    pub(super) fn note_skipped(&self, fault: &PlannedFault, why: &str) {
        self.machines
            .run
            .note(format!("could not inject {fault}: {why}"));
        let errors = &mut self.traffic.coverage().fault_errors;
        errors
            .entry(fault.action.kind())
            .or_insert_with(|| why.to_owned());
    }
}

/// Returns whether the first burst of a schedule changes members or versions.
pub(super) fn burst_reconfigures<'f>(schedule: impl IntoIterator<Item = &'f PlannedFault>) -> bool {
    first_burst(schedule).any(|fault| fault.action.kind().reconfigures())
}

pub(super) fn first_burst<'f>(
    schedule: impl IntoIterator<Item = &'f PlannedFault>,
) -> impl Iterator<Item = &'f PlannedFault> {
    let mut end_ms: Option<u64> = None;
    schedule.into_iter().take_while(move |fault| {
        let overlaps = end_ms.is_none_or(|end_ms| fault.at_ms <= end_ms);
        end_ms = end_ms.max(Some(fault.end_ms()));
        overlaps
    })
}
