//! Schedules for systems whose machines differ.

use std::{path::Path, time::Duration};

use mvm_lab_core::fault::NemesisKind::{self, Kill, Partition, Power};

use crate::{
    coverage::Coverage,
    faults::{
        Action, Casting, PlannedFault, Planner, SearchRound, Shape, Target, Victim, among,
        split_off_reboots,
    },
    hunt::Hunt,
    load::Load,
    spec::{Request, tests::spec_in},
};

const MINUTE: Duration = Duration::from_secs(60);

/// Two proxies without disks, three stores that are declared one by one, and a coordinator.
fn shape(faults: &str) -> Shape {
    let text = format!(
        "workload = {{ kind = 'set', client = 'etcd', servers = ['web'] }}
         faults = {{ {faults} }}
         [machines]
         web.count = 2
         db1.data_disk = true
         db2.data_disk = true
         db3.data_disk = true
         etcd.data_disk = true"
    );
    let spec = spec_in(Path::new(""), &text, Request::default()).unwrap();
    spec.shape(&spec.sites, &spec.faults.kinds.kinds, true)
}

fn hits(schedule: &[PlannedFault], kind: NemesisKind, role: &str) -> bool {
    let faults = schedule.iter().filter(|fault| fault.action.kind() == kind);
    faults
        .flat_map(|fault| &fault.machines)
        .any(|name| name.starts_with(role))
}

#[test]
fn each_machine_gets_the_kinds_that_it_can_survive() {
    let shape = shape("machines = 'all', kinds = ['all'], only.db3 = ['pause', 'ring']");
    for seed in 0..20 {
        let schedule = Planner::new(seed, shape.clone()).fill(20 * MINUTE);
        for fault in &schedule {
            assert!(shape.sites.allow(fault), "{fault}");
            assert!(
                !fault.action.damages() || fault.machines[0].starts_with("db"),
                "{fault}"
            );
        }
        let powered = ["web", "db1", "db3", "etcd"].map(|role| hits(&schedule, Power, role));
        assert_eq!(powered, [false, true, false, true], "{seed}");
    }
}

#[test]
fn machines_that_count_as_replicas_are_named_with_the_key() {
    let lines = |faults| shape(faults).sites.replicas();
    assert_eq!(
        lines("machines = 'all', kinds = ['all'], only.db3 = ['pause']"),
        [
            "db1, db2: taken for replicas of db, whose data may be damaged (faults.only overrides this)"
        ]
    );
    assert!(lines("machines = 'all', kinds = ['power']").is_empty());
}

#[test]
fn the_shortest_run_hits_each_role_and_cuts_between_roles() {
    for seed in 0..20 {
        let (mut planner, mut schedule) =
            (Planner::new(seed, shape("machines = 'all'")), Vec::new());
        planner.cover_roles(&mut schedule, |_, _| false);
        planner.cover_partial_cuts(&mut schedule);
        for kind in [Partition, Kill, Power] {
            assert!(
                hits(&schedule, kind, "db") && hits(&schedule, kind, "etcd"),
                "{kind}"
            );
        }
        assert!(!hits(&schedule, Kill, "web"));
        assert!(
            schedule
                .iter()
                .any(|fault| fault.target == Target::Leader && fault.from == ["etcd"])
        );
    }
}

#[test]
fn a_hunt_ends_with_what_its_roles_still_lack() {
    let shape = shape("machines = 'all', kinds = ['kill']");
    let hunt = Hunt::new(1);
    hunt.expect(&shape, &[]);
    let run_episode = || {
        let mut coverage = Coverage::default();
        for fault in hunt
            .next_episode()
            .schedule(&shape, Duration::from_millis(1))
        {
            coverage.count_hit(&fault, &shape.sites);
        }
        hunt.add_coverage("run".as_ref(), &coverage);
    };
    run_episode();
    assert_eq!(hunt.close(), []);
    assert!(hunt.missing_of_roles().contains("kill of etcd"));
    run_episode();
    assert!(hunt.missing_of_roles().is_empty());
}

#[test]
fn a_hunt_cuts_the_leader_from_the_coordinator_until_a_failover() {
    let shape = shape("machines = 'all'");
    let first = Hunt::new(1)
        .next_episode()
        .schedule(&shape, Duration::from_millis(1));
    assert!(
        first
            .iter()
            .any(|fault| fault.until_failover && fault.from == ["etcd"])
    );
}

#[test]
fn without_a_leader_a_failover_is_sought_where_the_data_is() {
    let section = mvm_topology::FaultSection::default();
    let probes =
        SearchRound::earned(MINUTE, &section)[1].probes(&shape("machines = 'all'"), None, &section);
    let machines = probes.iter().flatten().map(|probe| &probe.machines[0]);
    assert_eq!(Vec::from_iter(machines), ["db2", "db3", "db1"]);
}

#[test]
fn servers_alone_stay_the_targets_and_the_others_are_named() {
    let (shape, mut coverage) = (shape(""), Coverage::default());
    coverage.system.expect(&shape.sites);
    for fault in Planner::new(1, shape.clone()).fill(5 * MINUTE) {
        assert!(
            fault.machines.iter().all(|name| name.starts_with("web")),
            "{fault}"
        );
        coverage.count_hit(&fault, &shape.sites);
    }
    assert_eq!(
        coverage.system.remarks(),
        [
            "no faults for db1, db2, db3, etcd (faults.machines = \"all\" includes them)",
            "no kill or power loss for web"
        ]
    );
}

#[test]
fn a_role_is_not_called_spared_if_one_of_its_machines_restarts() {
    let shape = shape("machines = 'all', only = { db1 = ['pause'], db2 = ['pause'] }");
    let mut coverage = Coverage::default();
    coverage.system.expect(&shape.sites);
    assert_eq!(
        coverage.system.remarks()[0],
        "no kill or power loss for db1, db2"
    );
}

