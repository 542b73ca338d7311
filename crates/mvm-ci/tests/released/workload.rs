//! Programs that use `mvm-workload`.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    path::Path,
    time::Duration,
};

use mvm_check::{
    checkers::{Validity, Verdict},
    operations::{Event, Function, Kind, Value},
};
use mvm_lab::{
    scenario::Run,
    topology::{FaultKind, Topology, WorkloadKind},
};
use mvm_workload::{
    Order, Plan, PlanError, Scripted, clients,
    generator::{Asked, Generator},
    judge::{self, Exercised, Judge, Judged, Span, has_changes},
    saved::{Broken, SAVED, Saved, SavedError},
    schedule::{Act, Fault, Target, Wish, draw},
    shrink::{Case, Search, Tally},
};

const _: fn(&Run, &Plan) = |run, plan| {
    fn has_auto_traits<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    fn is_send(_: impl Send) {}
    has_auto_traits::<(Plan, Scripted, Generator, Judge, judge::Case, Search<Fault>)>();
    is_send(mvm_workload::run(run, plan));
};

const _: fn(PlanError, Act) = |error, act| {
    match error {
        PlanError::NoWorkload
        | PlanError::Client { name: _, known: _ }
        | PlanError::Kind {
            name: _,
            kind: _,
            known: _,
        }
        | PlanError::Consistency(_)
        | PlanError::Reads(_)
        | PlanError::Machine { name: _ }
        | PlanError::Clients(_) => {}
    }
    match act {
        Act::Partition
        | Act::Pause
        | Act::Hang
        | Act::Crash
        | Act::Power
        | Act::Jump { seconds: _ }
        | Act::Strobe {
            seconds: _,
            every_ms: _,
        }
        | Act::Drift { ppm: _ } => {}
    }
};

fn plan(text: &str, order: &Order) -> Result<Plan, String> {
    let text = format!("[machines.n1]\n{text}");
    let topology = Topology::parse(&text, Path::new("topology.toml")).unwrap();
    Plan::new(&topology, order).map_err(|error| error.to_string())
}

#[test]
fn an_order_wins_over_the_topology() {
    let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
    let order = Order {
        kind: Some(WorkloadKind::Append),
        faults: Some(vec![FaultKind::Crash]),
        clients: Some(3),
        program: "mvm-ci".into(),
        ..Order::default()
    };
    let plan = plan(text, &order).unwrap();
    assert_eq!(plan.workload.kind, WorkloadKind::Append);
    assert_eq!(plan.workload.clients, 3);
    assert_eq!(plan.faults.kinds, [FaultKind::Crash]);
}

#[test]
fn jobs_of_mvm_ci_may_come_twice() {
    let text = "[workload]\nkind = \"queue\"\nport = 3020\n";
    let of = |client: &str| plan(&format!("{text}{client}"), &Order::default()).unwrap();
    assert!(of("client = \"queue\"\n").workload.at_least_once);
    assert!(!of("client = \"redis\"\n").workload.at_least_once);
}

#[test]
fn a_schedule_of_other_machines_is_refused() {
    let text = "[workload]\nkind = \"register\"\nclient = \"etcd\"\nport = 2379\n";
    let of = |machine: &str| Order {
        schedule: Some(vec![Fault {
            at_ms: 0,
            lasts_ms: 1000,
            act: Act::Crash,
            target: Target::One,
            machines: vec![machine.to_owned()],
        }]),
        ..Order::default()
    };
    assert_eq!(
        plan(text, &of("n1")).unwrap().faults.kinds,
        [FaultKind::Crash]
    );
    let error = plan(text, &of("n9")).unwrap_err();
    assert!(error.contains("it names \"n9\""), "{error}");
}

