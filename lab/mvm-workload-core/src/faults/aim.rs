//! The faults of a schedule that wait for a file call of their server. The call is chosen only when
//! the fault is due, from all that `coverage::PointTable` has learned by then.

use std::{collections::BTreeMap, fmt, time::Duration};

use fastrand::Rng;
use mvm_lab_core::{
    fault::NemesisKind,
    machine::{FilePoint, TraceTarget},
};
use mvm_topology::OperationName;
use serde::{Deserialize, Serialize};

use super::{Action, FaultLayer, PlannedFault, Shape, Sites, Target};

/// The kinds that can be aimed, the cheaper one first.
pub(crate) const AIMED_KINDS: [NemesisKind; 2] = [NemesisKind::Kill, NemesisKind::Power];
/// The duration of a burst that only serves an aimed fault.
const BRIEF_MS: u64 = 100;

/// The file call for which a kill or a power loss waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aim {
    pub(crate) during: Activity,
    /// Without one, the trace only learns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) target: Option<TraceTarget>,
    /// The path of the file, if the fault came while the server was held at the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hit: Option<String>,
}

/// The work of a server while it is traced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Activity {
    Work,
    /// The restart at the fault's end, during which the fault comes again.
    Recovery,
    /// The operation just before the fault in the schedule.
    Operation(OperationName),
}

impl fmt::Display for Activity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match *self {
            Activity::Work => "normal work",
            Activity::Recovery => "recovery",
            Activity::Operation(name) => NemesisKind::Operation(name).name(),
        })
    }
}

impl PlannedFault {
    pub(crate) fn aims_during(&self) -> Option<Activity> {
        Some(self.aim.as_ref()?.during)
    }

    /// Returns a clause such as `killed before rename /data/meta.sum, during update`.
    pub(crate) fn aimed_hit(&self) -> Option<String> {
        let aim = self.aim.as_ref()?;
        let (FilePoint { call, file }, path) = (&aim.target.as_ref()?.point, aim.hit.as_ref()?);
        let after = file.rfind(FilePoint::AFTER).map_or("", |at| &file[at..]);
        let verb = match self.action {
            Action::Kill => "killed",
            _ => "lost power",
        };
        let text = format!("{verb} before {call} {path}{after}, during {}", aim.during);
        Some(text.replace(char::is_control, " "))
    }

    /// Returns the one machine whose server is traced.
    pub(crate) fn traced_machine(&self) -> &String {
        let leader = self.leader.as_ref().filter(|_| self.hits_leader());
        leader.unwrap_or(&self.machines[0])
    }

    fn aim_during(&mut self, during: Activity) {
        let (target, hit) = (None, None);
        self.aim = Some(Aim {
            during,
            target,
            hit,
        });
    }

    /// Adds the other machines of its role, which would repair a single victim.
    fn widen(&mut self, sites: &Sites) {
        let role = sites.machine(&self.machines[0]).map(|site| &site.role);
        let members = sites
            .machines()
            .filter(|it| Some(&it.role) == role && !it.is_spare);
        let wide = PlannedFault {
            machines: members.map(|site| site.machine.clone()).collect(),
            target: Target::All,
            ..self.clone()
        };
        let has_all = self.machines.iter().all(|it| wide.machines.contains(it));
        if has_all && wide.machines.len() > self.machines.len() && sites.allow(&wide) {
            *self = wide;
        }
    }
}

/// Limits the cost of the added bursts to a share of the run's cost: a half if it has only aimed
/// kinds and operations, and otherwise a sixth.
pub(crate) struct AimBudget {
    pub(crate) spent: Duration,
    pub(crate) divisor: u32,
}

impl AimBudget {
    pub(crate) fn new(kinds: &[NemesisKind]) -> AimBudget {
        let aims = |it| AIMED_KINDS.contains(it) || matches!(it, &NemesisKind::Operation(_));
        // A sixth leaves room for the last burst in a run that may grow by a quarter.
        let (spent, divisor) = (Duration::ZERO, if kinds.iter().all(aims) { 2 } else { 6 });
        AimBudget { spent, divisor }
    }

