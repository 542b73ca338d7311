//! Named operations, member changes and upgrades, on real machines.

use serde_json::{Value, json};

use super::{TOPOLOGY, Test};

const CLUSTER: &str = r#"
[workload]
kind = "register"
program = ["python3", "client.py"]
port = 80
clients = 1
time = "1s"
exits = "failure"
[machines.n]
count = 3
memory_mib = 128
data_disk = true
services.web.command = ["httpd", "-f"]
"#;

/// Each step succeeds only if the server is in the right state for it.
const MEMBERS: &str = r#"
[faults.members]
prepare = 'test -n "$MVM_SERVER_PID"; echo "id$MVM_TARGET_NUMBER"'
remove = 'test "$(hostname)" != "$MVM_TARGET"; test "$MVM_PREPARED" = "id$MVM_TARGET_NUMBER"'
wipe = 'test -z "$MVM_SERVER_PID"; touch /data/wiped'
add = 'echo token'
join = 'test -z "$MVM_SERVER_PID"; test "$MVM_ADDED" = token; rm /data/wiped'
caught_up = 'test -n "$MVM_SERVER_PID"'
"#;

fn with_operation(keys: &str) -> Test {
    let faults = format!("kinds = ['flush'], operations.flush = {{ {keys} }}");
    Test::new(&TOPOLOGY.replace("kinds = []", &faults), "pass")
}

fn fault(at_ms: u64, lasts_ms: u64, kind: &str, machines: &[&str]) -> Value {
    json!({"at_ms": at_ms, "lasts_ms": lasts_ms, "fault": kind, "name": "flush", "target": "one", "machines": machines})
}

fn save(test: &Test, faults: &[Value]) {
    let saved = json!({"version": 2, "test": ".", "seed": 1, "kind": "register", "clients": 1, "time_ms": 1000, "faults": faults});
    test.write("workload.json", &saved.to_string());
}

#[track_caller]
fn assert_order(said: &str, first: &str, second: &str) {
    let places = said.find(first).zip(said.find(second));
    assert!(
        places.is_some_and(|(first, second)| first < second),
        "{said}"
    );
}

#[test]
fn an_operation_is_covered_saved_and_replayed() {
    let test = with_operation(
        r#"begin = 'cat /proc/$MVM_SERVER_PID/comm', end = 'test "$MVM_BEGUN $MVM_TARGET" = "httpd one"'"#,
    );
    let said = test.expect("test . --seed 1", 0, "one: flush ended");
    assert!(said.contains("begin of flush printed: httpd"), "{said}");
    let run = test.run_of(&said);
    assert_eq!(test.saved(&run)["faults"][0]["name"], "flush");
    let run = test.run_of(&test.expect(&format!("replay {run}"), 0, "one: flush ended"));
    let covered = &test.saved(&run)["coverage"]["faults"][0];
    assert!(covered["kind"] == "flush" && covered["targets"]["one"].as_u64() > Some(0));
}

#[test]
fn an_operation_that_always_fails_is_unknown_with_its_output() {
    let test = with_operation("begin = 'echo no space >&2; false; true'");
    let verdict = "never happened: flush (last error: begin failed on one";
    let said = test.expect("test . --seed 1", 3, verdict);
    assert!(said.contains("stderr: no space"), "{said}");
}

