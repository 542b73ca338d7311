//! The targets and the timing of a workload's faults, on real machines.

use serde_json::{Value, json};

use super::{TOPOLOGY, Test, two_machines};

/// Replays faults, and returns the output and the run folder.
fn replay(test: &Test, faults: &Value) -> (String, String) {
    let saved = json!({"version": 2, "test": ".", "seed": 1, "kind": "register", "clients": 1, "time_ms": 1000, "faults": faults});
    test.write("workload.json", &saved.to_string());
    let said = test.expect("replay .", 0, "passed");
    let run = test.run_of(&said);
    (said, run)
}

#[test]
fn other_machines_and_services_are_hit_or_named() {
    let more = "services.worker.command = ['sleep', '1000']\nservices.once.command = ['true']\n\
                [machines.store]\nmemory_mib = 128\nservices.db.command = ['httpd', '-f', '-p', '81']\n";
    let topology = TOPOLOGY.replace("port = 80", "port = 80, servers = ['one']") + more;
    let test = Test::new(&topology, "pass");
    let command = "test . --faults kill --seed 1";
    test.expect(
        command,
        0,
        "no faults for one/worker, store (faults.machines = \"all\"",
    );
    test.write(
        "topology.toml",
        &topology.replace("kinds = []", "machines = 'all'"),
    );
    let said = test.expect(command, 0, "faults of role one/worker: kill");
    for hit in ["one: kill web", "one: kill worker", "store: kill db"] {
        assert!(said.contains(hit), "{said}");
    }
    assert!(
        !said.contains("kill once") && !said.contains("no fault"),
        "{said}"
    );
}

#[test]
fn a_service_that_runs_and_no_longer_listens_is_unknown() {
    let more = "services.worker.command = ['sleep', '1000']\n\
                services.db.command = ['sh', '-c', 'mkdir /tmp/lock && exec httpd -f -p 81; sleep 1000']\n";
    let topology = TOPOLOGY.replace("kinds = []", "only.worker = []") + more;
    let topology = topology.replace("2m", "1s");
    let down = "one no longer listens on port 81";
    let said = Test::new(&topology, "pass").expect("test . --faults kill --seed 1", 3, down);
    assert!(said.contains("[member-down, catching-up]"), "{said}");
}

#[test]
fn a_service_that_ends_at_every_start_fails_unless_its_machine_is_exempt() {
    let topology = two_machines().replace("2m", "1s")
        + "services.worker.command = ['sh', '-c', 'mkdir /tmp/lock && exec sleep 1000']\n";
    let (test, command) = (
        Test::new(&topology, "pass"),
        "test . --faults kill --seed 1",
    );
    let said = test.expect(command, 1, "worker ends at every start");
    assert_eq!(test.saved(&test.run_of(&said))["broken"], "liveness");
    test.write(
        "topology.toml",
        &format!("verdict.allow.member-down = ['two']\n{topology}"),
    );
    test.expect(command, 0, "worker on two does not stay up");
}

#[test]
fn a_service_that_needs_several_starts_is_supervised_until_it_is_up() {
    let more = "services.worker.command = ['sh', '-c', \
                'mkdir /tmp/0 || { sleep 2; { mkdir /tmp/1 || mkdir /tmp/2; } && exit 1; }; exec sleep 1000']\n";
    let topology = TOPOLOGY.replace("kinds = []", "only.idle = []")
        + more
        + "services.idle.command = ['sleep', '1000']";
    let said = Test::new(&topology, "pass").expect(
        "test . --faults kill --seed 1",
        0,
        "exited by itself 2 times",
    );
    assert!(
        said.contains("no faults for one/idle (faults.only"),
        "{said}"
    );
}

