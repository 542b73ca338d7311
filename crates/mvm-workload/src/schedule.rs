//! What is done to machines, and when: drawn from a seed, kept as data.
//!
//! Each run has a mix of its own, of some of the kinds and some of the targets. Bugs that take one kind often do not show when all
//! others happen, too. Faults that would undo each other do not overlap: there is one partition at a time, and a machine is down,
//! stands still or has a wrong clock by one cause.

use std::{collections::BTreeMap, fmt, time::Duration};

use fastrand::Rng;
use mvm_lab::{
    PowerLoss,
    fault::{self, NetworkFault},
    topology::FaultKind,
};
use serde::{Deserialize, Serialize};

/// Shorter faults are hardly noticed.
const SHORTEST_MS: u64 = 500;
/// How long a machine that was killed may need, until the next fault may hit it.
const BOOT_MS: u64 = 10_000;

/// Who is hit, in the field's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// One machine.
    One,
    /// The largest minority.
    Minority,
    /// The smallest majority.
    Majority,
    /// The leader at that moment.
    Leader,
    /// All.
    All,
}

/// What is done.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "fault")]
pub enum Act {
    /// The machines are cut off from the others. All: each from each.
    Partition,
    /// They stand still with their clocks.
    Pause,
    /// They stand still while their clocks go on.
    Hang,
    /// They are killed, and started again in the end.
    Crash,
    /// They lose their power, and have it again in the end.
    Power,
    /// Their clocks jump.
    Jump {
        /// How far.
        seconds: f64,
    },
    /// Their clocks jump to and fro.
    Strobe {
        /// How far.
        seconds: f64,
        /// How often, in milliseconds.
        every_ms: u64,
    },
    /// Their clocks have another speed.
    Drift {
        /// By how many millionths.
        ppm: f64,
    },
}

impl Act {
    /// The kind that it is one of.
    pub const fn kind(&self) -> FaultKind {
        match self {
            Act::Partition => FaultKind::Partition,
            Act::Pause | Act::Hang => FaultKind::Pause,
            Act::Crash => FaultKind::Crash,
            Act::Power => FaultKind::Power,
            Act::Jump { .. } | Act::Strobe { .. } | Act::Drift { .. } => FaultKind::Clock,
        }
    }

    /// Returns the faults that do this to `machines`, in a topology with `count` machines.
    pub(crate) fn faults(&self, machines: &[String], count: usize) -> Vec<fault::Fault> {
        use fault::Fault;
        let each = |fault: &dyn Fn(String) -> Fault| machines.iter().cloned().map(fault).collect();
        match *self {
            Act::Partition => {
                let size = if machines.len() == count {
                    1
                } else {
                    count.max(1)
                };
                let groups = machines.chunks(size).map(<[String]>::to_vec).collect();
                vec![NetworkFault::Partition { groups }.into()]
            }
            Act::Power => vec![Fault::PowerLoss {
                machines: machines.to_vec(),
                writes: PowerLoss::default(),
            }],
            Act::Pause => each(&|machine| Fault::Pause { machine }),
            Act::Hang => each(&|machine| Fault::Hang { machine }),
            Act::Crash => each(&|machine| Fault::Crash { machine }),
            Act::Jump { seconds } => each(&|machine| Fault::ClockJump { machine, seconds }),
            Act::Strobe { seconds, every_ms } => {
                let every = Duration::from_millis(every_ms);
                each(&|machine| Fault::ClockStrobe {
                    machine,
                    seconds,
                    every,
                })
            }
            Act::Drift { ppm } => each(&|machine| Fault::ClockDrift { machine, ppm }),
        }
    }
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fault {
    /// When, in milliseconds since the set-up was complete.
    pub at_ms: u64,
    /// For how long.
    pub lasts_ms: u64,
    /// What.
    #[serde(flatten)]
    pub act: Act,
    /// Who, as it was drawn.
    pub target: Target,
    /// Machines by name. If empty, the machine that leads when the fault begins.
    pub machines: Vec<String>,
}

/// The fault and its machines, in the words of [`fault::Fault`]: `n1, n2: pause`.
impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = match self.machines.is_empty() {
            true => "the leader".to_owned(),
            false => self.machines.join(", "),
        };
        let faults = self.act.faults(&[names], 1);
        faults.iter().try_for_each(|fault| fault.fmt(formatter))
    }
}

/// From what a schedule is drawn.
#[derive(Clone, Debug)]
pub struct Wish<'a> {
    /// The run's seed.
    pub seed: u64,
    /// From which kinds.
    pub kinds: &'a [FaultKind],
    /// All machines.
    pub machines: &'a [String],
    /// How far faults are apart, on average.
    pub every: Duration,
    /// For how long there are faults.
    pub time: Duration,
    /// Whether clients know who leads.
    pub knows_leader: bool,
}

/// What may happen to a machine by one cause at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Links,
    Body,
}

