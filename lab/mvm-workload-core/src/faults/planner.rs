//! Draws schedules that cover the fault kinds, their targets, and the windows in which bugs live.
//!
//! A schedule is a sequence of bursts with short gaps, in stretches of 20 to 30 s. A stretch has
//! either one kind, because faults hide each other's bugs, or overlapping kinds, because other bugs
//! need two faults. Every choice takes the least used candidate, which is drawing without
//! replacement. Expensive kinds count as several uses (`costs`). Each burst stays within one
//! [`Scope`].

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use fastrand::Rng;
use mvm_lab_core::fault::NemesisKind;
use mvm_topology::DeclaredFaults;

use super::{
    Action, FaultLayer, PlannedFault, Site, Sites, Target, Weights, burst::Burst, millis,
    operations::OperatorWindow, scope::Scope, windows::Window,
};
use crate::load::Load;

const STRETCH_MS: RangeInclusive<u64> = 20_000..=30_000;
/// An idle system gets a change within a stall of this length.
const IDLE_STALL_MS: u64 = 2000;

/// The cluster and the fault kinds that a planner draws schedules for.
#[derive(Clone, Debug)]
pub struct Shape {
    pub(crate) sites: Sites,
    pub(crate) kinds: Vec<NemesisKind>,
    pub(crate) declared: DeclaredFaults,
    /// The average time from one burst to the next.
    pub(crate) every: Duration,
    pub(crate) weights: Weights,
    /// Whether `cpu` leaves enough for test commands with time limits of their own.
    pub(crate) has_mild_cpu: bool,
}

impl Shape {
    /// Returns equal servers that boot quickly. Each kind must be possible among so many.
    pub fn uniform(machines: &[String], kinds: &[NemesisKind], every: Duration) -> Shape {
        Shape {
            sites: Sites::uniform(machines, kinds),
            kinds: kinds.to_vec(),
            declared: DeclaredFaults::default(),
            every,
            weights: Weights::default(),
            has_mild_cpu: false,
        }
    }
}

/// The accumulated cost of each candidate.
#[derive(Debug)]
pub(super) struct UsageCounts<T>(BTreeMap<T, u32>);

impl<T: Copy + Ord> UsageCounts<T> {
    /// Draws the candidate that will have cost least afterwards. With equal costs, none repeats
    /// before all were drawn.
    pub(super) fn draw(
        &mut self,
        random: &mut Rng,
        candidates: impl IntoIterator<Item = (T, u32)>,
    ) -> Option<T> {
        self.draw_weighted(
            random,
            candidates.into_iter().map(|(one, cost)| (one, cost, 1)),
        )
    }

    /// Multiplies each cost by a weight. Half of the surplus counts only after the draw, or a short
    /// hunt would end before the turn of heavy candidates.
    pub(super) fn draw_weighted(
        &mut self,
        random: &mut Rng,
        candidates: impl IntoIterator<Item = (T, u32, u32)>,
    ) -> Option<T> {
        let mut all = Vec::from_iter(candidates);
        random.shuffle(&mut all);
        let turn = |(one, cost, weight): &(T, u32, u32)| {
            2 * self.0.get(one).unwrap_or(&0) + cost * (1 + weight)
        };
        let (drawn, cost, weight) = all.into_iter().min_by_key(turn)?;
        *self.0.entry(drawn).or_default() += cost * weight;
        Some(drawn)
    }
}

