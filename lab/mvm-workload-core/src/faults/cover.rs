//! Opens a hunt with each kind, completes a schedule with the kinds and roles that it lacks, and
//! sets its reboots apart.

use std::time::Duration;

use mvm_lab_core::fault::NemesisKind::{self, Kill, Partition, Power, ThreadPause};

use super::{PlannedFault, Planner, Site, Target, burst::Burst, millis, windows::Window};

/// Each role gets those of these kinds that can hit it.
const ESSENTIAL_KINDS: [NemesisKind; 3] = [Partition, Kill, Power];

impl Site {
    /// Returns the kinds that must hit its role: the essential ones, or else any one.
    pub(crate) fn essential_kinds(&self) -> Vec<NemesisKind> {
        let mut kinds = ESSENTIAL_KINDS.to_vec();
        kinds.retain(|kind| self.kinds.contains(kind));
        if kinds.is_empty() {
            kinds.extend(self.kinds.iter().find(|kind| !kind.is_operator_fault()));
        }
        kinds
    }
}

impl Planner {
    /// Draws each kind once, cheapest first, and then fills the rest of `time`. Kinds come in
    /// windows where they can, so that this finds as much as other schedules.
    pub(crate) fn open(&mut self, time: Duration) -> Vec<PlannedFault> {
        let (all, mut schedule) = (self.shape.kinds.clone(), Vec::new());
        // Faults must meet the mixed versions of a rollout.
        if all.iter().any(|kind| kind.changes_version()) {
            schedule = self.fill(time);
        }
        let rank = |kind: NemesisKind| 2 * u8::from(kind.reboots()) + u8::from(kind == Kill);
        let mut windows = Window::ALL.to_vec();
        for most in 0..=2 {
            let kinds = Vec::from_iter(all.iter().copied().filter(|kind| rank(*kind) <= most));
            self.reshape(self.damaged.clone(), kinds.clone());
            if most > 0 && self.shape.weights.is_slow(Power) {
                windows.retain(|window| *window == Window::Blackout);
            }
            while let Some(mut left) = self.scopes.first().cloned() {
                left.kinds
                    .retain(|kind| schedule.iter().all(|it| it.action.kind() != *kind));
                if left.kinds.is_empty() {
                    break;
                }
                self.place = 0;
                let first = windows.extract_if(.., |it| it.is_possible(&left)).take(1);
                let burst = self
                    .window(first.collect())
                    .unwrap_or_else(|| self.overlap(&left.kinds));
                self.append_varied(&mut schedule, burst);
                let is_new = |kind| schedule.iter().all(|it| it.action.kind() != kind);
                if kinds.iter().any(|it| it.is_operator_fault() && is_new(*it)) {
                    self.append_operation(&mut schedule);
                }
            }
            self.cover(&mut schedule, &kinds);
            if most == 0 {
                self.cover_partial_cuts(&mut schedule);
            }
        }
        self.fill_until(&mut schedule, millis(time));
        schedule
    }

    /// Puts one more power loss before an opening, if machines boot quickly. It then takes no
    /// longer than a failover, and many bugs need nothing else.
    pub(crate) fn lead_with_blackout(&mut self, opening: Vec<PlannedFault>) -> Vec<PlannedFault> {
        let is_possible = |scope| Window::Blackout.is_possible(scope);
        if self.shape.weights.is_slow(Power)
            || !self.scopes.first().is_some_and(is_possible)
            || opening.first().is_none_or(|it| it.action.reboots())
        {
            return opening;
        }
        let (mut schedule, mut burst) = (Vec::new(), Window::Blackout.draw(Burst::new(self)));
        self.vary_load(&mut burst);
        self.append(&mut schedule, burst);
        self.append(&mut schedule, opening);
        schedule
    }

    /// Appends bursts until `schedule` has each of `kinds` that the planner has.
    pub(crate) fn cover(&mut self, schedule: &mut Vec<PlannedFault>, kinds: &[NemesisKind]) {
        for place in 0..self.scopes.len() {
            self.place = place;
            loop {
                let mut missing = self.scope().kinds.clone();
                missing.retain(|kind| {
                    kinds.contains(kind)
                        && !schedule.iter().any(|fault| fault.action.kind() == *kind)
                });
                if missing.is_empty() {
                    break;
                }
                self.append_some(schedule, &missing);
            }
        }
        self.cover_operator_faults(schedule, kinds);
    }

