//! A workload whose client is a program, which runs in the clients' machine.

use super::{EXACT, Test};

pub(super) const TOPOLOGY: &str = r#"
workload = { kind = "register", program = ["bash", "client.sh"], port = 80, clients = 1, time = "4s" }
faults = { kinds = ["kill"], every = "2s" }
[machines.one]
services.web.command = ["httpd", "-f"]
"#;

/// Keeps the registers itself, and forgets them whenever the server does not answer.
pub(super) const CLIENT: &str = include_str!("client.sh");

#[test]
fn a_violation_replays_with_the_same_history_and_shrinks_with_one_run_per_candidate() {
    let test = Test::new(&[("topology.toml", TOPOLOGY), ("client.sh", CLIENT)]);
    let ran = test.expect("test . --deterministic --seed 1", 1, "process ");
    assert!(ran.hashes()["(clients)"].is_string());
    assert!(ran.read("history.jsonl").contains(r#""error":"refused""#));
    let copy = Test::new(&[("topology.toml", TOPOLOGY), ("client.sh", CLIENT)]);
    test.write("client.sh", "exit 1");
    let line = format!("PERL5LIB=/other replay {} --test .", ran.folder().display());
    let again = copy.expect(&line, 1, EXACT);
    test.write("client.sh", CLIENT);
    assert_eq!(again.read("history.jsonl"), ran.read("history.jsonl"));

    let shrunk = test.expect(
        &format!("shrink {}", ran.name()),
        0,
        "the smallest: 1 fault",
    );
    assert!(shrunk.said.contains(", run 1: "), "{}", shrunk.said);
    assert!(!shrunk.said.contains(", run 2: "), "{}", shrunk.said);

    test.write("client.sh", &CLIENT.replace("values=() ", ""));
    let changed = test.expect(&format!("replay {}", ran.name()), 3, "client.sh differs");
    assert!(!changed.said.contains(EXACT));
}

#[test]
fn a_script_that_skips_the_requested_workload_does_not_pass() {
    let test = Test::new(&[
        ("topology.toml", TOPOLOGY),
        ("client.sh", CLIENT),
        ("test.py", ""),
    ]);
    for line in [
        "test . --faults kill",
        "test . --faults kill --deterministic",
    ] {
        test.expect(line, 3, "did not call `workload.run()`");
    }
}

#[test]
fn operations_replay_exactly_and_shrink_to_the_harmful_one() {
    let faults = "['look', 'restart'], operations = { look.begin = 'true', \
                  restart = { begin = 'kill -9 $MVM_SERVER_PID', end = 'true', outage = true } }";
    let topology = TOPOLOGY.replace(r#"["kill"]"#, faults);
    let test = Test::new(&[("topology.toml", &topology), ("client.sh", CLIENT)]);
    let ran = test.expect(
        "test . --deterministic --seed 1 --keep-going",
        1,
        "process ",
    );
    test.expect("replay", 1, EXACT);
    let shrunk = test.expect(
        &format!("shrink {}", ran.name()),
        0,
        "the smallest: 1 fault",
    );
    assert!(shrunk.said.contains("one: restart"), "{}", shrunk.said);
}

#[test]
fn shrinking_an_older_run_falls_back_to_its_recorded_faults() {
    let test = Test::new(&[("topology.toml", TOPOLOGY), ("client.sh", CLIENT)]);
    let ran = test.expect("test . --deterministic --seed 1", 1, "process ");
    let mut record = ran.record();
    record["version"] = 1.into();
    // Its replay has no faults, and so misses the failure.
    record["test"]["schedule"] = serde_json::json!([[], null]);
    test.write(
        &format!("{}/simulation.json", ran.name()),
        &record.to_string(),
    );
    test.expect("shrink", 0, "older mvm-ci")
        .expect(0, "trying the recorded faults")
        .expect(0, "the smallest: 1 fault");
    test.expect("replay", 1, EXACT);

    test.write("client.sh", &CLIENT.replace("values=() ", ""));
    let command = format!("shrink {} --test .", ran.name());
    test.expect(&command, 3, "did not fail again");
}

#[test]
fn shrinking_works_on_an_episode_and_on_its_own_result() {
    let test = Test::new(&[("topology.toml", TOPOLOGY), ("client.sh", CLIENT)]);
    test.expect(
        "test . --deterministic --seed 1 --for 5m --jobs 1",
        1,
        "process ",
    );
    for _ in 0..2 {
        test.expect("shrink", 0, "the smallest: 1 fault")
            .expect(0, "1 client; its replay from the start is exact");
    }
}
