//! Properties of all schedules, and the retargeting of faults to the current leader.

use std::{collections::BTreeSet, time::Duration};

use mvm_lab_core::fault::{FaultChoice, NemesisKind};
use proptest::prelude::*;

use super::{planner::targets, *};

const MINUTE: Duration = Duration::from_secs(60);

fn names(count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("n{number}")).collect()
}

fn planner(seed: u64, machines: usize, kinds: &[NemesisKind]) -> Planner {
    let shape = Shape {
        weights: Weights::estimate(seed.is_multiple_of(2)),
        ..Shape::uniform(&names(machines), kinds, Duration::from_secs(5))
    };
    Planner::new(seed, shape)
}

fn run(seed: u64, machines: usize, kinds: &[NemesisKind], time: Duration) -> Vec<PlannedFault> {
    let mut planner = planner(seed, machines, kinds);
    let mut schedule = planner.fill(time);
    planner.cover(&mut schedule, kinds);
    schedule
}

fn kinds_of<'a>(faults: impl IntoIterator<Item = &'a PlannedFault>) -> BTreeSet<NemesisKind> {
    faults
        .into_iter()
        .map(|fault| fault.action.kind())
        .collect()
}

proptest! {
    #[test]
    fn a_run_has_exactly_the_kinds_that_were_asked_for(
        seed: u64,
        machines in 1_usize..8,
        mut kinds in proptest::sample::subsequence(NemesisKind::ALL, 0..=NemesisKind::ALL.len()),
        seconds in 1_u64..90,
    ) {
        kinds.retain(|kind| machines_needed(*kind) <= machines);
        let schedule = run(seed, machines, &kinds, Duration::from_secs(seconds));
        prop_assert_eq!(&schedule, &run(seed, machines, &kinds, Duration::from_secs(seconds)));
        prop_assert_eq!(kinds_of(&schedule), BTreeSet::from_iter(kinds));
        prop_assert!(schedule.is_sorted_by_key(|fault| fault.at_ms));
        let damaged = schedule.iter().filter(|fault| fault.action.damages());
        prop_assert!(BTreeSet::from_iter(damaged.flat_map(|fault| &fault.machines)).len() <= 1);
        for fault in schedule.iter().filter(|fault| fault.action.kind() != NemesisKind::ClientCut) {
            let victim = |name: &String| Victim {
                name: name.clone(),
                disks: vec!["data".to_owned()],
                process: "server".to_owned(),
                files: Vec::new(),
            };
            let victims = Vec::from_iter(fault.machines.iter().map(victim));
            let mut others = names(machines);
            others.retain(|name| !fault.machines.contains(name));
            let faults = fault.action.faults(&victims, &others);
            prop_assert!(!faults.is_empty() && faults.iter().all(|fault| fault.validate().is_ok()), "{fault:?}");
        }
        let text = serde_json::to_string(&schedule).unwrap();
        prop_assert_eq!(serde_json::from_str::<Vec<PlannedFault>>(&text).unwrap(), schedule);
    }
}

#[test]
fn a_fault_is_in_force_for_most_of_the_time() {
    for seed in 0..50 {
        let schedule = run(seed, 3, &FaultChoice::default().kinds, MINUTE);
        let end = schedule.iter().map(PlannedFault::end_ms).max().unwrap();
        let is_disturbed = |ms: &u64| {
            schedule
                .iter()
                .any(|fault| (fault.at_ms..fault.end_ms()).contains(ms))
        };
        let disturbed = (0..end).step_by(100).filter(is_disturbed).count() as u64 * 100;
        assert!(
            disturbed > end * 2 / 3 && end < 110_000,
            "{seed}: {disturbed} of {end}"
        );
        assert!(schedule[0].at_ms <= 1000 && schedule.len() >= 20, "{seed}");
    }
}

#[test]
fn a_kind_that_the_planner_lacks_is_not_covered() {
    let mut schedule = Vec::new();
    planner(1, 3, &[NemesisKind::Pause])
        .cover(&mut schedule, &[NemesisKind::Stop, NemesisKind::Pause]);
    assert_eq!(kinds_of(&schedule), BTreeSet::from([NemesisKind::Pause]));
}

#[test]
fn expensive_kinds_are_rarer_and_keep_their_share_of_the_time() {
    use NemesisKind::{Hang, Kill, Partition, Power};
    let faults = [Hang, Partition, Kill, Power].map(|it| fault(Action::taking_out(it), "n1", "n1"));
    let marks = [(0, 0), (1, 5), (3, 25), (4, 125)].map(|(at, s)| (at, Duration::from_secs(s)));
    let mut costs = Costs::default();
    costs.add(&faults, &marks);
    let measured = costs.weights();
    assert_eq!(faults.map(|it| measured.of(it.action.kind())), [1, 1, 4, 6]);
    for kind in [Kill, Power] {
        let [equal, rationed] = [&Weights::default(), &measured].map(|weights| {
            let mut planner = planner(1, 3, &FaultChoice::default().kinds);
            planner.shape.weights = weights.clone();
            let all = Vec::from_iter(planner.fill(600 * MINUTE).iter().map(|it| it.action.kind()));
            let total: u32 = all.iter().map(|it| weights.of(*it)).sum();
            let count = all.iter().filter(|it| **it == kind).count() as f64;
            count * f64::from(weights.of(kind)) / f64::from(total)
        });
        assert!(
            (0.8..2.0).contains(&(rationed / equal)),
            "{kind}: {rationed}, {equal}"
        );
    }
}

