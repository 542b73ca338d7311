//! Every way in which a workload ends, on real machines. The system under test is in the clients, so that each test decides what it does.

use std::{fs, path::PathBuf, process::Command};

use serde_json::Value;
use tempfile::TempDir;

const TOPOLOGY: &str = r#"
workload = { kind = "register", program = ["python3", "client.py"], port = 80, clients = 1, time = "1s" }
faults = { kinds = [], every = "1s", recovery = "2m" }
[machines.one]
memory_mib = 128
services.web.command = ["httpd", "-f"]
"#;

/// One client with registers of its own. `BUG` may change what it has and what it answers.
const CLIENT: &str = r#"
import json, sys

values, count = {}, 0
for line in sys.stdin:
    call = json.loads(line)
    f, key, value, answer = call["f"], call["key"], call["value"], {"type": "ok"}
    if f == "leader":
        answer = {"type": "fail", "error": "unsupported"}
    elif f in ("read", "write", "cas"):
        count += 1
        if f == "read":
            answer["value"] = values.get(key)
        elif f == "cas" and values.get(key) != value[0]:
            answer = {"type": "fail"}
        else:
            values[key] = value[1] if f == "cas" else value
        BUG
    print(json.dumps(answer), flush=True)
"#;

struct Test(TempDir);

impl Test {
    fn new(topology: &str, bug: &str) -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::write(folder.path().join("topology.toml"), topology).unwrap();
        fs::write(folder.path().join("client.py"), CLIENT.replace("BUG", bug)).unwrap();
        Self(folder)
    }

    /// Runs a command in the test's folder, which must end with this code and print these words. Returns all that it printed.
    #[track_caller]
    fn expect(&self, arguments: &str, code: i32, words: &str) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
        command
            .args(arguments.split(' '))
            .current_dir(self.0.path());
        let output = command.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {said}");
        assert!(said.contains(words), "{arguments}: no {words:?} in {said}");
        said
    }

    /// The name of a run's folder, from the test's folder.
    fn run_of(&self, said: &str) -> String {
        let folder = said
            .lines()
            .find_map(|line| line.strip_prefix("run folder: "));
        let folder = PathBuf::from(folder.unwrap());
        format!("mvm-ci-runs/{}", folder.file_name().unwrap().display())
    }

    fn read(&self, run: &str, file: &str) -> String {
        fs::read_to_string(self.0.path().join(run).join(file)).unwrap()
    }

    fn saved(&self, run: &str) -> Value {
        serde_json::from_str(&self.read(run, "workload.json")).unwrap()
    }
}

#[test]
fn a_system_that_forgets_is_convicted_at_once_and_the_run_is_repeated_and_shrunk() {
    let test = Test::new(TOPOLOGY, "values.clear()");
    let said = test.expect("test . --time 1h --seed 1", 1, "process 0 ");
    let run = test.run_of(&said);
    assert_eq!(test.saved(&run)["broken"], "safety");
    assert!(test.read(&run, "report.html").contains("process 0 "));
    let check = format!("check {run}/history.jsonl --model register");
    test.expect(&check, 1, "invalid");
    test.expect(&format!("replay {run}"), 1, "process 0 ");
    let smallest = "the smallest: 0 faults of 0.0 s in all, 1 client; it failed in 2 of 2 runs";
    test.expect(&format!("shrink {run}"), 0, smallest);
    test.expect(&format!("shrink {run} --for 1ms"), 3, "0 of 0 runs");

    const LAST_READS: &str = "all is read once more";
    assert!(!said.contains(LAST_READS), "{said}");
    test.expect("test . --keep-going --time 3s --seed 1", 1, LAST_READS);
}

#[test]
fn a_system_that_serves_no_more_has_not_recovered() {
    let bug = r#"answer = answer if count == 1 else {"type": "fail", "error": "it is down"}"#;
    let test = Test::new(&TOPOLOGY.replace("2m", "1s"), bug);
    let said = test.expect("test .", 1, "the system did not recover");
    assert!(said.contains("it is down"), "{said}");
    assert_eq!(test.saved(&test.run_of(&said))["broken"], "liveness");
}

#[test]
fn a_script_tells_violations_apart_by_their_class() {
    let down = r#"answer = answer if count == 1 else {"type": "fail", "error": "it is down"}"#;
    let script = "\
try:
    workload.run()
except SafetyViolation as violation:
    assert isinstance(violation, RequestedAssertionFailed)
    print('caught:', violation)
";
    for (bug, recovery, code, words) in [
        ("values.clear()", "2m", 0, "caught: "),
        (
            down,
            "1s",
            1,
            "LivenessViolation: the system did not recover",
        ),
    ] {
        let test = Test::new(&TOPOLOGY.replace("2m", recovery), bug);
        fs::write(test.0.path().join("test.py"), script).unwrap();
        test.expect("test . --seed 1", code, words);
    }
}

#[test]
fn a_run_without_a_change_proves_nothing() {
    let bug = r#"answer = {"type": "ok"} if f == "read" else {"type": "fail"}; values.clear()"#;
    let test = Test::new(TOPOLOGY, bug);
    test.expect("test .", 3, "the run proves nothing");
}

#[test]
fn a_port_on_which_nothing_listens_is_named() {
    let topology = TOPOLOGY.replace("port = 80", "port = 81, setup = \"1s\"");
    let test = Test::new(&topology, "pass");
    test.expect("test .", 3, "nothing listens on port 81 of one");
}

#[test]
fn a_script_runs_the_workload_and_finds_all_healed() {
    let second = TOPOLOGY.split_once("[machines.one]").unwrap().1;
    let test = Test::new(&format!("{TOPOLOGY}[machines.two]{second}"), "pass");
    let script = r#"
counted = workload.run(faults=["partition", "pause", "clock"], time=6)
assert counted["exercised"]["during_faults"] > 0, counted
one.wait_until_succeeds("ping -c 1 two", timeout=60)
assert all(abs(node.clock.offset()) < 5 for node in machines)
"#;
    fs::write(test.0.path().join("test.py"), script).unwrap();
    let said = test.expect("test . --seed 1", 0, "all is healed");
    let run = test.run_of(&said);
    assert!(test.read(&run, "report.html").contains("passed"));
    assert_ne!(test.saved(&run)["faults"], serde_json::json!([]));
}