    /// Appends bursts until each role has its essential kinds: in `schedule`, or according
    /// to `has_happened`.
    pub(crate) fn cover_roles(
        &mut self,
        schedule: &mut Vec<PlannedFault>,
        has_happened: impl Fn(&str, NemesisKind) -> bool,
    ) {
        let sites = self.shape.sites.clone();
        for site in &sites.0 {
            let role = site.role_name();
            let members = Vec::from_iter(sites.0.iter().filter(|other| other.role_name() == role));
            for kind in site.essential_kinds() {
                let hits = |fault: &PlannedFault| {
                    fault.action.kind() == kind
                        && members.iter().any(|member| member.is_hit_by(fault))
                };
                if !has_happened(&role, kind)
                    && !schedule.iter().any(hits)
                    && self.enter_role(&members, kind)
                {
                    self.append_some(schedule, &[kind]);
                }
            }
        }
    }

    /// Appends a cut of the leader from each other role alone, unless `schedule` has it.
    pub(crate) fn cover_partial_cuts(&mut self, schedule: &mut Vec<PlannedFault>) {
        let Some(place) = self
            .scopes
            .iter()
            .position(|scope| scope.kinds.contains(&Partition))
        else {
            return;
        };
        self.place = place;
        let machines = self.scope().machines.clone();
        for from in self.partial_cuts(&machines[..1]) {
            let is_planned = schedule
                .iter()
                .filter(|fault| fault.action.kind() == Partition && fault.until_failover)
                .any(|fault| fault.from == from && fault.target == Target::Leader);
            if is_planned || from.iter().any(|name| machines.contains(name)) {
                continue;
            }
            let mut burst = Burst::new(self);
            let lasts_ms = burst.duration_ms();
            let cut = burst.add(Partition, Target::Leader, 0, lasts_ms);
            (cut.from, cut.until_failover) = (from, machines.len() > 1);
            let burst = burst.finish();
            self.append(schedule, burst);
        }
    }

    /// Pauses threads on all machines throughout `burst`: only that shows which are instrumented.
    pub(super) fn pause_all_threads(&mut self, burst: &mut Vec<PlannedFault>) {
        let sites = self.shape.sites.machines();
        let sites = sites.filter(|site| site.kinds.contains(&ThreadPause));
        let machines = Vec::from_iter(sites.map(|site| site.machine.clone()));
        let target = if machines.len() > 1 {
            Target::All
        } else {
            Target::One
        };
        let mut pause = PlannedFault::new(self.action(ThreadPause), target, machines);
        pause.lasts_ms = burst.iter().map(PlannedFault::end_ms).fold(0, u64::max);
        burst.retain(|fault| fault.action.kind() != ThreadPause);
        burst.insert(0, pause);
    }

    /// Moves to a scope within a role that has `kind`, and returns whether there is one.
    fn enter_role(&mut self, members: &[&Site], kind: NemesisKind) -> bool {
        let place = self.scopes.iter().position(|scope| {
            let is_member = |name: &String| {
                members
                    .iter()
                    .any(|site| site.machine == *name && site.service == scope.service)
            };
            scope.kinds.contains(&kind) && scope.machines.iter().all(is_member)
        });
        self.place = place.unwrap_or(self.place);
        place.is_some()
    }

    fn append_some(&mut self, schedule: &mut Vec<PlannedFault>, kinds: &[NemesisKind]) {
        // If a run has only one power loss, it is the one that loses most.
        let burst = if kinds.contains(&Power) {
            Window::Blackout.draw(Burst::new(self))
        } else {
            self.overlap(kinds)
        };
        self.append(schedule, burst);
    }
}

/// Splits a schedule into its bursts without a reboot, and those with one. Each part begins at 0.
pub(crate) fn split_off_reboots(schedule: Vec<PlannedFault>) -> [Vec<PlannedFault>; 2] {
    // After a rollout, no reboot would meet mixed versions.
    if schedule
        .iter()
        .any(|fault| fault.action.kind().changes_version())
    {
        return [schedule, Vec::new()];
    }
    let (mut parts, mut lengths_ms) = ([Vec::new(), Vec::new()], [0, 0]);
    let mut faults = schedule.into_iter().peekable();
    while let Some(first) = faults.next() {
        let mut end_ms = first.end_ms();
        let mut burst = vec![first];
        while let Some(fault) = faults.next_if(|fault| fault.at_ms <= end_ms) {
            end_ms = end_ms.max(fault.end_ms());
            burst.push(fault);
        }
        let part = usize::from(burst.iter().any(|fault| fault.action.kind().reboots()));
        let earlier_ms = lengths_ms[1 - part];
        for fault in &mut burst {
            fault.at_ms -= earlier_ms;
        }
        lengths_ms[part] = end_ms - earlier_ms;
        parts[part].append(&mut burst);
    }
    parts
}
