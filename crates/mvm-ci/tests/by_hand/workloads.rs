//! Every way in which a workload ends, on real machines. The system under test is in the clients, so that each test decides what it does.

mod aiming;
mod bypass;
mod endurance;
mod hints;
mod incidents;
mod models;
mod mutexes;
mod operations;
mod pacing;
mod properties;
mod records;
mod shards;
mod targets;

use std::{fs, path::PathBuf, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use crate::pty::Pty;

pub(crate) const TOPOLOGY: &str = r#"
workload = { kind = "register", program = ["python3", "client.py"], port = 80, clients = 1, time = "1s" }
faults = { kinds = [], every = "1s", recovery = "2m" }
[machines.one]
memory_mib = 128
services.web.command = ["httpd", "-f"]
"#;

/// One client with registers of its own. `BUG` may change what it has and what it answers.
pub(crate) const CLIENT: &str = r#"
import json, os, sys, time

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

/// Lets the runs of a client that needs no server pass.
pub(crate) fn for_stand_in(topology: &str) -> String {
    let rule = "verdict.allow.nothing-tested = ['connections']\n";
    format!("{rule}{}", topology.trim_start_matches(rule))
}

/// Keeps the registers of [`CLIENT`] in a file.
const SHARED: &str =
    "import dbm.dumb, shelve; values, count = shelve.Shelf(dbm.dumb.open('values')), 0";

/// A `BUG` that fails from a client's second operation on, also after the client is started again.
const STAYS_DOWN: &str = r#"if count > 1 or os.path.exists("down"): open("down", "w"); answer = {"type": "fail", "error": "it is down"}"#;

fn two_machines() -> String {
    let second = TOPOLOGY.split_once("[machines.one]").unwrap().1;
    format!("{TOPOLOGY}[machines.two]{second}")
}

struct Test(TempDir);

impl Test {
    fn new(topology: &str, bug: &str) -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let test = Self(folder);
        test.write("topology.toml", topology);
        test.write("client.py", &CLIENT.replace("BUG", bug));
        test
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

    fn write(&self, file: &str, text: &str) {
        let text = match file {
            "topology.toml" => &for_stand_in(text),
            _ => text,
        };
        fs::write(self.0.path().join(file), text).unwrap();
    }

    /// Returns the events of a run whose names begin so.
    fn events(&self, run: &str, name: &str) -> Vec<Value> {
        let text = self.read(run, "events.jsonl");
        let events = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        events
            .filter(|event| event["event"].as_str().unwrap().starts_with(name))
            .collect()
    }

    fn saved(&self, run: &str) -> Value {
        serde_json::from_str(&self.read(run, "workload.json")).unwrap()
    }
}

#[test]
fn a_regression_test_fails_until_the_fix() {
    let test = Test::new(TOPOLOGY, "values.clear()");
    let run = test.run_of(&test.expect("test .", 1, "process 0 "));
    let said = test.expect("regress", 0, "it failed 12 of 12 times");
    let file = said
        .lines()
        .find_map(|it| it.strip_prefix("regression test: "));
    let file = file.unwrap().rsplit('/').next().unwrap();
    test.expect("test . --list", 0, file);
    test.expect("test . --list --workload set", 0, "skipping");
    test.expect(&format!("test {file} --jobs 1"), 1, "1 of 1 now");
    let shard = format!("test {file} --for 1s --shard 1/1 --seed 1 --runs shards");
    test.expect(&shard, 1, "times before");
    test.expect("merge shards", 1, "times before");

    test.write("client.py", &CLIENT.replace("BUG", "pass"));
    test.expect(&format!("replay {run}"), 0, "cannot confirm a fix");
    test.expect(&format!("replay {run} --repeat 2"), 0, "in 0 of 2 runs");
    test.expect("test . --junit junit.xml", 0, "2 of 2 passed");
    let junit = test.read(".", "junit.xml");
    assert!(junit.contains("12 times before, 0 of 3 now"), "{junit}");
    let saved = test.read(".", file);
    let weaker = TOPOLOGY.replace("port =", "consistency = \"sequential\", port =");
    test.write("topology.toml", &weaker);
    let said = test.expect(&format!("test {file}"), 3, "consistency level has changed");
    assert!(said.contains("starting run 1 of 3"), "{said}");
    let mut renamed: Value = serde_json::from_str(&saved).unwrap();
    renamed["faults"] = serde_json::json!([{"at_ms": 0, "lasts_ms": 1, "fault": "partition",
        "target": "one", "machines": ["gone"]}]);
    test.write(file, &renamed.to_string());
    test.expect(&format!("test {file}"), 3, "no such machine");
    test.write(file, &saved.replace("\n  \"servers\": ", "\"servers\": 9"));
    test.expect(&format!("test {file}"), 3, "the number of servers");
}

#[test]
fn a_violation_ends_the_run_which_is_replayed_and_shrunk() {
    let test = Test::new(TOPOLOGY, "values.clear()");
    test.expect("replay", 2, "could not find a failed run");
    let said = test.expect("test . --time 1h --seed 1", 1, "process 0 ");
    assert!(!said.contains("the leader changed"), "{said}");
    let run = test.run_of(&said);
    assert!(said.contains("mvm-ci regress ") && !said.contains("mvm-ci debug "));
    let verdict = test.read("mvm-ci-runs/latest/failure", "verdict.json");
    assert!(verdict.contains("likely_cause"), "{verdict}");
    assert_eq!(test.saved(&run)["broken"], "safety");
    assert!(test.read(&run, "report.html").contains("process 0 "));
    let check = format!("check {run}/history.jsonl --model register");
    test.expect(&check, 1, "invalid");
    let said = test.expect(&format!("replay {run}"), 1, "process 0 ");
    assert!(said.contains("reproduced: the failure recurred"), "{said}");
    let smallest = "the search finished\nthe smallest: 0 faults of 0.0 s in all, 1 client; it failed in 10 of 10 fresh runs";
    let said = test.expect(&format!("shrink {run}"), 0, smallest);
    let result = said.split_once("run it again: ").unwrap().1;
    let result = result.lines().next().unwrap().rsplit('/').next().unwrap();
    let latest = format!("the latest failed run: mvm-ci-runs/{result}\n");
    test.expect("replay", 1, &latest);
    let unshrunk = test.read(&format!("mvm-ci-runs/{result}"), "unshrunk.json");
    assert_eq!(unshrunk, test.read(&run, "workload.json"));
    test.expect(
        &format!("shrink {run} --for 1ms"),
        3,
        "the search ran out of time",
    );

    let steps = test.events(&run, "step_ended");
    let outcome =
        |step: &str| &steps.iter().find(|event| event["step"] == step).unwrap()["outcome"];
    assert_eq!(
        (outcome("inject faults"), outcome("final reads")),
        (&"failed".into(), &"passed".into())
    );
}

#[test]
fn without_a_name_the_latest_failed_run_is_replayed() {
    let test = Test::new(TOPOLOGY, "values.clear()");
    test.expect("test .", 1, "process 0 ");
    let latest = test.run_of(&test.expect("test .", 1, "process 0 "));
    test.write("client.py", &CLIENT.replace("BUG", "pass"));
    // The first replay passes, so the second one chooses the same run.
    for command in ["replay", "replay mvm-ci-runs"] {
        test.expect(command, 0, &format!("the latest failed run: {latest}\n"));
    }
}

#[test]
fn a_terminal_shows_how_far_faults_and_shrinking_are() {
    let test = Test::new(TOPOLOGY, "pass");
    let start = |arguments: &str| {
        let mut base = Command::new("setsid");
        base.current_dir(test.0.path()).env("TERM", "xterm");
        let mut program = vec![env!("CARGO_BIN_EXE_mvm-ci")];
        program.extend(arguments.split(' '));
        Pty::start(base, &program)
    };
    let interrupt = |terminal: Pty| {
        terminal.type_in("\x03");
        assert_eq!(terminal.end().code, Some(130));
    };
    let mut terminal = start("test . --faults pause --time 1h");
    terminal.see("fault 1 of ");
    terminal.see(" operations succeeded");
    interrupt(terminal);

    test.write("client.py", &CLIENT.replace("BUG", "values.clear()"));
    let said = test.expect("test .", 1, "process 0 ");
    assert!(!said.contains('\x1b'), "{said}");
    let mut terminal = start("shrink --for 1h");
    terminal.see("shrinking for up to 1h; the smallest so far: 0 faults");
    interrupt(terminal);
}

#[test]
fn a_system_that_serves_no_more_has_not_recovered() {
    let test = Test::new(&TOPOLOGY.replace("2m", "1s"), STAYS_DOWN);
    let said = test.expect("test .", 1, "the system did not recover");
    assert!(said.contains("one was unavailable (it is down)"), "{said}");
    let run = test.run_of(&said);
    assert_eq!(test.saved(&run)["broken"], "liveness");
    assert!(
        test.read(&run, "verdict.json")
            .contains(r#""validity": "unknown""#)
    );
}

#[test]
fn lost_data_is_reported_first_also_if_the_system_does_not_recover() {
    let topology = TOPOLOGY
        .replace("2m", "1s")
        .replace("\"register\"", "\"set\", consistency = \"serializable\"");
    let test = Test::new(&topology, "pass");
    let client = r#"
import json, sys
for line in sys.stdin:
    f = json.loads(line)["f"]
    with open("adds", "a") as file:
        file.write("+" * (f == "add"))
        adds = file.tell()
    print(json.dumps({"type": "fail", "error": "read-only"} if f == "add" and adds > 61 else {"type": "ok", "value": []}))
"#;
    test.write("client.py", client);
    let said = test.expect("test .", 1, "61 acknowledged writes were lost; ");
    assert!(said.contains("also, the system did not recover"), "{said}");
    assert_eq!(test.saved(&test.run_of(&said))["lost"], 61);
}

#[test]
fn a_starved_host_excuses_timeouts_but_not_prompt_errors() {
    // The client takes the processor from the program that runs it.
    let bug = r#"if count > 1 or os.path.exists("down"): open("down", "w"); os.kill(os.getppid(), 19); time.sleep(0.5); os.kill(os.getppid(), 18); answer = {"type": "fail", "error": "slow"}"#;
    for (seconds, code, words) in [
        ("1.5", 3, "waited for a host CPU"),
        ("0.2", 1, "one was unavailable (slow)"),
    ] {
        let test = Test::new(&TOPOLOGY.replace("2m", "1s"), &bug.replace("0.5", seconds));
        test.expect("test .", code, words);
    }
}

#[test]
fn a_failed_recovery_of_an_overloaded_machine_is_unknown() {
    let busy = "services.busy.command = ['sh', '-c', 'while :; do :; done']\n";
    let test = Test::new(&(TOPOLOGY.replace("2m", "1s") + busy), STAYS_DOWN);
    test.expect("test .", 3, "% of that time");
}

#[test]
fn a_client_that_dies_or_never_succeeds_makes_the_verdict_unknown() {
    for (bug, words) in [
        ("f == 'cas' and value['new']", "TypeError: list indices"),
        (
            r#"if f == 'cas': values[key] = value[0]; answer = {"type": "fail", "error": "typo"}"#,
            "no cas succeeded (last error: typo)",
        ),
    ] {
        let test = Test::new(TOPOLOGY, bug);
        // Its registers must outlast it.
        let client = test
            .read(".", "client.py")
            .replace("values, count = {}, 0", SHARED);
        test.write("client.py", &client);
        test.expect("test .", 3, words);
    }
    let test = Test::new(TOPOLOGY, "pass");
    test.write(
        "client.py",
        &test.read(".", "client.py").replace(
            "    if f == \"leader\":",
            "    assert f != 'setup', 'no tables'\n    if f == 'leader':",
        ),
    );
    test.expect("test .", 3, "AssertionError: no tables");
}

#[test]
fn an_interrupted_run_reports_what_it_has_seen() {
    let test = Test::new(TOPOLOGY, "count == 50 and os.kill(os.getppid(), 15)");
    let said = test.expect(
        "test . --time 1h",
        130,
        "to check its history so far: mvm-ci check ",
    );
    assert!(said.contains("operation           ok"), "{said}");
    assert!(said.contains(" --model register\n"), "{said}");
    test.expect("test . --time 1h --for 1h", 130, "operation           ok");
}

#[test]
fn mistakes_are_refused_before_anything_boots() {
    let test = Test::new(TOPOLOGY, "pass");
    test.expect(
        "test . --faults power",
        2,
        "could not inject the fault power: one has no disk",
    );
    test.write("client.py", "print('starting')\ninput()\ninput()");
    test.expect("test .", 3, "standard output");
    assert!(!test.0.path().join("mvm-ci-runs").exists());
}

#[test]
fn every_kind_happens_however_short_the_time() {
    let machine = |name| {
        format!(
            "[machines.{name}]\nmemory_mib = 128\ndata_disk = true\nservices.web.command = ['sh', '-c', 'exec 3>>/data/log; date >&3; exec httpd -f']\n"
        )
    };
    let topology = TOPOLOGY.split_once("[machines.one]").unwrap().0.to_owned()
        + &machine("one")
        + &machine("two")
        + &machine("three");
    let test = Test::new(&topology, "pass");
    let said = test.expect("test . --faults all --seed 1", 0, "disk-lie");
    let run = test.run_of(&said);
    let faults = test
        .events(&run, "")
        .into_iter()
        .filter(|event| event["fault"].is_object());
    let faults = String::from_iter(faults.map(|event| event["fault"].to_string()));
    let names = "partition bridge_between majorities_ring one_way delay loss rate kill stop_process crash power_loss pause hang cpu_limit \
                 disk_slow disk_stall disk_errors disk_full disk_lie";
    for name in names.split(' ') {
        assert!(
            faults.contains(&format!("\"{name}\"")),
            "no {name} in {faults}"
        );
    }
    // The damage of files comes last, and a lying disk may have ruined the file system by then.
    let is_ruined = said.contains("stayed off after damage");
    assert!(
        faults.contains("clock_") && (faults.contains("_files") || is_ruined),
        "{faults}"
    );
}

#[test]
fn a_replay_of_the_first_format_hits_the_current_leader() {
    let test = Test::new(&two_machines(), "pass");
    let leads = r#"{"type": "ok", "value": "two"}"#;
    test.write(
        "client.py",
        &test
            .read(".", "client.py")
            .replace(r#"{"type": "fail", "error": "unsupported"}"#, leads),
    );
    let saved = r#"{"version": 1, "test": ".", "seed": 1, "kind": "register", "clients": 1, "time_ms": 1000, "exercised": null, "broken": null,
        "faults": [{"at_ms": 100, "lasts_ms": 500, "fault": "hang", "target": "leader", "machines": ["one"]}]}"#;
    test.write("workload.json", saved);
    let said = test.expect("replay .", 0, "hang");
    assert_eq!(
        test.saved(&test.run_of(&said))["faults"][0]["machines"],
        serde_json::json!(["two"])
    );
}

#[test]
fn only_hits_during_recovery_that_happened_are_recorded() {
    // The third start ends at once, which leaves nothing to kill.
    let server =
        "['sh', '-c', 'echo >>/run/starts; [ $(wc -l </run/starts) = 3 ] || exec httpd -f']";
    let test = Test::new(&TOPOLOGY.replace(r#"["httpd", "-f"]"#, server), "pass");
    let saved = r#"{"version": 2, "test": ".", "seed": 1, "kind": "register", "clients": 1, "time_ms": 1000, "exercised": null, "broken": null,
        "faults": [{"at_ms": 100, "lasts_ms": 100, "fault": "kill", "target": "all", "machines": ["one"], "again": [10.0, 1.0]}]}"#;
    test.write("workload.json", saved);
    let run = test.run_of(&test.expect("replay .", 0, "kill"));
    let kills = test.events(&run, "fault").into_iter();
    let kills = kills.filter(|event| event["fault"].to_string().contains("\"kill\""));
    let again = test.saved(&run)["faults"][0]["again"].clone();
    // The second kill ends the restart that is measured.
    assert_eq!(kills.count(), 2 + again.as_array().unwrap().len());
}

#[test]
fn a_hunt_runs_episodes_from_one_checkpoint_until_one_fails() {
    // The third episode is the first with a bug.
    let test = Test::new(TOPOLOGY, "len(runs) > 2 and values.clear()");
    test.write(
        "client.py",
        &format!(
            "import glob\nruns = glob.glob('mvm-ci-runs/.*-*')\n{}",
            test.read(".", "client.py")
        ),
    );
    let said = test.expect(
        "test . --for 10m --jobs 1 --faults hang",
        1,
        "2 of 3 episodes passed",
    );
    assert!(said.contains("\n    process 0 "), "no explanation: {said}");
    let run = test.run_of(&said);
    let ways = test
        .events(&run, "came_up")
        .into_iter()
        .map(|event| event["way"].clone());
    assert_eq!(Vec::from_iter(ways), ["restored"]);
    let cold = test.expect("test . --cold", 1, "process 0 ");
    assert_eq!(
        test.events(&test.run_of(&cold), "came_up")[0]["way"],
        "cold"
    );
}

#[test]
fn a_script_tells_violations_apart_by_their_class() {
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
            STAYS_DOWN,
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
fn servers_must_be_ready_before_a_checkpoint_and_after_a_restore() {
    let test = Test::new(TOPOLOGY, "pass");
    // Its folder makes this client, and so the checkpoint, unique.
    let lags = format!(
        "    if f == 'ready': assert not os.path.exists('lags'), 'it lags' # {}\n    if f == 'leader':",
        test.0.path().display()
    );
    let client = test.read(".", "client.py");
    test.write(
        "client.py",
        &client.replace("    if f == \"leader\":", &lags),
    );
    test.expect("test .", 0, "passed");
    test.write("lags", "");
    for is_restored in [true, false] {
        let said = test.expect("test .", 3, "failed at ready");
        assert_eq!(
            said.contains("came from a checkpoint"),
            is_restored,
            "{said}"
        );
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
    let said = test.expect("test .", 3, "nothing listens on port 81 of one");
    assert!(said.contains("the machine listens on"), "{said}");
}

#[test]
fn a_service_that_fails_at_its_start_ends_the_run() {
    let failing = "services.db.command = ['sh', '-c', 'echo no such folder >&2; exit 10']\n";
    // Another server has the port, or none has.
    for port in ["port = 80", "port = 81, setup = \"1h\""] {
        let test = Test::new(&(TOPOLOGY.replace("port = 80", port) + failing), "pass");
        let ended = "the service db of one ended before any fault (exit code 10); its last lines:";
        let said = test.expect("test .", 3, ended);
        assert!(said.contains("no such folder"), "{said}");
    }
    let set_up = format!("{TOPOLOGY}services.once.command = ['true']\n");
    Test::new(&set_up, "pass").expect("test .", 0, "passed");
}

#[test]
fn a_service_that_clients_do_not_reach_is_not_tested() {
    // The first server leaves the service, and stands for one that a package starts.
    let services = r#"["sh", "-c", "setsid httpd -p 127.0.0.1:80; exec httpd -f -p 127.0.0.2:80"]"#;
    let topology = TOPOLOGY.replace(r#"["httpd", "-f"]"#, services);
    Test::new(&topology, "pass").expect("test .", 3, "one has two servers for port 80");
}

#[test]
fn a_service_that_finds_its_port_taken_during_the_faults_is_not_tested() {
    // It starts when the client has made a request, which is during the faults.
    let late = r##"services.db.command = ["sh", "-c", "until [ -e /tmp/asked ]; do sleep 0.05; done; exec httpd -f"]
files."/srv/cgi-bin/ask" = { text = "#!/bin/sh\ntouch /tmp/asked\necho\n", mode = "0755" }
"##;
    let topology = TOPOLOGY.replace(r#""-f"]"#, r#""-f", "-h", "/srv"]"#) + late;
    let ask = r#"if count == 100: import http.client; web = http.client.HTTPConnection(address); web.request("GET", "/cgi-bin/ask"); web.getresponse()"#;
    let test = Test::new(&topology, "pass");
    let client = CLIENT.replace("BUG", ask).replace(
        "    if f == \"leader\":",
        "    address = value[\"address\"] if f == \"open\" else address\n    if f == \"leader\":",
    );
    test.write("client.py", &client);
    test.expect("test . --time 5s", 3, "clients reach web instead of db");
}

#[test]
fn a_start_script_that_cannot_run_is_explained() {
    let script = r#"["/opt/start.sh"]
files."/opt/start.sh" = { host = "start.sh", mode = "0755" }"#;
    let test = Test::new(&TOPOLOGY.replace(r#"["httpd", "-f"]"#, script), "pass");
    test.write("start.sh", "#!/bin/sh\r\nexec httpd -f\r\n");
    test.expect("test .", 3, "has Windows line endings");
}

#[test]
fn final_reads_do_not_wait_for_a_client_that_keeps_ending() {
    let test = Test::new(&TOPOLOGY.replace("\"register\"", "\"queue\""), "pass");
    let client = r#"
import json, sys
queue = []
for line in sys.stdin:
    call = json.loads(line)
    assert call["f"] != "drain", "cannot drain"
    queue += [call["value"]] * (call["f"] == "enqueue")
    print(json.dumps({"type": "ok", "value": queue.pop(0) if call["f"] == "dequeue" and queue else None}))
"#;
    test.write("client.py", client);
    let said = test.expect("test .", 3, "no final read succeeded for 12s");
    assert!(said.contains("cannot drain"), "{said}");
    assert!(!said.contains("run the test for longer"), "{said}");
}

#[test]
fn a_pass_says_what_unknown_outcomes_may_hide() {
    let test = Test::new(&TOPOLOGY.replace("\"register\"", "\"queue\""), "pass");
    let client = r#"
import json, os, sys
queue = []
for line in sys.stdin:
    call = json.loads(line)
    outcome = {"type": "ok", "value": None}
    if call["f"] == "enqueue" and queue and not os.path.exists("lost"):
        outcome = {"type": "fail", "error": "full until the first element is lost"}
    elif call["f"] == "enqueue":
        queue.append(call["value"])
    elif call["f"] == "drain":
        outcome["value"], queue = queue, []
    elif call["f"] == "dequeue" and len(queue) == 1 and not os.path.exists("lost"):
        open("lost", "w")
        outcome = {"type": "info", "error": "no response"}
    elif call["f"] == "dequeue" and queue:
        outcome["value"] = queue.pop(0)
    print(json.dumps(outcome))
"#;
    test.write("client.py", client);
    test.expect("test .", 0, "note: 1 element was never delivered");
}

#[test]
fn a_script_runs_the_workload_and_finds_all_healed() {
    let test = Test::new(&two_machines(), "pass");
    let script = r#"
counted = workload.run(faults=["partition", "pause", "clock"], time=6)
assert counted["exercised"]["during_faults"] > 0, counted
one.wait_until_succeeds("ping -c 1 two", timeout=60)
assert all(abs(node.clock.offset()) < 0.4 for node in machines)
"#;
    fs::write(test.0.path().join("test.py"), script).unwrap();
    let said = test.expect("test . --seed 1", 0, "heal and recover");
    let run = test.run_of(&said);
    assert!(test.read(&run, "report.html").contains("passed"));
    assert_ne!(test.saved(&run)["faults"], serde_json::json!([]));
}