/// Draws the faults of one run, or of all episodes of a hunt. The same seed draws the same faults.
#[derive(Debug)]
pub struct Planner {
    pub(super) random: Rng,
    pub(crate) shape: Shape,
    pub(super) scopes: Vec<Scope>,
    /// The place in `scopes` of the burst that is being drawn.
    pub(super) place: usize,
    /// The only machine whose data is damaged: no system survives that on a majority.
    pub(crate) damaged: String,
    places: UsageCounts<usize>,
    solos: UsageCounts<NemesisKind>,
    /// These are counted for each scope.
    kinds: UsageCounts<(usize, NemesisKind)>,
    targets: UsageCounts<(usize, NemesisKind, Target)>,
    windows: UsageCounts<(usize, Window)>,
    cuts: UsageCounts<(usize, Target, Option<usize>)>,
    /// Counted apart for bursts with a trigger.
    loads: UsageCounts<(bool, Load)>,
    pub(super) operator_kinds: UsageCounts<NemesisKind>,
    pub(super) operator_targets: UsageCounts<(NemesisKind, Target)>,
    pub(super) operator_windows: UsageCounts<(NemesisKind, OperatorWindow)>,
    /// The only kind of this stretch.
    solo: Option<NemesisKind>,
    stretch_left_ms: u64,
}

impl Planner {
    /// Creates a planner that has drawn nothing yet.
    pub fn new(seed: u64, shape: Shape) -> Planner {
        // Operations are drawn from the same seed, and must not follow faults.
        let mut random = Rng::with_seed(seed ^ 0x5ca1_ab1e_0ddb_a115);
        let mut machines = Vec::from_iter(shape.sites.machines());
        random.shuffle(&mut machines);
        let damage = |site: &&Site| site.kinds.iter().filter(|kind| kind.damages()).count();
        let damaged = machines
            .into_iter()
            .max_by_key(damage)
            .map(Site::name)
            .unwrap_or_default();
        Planner {
            scopes: Scope::all(&shape, &damaged),
            place: 0,
            damaged,
            random,
            shape,
            kinds: UsageCounts(BTreeMap::new()),
            solos: UsageCounts(BTreeMap::new()),
            targets: UsageCounts(BTreeMap::new()),
            windows: UsageCounts(BTreeMap::new()),
            places: UsageCounts(BTreeMap::new()),
            cuts: UsageCounts(BTreeMap::new()),
            loads: UsageCounts(BTreeMap::new()),
            operator_kinds: UsageCounts(BTreeMap::new()),
            operator_targets: UsageCounts(BTreeMap::new()),
            operator_windows: UsageCounts(BTreeMap::new()),
            solo: None,
            stretch_left_ms: 0,
        }
    }

    /// Continues with another machine to damage, and with other kinds.
    pub(crate) fn reshape(&mut self, damaged: String, kinds: Vec<NemesisKind>) {
        (self.damaged, self.shape.kinds) = (damaged, kinds);
        self.scopes = Scope::all(&self.shape, &self.damaged);
        self.solo = self.solo.filter(|kind| self.has(*kind));
    }

    fn has(&self, kind: NemesisKind) -> bool {
        self.scopes.iter().any(|scope| scope.kinds.contains(&kind))
    }

    pub(super) fn scope(&self) -> &Scope {
        &self.scopes[self.place]
    }

    /// Draws the next bursts, until they fill `time`. A whole rolling upgrade is spread over them.
    pub fn fill(&mut self, time: Duration) -> Vec<PlannedFault> {
        let (mut schedule, rollout) = (Vec::new(), self.rollout());
        let part_ms = millis(time) / (rollout.len() as u64 + 1);
        for (kind, part) in rollout.into_iter().zip(1_u64..) {
            self.fill_until(&mut schedule, part * part_ms);
            let mut burst = self.operator_burst(kind);
            let early_ms = (part * part_ms).saturating_sub(end_ms(&schedule));
            for fault in &mut burst {
                fault.at_ms += early_ms;
            }
            self.append(&mut schedule, burst);
            // Each mix of versions meets a fault, however short the time is.
            self.append_ordinary(&mut schedule);
        }
        self.fill_until(&mut schedule, millis(time));
        schedule
    }

    /// Ordinary bursts take turns with those around an operation or a change of members.
    pub(super) fn fill_until(&mut self, schedule: &mut Vec<PlannedFault>, until_ms: u64) {
        while end_ms(schedule) < until_ms {
            let count = schedule.len();
            self.append_ordinary(schedule);
            self.append_operation(schedule);
            if schedule.len() == count {
                return;
            }
        }
    }