#[test]
fn a_leader_draws_only_faults_that_may_hit_it() {
    let sites = shape("machines = 'all', only.db3 = ['pause']").sites;
    let kill = PlannedFault {
        leader: Some("db1".to_owned()),
        ..PlannedFault::new(Action::Kill, Target::Leader, vec!["db1".to_owned()])
    };
    for (leader, hit) in [("db2", "db2"), ("db3", "db1"), ("etcd", "db1")] {
        assert_eq!(
            Casting::new(&sites).cast(&kill, Some(leader), &[]).machines,
            [hit]
        );
    }
}

#[test]
fn slow_reboots_come_last() {
    let mut planner = Planner::new(1, shape("machines = 'all'"));
    let reboots = |faults: &[PlannedFault]| faults.iter().any(|fault| fault.action.reboots());
    let schedule = planner.fill(10 * MINUTE);
    let end_ms = |faults: &[PlannedFault]| faults.iter().map(PlannedFault::end_ms).max().unwrap();
    let [cheap, slow] = split_off_reboots(schedule.clone());
    assert!(!reboots(&cheap) && cheap.len() + slow.len() == schedule.len());
    assert_eq!(end_ms(&cheap) + end_ms(&slow), end_ms(&schedule));
}

#[test]
fn acknowledgements_trigger_power_losses_under_each_load() {
    let schedule = Planner::new(1, shape("machines = ['etcd'], kinds = ['power']")).fill(MINUTE);
    for load in [Load::Idle, Load::Normal, Load::Saturated] {
        assert!(
            schedule
                .iter()
                .any(|fault| fault.load == load && fault.on_acknowledgement)
        );
    }
}

#[test]
fn a_triggered_power_loss_of_an_idle_system_spares_no_replica() {
    let mut schedule = Planner::new(
        1,
        shape("machines = ['db1', 'db2', 'db3'], kinds = ['power']"),
    )
    .fill(10 * MINUTE);
    schedule.retain(|fault| fault.load == Load::Idle && fault.on_acknowledgement);
    assert!(schedule.len() > 5 && schedule.iter().all(|fault| fault.machines.len() == 3));
}

#[test]
fn a_power_loss_does_not_count_for_shared_data() {
    let sites = shape("machines = 'all'").sites;
    let after = |is_shared: fn(&str) -> bool, required: &[NemesisKind]| {
        let mut coverage = Coverage::default();
        let schedule = Planner::new(1, shape("machines = 'all'")).fill(20 * MINUTE);
        schedule
            .iter()
            .for_each(|fault| coverage.count_hit(fault, &sites));
        let remark = coverage.discount_shared_data(&sites, is_shared, required);
        // A hunt expects the kind again in each episode.
        coverage.expect_faults(&[Power], &[]);
        assert_eq!(coverage.missing_faults(), []);
        let table = coverage.to_string();
        let has_power = |start| {
            table
                .lines()
                .any(|line| line.starts_with(start) && line.contains("power"))
        };
        (
            [has_power("power"), has_power("faults of role db")],
            remark.is_some(),
            coverage.untested.is_some(),
        )
    };
    assert_eq!(after(|_| false, &[Power]), ([true, true], false, false));
    assert_eq!(
        after(|name| name.starts_with("db"), &[Power]),
        ([true, false], true, false)
    );
    assert_eq!(after(|_| true, &[]), ([false, false], true, false));
    assert_eq!(after(|_| true, &[Power]), ([false, false], true, true));
}

#[test]
fn no_network_fault_touches_a_link_of_an_exempt_machine() {
    let shape = shape(
        "machines = 'all', exempt = { db3 = ['network'], etcd = ['network'] }, kinds = \
         ['partition', 'bridge', 'ring', 'one-way', 'delay', 'loss', 'slow-link']",
    );
    let victim = |name: &String| Victim {
        name: name.clone(),
        ..Victim::default()
    };
    for fault in Planner::new(1, shape.clone()).fill(20 * MINUTE) {
        assert!(shape.sites.allow(&fault), "{fault}");
        let victims = Vec::from_iter(fault.machines.iter().map(victim));
        let members = [&fault.machines[..], &fault.from[..]].concat();
        let whole = fault.action.faults(&victims, &shape.sites.others(&fault));
        let whole = whole.into_iter().flat_map(|it| among(it, &members));
        let parts = Vec::from_iter(whole.flat_map(|it| shape.sites.by_link(&it)));
        assert!(!parts.is_empty(), "{fault}");
        for part in parts.iter().map(ToString::to_string) {
            let is_link = part.contains(" - ") || part.contains(" -> ");
            assert!(
                is_link && !part.contains("db3") && !part.contains("etcd"),
                "{part}"
            );
        }
    }
}

#[test]
fn an_exemption_spares_only_its_classes() {
    let shape = shape(
        "machines = ['db1', 'db2', 'db3'], kinds = ['loss', 'power', 'stop', 'cpu'], \
         exempt = { db1 = ['kill', 'stop'], db2 = ['pause'] }",
    );
    assert_eq!(
        shape.sites.targets(&shape.kinds)[..2],
        [
            "db1: can get these faults: loss, cpu",
            "db2: can get these faults: loss, power"
        ]
    );
}

#[test]
fn a_target_with_only_exempt_neighbours_is_named() {
    let text = "machines = { a = {}, b = {} }
        faults.exempt.b = ['network']
        workload = { kind = 'set', client = 'etcd', servers = ['a'] }";
    let spec = spec_in(Path::new(""), text, Request::default());
    let caveats = spec.unwrap().sites.caveats();
    assert!(caveats[1].starts_with("a: no network faults"));
}