#[test]
fn a_hunt_opens_with_each_kind_and_restarts_last() {
    let mut kinds = FaultChoice::default().kinds;
    kinds.retain(|kind| *kind != NemesisKind::ThreadPause);
    for seed in 0..50 {
        let schedule = planner(seed, 3, &kinds).open(Duration::ZERO);
        assert_eq!(kinds_of(&schedule), BTreeSet::from_iter(kinds.clone()));
        assert!(schedule.len() <= kinds.len() + 4, "{seed}");
        let outages = schedule
            .iter()
            .filter(|it| it.action.layer() != FaultLayer::Degradation);
        let first = outages.take_while(|it| !it.action.reboots());
        assert_eq!(first.skip_while(|it| it.action != Action::Kill).count(), 1);
    }
}

#[test]
fn no_target_of_a_kind_repeats_before_all_have_been_hit() {
    for seed in 0..20 {
        let schedule = run(seed, 5, &[NemesisKind::Cpu], MINUTE);
        let first = BTreeSet::from_iter(
            schedule[..5]
                .iter()
                .map(|fault| (fault.target, fault.machines.len())),
        );
        assert_eq!(
            first,
            BTreeSet::from_iter(Target::ALL.into_iter().zip([1, 2, 3, 1, 5]))
        );
    }
}

#[test]
fn a_hunt_covers_kinds_and_targets_in_stretches_of_one_kind_and_of_several() {
    let kinds = FaultChoice::default().kinds;
    let mut planner = planner(1, 3, &kinds);
    let episodes = Vec::from_iter((0..40).map(|_| planner.fill(MINUTE / 2)));
    let hit = BTreeSet::from_iter(
        episodes
            .iter()
            .flatten()
            .map(|fault| (fault.action.kind(), fault.target)),
    );
    for kind in kinds {
        assert!(
            targets(kind, 3)
                .iter()
                .all(|target| hit.contains(&(kind, *target))),
            "{kind}"
        );
    }
    let runs_of_five = episodes.iter().flat_map(|episode| episode.windows(5));
    let variety = BTreeSet::from_iter(runs_of_five.map(|faults| kinds_of(faults).len()));
    assert!(variety.contains(&1) && variety.contains(&5), "{variety:?}");
    let has = |is: fn(&PlannedFault) -> bool| episodes.iter().flatten().any(is);
    assert!(has(
        |fault| fault.until_failover && fault.action == Action::Pause
    ));
    assert!(has(
        |fault| !fault.again.is_empty() && fault.target == Target::All
    ));
    assert!(has(|fault| matches!(
        fault.action,
        Action::Power { stall_ms: 200.. }
    )));
}

fn fault(action: Action, machine: &str, leader: &str) -> PlannedFault {
    PlannedFault {
        lasts_ms: 1000,
        leader: Some(leader.to_owned()),
        ..PlannedFault::new(action, Target::One, vec![machine.to_owned()])
    }
}

#[test]
fn a_fault_that_hit_the_leader_hits_the_current_one() {
    let sites = Sites::uniform(&names(3), NemesisKind::ALL);
    let mut casting = Casting::new(&sites);
    let first = casting.cast(&fault(Action::Pause, "n1", "n1"), Some("n2"), &[]);
    assert_eq!(
        (first.target, &first.machines[0][..]),
        (Target::Leader, "n2")
    );
    // Its successor was n2 then, and is n3 now.
    let second = casting.cast(&fault(Action::Kill, "n2", "n2"), Some("n3"), &[&first]);
    assert_eq!(second.machines, ["n3"]);
    let same = casting.cast(&fault(Action::Kill, "n1", "n2"), Some("n3"), &[]);
    assert_eq!((same.target, same.machines), (Target::One, first.machines));
    let damage = casting.cast(
        &fault(Action::DiskLie { lie_ms: 1 }, "n1", "n1"),
        Some("n3"),
        &[],
    );
    assert_eq!(damage.machines, ["n1"]);
}

#[test]
fn a_fault_counts_only_for_the_machines_that_it_hit() {
    let mut stop = PlannedFault {
        machines: names(3),
        target: Target::All,
        ..fault(Action::Stop, "n1", "n3")
    };
    for (missed, expected) in [("n1", Target::Majority), ("n2", Target::Leader)] {
        stop.narrow(&[missed.to_owned()], 3);
        assert!(stop.target == expected && !stop.machines.iter().any(|name| name == missed));
    }
}

#[test]
fn a_machine_keeps_its_part_during_its_fault() {
    let sites = Sites::uniform(&names(3), NemesisKind::ALL);
    let mut casting = Casting::new(&sites);
    let cut = casting.cast(&fault(Action::Partition, "n1", "n1"), Some("n2"), &[]);
    let jump = fault(Action::Jump { seconds: 1.0 }, "n1", "n1");
    assert_eq!(casting.cast(&jump, Some("n3"), &[&cut]).machines, ["n2"]);
    let without_leader = Casting::new(&sites).cast(
        &PlannedFault {
            target: Target::Leader,
            ..jump
        },
        None,
        &[],
    );
    assert_eq!(
        (without_leader.target, without_leader.leader),
        (Target::One, None)
    );
}

#[test]
fn bridges_and_rings_are_made_of_servers_alone() {
    use mvm_lab_core::fault::NetworkFault;
    let cuts = |fault: NetworkFault| among(fault.into(), &names(3));
    let (first, second) = (vec!["n1".to_owned()], vec!["n3".to_owned()]);
    assert_eq!(
        cuts(NetworkFault::Bridge {
            machine: "n2".to_owned()
        }),
        [NetworkFault::BridgeBetween { first, second }.into()]
    );
    let one_way = |(from, to): (&str, &str)| {
        NetworkFault::OneWay {
            from: from.to_owned(),
            to: to.to_owned(),
        }
        .into()
    };
    assert_eq!(
        cuts(NetworkFault::MajoritiesRing),
        [("n3", "n1"), ("n1", "n2"), ("n2", "n3")].map(one_way)
    );
}