    fn append_ordinary(&mut self, schedule: &mut Vec<PlannedFault>) {
        if self.scopes.is_empty() {
            return;
        }
        if self.stretch_left_ms == 0 {
            self.begin_stretch();
        }
        let (before, burst) = (end_ms(schedule), self.burst());
        let surplus = |it: &PlannedFault| u64::from(self.shape.weights.of(it.action.kind()) - 1);
        let waits_ms = burst.iter().map(surplus).sum::<u64>() * self.every_ms();
        self.append_varied(schedule, burst);
        let spent_ms = end_ms(schedule) - before + waits_ms;
        self.stretch_left_ms = self.stretch_left_ms.saturating_sub(spent_ms);
    }

    /// Appends a burst with its thread pauses and its load.
    pub(super) fn append_varied(
        &mut self,
        schedule: &mut Vec<PlannedFault>,
        mut burst: Vec<PlannedFault>,
    ) {
        if self.has(NemesisKind::ThreadPause) && (schedule.is_empty() || self.random.bool()) {
            self.pause_all_threads(&mut burst);
        }
        self.vary_load(&mut burst);
        self.append(schedule, burst);
    }

    fn begin_stretch(&mut self) {
        self.stretch_left_ms = self.random.u64(STRETCH_MS);
        let is_solo = self.solo.is_none() && self.random.bool();
        // A degradation or a cut of clients alone finds little.
        let severe = self
            .shape
            .kinds
            .iter()
            .filter(|kind| FaultLayer::of(**kind) != FaultLayer::Degradation)
            .filter(|kind| **kind != NemesisKind::ClientCut && self.has(**kind));
        // A stretch of an expensive kind has fewer bursts, so it needs no weight.
        let severe = Vec::from_iter(severe.map(|kind| (*kind, 1)));
        self.solo = is_solo
            .then(|| self.solos.draw(&mut self.random, severe))
            .flatten();
    }

    fn burst(&mut self) -> Vec<PlannedFault> {
        let scopes = self.scopes.iter().zip(0..);
        let fitting =
            scopes.filter(|(scope, _)| self.solo.is_none_or(|kind| scope.kinds.contains(&kind)));
        // Replicas have more ways to go wrong than a single machine or a further service.
        let costs = fitting.map(|(scope, place)| {
            let is_replicated = scope.machines.len() > 1 && scope.service.is_none();
            (
                place,
                2 + u32::from(place > 0) + 2 * u32::from(!is_replicated),
            )
        });
        self.place = self.places.draw(&mut self.random, costs).unwrap_or(0);
        if let Some(kind) = self.solo {
            return self.overlap(&[kind]);
        }
        let aims = self.random.u32(0..4) > 0;
        let possible = Window::ALL
            .into_iter()
            .filter(|window| aims && window.is_possible(self.scope()));
        self.window(possible.collect())
            .unwrap_or_else(|| self.overlap(&self.scope().kinds.clone()))
    }

    /// Draws a burst for one of the `possible` windows.
    pub(super) fn window(&mut self, possible: Vec<Window>) -> Option<Vec<PlannedFault>> {
        let possible = Vec::from_iter(possible.into_iter().map(|window| {
            // Chance decides which writes survive a power loss, so it takes more attempts.
            let cost = 2 - u32::from(window == Window::Blackout);
            let weight = window.weight(self.scope(), &self.shape.weights);
            ((self.place, window), cost, weight)
        }));
        let (_, window) = self.windows.draw_weighted(&mut self.random, possible)?;
        Some(window.draw(Burst::new(self)))
    }

