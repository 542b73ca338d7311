//! Real databases on virtual time, with the QEMU that is first in `PATH`.

use super::{EXACT, Ran, Test, on_a_busy_host};

/// Copies a scenario's topology, and its script if it is named.
fn scenario(name: &str, files: &[&str]) -> Test {
    let test = Test::new(&[]);
    for file in files {
        let path = format!(
            "{}/../../scenarios/{name}/{file}",
            env!("CARGO_MANIFEST_DIR")
        );
        test.write(file, &std::fs::read_to_string(path).unwrap());
    }
    test
}

#[test]
#[ignore = "three or more runs of a cluster take minutes"]
fn redis_loses_a_write_again_in_each_of_two_replays() {
    let test = scenario("redis-workload", &["topology.toml"]);
    // Which seeds fail depends on the builds of QEMU, the kernel and Redis.
    let run = |seed| {
        test.run(&format!(
            "test . --deterministic --seed {seed} --faults partition"
        ))
    };
    let ran = (7..17)
        .map(run)
        .find(|ran| ran.code == 1 && ran.read("workload.json").contains(r#""safety""#))
        .unwrap()
        .expect(1, "failed");
    for _ in 0..2 {
        let again = test.expect(&format!("replay {}", ran.name()), 1, EXACT);
        assert!(again.read("history.jsonl") == ran.read("history.jsonl"));
    }
}

#[test]
#[ignore = "it saturates the host for a quarter of an hour"]
fn etcd_has_no_election_without_a_fault_on_a_saturated_host() {
    let test = scenario("etcd-workload", &["topology.toml"]);
    let line = "test . --deterministic --seed 7 --time 15s --faults none";
    let ran = on_a_busy_host(|| test.expect(line, 0, "passed"));
    let won = |number| {
        let console = ran.read(&format!("node{number}-console.log"));
        console.matches("became leader at term").count()
    };
    assert_eq!((1..=3).map(won).sum::<usize>(), 1);
}

#[test]
#[ignore = "two runs of the etcd script take five minutes"]
fn the_etcd_script_has_the_same_events_twice() {
    let test = scenario("etcd", &["topology.toml", "test.py"]);
    let run = || test.expect("test . --deterministic --seed 7", 0, "passed");
    let (first, second) = (run(), run());
    assert_eq!(first.hashes(), second.hashes());
    // Those before the first machine's start describe the host and its cache.
    let events = |ran: &Ran| {
        let events = ran.lines("events.jsonl").into_iter();
        Vec::from_iter(events.filter(|event| event["at_ms"].as_f64().unwrap() > 0.0))
    };
    assert!(events(&first).len() > 30);
    assert_eq!(events(&first), events(&second));
}