const fn part_of(kind: FaultKind) -> Part {
    match kind {
        FaultKind::Partition => Part::Links,
        FaultKind::Pause | FaultKind::Crash | FaultKind::Power | FaultKind::Clock => Part::Body,
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Draws a schedule.
pub fn draw(wish: &Wish<'_>) -> Vec<Fault> {
    // Operations are drawn from the same seed, and must not follow faults.
    let mut random = Rng::with_seed(wish.seed ^ 0x5ca1_ab1e_0ddb_a115);
    let count = wish.machines.len();
    let mut kinds = wish.kinds.to_vec();
    kinds.retain(|kind| *kind != FaultKind::Partition || count > 1);
    if kinds.is_empty() || count == 0 {
        return Vec::new();
    }
    let mut targets = vec![Target::One, Target::All];
    if count > 2 {
        targets.extend([Target::Minority, Target::Majority]);
    }
    if wish.knows_leader && count > 1 {
        targets.push(Target::Leader);
    }
    some_of(&mut kinds, &mut random);
    some_of(&mut targets, &mut random);
    let (every, time) = (millis(wish.every).max(1), millis(wish.time));
    let mut busy: BTreeMap<(Part, &str), u64> = BTreeMap::new();
    let mut faults = Vec::new();
    let mut at = every / 2;
    while at + SHORTEST_MS <= time {
        let kind = kinds[random.usize(0..kinds.len())];
        let target = targets[random.usize(0..targets.len())];
        let lasts = between(&mut random, every / 5, every * 3);
        let lasts = lasts.max(SHORTEST_MS).min(time - at);
        let machines = chosen(target, wish.machines, &mut random);
        let act = act(kind, &mut random);
        let part = part_of(kind);
        // The leader may be any of them, and a partition concerns all.
        let hit: Vec<&str> = match machines.is_empty() || part == Part::Links {
            true => wish.machines.iter().map(String::as_str).collect(),
            false => machines
                .iter()
                .map(|name| find(wish.machines, name))
                .collect(),
        };
        let is_free = |name: &&str| busy.get(&(part, *name)).is_none_or(|until| *until < at);
        if hit.iter().all(is_free) {
            let after = match kind {
                FaultKind::Crash | FaultKind::Power => BOOT_MS,
                _ => SHORTEST_MS,
            };
            let until = at + lasts + after;
            busy.extend(hit.into_iter().map(|name| ((part, name), until)));
            faults.push(Fault {
                at_ms: at,
                lasts_ms: lasts,
                act,
                target,
                machines,
            });
        }
        at += random.u64(every / 2..=every * 3 / 2).max(1);
    }
    faults
}

/// A fault of a schedule that is late, so that it ends within the workload's time. Nothing if it no longer fits.
pub(crate) fn delayed(fault: &Fault, late_ms: u64, time: Duration) -> Option<Fault> {
    if late_ms == 0 {
        // A saved schedule is repeated as it is.
        return Some(fault.clone());
    }
    let at_ms = fault.at_ms.saturating_add(late_ms);
    let left = millis(time).saturating_sub(at_ms);
    (left >= SHORTEST_MS).then(|| Fault {
        at_ms,
        lasts_ms: fault.lasts_ms.min(left),
        ..fault.clone()
    })
}

/// The name with the lifetime of the list.
fn find<'a>(all: &'a [String], name: &str) -> &'a str {
    let found = all.iter().find(|one| *one == name);
    found.map_or("", String::as_str)
}

/// Leaves at least one of them, in any order.
fn some_of<T>(all: &mut Vec<T>, random: &mut Rng) {
    random.shuffle(all);
    all.truncate(random.usize(1..=all.len()));
}

/// A duration; short ones are as likely as long ones.
fn between(random: &mut Rng, least: u64, most: u64) -> u64 {
    let (least, most) = (least.max(1) as f64, most.max(2) as f64);
    (least * (most / least).powf(random.f64())) as u64
}

fn chosen(target: Target, machines: &[String], random: &mut Rng) -> Vec<String> {
    let count = machines.len();
    let size = match target {
        Target::Leader => return Vec::new(),
        Target::One => 1,
        Target::Minority => (count - 1) / 2,
        Target::Majority => count / 2 + 1,
        Target::All => count,
    };
    let mut chosen = machines.to_vec();
    random.shuffle(&mut chosen);
    chosen.truncate(size);
    chosen.sort();
    chosen
}