    /// Draws the load of a burst. An idle system would leave a side of a cut without operations.
    pub(super) fn vary_load(&mut self, burst: &mut [PlannedFault]) {
        let has_trigger = burst.iter().any(|fault| fault.on_acknowledgement);
        let needs_clients =
            |fault: &PlannedFault| fault.until_failover || fault.action.layer() == FaultLayer::Cut;
        let mut loads = vec![(Load::Normal, 2), (Load::Saturated, 9)];
        if !burst.iter().any(needs_clients) {
            loads.push((Load::Idle, if has_trigger { 2 } else { 13 }));
        }
        let loads = loads
            .into_iter()
            .map(|(load, cost)| ((has_trigger, load), cost));
        let (_, load) = self.loads.draw(&mut self.random, loads).unwrap_or_default();
        // A lone write reaches every machine at once, so one that is spared would restore it.
        if let (Load::Idle, [fault]) = (load, &mut *burst)
            && has_trigger
            && fault.target == Target::Majority
        {
            fault.target = Target::All;
            fault.machines.clone_from(&self.scope().machines);
        }
        for fault in burst {
            fault.load = load;
            if let (Load::Idle, Action::Power { stall_ms }) = (load, &mut fault.action) {
                *stall_ms = IDLE_STALL_MS;
            }
        }
    }

    /// Returns the neighbours of `machines` by role, if they have several roles.
    pub(super) fn partial_cuts(&self, machines: &[String]) -> Vec<Vec<String>> {
        let mut roles: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for site in self.shape.sites.machines() {
            if !machines.contains(&site.machine)
                && machines.iter().any(|name| site.neighbours.contains(name))
            {
                roles
                    .entry(&site.role)
                    .or_default()
                    .push(site.machine.clone());
            }
        }
        if roles.len() > 1 {
            roles.into_values().collect()
        } else {
            Vec::new()
        }
    }

    /// Draws the role that `machines` are cut from. Half of the cuts, and the first, are complete.
    pub(super) fn other_side(&mut self, target: Target, machines: &[String]) -> Vec<String> {
        let mut roles = self.partial_cuts(machines);
        let cost = u32::try_from(roles.len()).unwrap_or(1);
        let sides = (0..roles.len())
            .map(|role| (Some(role), cost))
            .chain([(None, 1)]);
        let sides = sides.map(|(role, cost)| ((self.place, target, role), cost));
        let drawn = self
            .cuts
            .draw(&mut self.random, sides)
            .and_then(|(.., role)| role);
        drawn
            .map(|role| roles.swap_remove(role))
            .unwrap_or_default()
    }

    /// Draws up to two degradations, a cut and an outage from `kinds`, which begin one after the
    /// other. The outage ends first, so that the others also meet machines that run.
    pub(super) fn overlap(&mut self, kinds: &[NemesisKind]) -> Vec<PlannedFault> {
        let of = |layer, kinds: &[NemesisKind]| {
            Vec::from_iter(
                kinds
                    .iter()
                    .copied()
                    .filter(|kind| FaultLayer::of(*kind) == layer),
            )
        };
        let outage = self.kind(&of(FaultLayer::Outage, kinds));
        let mut left = kinds.to_vec();
        if outage.is_some_and(|kind| self.shape.weights.is_slow(kind)) {
            // They would make a slow restart take minutes.
            left.retain(|kind| !matches!(kind, NemesisKind::Cpu | NemesisKind::SlowDisk));
        }
        let mut burst = Burst::new(self);
        let (lasts_ms, mut at_ms) = (burst.duration_ms(), 0);
        for layer in [
            FaultLayer::Degradation,
            FaultLayer::Degradation,
            FaultLayer::Cut,
        ] {
            if let Some(kind) = burst.planner.kind(&of(layer, &left)) {
                left.retain(|other| *other != kind);
                let target = burst.planner.target(kind, &Target::ALL);
                burst.add(kind, target, at_ms, lasts_ms - at_ms);
                at_ms += burst.planner.random.u64(1..=lasts_ms / 8);
            }
        }
        if let Some(kind) = outage {
            let (target, is_alone) = (burst.planner.target(kind, &Target::ALL), at_ms == 0);
            let fault = burst.add(
                kind,
                target,
                at_ms,
                if is_alone { lasts_ms } else { lasts_ms * 2 / 5 },
            );
            fault.until_restarted = !is_alone && fault.action.ends_server();
        }
        if let [_] = kinds {
            burst.intensify_last();
        }
        burst.finish()
    }