    pub(crate) fn has_room(&self, total: Duration) -> bool {
        self.spent < total / self.divisor
    }
}

/// Decides which faults of a run are aimed.
pub(crate) struct AimPlanner {
    pub(crate) random: Rng,
    /// Whether the last fault of each kind was aimed, without and with a trigger of its own.
    turns: BTreeMap<(NemesisKind, bool), bool>,
}

impl AimPlanner {
    pub(crate) fn new(seed: u64) -> AimPlanner {
        AimPlanner {
            random: Rng::with_seed(mvm_clock::derive_seed(seed, "aims")),
            turns: BTreeMap::new(),
        }
    }

    /// An aim replaces a fault's own trigger, which a short run may have only once.
    pub(crate) fn keep_first_triggers(&mut self) {
        self.turns
            .extend(AIMED_KINDS.map(|kind| ((kind, true), true)));
    }

    /// Aims every second kill and power loss of a sorted schedule that `is_traceable`.
    pub(crate) fn mark(
        &mut self,
        schedule: &mut [PlannedFault],
        shape: &Shape,
        is_traceable: impl Fn(&PlannedFault) -> bool,
    ) {
        let mut busy_until_ms = None;
        let mut faults = schedule.iter_mut().peekable();
        while let Some(fault) = faults.next() {
            // It is timed for an election or an operation, which a wait would let pass.
            let is_timed = Some(fault.at_ms) <= busy_until_ms;
            if fault.action.layer() != FaultLayer::Degradation || fault.action.has_steps() {
                busy_until_ms = busy_until_ms.max(Some(fault.end_ms()));
            }
            let (kind, is_probe) = (fault.action.kind(), fault.failover_limit_ms.is_some());
            let boots_slowly = kind.reboots() && shape.weights.is_slow(NemesisKind::Power);
            let is_unfit = is_probe || is_timed && boots_slowly;
            if !AIMED_KINDS.contains(&kind) || is_unfit || !is_traceable(fault) {
                continue;
            }
            let turn = (kind, fault.on_acknowledgement || !fault.again.is_empty());
            let is_aimed = self.turns.entry(turn).or_insert(self.random.bool());
            *is_aimed = !*is_aimed;
            if !*is_aimed {
                continue;
            }
            let repeats = !std::mem::take(&mut fault.again).is_empty();
            if is_timed || repeats || !boots_slowly && self.random.u32(0..6) == 0 {
                fault.aim_during(Activity::Recovery);
            } else {
                fault.aim_during(Activity::Work);
            }
            // The rest of its burst relies on the machines that it spares.
            let is_last = faults.peek().is_none_or(|next| next.at_ms > fault.end_ms());
            if is_last && !is_timed && !fault.until_failover && self.random.bool() {
                fault.widen(&shape.sites);
            }
        }
    }

    /// Returns a fault of `kind` at time 0 on the victims of an `earlier` one. If that is a named
    /// operation, its copy comes first.
    pub(crate) fn burst(
        &mut self,
        earlier: &PlannedFault,
        during: Activity,
        kind: NemesisKind,
        shape: &Shape,
    ) -> Option<Vec<PlannedFault>> {
        let brief = |action| PlannedFault {
            lasts_ms: BRIEF_MS,
            leader: earlier.leader.clone(),
            service: earlier.service.clone(),
            ..PlannedFault::new(action, earlier.target, earlier.machines.clone())
        };
        let mut fault = brief(Action::taking_out(kind));
        fault.aim_during(during);
        if self.random.bool() {
            fault.widen(&shape.sites);
        }
        let operation = Some(earlier.action.clone()).filter(Action::has_steps);
        let is_unfit = operation.is_some() && shape.declared.is_outage(earlier.action.kind())
            || kind.reboots() && fault.service.is_some();
        (shape.kinds.contains(&kind) && shape.sites.allow(&fault) && !is_unfit)
            .then(|| operation.map(brief).into_iter().chain([fault]).collect())
    }
}

