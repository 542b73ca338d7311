//! Bursts around an operator fault: a named operation, a change of members, or of a version.
//!
//! The rules that keep such changes safe are in `nemesis`, so that they hold for any schedule.

use std::iter::repeat_n;

use mvm_lab_core::fault::NemesisKind::{
    self, AddMember, ClientCut, Cpu, Downgrade, RemoveMember, SlowDisk, SlowLink, Upgrade,
};

use super::{
    Action, PlannedFault, Planner, Site, Target,
    burst::Burst,
    windows::{RESTARTS, TAKES_OUT},
};

/// The time for which a machine stays off between two versions.
const DOWNTIME_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OperatorWindow {
    Alone,
    /// Servers or machines are killed while its steps run, or just after them.
    Interrupted,
    /// It begins when a machine or its clients have fallen behind.
    Lagging,
    /// Any other faults begin during it.
    Overlapped,
}

impl Planner {
    /// Returns the version changes of one run. They leave each machine at its last version.
    pub(super) fn rollout(&mut self) -> Vec<NemesisKind> {
        let sites = self.sites_for(Upgrade);
        let total: usize = sites.iter().map(|site| site.upgrades).sum();
        let mut rollout = vec![Upgrade; total];
        let peers = |site: &Site| sites.iter().filter(|other| other.role == site.role).count();
        if let Some(smallest_role) = sites.iter().map(peers).min()
            && !self.sites_for(Downgrade).is_empty()
        {
            let ahead = self.random.usize(1..smallest_role.max(2));
            let back = self.random.usize(1..=ahead);
            rollout.truncate(ahead);
            rollout.extend(repeat_n(Downgrade, back));
            rollout.extend(repeat_n(Upgrade, total + back - ahead));
        }
        rollout
    }

    /// Appends a burst around a named operation or a change of members, if the planner has any.
    pub(super) fn append_operation(&mut self, schedule: &mut Vec<PlannedFault>) {
        let mut kinds = self.possible_operator_faults();
        kinds.retain(|kind| !kind.changes_version());
        if kinds.is_empty() {
            return;
        }
        // A new member takes long to catch up.
        let costs = kinds.into_iter().map(|kind| {
            (
                kind,
                2 + u32::from(kind.changes_members()),
                self.shape.weights.of(kind),
            )
        });
        if let Some(kind) = self.operator_kinds.draw_weighted(&mut self.random, costs) {
            let mut burst = self.operator_burst(kind);
            self.vary_load(&mut burst);
            self.append(schedule, burst);
        }
    }

    pub(super) fn cover_operator_faults(
        &mut self,
        schedule: &mut Vec<PlannedFault>,
        kinds: &[NemesisKind],
    ) {
        for kind in self.possible_operator_faults() {
            let is_needed = kinds.contains(&kind) || kind == Upgrade && kinds.contains(&Downgrade);
            if is_needed && schedule.iter().all(|fault| fault.action.kind() != kind) {
                self.append_alone(schedule, kind);
            }
        }
    }

    /// Appends an operator fault that the planner has, with nothing that keeps it from succeeding.
    pub(crate) fn append_alone(&mut self, schedule: &mut Vec<PlannedFault>, kind: NemesisKind) {
        let fault = self.operator_fault(kind, None);
        self.append(schedule, vec![fault]);
    }

    pub(super) fn operator_burst(&mut self, kind: NemesisKind) -> Vec<PlannedFault> {
        use OperatorWindow::{Alone, Interrupted, Lagging, Overlapped};
        let others = self.enter_scope_of(kind);
        let costs = [(Alone, 5), (Interrupted, 2), (Lagging, 2), (Overlapped, 3)];
        let costs = costs.map(|(window, cost)| ((kind, window), cost));
        let burst = match self.operator_windows.draw(&mut self.random, costs) {
            _ if others.is_empty() => None,
            Some((_, Interrupted)) => self.interrupted(kind, others),
            Some((_, Lagging)) => self.lagging(kind, others),
            Some((_, Overlapped)) => Some(self.overlapped(kind, &others)),
            Some((_, Alone)) | None => None,
        };
        burst.unwrap_or_else(|| vec![self.operator_fault(kind, None)])
    }

    /// Moves to a scope with a machine of `kind`, and returns its kinds that may overlap that.
    fn enter_scope_of(&mut self, kind: NemesisKind) -> Vec<NemesisKind> {
        let sites = self.sites_for(kind);
        let Some(place) = self.scopes.iter().position(|scope| {
            let is_near = |site: &Site| site.is_spare || scope.machines.contains(&site.machine);
            scope.service.is_none() && sites.iter().any(is_near)
        }) else {
            return Vec::new();
        };
        self.place = place;
        let mut kinds = self.scope().kinds.clone();
        if self.shape.weights.is_slow(kind) {
            // They would make a slow boot take minutes.
            kinds.retain(|other| !matches!(other, Cpu | SlowDisk));
        }
        kinds
    }

    fn interrupted(
        &mut self,
        kind: NemesisKind,
        mut others: Vec<NemesisKind>,
    ) -> Option<Vec<PlannedFault>> {
        others.retain(|other| RESTARTS.contains(other));
        let (restart, every_ms) = (self.kind(&others)?, self.every_ms());
        let target = self.target(restart, &Target::ALL);
        let mut second = Burst::new(self)
            .add(restart, target, 1, every_ms / 10)
            .clone();
        // A stall before a power loss would move it away from the steps.
        (second.action, second.on_acknowledgement) = (Action::taking_out(restart), false);
        let mut first = self.operator_fault(kind, second.leader.as_ref());
        if first.action.has_steps() {
            let percent = self.random.u32(1..200).min(100);
            first.until_progress = Some(f64::from(percent) / 100.0);
            if percent == 100 {
                second.at_ms = self.between(1, every_ms / 5);
            }
        }
        // The other members carry out a change of members.
        if !kind.changes_members() && target != Target::All {
            (second.target, second.machines) = (first.target, first.machines.clone());
            second.leader.clone_from(&first.leader);
        }
        self.shape.sites.allow(&second).then(|| vec![first, second])
    }

