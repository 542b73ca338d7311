//! Bursts that aim at the moments in which replicated systems are most often wrong.

use mvm_lab_core::fault::NemesisKind::{
    self, Clock, Crash, Hang, Kill, OneWay, Partition, Pause, Power, SlowDisk, Stop,
};

use super::{Action, PlannedFault, Target, Weights, burst::Burst, scope::Scope};

/// Kinds that take a machine out and leave its memory.
const HOLDS: &[NemesisKind] = &[Partition, Stop, Pause, Hang];
pub(super) const RESTARTS: &[NemesisKind] = &[Kill, Crash, Power];
pub(super) const TAKES_OUT: &[NemesisKind] = &[Partition, Stop, Pause, Hang, Kill, Crash, Power];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Window {
    /// Most or all machines lose their power with writes in flight.
    Blackout,
    /// Servers are hit again while they recover, which a slow disk prolongs.
    Recovery,
    /// The leader is out for longer than its lease, and then returns.
    Lease,
    /// The leader is cut off for as long, while its wall clock is set back.
    WallClockLease,
    /// The leader can send but not receive.
    DeafLeader,
    /// The leader can receive but not send.
    MuteLeader,
    /// A second machine is hit while the others elect a leader, or the winner is as it takes over.
    Election,
    /// The others restart just as a deposed leader returns.
    Comeback,
    /// A follower falls far behind, and the leader fails as it returns.
    Straggler,
}

impl Window {
    pub(super) const ALL: [Window; 9] = [
        Window::Blackout,
        Window::Recovery,
        Window::Lease,
        Window::WallClockLease,
        Window::DeafLeader,
        Window::MuteLeader,
        Window::Election,
        Window::Comeback,
        Window::Straggler,
    ];

    /// Returns the fewest machines that it needs, and the candidates for its first and second
    /// fault. Two windows need a cut, because a leader that was only paused finds the news of its
    /// successor waiting for it.
    const fn needs(
        self,
    ) -> (
        usize,
        &'static [NemesisKind],
        Option<&'static [NemesisKind]>,
    ) {
        match self {
            Window::Blackout => (1, &[Power], None),
            Window::Recovery => (1, RESTARTS, None),
            Window::Lease => (2, HOLDS, None),
            Window::WallClockLease => (2, &[Partition], Some(&[Clock])),
            Window::DeafLeader | Window::MuteLeader => (2, &[OneWay], None),
            Window::Election => (3, TAKES_OUT, Some(RESTARTS)),
            Window::Comeback => (2, &[Partition], Some(RESTARTS)),
            Window::Straggler => (2, TAKES_OUT, Some(TAKES_OUT)),
        }
    }

    pub(super) fn is_possible(self, scope: &Scope) -> bool {
        let (machines, first, second) = self.needs();
        let has = |kinds: &[NemesisKind]| kinds.iter().any(|kind| scope.kinds.contains(kind));
        scope.machines.len() >= machines && has(first) && second.is_none_or(has)
    }

    /// Returns the weight of the heaviest kind that it cannot avoid.
    pub(super) fn weight(self, scope: &Scope, weights: &Weights) -> u32 {
        let (_, first, second) = self.needs();
        let least = |kinds: &[NemesisKind]| {
            let kinds = kinds.iter().filter(|kind| scope.kinds.contains(kind));
            kinds.map(|kind| weights.of(*kind)).min()
        };
        least(first).max(second.and_then(least)).unwrap_or(1)
    }

    /// Draws a window that is possible.
    pub(super) fn draw(self, mut burst: Burst<'_>) -> Vec<PlannedFault> {
        let (_, first, second) = self.needs();
        let first = burst.planner.kind(first).expect("the window is possible");
        let second = second
            .and_then(|kinds| burst.planner.kind(kinds))
            .unwrap_or(first);
        let (lasts_ms, every_ms) = (burst.duration_ms(), burst.planner.every_ms());
        let hits_successor = self == Window::Election && burst.planner.random.u32(0..3) == 0;
        let mut add =
            |kind, targets: &[Target], at_ms, lasts_ms, change: &dyn Fn(&mut PlannedFault)| {
                let target = burst.planner.target(kind, targets);
                change(burst.add(kind, target, at_ms, lasts_ms));
            };
        let (leader, most) = (&[Target::Leader], &[Target::Majority, Target::All]);
        let until_failover = |fault: &mut PlannedFault| fault.until_failover = true;
        match self {
            Window::Blackout => add(first, most, 0, lasts_ms, &|_| {}),
            Window::Recovery => {
                // A server that was spared would repair the others.
                add(first, &[Target::All], 0, lasts_ms, &|_| {});
                burst.repeat_last();
                if burst.planner.kind(&[SlowDisk]).is_some() {
                    let target = burst.planner.target(SlowDisk, &[Target::All]);
                    // Slow enough that a recovery spends most of its time between its writes.
                    burst.add(SlowDisk, target, 0, lasts_ms + 1).action =
                        Action::SlowDisk { ms: 150 };
                }
            }
            Window::Lease => add(first, leader, 0, lasts_ms, &until_failover),
            Window::DeafLeader | Window::MuteLeader => add(first, leader, 0, lasts_ms, &|fault| {
                let inbound = self == Window::DeafLeader;
                fault.action = Action::OneWay { inbound };
                // One that can still send may rightly stay the leader.
                fault.until_failover = !inbound;
            }),
            Window::WallClockLease => {
                add(first, leader, 0, lasts_ms, &until_failover);
                // After the last renewal of the lease, and for longer than any failover.
                let jump =
                    |fault: &mut PlannedFault| fault.action = Action::Jump { seconds: -120.0 };
                add(second, leader, 0, lasts_ms, &jump);
            }
            Window::Election if hits_successor => {
                add(first, leader, 0, lasts_ms, &until_failover);
                burst.machines.swap(0, 1);
                burst.add(second, Target::Leader, 1, every_ms / 20);
            }
            Window::Election => {
                add(first, leader, 0, lasts_ms + every_ms / 2, &|_| {});
                let at_ms = burst.planner.between(every_ms / 15, every_ms / 2);
                let target = burst.planner.target(second, &[Target::One]);
                burst.add(second, target, at_ms, every_ms / 20);
            }
            Window::Comeback => {
                add(first, leader, 0, lasts_ms, &until_failover);
                let mut others = burst.machines[1..].to_vec();
                others.sort();
                let target = if others.len() > 1 {
                    Target::Majority
                } else {
                    Target::One
                };
                let restart = burst.add(second, target, lasts_ms - 100, 100);
                (restart.machines, restart.leader) = (others, None);
            }
            Window::Straggler => {
                let behind_ms = lasts_ms + every_ms;
                add(first, &[Target::One], 0, behind_ms, &|_| {});
                add(second, leader, behind_ms, lasts_ms, &|_| {});
            }
        }
        burst.finish()
    }
}