#[test]
fn without_a_leader_or_a_standstill_one_cut_lasts_for_the_whole_limit() {
    let topology = two_machines().replace("kinds = []", "kinds = ['partition'], failover = '4s'");
    let test = Test::new(&topology, "answer['node'] = ['one', 'two'][count % 2]");
    let said = test.expect("test . --seed 1", 0, "passed");
    let saved = test.saved(&test.run_of(&said));
    let mut faults = saved["faults"].as_array().unwrap().iter();
    // A starved client may look like a standstill.
    assert_ne!(
        faults.any(|fault| fault["lasts_ms"] == 4000),
        said.contains("failovers took"),
        "{said}"
    );
}

#[test]
fn a_damaged_machine_need_not_boot_again() {
    // It overwrites the magic number of its file system.
    let ruin = r#"data_disk = true
first_start = "set -- $(grep ' /data ' /proc/mounts); echo | dd of=$1 bs=1 seek=1080; sync"
"#;
    let test = Test::new(&(two_machines() + ruin), "pass");
    let on_two = |at_ms, fault| json!({"at_ms": at_ms, "lasts_ms": 50, "fault": fault, "lie_ms": 1, "stall_ms": 1, "target": "one", "machines": ["two"]});
    let kinds = ["disk-lie", "kill", "stop", "power", "pause", "disk-full"];
    let faults = Value::from_iter(
        kinds
            .iter()
            .zip(1..)
            .map(|(kind, step)| on_two(100 * step, *kind)),
    );
    let (said, _) = replay(&test, &faults);
    assert!(said.contains("two stayed off after damage"), "{said}");
}

#[test]
fn a_fault_on_a_server_that_is_down_does_not_count() {
    let faults = json!([
        {"at_ms": 100, "lasts_ms": 900, "fault": "kill", "target": "one", "machines": ["one"]},
        {"at_ms": 800, "lasts_ms": 100, "fault": "client-cut", "replies": true, "target": "one", "machines": ["one"]},
    ]);
    let (said, _) = replay(&Test::new(TOPOLOGY, "pass"), &faults);
    assert!(
        said.contains("left out: client-cut, because its target was not running"),
        "{said}"
    );
}

#[test]
fn an_acknowledgement_triggers_a_power_loss_and_work_follows_it() {
    let topology = TOPOLOGY.replace("every = \"1s\"", "every = \"10m\"") + "data_disk = true\n";
    let test = Test::new(&topology, "pass");
    let faults = json!([
        {"at_ms": 1, "lasts_ms": 1, "fault": "power", "stall_ms": 60_000, "on_acknowledgement": true, "target": "one", "machines": ["one"]},
        {"at_ms": 3, "lasts_ms": 1, "fault": "slow-disk", "ms": 1, "target": "one", "machines": ["one"], "load": "idle"},
    ]);
    let (_, run) = replay(&test, &faults);
    assert!(
        test.read(&run, "events.jsonl")
            .contains(r#""writes":"drop""#)
    );
    let saved = test.saved(&run);
    assert!(saved["exercised"]["done"].as_u64() > Some(100));
    assert_eq!(saved["faults"][1]["load"], "idle");
}

#[test]
fn a_slow_failover_is_awaited_and_its_absence_is_reported() {
    let topology = |limit| {
        two_machines().replace(
            "kinds = []",
            &format!("kinds = ['partition'], failover = '{limit}'"),
        )
    };
    let test = Test::new(&topology("1s"), "pass");
    test.expect("test . --seed 1", 0, "no failover was seen");
    // Forty questions take longer than an ordinary wait.
    let leads = r#"{"type": "ok", "value": "two" if (count := count + 1) > 40 else "one"}"#;
    let client = test.read(".", "client.py");
    test.write(
        "client.py",
        &client.replace(r#"{"type": "fail", "error": "unsupported"}"#, leads),
    );
    test.write("topology.toml", &topology("5m"));
    let run = test.run_of(&test.expect("test . --seed 1", 0, "failovers took up to"));
    test.expect(&format!("replay {run}"), 0, "failovers took up to");
}