    fn lagging(
        &mut self,
        kind: NemesisKind,
        mut others: Vec<NemesisKind>,
    ) -> Option<Vec<PlannedFault>> {
        let has_peers = self.scope().machines.len() > 1;
        others.retain(|other| {
            matches!(other, ClientCut | SlowLink | SlowDisk)
                || has_peers && TAKES_OUT.contains(other)
        });
        let (lag, every_ms) = (self.kind(&others)?, self.every_ms());
        let behind_ms = self.between(every_ms / 3, every_ms);
        let target = self.target(lag, &[Target::One, Target::Leader]);
        let mut first = Burst::new(self)
            .add(lag, target, 0, behind_ms + every_ms / 2)
            .clone();
        let mut second = self.operator_fault(kind, first.leader.as_ref());
        second.at_ms = behind_ms;
        // Sometimes the machine that lags is itself the target, if it still runs.
        if first.action.needs_guest() || self.random.u32(0..4) > 0 {
            let mut free = self
                .scope()
                .machines
                .iter()
                .filter(|name| !second.machines.contains(name));
            if second.machines.contains(&first.machines[0])
                && let Some(name) = free.find(|name| !first.from.contains(name))
            {
                (first.target, first.machines) = (Target::One, vec![name.clone()]);
            }
        }
        // A client's step cannot finish during a cut of its machine's clients.
        if lag == ClientCut && second.machines.contains(&first.machines[0]) {
            second.until_progress = None;
        }
        Some(vec![first, second])
    }

    fn overlapped(&mut self, kind: NemesisKind, others: &[NemesisKind]) -> Vec<PlannedFault> {
        let mut burst = self.overlap(others);
        let leader = burst.first().and_then(|fault| fault.leader.as_ref());
        let mut first = self.operator_fault(kind, leader);
        if first.action.has_steps() {
            first.until_progress = self.random.bool().then_some(1.0);
            first.lasts_ms = burst
                .iter()
                .map(PlannedFault::end_ms)
                .fold(first.lasts_ms, u64::max);
        }
        burst.insert(0, first);
        burst
    }

    /// Draws a fault at time 0, for a burst in which `leader` plays the leader.
    fn operator_fault(&mut self, kind: NemesisKind, leader: Option<&String>) -> PlannedFault {
        let mut machines = Vec::from_iter(self.sites_for(kind).iter().map(Site::name));
        self.random.shuffle(&mut machines);
        machines.sort_by_key(|name| Some(name) != leader);
        let leader = machines.first().filter(|_| kind != AddMember).cloned();
        let (target, count) = (self.operator_target(kind), machines.len());
        if target == Target::One || target != Target::Leader && self.random.bool() {
            machines.reverse();
        }
        machines.truncate(match target {
            Target::One | Target::Leader => 1,
            Target::Minority => (count.max(3) - 1) / 2,
            Target::Majority => count / 2 + 1,
            Target::All => count,
        });
        machines.sort();
        PlannedFault {
            lasts_ms: self.operator_duration_ms(kind),
            leader,
            until_restarted: kind.changes_version(),
            // Otherwise slow steps would use up its time, and that of the faults around it.
            until_progress: (!kind.changes_version()).then_some(1.0),
            while_down: kind.changes_members() && kind != AddMember && self.random.u32(0..3) == 0,
            ..PlannedFault::new(self.action(kind), target, machines)
        }
    }

    fn operator_target(&mut self, kind: NemesisKind) -> Target {
        let operation = self.shape.declared.operation(kind);
        let targets = match operation.and_then(|operation| operation.targets.as_ref()) {
            Some(targets) => targets.iter().copied().map(Target::declared).collect(),
            None if kind == AddMember => vec![Target::One],
            None => vec![Target::One, Target::Leader],
        };
        let costs = targets.into_iter().map(|target| ((kind, target), 1));
        let drawn = self.operator_targets.draw(&mut self.random, costs);
        drawn.map_or(Target::One, |(_, target)| target)
    }

    fn operator_duration_ms(&mut self, kind: NemesisKind) -> u64 {
        let (operation, every_ms) = (self.shape.declared.operation(kind), self.every_ms());
        let has_end = operation.is_some_and(|operation| operation.end.is_some());
        if kind.changes_version() {
            DOWNTIME_MS
        } else if has_end || matches!(kind, RemoveMember | AddMember) {
            self.between(every_ms / 2, every_ms * 2)
        } else {
            self.between(every_ms / 4, every_ms / 2)
        }
    }

    fn possible_operator_faults(&self) -> Vec<NemesisKind> {
        let mut kinds = self.shape.kinds.clone();
        kinds.retain(|kind| kind.is_operator_fault() && !self.sites_for(*kind).is_empty());
        kinds
    }

    fn sites_for(&self, kind: NemesisKind) -> Vec<Site> {
        let allows = |site: &&Site| site.kinds.contains(&kind) && self.shape.kinds.contains(&kind);
        self.shape
            .sites
            .machines()
            .filter(allows)
            .cloned()
            .collect()
    }
}