#[test]
fn what_cannot_be_is_told() {
    let of = |kind: &str, more: &str| format!("[workload]\nkind = \"{kind}\"\nport = 1\n{more}");
    for (text, why) in [
        (String::new(), "needs a section [workload]"),
        (
            of("register", "client = \"etdc\"\n"),
            "there are etcd, redis",
        ),
        (
            of("queue", "client = \"etcd\"\n"),
            "could not use the client \"etcd\" for queue: it supports register, set, append, bank, lock",
        ),
        (
            of(
                "lock",
                "program = [\"a\"]\nconsistency = \"serializable\"\n",
            ),
            "could not check lock for this consistency",
        ),
        (
            of("append", "client = \"etcd\"\nreads = \"local\"\n"),
            "the kind must be register, set or bank",
        ),
    ] {
        let error = plan(&text, &Order::default()).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

fn drawn(machines: &[&str], kinds: &[FaultKind], knows_leader: bool) -> Vec<Fault> {
    draw(&Wish {
        seed: 1,
        kinds,
        machines: &Vec::from_iter(machines.iter().map(|name| (*name).to_owned())),
        every: Duration::from_secs(5),
        time: Duration::from_secs(60),
        knows_leader,
    })
}

#[test]
fn faults_end_in_time_and_hit_the_leader_only_where_it_is_known() {
    for knows_leader in [true, false] {
        let faults = drawn(&["a", "b", "c"], FaultKind::ALL, knows_leader);
        assert!(
            faults
                .iter()
                .all(|fault| fault.at_ms + fault.lasts_ms <= 60_000)
        );
        assert_eq!(
            faults.iter().any(|fault| fault.machines.is_empty()),
            knows_leader
        );
    }
    assert_eq!(drawn(&["a", "b"], &[], true), []);
    assert_eq!(drawn(&["a"], &[FaultKind::Partition], true), []);
    assert_eq!(drawn(&[], FaultKind::ALL, true), []);
}

fn event(time: u64, process: u64, kind: Kind) -> Event {
    Event {
        index: 0,
        time,
        process,
        kind,
        function: Function::Read,
        key: None,
        value: Value::Nil,
        node: None,
        error: None,
    }
}

#[test]
fn only_acknowledged_changes_count_as_such() {
    let part = |function: &str| Value::list([Value::list([Value::text(function)])]);
    for (function, value, kind, expected) in [
        (Function::Dequeue, Value::Nil, Kind::Ok, false),
        (Function::Drain, Value::list([]), Kind::Ok, false),
        (Function::Enqueue, Value::Nil, Kind::Fail, false),
        (Function::Enqueue, Value::Nil, Kind::Ok, true),
        (Function::Txn, part("r"), Kind::Ok, false),
        (Function::Txn, part("append"), Kind::Ok, true),
    ] {
        let event = Event {
            function,
            value,
            ..event(1, 1, kind)
        };
        assert_eq!(has_changes([&event]), expected, "{event}");
    }
}

#[test]
fn each_client_runs_the_kinds_that_it_lists() {
    for name in clients::NAMES {
        for kind in clients::kinds(name).unwrap() {
            let order = Order {
                test: "t".to_owned(),
                program: "mvm-ci".into(),
                kind: Some(*kind),
                faults: None,
                time: None,
                clients: Some(2),
                schedule: None,
                keep_going: false,
            };
            let text = format!("[machines.a]\n[workload]\nkind = 'set'\nclient = '{name}'");
            let topology = Topology::parse(&text, Path::new("t.toml")).unwrap();
            assert!(Scripted::new(topology.clone(), order.clone()).is_ok());
            let scenario = mvm_workload::scenario("t".to_owned(), topology, &order).unwrap();
            assert_eq!(scenario.about, format!("a workload: {kind}, 2 clients"));
        }
    }
}

const VERSION_1: &str = r#"{
    "version": 1, "test": "t", "seed": 18446744073709551615, "kind": "set", "clients": 3, "time_ms": 9000,
    "faults": [
        {"at_ms": 900, "lasts_ms": 10, "fault": "power", "target": "leader", "machines": ["n2"]},
        {"at_ms": 500, "lasts_ms": 10, "fault": "strobe", "seconds": -4.5, "every_ms": 257, "target": "one", "machines": ["n1"]}
    ],
    "exercised": null, "broken": "liveness"
}"#;

#[test]
fn both_versions_of_a_saved_run_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let read = |text: &str| {
        std::fs::write(folder.path().join(SAVED), text).unwrap();
        Saved::read(folder.path())
    };
    let fault = |at_ms, act, target, machine: &str| Fault {
        at_ms,
        lasts_ms: 10,
        act,
        target,
        machines: vec![machine.to_owned()],
    };
    let strobe = Act::Strobe {
        seconds: -4.5,
        every_ms: 257,
    };
    let expected = Saved {
        version: 1,
        test: "t".to_owned(),
        seed: u64::MAX,
        kind: WorkloadKind::Set,
        clients: 3,
        time_ms: 9000,
        keep_going: false,
        faults: vec![
            fault(500, strobe, Target::One, "n1"),
            fault(900, Act::Power, Target::Leader, "n2"),
        ],
        exercised: None,
        broken: Some(Broken::Liveness),
    };
    assert_eq!(read(VERSION_1).unwrap(), expected);
    let version_2 = VERSION_1.replace(": 1,", ": 2,").replace("strobe", "kill");
    assert_eq!(read(&version_2).unwrap().faults, expected.faults[1..]);
    let counter = read(&version_2.replace("set", "counter"));
    assert!(matches!(counter, Err(SavedError::Form { path: _, why: _ })));
}