fn act(kind: FaultKind, random: &mut Rng) -> Act {
    let sign = if random.bool() { 1.0 } else { -1.0 };
    match kind {
        FaultKind::Partition => Act::Partition,
        FaultKind::Crash => Act::Crash,
        FaultKind::Power => Act::Power,
        FaultKind::Pause if random.bool() => Act::Pause,
        FaultKind::Pause => Act::Hang,
        FaultKind::Clock => match random.u32(0..3) {
            // From a tenth of a second to some minutes.
            0 => Act::Jump {
                seconds: sign * between(random, 100, 300_000) as f64 / 1000.0,
            },
            1 => Act::Strobe {
                seconds: sign * between(random, 10, 5000) as f64 / 1000.0,
                every_ms: between(random, 10, 1000),
            },
            _ => Act::Drift {
                ppm: sign * between(random, 100, 50_000) as f64,
            },
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALL: [FaultKind; 5] = [
        FaultKind::Partition,
        FaultKind::Pause,
        FaultKind::Power,
        FaultKind::Clock,
        FaultKind::Crash,
    ];

    fn names(count: usize) -> Vec<String> {
        (1..=count).map(|number| format!("n{number}")).collect()
    }

    fn drawn(seed: u64, machines: &[String], kinds: &[FaultKind]) -> Vec<Fault> {
        draw(&Wish {
            seed,
            kinds,
            machines,
            every: Duration::from_secs(5),
            time: Duration::from_secs(60),
            knows_leader: true,
        })
    }

    #[test]
    fn mixes_differ_from_run_to_run() {
        let machines = names(5);
        let mixes: std::collections::BTreeSet<String> = (0..40)
            .map(|seed| {
                let faults = drawn(seed, &machines, &ALL);
                let mut kinds: Vec<String> = faults
                    .iter()
                    .map(|fault| format!("{:?}", fault.act.kind()))
                    .collect();
                kinds.sort();
                kinds.dedup();
                kinds.join(" ")
            })
            .collect();
        assert!(mixes.len() > 10, "{mixes:?}");
    }

    #[test]
    fn targets_have_their_sizes_and_the_leader_is_hit_only_where_it_is_known() {
        let machines = names(5);
        let targets = |knows_leader| {
            let drawn = (0..40).flat_map(|seed| {
                draw(&Wish {
                    seed,
                    kinds: &ALL,
                    machines: &machines,
                    every: Duration::from_secs(5),
                    time: Duration::from_secs(60),
                    knows_leader,
                })
            });
            let sizes = drawn.map(|fault| format!("{:?} {}", fault.target, fault.machines.len()));
            Vec::from_iter(std::collections::BTreeSet::from_iter(sizes)).join(", ")
        };
        assert_eq!(
            targets(true),
            "All 5, Leader 0, Majority 3, Minority 2, One 1"
        );
        assert_eq!(targets(false), "All 5, Majority 3, Minority 2, One 1");
    }

    #[test]
    fn nothing_is_drawn_from_nothing() {
        assert_eq!(drawn(1, &names(3), &[]), []);
        assert_eq!(drawn(1, &names(1), &[FaultKind::Partition]), []);
    }

    #[test]
    fn late_faults_end_in_time_or_are_left_out() {
        let fault = Fault {
            at_ms: 50_000,
            lasts_ms: 4000,
            act: Act::Partition,
            target: Target::One,
            machines: names(1),
        };
        let times = |late_ms| {
            let delayed = delayed(&fault, late_ms, Duration::from_secs(60));
            delayed.map(|fault| (fault.at_ms, fault.lasts_ms))
        };
        assert_eq!(times(0), Some((50_000, 4000)));
        assert_eq!(times(5000), Some((55_000, 4000)));
        assert_eq!(times(9000), Some((59_000, 1000)), "it is made shorter");
        assert_eq!(times(9501), None);
        assert_eq!(times(u64::MAX), None);
        let repeated = delayed(&fault, 60_000, Duration::MAX);
        let times = repeated.map(|fault| (fault.at_ms, fault.lasts_ms));
        assert_eq!(times, Some((110_000, 4000)), "without an end of time");
    }

    #[test]
    fn schedules_survive_their_file() {
        let faults = drawn(3, &names(3), &ALL);
        let text = serde_json::to_string(&faults).unwrap();
        assert_eq!(serde_json::from_str::<Vec<Fault>>(&text).unwrap(), faults);
    }

    proptest! {
        #[test]
        fn faults_end_in_time_and_do_not_undo_each_other(seed: u64, count in 1_usize..8) {
            let machines = names(count);
            let faults = drawn(seed, &machines, &ALL);
            for (place, fault) in faults.iter().enumerate() {
                let end = fault.at_ms + fault.lasts_ms;
                prop_assert!(end <= 60_000 && fault.lasts_ms > 0);
                for later in &faults[place + 1..] {
                    if part_of(later.act.kind()) != part_of(fault.act.kind()) || later.at_ms > end {
                        continue;
                    }
                    let is_hit = |name: &String| fault.machines.contains(name);
                    let apart = part_of(fault.act.kind()) != Part::Links
                        && !fault.machines.is_empty()
                        && !later.machines.is_empty()
                        && !later.machines.iter().any(is_hit);
                    prop_assert!(apart, "{fault:?} and {later:?}");
                }
            }
        }
    }
}