#[test]
fn a_client_declares_an_operation_and_a_typo_boots_nothing() {
    let test = Test::new(TOPOLOGY, "pass");
    let branches = r#"if f == "faults":
        answer["value"] = {"operations": {"flush": {"begin": True}}}
    elif f == "step":
        with open("step", "w") as file:
            file.write(" ".join([key, value["step"], value["target"]]))
    elif f == "leader":"#;
    let client = test.read(".", "client.py");
    test.write(
        "client.py",
        &client.replace(r#"if f == "leader":"#, branches),
    );
    let said = test.expect("test . --faults flsuh", 3, "did you mean \"flush\"?");
    assert!(!said.contains("start the cluster"), "{said}");
    test.expect("test . --faults flush", 0, "passed");
    assert_eq!(test.read(".", "step"), "flush begin one");
}

#[test]
fn other_faults_begin_while_a_command_runs() {
    // Only the kill ends the command.
    let test = with_operation("begin = 'while pidof httpd; do sleep 0.1; done'");
    save(
        &test,
        &[
            fault(1, 1, "operation", &["one"]),
            fault(1000, 1000, "kill", &["one"]),
        ],
    );
    let said = test.expect("replay .", 0, "passed");
    assert!(
        said.contains("flush ended") && !said.contains("flush failed"),
        "{said}"
    );
}

#[test]
fn the_exit_in_an_outage_is_no_failure() {
    let test = with_operation("begin = 'kill $MVM_SERVER_PID', outage = true");
    let topology = test.read(".", "topology.toml");
    test.write(
        "topology.toml",
        &topology.replace("port = 80", "port = 80, exits = 'failure'"),
    );
    let said = test.expect("test . --seed 1", 0, "passed");
    assert!(!said.contains("no longer listens"), "{said}");
}

#[test]
fn members_change_one_at_a_time_and_a_removed_one_is_not_restarted() {
    let test = Test::new(&format!("{CLUSTER}{MEMBERS}"), "pass");
    save(
        &test,
        &[
            fault(1, 2000, "remove-member", &["n2"]),
            fault(1000, 100, "kill", &["n1", "n2"]),
            fault(1001, 1, "replace-member", &["n3"]),
        ],
    );
    let said = test.expect("replay .", 0, "n3: replace-member ended");
    assert_order(&said, "n2: remove-member ended", "n3: replace-member");
    assert_eq!(
        test.saved(&test.run_of(&said))["faults"][1]["machines"],
        json!(["n1"])
    );
}

#[test]
fn a_spare_is_added_and_a_removal_that_never_succeeds_is_unknown() {
    let topology = format!("{CLUSTER}{MEMBERS}spares = ['n3']\n");
    let test = Test::new(&topology, "pass");
    let said = test.expect("test . --faults add-member", 0, "n3: add-member ended");
    assert_order(&said, "n3: remove-member ended", "n3: add-member");
    let broken = topology.replace("remove = '", "remove = 'false; ");
    test.write(
        "topology.toml",
        &format!("{broken}timeout = '5s'\n[faults]\nrecovery = '1s'"),
    );
    test.expect(
        "test . --faults add-member",
        3,
        "could not finish remove-member of n3: remove failed",
    );
}

#[test]
fn a_rollout_upgrades_every_machine() {
    let upgrade = "upgrades = [{ version = 'new', environment.VERSION = '2' }]\n";
    let test = Test::new(&format!("{CLUSTER}{upgrade}"), "pass");
    let said = test.expect(
        "test . --faults upgrade,downgrade,kill --seed 1",
        0,
        "passed",
    );
    assert!(said.contains("command line unchanged on n"), "{said}");
    for name in ["n1", "n2", "n3"] {
        let count = |kind: &str| said.matches(&format!("{name}: {kind} ended")).count();
        assert_eq!(count("upgrade"), count("downgrade") + 1, "{said}");
    }
}

#[test]
fn a_stopped_member_is_started_again_if_its_removal_needs_it() {
    let remove = "remove = 'nc $MVM_TARGET_ADDRESS 80 </dev/null; ";
    let steps = MEMBERS.replace("remove = '", remove);
    let test = Test::new(&format!("{CLUSTER}{steps}timeout = '10s'"), "pass");
    let mut replacement = fault(1, 500, "replace-member", &["n2"]);
    replacement["while_down"] = true.into();
    save(&test, &[replacement]);
    let said = test.expect("replay .", 0, "passed");
    assert_order(&said, "will retry: remove failed", "replace-member ended");
}

#[test]
fn the_time_limit_of_a_recovery_applies_to_each_step() {
    let steps = ["prepare", "remove", "wipe", "add", "join", "caught_up"];
    let steps = steps.map(|step| format!("{step} = 'sleep 6'\n")).concat();
    let faults = "[faults]\nrecovery = '1s'\n[faults.members]\ntimeout = '10s'\n";
    let test = Test::new(&format!("{CLUSTER}{faults}{steps}"), "pass");
    save(&test, &[fault(1, 500, "replace-member", &["n2"])]);
    test.expect("replay .", 0, "n2: replace-member ended");
}

#[test]
fn a_fault_waits_for_the_only_machine_until_an_outage_is_over() {
    let test = with_operation("begin = 'kill $MVM_SERVER_PID', outage = true");
    save(
        &test,
        &[
            fault(1, 1, "operation", &["one"]),
            fault(3, 500, "kill", &["one"]),
        ],
    );
    let run = test.run_of(&test.expect("replay .", 0, "passed"));
    assert_eq!(test.saved(&run)["faults"][1]["fault"], "kill");
}
