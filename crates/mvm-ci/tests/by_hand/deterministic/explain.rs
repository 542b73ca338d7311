//! `mvm-ci explain`, on a failure whose moment is known.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Ran, Test};

/// The guest draws a number in the middle of the run, and the end fails for one number.
const SCRIPT: &str = r#"
import time
one.succeed("true")
time.sleep(3)
one.succeed("od -An -N8 -tx8 /dev/urandom > /tmp/drawn")
time.sleep(4)
drawn = one.succeed("cat /tmp/drawn").strip()
log.info(f"drew {drawn}")
assert drawn != "UNLUCKY"
"#;

fn unlucky_run() -> (Test, Ran) {
    let test = Test::new(&[("topology.toml", "[machines.one]"), ("test.py", SCRIPT)]);
    let passed = test.expect("test . --deterministic --seed 1", 0, "drew ");
    test.write("test.py", &SCRIPT.replace("UNLUCKY", passed.after("drew ")));
    let failed = test.expect("test . --deterministic --seed 1", 1, "AssertionError");
    (test, failed)
}

fn explanation(ran: &Ran) -> Value {
    serde_json::from_str(&ran.read("explain.json")).unwrap()
}

#[test]
fn the_interval_holds_the_decisive_command() {
    let (test, ran) = unlucky_run();
    let runs = || {
        fs::read_dir(test.path().join("mvm-ci-runs"))
            .unwrap()
            .count()
    };
    let before = runs();
    let explained = test.expect("explain --json", 0, "The failure became certain");
    let mut line: serde_json::Value = explained.said.lines().next().unwrap().parse().unwrap();
    let result = line.as_object_mut().unwrap().remove("result").unwrap();
    assert_eq!(result["exit_code"], 0);
    assert_eq!(line, explanation(&ran));
    let finding = &explanation(&ran)["findings"][0];
    let [from_ms, to_ms] = ["from_ms", "to_ms"].map(|key| finding[key].as_f64().unwrap());
    let events = ran.lines("events.jsonl");
    let draw = events
        .iter()
        .rfind(|event| event["command"].to_string().contains("urandom"));
    let [end_ms, took_ms] =
        ["at_ms", "duration_ms"].map(|key| draw.unwrap()[key].as_f64().unwrap());
    assert!(
        from_ms <= end_ms && end_ms - took_ms <= to_ms && to_ms - from_ms < 200.0,
        "{}",
        explained.said
    );
    assert!(
        ran.read("report.html")
            .contains("The failure became certain")
    );
    assert_eq!(runs(), before);

    test.write("test.py", SCRIPT);
    test.expect("explain --test .", 3, "its replay took another course")
        .expect(3, "test.py differs");
    assert_eq!(explanation(&ran)["ending"], "finished");
}

#[test]
fn a_signal_keeps_the_results_so_far() {
    let (test, ran) = unlucky_run();
    let mut child = test
        .command("explain")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut rounds = lines.filter(|line| line.as_ref().unwrap().starts_with("running "));
    assert!(rounds.nth(1).is_some());
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    let saved = explanation(&ran);
    assert_eq!(saved["ending"], "interrupted");
    assert_eq!(saved["samples"][0]["passed"], 2);
}

#[test]
fn only_failed_deterministic_runs_are_accepted() {
    let test = Test::new(&[("workload.json", "{}"), ("steps.bin", "")]);
    test.expect("explain", 2, "could not find a failed run");
    test.expect("explain .", 2, "not the directory of a deterministic run");
    let record = r#"{"version": 1, "seed": 1, "test": {}, "inputs": {}, "machines": {},
        "end": {"at_ns": 1, "verdict": "passed"}}"#;
    test.write("simulation.json", record);
    test.write("verdict.json", r#"{"verdict": "passed"}"#);
    test.expect("explain .", 2, "it did not fail");
}