    pub(super) fn append(&mut self, schedule: &mut Vec<PlannedFault>, burst: Vec<PlannedFault>) {
        let every_ms = self.every_ms();
        // Now and then, data gets time to settle.
        let gap_ms = match self.random.u32(0..12) {
            0 => every_ms,
            _ => self.between(every_ms / 40, every_ms / 6),
        };
        let start_ms = end_ms(schedule)
            + if schedule.is_empty() {
                gap_ms.min(1000)
            } else {
                gap_ms
            };
        schedule.extend(burst.into_iter().map(|fault| PlannedFault {
            at_ms: start_ms + fault.at_ms,
            ..fault
        }));
    }

    /// Draws one of `candidates` that the scope has.
    pub(super) fn kind(&mut self, candidates: &[NemesisKind]) -> Option<NemesisKind> {
        let asked = candidates
            .iter()
            .filter(|kind| self.scope().kinds.contains(kind));
        let asked = Vec::from_iter(
            asked.map(|kind| ((self.place, *kind), 1, self.shape.weights.of(*kind))),
        );
        Some(self.kinds.draw_weighted(&mut self.random, asked)?.1)
    }

    /// Draws one of `candidates` that `kind` has, or else any of its targets.
    pub(super) fn target(&mut self, kind: NemesisKind, candidates: &[Target]) -> Target {
        let all = targets(kind, self.scope().machines.len());
        let fitting = all.iter().filter(|target| candidates.contains(target));
        // Each machine pays for its own restart.
        let is_slow = self.shape.weights.is_slow(kind);
        let cost =
            |target| 1 + u32::from(is_slow && !matches!(target, Target::One | Target::Leader));
        let costs = fitting.map(|target| ((self.place, kind, *target), cost(*target)));
        let drawn = self.targets.draw(&mut self.random, costs);
        drawn.map_or(all[0], |(.., target)| target)
    }

    pub(super) fn every_ms(&self) -> u64 {
        millis(self.shape.every)
    }

    /// Draws a number of which each order of magnitude is as likely.
    pub(super) fn between(&mut self, least: u64, most: u64) -> u64 {
        let (least, most) = (least.max(1) as f64, most.max(1) as f64);
        (least * (most / least).powf(self.random.f64())) as u64
    }
}

/// Returns the targets that are different faults among so many machines.
pub(super) fn targets(kind: NemesisKind, machines: usize) -> Vec<Target> {
    use NemesisKind::{Bridge, Corrupt, DiskErrors, DiskLie, OneWay, Partition, Ring};
    let has = |target: &Target| match (kind, target) {
        (Ring, target) => *target == Target::All,
        (_, Target::One) => true,
        (Corrupt | DiskErrors | DiskLie, _) => false,
        (_, Target::Leader) => machines > 1,
        (Bridge, _) => false,
        (_, Target::Minority) => machines > 4,
        (Partition | OneWay, Target::Majority) | (OneWay, Target::All) => false,
        (_, Target::Majority) | (Partition, Target::All) => machines > 2,
        (_, Target::All) => machines > 1,
    };
    Target::ALL.into_iter().filter(has).collect()
}

/// Returns the fewest machines among which a kind can happen.
pub const fn machines_needed(kind: NemesisKind) -> usize {
    use NemesisKind::{Bridge, ClientCut, Delay, Loss, Ring, SlowLink};
    match (kind, FaultLayer::of(kind)) {
        (ClientCut, _) => 1,
        (Bridge | Ring, _) => 3,
        (Delay | Loss | SlowLink, _) | (_, FaultLayer::Cut) => 2,
        _ => 1,
    }
}

fn end_ms(schedule: &[PlannedFault]) -> u64 {
    // No burst has more faults.
    let last = schedule.iter().rev().take(8);
    last.map(PlannedFault::end_ms).max().unwrap_or(0)
}