#[test]
fn a_search_returns_the_faults_that_it_was_given() {
    let fault = |act, lasts_ms| Fault {
        at_ms: 0,
        lasts_ms,
        act,
        target: Target::Leader,
        machines: Vec::new(),
    };
    let mut search = Search::new(Case {
        faults: vec![fault(Act::Power, 4000), fault(Act::Pause, 4000)],
        clients: 4,
    });
    while let Some(case) = search.next() {
        search.told(case.faults.iter().any(|fault| fault.act == Act::Pause));
    }
    let (Case { faults, clients }, Tally { runs, failed }) = search.best();
    assert_eq!(*faults, [fault(Act::Pause, 1000)]);
    assert_eq!((*clients, runs, failed), (1, 10, 10));
    assert_eq!(faults[0].to_string(), "the leader: pause");
}

#[test]
fn a_register_that_ignores_writes_is_invalid() {
    let text = "[workload]\nkind = 'register'\nclient = 'etcd'\nport = 1";
    let workload = plan(text, &Order::default()).unwrap().workload;
    let mut generator = Generator::new(workload.kind, 1);
    let mut judge = Judge::new(judge::options(&workload));
    for time in 0..50 {
        let asked = generator.next(0);
        generator.told(0, &asked, Kind::Ok, &Value::Nil);
        for kind in [Kind::Invoke, Kind::Ok] {
            let Asked {
                function,
                key,
                value,
            } = asked.clone();
            let event = Event {
                function,
                key,
                value,
                ..event(time, 0, kind)
            };
            judge.push(event).unwrap();
        }
    }
    let crash = Span {
        kind: FaultKind::Crash,
        from: 10,
        to: 19,
    };
    let expected = Exercised {
        done: 50,
        unknown: 0,
        faults: 1,
        during_faults: 10,
        reads_in_partitions: 0,
        leader_changes: 2,
    };
    assert_eq!(Exercised::of(judge.events(), &[crash], 2), expected);
    assert!(judge.has_convicted());
    assert_eq!(
        judge.last_case().judge(Duration::MAX).validity,
        Validity::Invalid
    );
}

#[test]
fn a_verdict_of_the_checker_is_converted() {
    let expected = Judged {
        validity: Validity::Valid,
        reason: "no anomaly in 0 operations".to_owned(),
        operations: Vec::new(),
        explanation: Vec::new(),
    };
    assert_eq!(Judged::from(&Verdict::default()), expected);
}
