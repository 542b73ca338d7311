//! A burst: a few faults that belong together. It chooses their machines and values.

use mvm_lab_core::fault::NemesisKind;

use super::{Action, FaultLayer, PlannedFault, Planner, Target, windows::RESTARTS};

/// Shorter faults are hardly noticed.
const SHORTEST_MS: u64 = 500;

/// A burst that is being drawn. Its times begin at 0.
pub(super) struct Burst<'p> {
    pub(super) planner: &'p mut Planner,
    /// The machines of its scope in a random order. The first one plays the leader.
    pub(super) machines: Vec<String>,
    faults: Vec<PlannedFault>,
}

impl<'p> Burst<'p> {
    pub(super) fn new(planner: &'p mut Planner) -> Burst<'p> {
        let mut machines = planner.scope().machines.clone();
        planner.random.shuffle(&mut machines);
        let faults = Vec::new();
        Burst {
            planner,
            machines,
            faults,
        }
    }

    /// Draws the duration of an ordinary fault.
    pub(super) fn duration_ms(&mut self) -> u64 {
        let every_ms = self.planner.every_ms();
        self.planner
            .between(every_ms / 3, every_ms * 3 / 2)
            .max(SHORTEST_MS)
    }

    /// Adds a fault, and returns it for changes.
    pub(super) fn add(
        &mut self,
        kind: NemesisKind,
        target: Target,
        at_ms: u64,
        lasts_ms: u64,
    ) -> &mut PlannedFault {
        let action = self.planner.action(kind);
        let machines = if action.damages() {
            vec![self.planner.damaged.clone()]
        } else {
            self.machines_of(target)
        };
        let from = match action {
            Action::Partition | Action::OneWay { .. } if target != Target::All => {
                self.planner.other_side(target, &machines)
            }
            Action::Bridge => Vec::from_iter(
                self.machines
                    .iter()
                    .filter(|name| !machines.contains(name))
                    .cloned(),
            ),
            _ => Vec::new(),
        };
        // While the disks of a minority stall, the others may rightly acknowledge. Then a torn
        // write finds more.
        let on_acknowledgement =
            kind == NemesisKind::Power && 2 * machines.len() >= self.machines.len();
        self.faults.push(PlannedFault {
            at_ms,
            lasts_ms,
            service: self.planner.scope().service.clone(),
            from,
            leader: Some(self.machines[0].clone()),
            on_acknowledgement,
            ..PlannedFault::new(action, target, machines)
        });
        self.faults.last_mut().expect("a fault was just added")
    }

    /// Aims a fault that is alone: it outlasts the leader's lease, or sometimes returns during the
    /// recovery.
    pub(super) fn intensify_last(&mut self) {
        let repeats = self.planner.random.u32(0..3) == 0;
        let Some(fault) = self.faults.last_mut() else {
            return;
        };
        let isolates =
            fault.action.layer() == FaultLayer::Outage || fault.action == Action::Partition;
        let stays_up = matches!(fault.action, Action::DiskStall | Action::DiskFull);
        fault.until_failover = fault.target == Target::Leader && isolates && !stays_up;
        if repeats {
            self.repeat_last();
        }
    }

    /// Has the last fault return during the recovery from it, if it ends the server.
    pub(super) fn repeat_last(&mut self) {
        let (random, weights) = (&mut self.planner.random, &self.planner.shape.weights);
        let Some(fault) = self.faults.last_mut() else {
            return;
        };
        if RESTARTS.contains(&fault.action.kind()) {
            let hits = if weights.is_slow(fault.action.kind()) {
                1
            } else {
                3
            };
            let percent = |hit| (f64::from(hit) + random.f64()) * 105.0 / f64::from(hits);
            fault.again = Vec::from_iter((0..hits).map(percent).map(|it| it.round() / 100.0));
        }
    }

    pub(super) fn finish(mut self) -> Vec<PlannedFault> {
        for fault in &mut self.faults {
            // The main server keeps leading.
            fault.until_failover &= fault.service.is_none();
        }
        self.faults.sort_by_key(|fault| fault.at_ms);
        self.faults
    }

    fn machines_of(&mut self, target: Target) -> Vec<String> {
        let count = self.machines.len();
        // Half of the groups have the leader.
        let from = usize::from(self.planner.random.bool());
        let places = match target {
            Target::Leader => 0..1,
            Target::One => count - 1..count,
            Target::Minority => from..from + (count - 1) / 2,
            Target::Majority => from..from + count / 2 + 1,
            Target::All => 0..count,
        };
        let mut chosen = self.machines[places].to_vec();
        chosen.sort();
        chosen
    }
}

impl Planner {
    /// Draws the values of a fault.
    pub(super) fn action(&mut self, kind: NemesisKind) -> Action {
        let (heads, sign) = (self.random.bool(), f64::from(self.random.i8(0..2) * 2 - 1));
        let percent = |percent: u64| percent as f64 / 100.0;
        match kind {
            NemesisKind::Partition => Action::Partition,
            NemesisKind::Bridge => Action::Bridge,
            NemesisKind::Ring => Action::Ring,
            NemesisKind::OneWay => Action::OneWay { inbound: heads },
            // A lost reply leaves more to go wrong than a lost request.
            NemesisKind::ClientCut => Action::ClientCut {
                replies: heads || sign > 0.0,
            },
            NemesisKind::Delay => Action::Delay {
                ms: self.between(10, 400),
            },
            NemesisKind::Loss => Action::Loss {
                probability: percent(self.between(2, 30)),
            },
            NemesisKind::SlowLink => Action::SlowLink {
                kbit_per_s: self.between(64, 1000),
            },
            NemesisKind::Kill => Action::Kill,
            NemesisKind::Stop => Action::Stop,
            NemesisKind::Crash => Action::Crash,
            NemesisKind::Power => Action::Power {
                stall_ms: self.between(200, 2000),
            },
            NemesisKind::Pause => Action::Pause,
            NemesisKind::Hang => Action::Hang,
            NemesisKind::Clock => match self.random.u32(0..4) {
                0 | 1 => Action::Jump {
                    seconds: sign * self.between(100, 300_000) as f64 / 1000.0,
                },
                2 => Action::Strobe {
                    seconds: sign * self.between(10, 5000) as f64 / 1000.0,
                    every_ms: self.between(10, 1000),
                },
                _ => Action::Drift {
                    ppm: sign * self.between(100, 50_000) as f64,
                },
            },
            NemesisKind::Cpu if self.shape.has_mild_cpu => Action::Cpu {
                limit: percent(self.between(30, 80)),
            },
            NemesisKind::Cpu => Action::Cpu {
                limit: percent(self.between(5, 30)),
            },
            NemesisKind::ThreadPause => Action::ThreadPause {
                ms: self.between(20, 250),
                seed: self.random.u32(..),
            },
            NemesisKind::SlowDisk => Action::SlowDisk {
                ms: self.between(10, 150),
            },
            NemesisKind::DiskStall => Action::DiskStall,
            NemesisKind::DiskErrors => Action::DiskErrors {
                probability: percent(self.between(5, 100)),
            },
            NemesisKind::DiskFull => Action::DiskFull,
            NemesisKind::Corrupt => Action::Corrupt {
                truncate: heads,
                file: self.random.u32(0..1000),
            },
            NemesisKind::DiskLie => Action::DiskLie {
                lie_ms: self.between(500, 3000),
            },
            NemesisKind::RemoveMember => Action::RemoveMember,
            NemesisKind::ReplaceMember => Action::ReplaceMember,
            NemesisKind::AddMember => Action::AddMember,
            NemesisKind::Upgrade => Action::Upgrade,
            NemesisKind::Downgrade => Action::Downgrade,
            NemesisKind::Operation(name) => Action::Operation { name },
        }
    }
}