#[cfg(test)]
mod tests {
    use NemesisKind::{Crash, Kill, Power};

    use super::*;
    use crate::faults::Planner;

    #[test]
    fn an_only_trigger_and_the_victims_of_a_window_are_kept() {
        let names = ["a", "b", "c"].map(String::from);
        let shape = Shape::uniform(&names, &[Kill, Power], Duration::from_secs(5));
        let fault =
            |kind| PlannedFault::new(Action::taking_out(kind), Target::One, names[..1].into());
        for seed in 0..32 {
            let (mut planner, mut schedule) = (AimPlanner::new(seed), [Kill, Power].map(fault));
            schedule[1].on_acknowledgement = true;
            planner.keep_first_triggers();
            planner.mark(&mut schedule, &shape, |_| true);
            assert_eq!((schedule[0].target, &schedule[1].aim), (Target::One, &None));
        }
    }

    #[test]
    fn half_of_the_kills_and_power_losses_are_aimed_within_the_limits() {
        let (names, every) = (["a", "b", "c"].map(String::from), Duration::from_secs(5));
        let mut shape = Shape::uniform(&names, &[Kill, Power, Crash], every);
        shape.sites.0[2].kinds = vec![Power, Crash];
        let drawn = Planner::new(1, shape.clone()).fill(every * 200);
        let (mut planner, mut schedule) = (AimPlanner::new(1), drawn.clone());
        planner.mark(&mut schedule, &shape, |_| false);
        assert_eq!(schedule, drawn);
        planner.mark(&mut schedule, &shape, |_| true);
        for (kind, halves) in [(Kill, 1), (Power, 1), (Crash, 0)] {
            let all = schedule.iter().filter(|it| it.action.kind() == kind);
            let aimed = all.clone().filter(|it| it.aim.is_some()).count();
            assert!(
                (2 * aimed).abs_diff(halves * all.count()) <= 2 * halves,
                "{kind}"
            );
        }
        assert!(schedule.iter().all(|it| shape.sites.allow(it)));
        assert!(
            schedule
                .iter()
                .zip(&drawn)
                .any(|(new, old)| new.machines != old.machines)
        );

        let name = serde_json::from_str("\"purge\"").unwrap();
        let purge = PlannedFault::new(Action::Operation { name }, Target::One, names[2..].into());
        let mut burst = |earlier, during, kind| planner.burst(earlier, during, kind, &shape);
        let sizes = AIMED_KINDS.map(|it| Some(burst(&purge, Activity::Operation(name), it)?.len()));
        assert_eq!(sizes, [None, Some(2)]);
        let added = burst(&drawn[0], Activity::Recovery, Power).unwrap();
        assert_eq!(added[0].aims_during(), Some(Activity::Recovery));
    }

    #[test]
    fn a_hit_names_the_removal_that_its_write_follows() {
        let fault = r#"{"at_ms": 0, "lasts_ms": 1, "fault": "kill", "machines": ["a"],
            "target": "one", "aim": {"during": "work", "hit": "/log.7", "target": {
                "point": {"call": "write", "file": "/log.* (after remove)"},
                "is_glob": false, "occurrence": 1, "hold_ms": 0}}}"#;
        let fault: PlannedFault = serde_json::from_str(fault).unwrap();
        let hit = "killed before write /log.7 (after remove), during normal work";
        assert_eq!(fault.aimed_hit().unwrap(), hit);
    }

    #[test]
    fn added_bursts_get_less_time_among_other_kinds() {
        for (kinds, total) in [([Kill, Power], 20), ([Kill, Crash], 60)] {
            let mut budget = AimBudget::new(&kinds);
            budget.spent = Duration::from_secs(10);
            let room = [total, total + 1].map(|it| budget.has_room(Duration::from_secs(it)));
            assert_eq!(room, [false, true]);
        }
    }
}
