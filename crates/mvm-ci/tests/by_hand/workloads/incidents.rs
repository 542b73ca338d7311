//! Services and machines that end by themselves, and systems that lose what `setup` created.

use serde_json::Value;

use super::{TOPOLOGY, Test};

/// Returns a test with a service that runs `command` when the clients have begun.
fn with_service(command: &str, keys: &str) -> Test {
    let service = format!(
        "services.db.command = ['sh', '-c', 'until rm /tmp/shared/go 2>/dev/null; do sleep 0.05; done; {command}']\n"
    );
    let topology = TOPOLOGY.replace("port = 80", &format!("port = 80{keys}")) + &service;
    let go = r#"if count == 20: import pathlib; [(shared / "go").touch() for shared in pathlib.Path("mvm-ci-runs").glob("*/shared")]"#;
    Test::new(&topology, go)
}

#[test]
fn a_crash_fails_the_run() {
    let test = with_service("echo last words; kill -ABRT $$", "");
    let said = test.expect("test . --time 1h", 1, "db on one crashed at ");
    assert!(said.contains("SIGABRT); its last lines:"), "{said}");
    assert!(said.contains("NOT OK  inject faults"), "{said}");
    let run = test.run_of(&said);
    assert_eq!(test.saved(&run)["broken"], "crash");
    let verdict: Value = serde_json::from_str(&test.read(&run, "verdict.json")).unwrap();
    assert_eq!(verdict["exits"][0]["lines"][0], "last words");
    let core = verdict["cores"][0]["path"].as_str().unwrap();
    assert!(core.contains("/cores/one.crash/"), "{core}");
    assert!(said.contains("open its core: gdb "), "{said}");
}

#[test]
fn a_crash_of_a_worker_fails_the_run_also_after_a_restart() {
    let service = r#"data_disk = true
services.db.command = ['sh', '-c', 'test -e /data/used && sh -c "kill -SEGV \$\$"; touch /data/used; sync; sleep 1h; exit']"#;
    let test = Test::new(&format!("{TOPOLOGY}{service}"), "pass");
    test.expect(
        "test . --faults crash --time 1m",
        1,
        "process sh on one crashed at ",
    );
}

#[test]
fn an_exit_is_listed_unless_it_is_declared_a_failure() {
    let listed = "db on one exited by itself 1 time (exit code 7)";
    let test = with_service("exit 7", "");
    let said = test.expect("test . --time 5s", 0, &format!("; {listed}"));
    assert!(
        test.read(&test.run_of(&said), "verdict.json")
            .contains(listed)
    );

    let test = with_service("exit 7", ", exits = 'failure'");
    test.write("test.py", "workload.run(time=3600)");
    test.expect("test .", 1, "ServiceFailure: db on one exited by itself");
}

#[test]
fn a_script_shows_a_crash_and_is_excused_by_a_lack_of_memory() {
    let topology = "[machines.one]\nservices.db.command = ['sh', '-c', 'kill -SEGV $$']\n";
    let test = Test::new(topology, "pass");
    test.write("test.py", "one.succeed('sleep 2')");
    test.expect("test .", 0, "; db on one crashed at ");
    test.write("test.py", "one.succeed('dd bs=8G count=1 2>&-')");
    test.expect("test .", 3, "raise memory_mib");
}

#[test]
fn a_timeout_leaves_the_threads_and_a_core_leaves_its_process_running() {
    let test = Test::new(
        "machines.one.services.db.command = ['httpd', '-f', '-h', '/']",
        "pass",
    );
    let script = "one.wait_for_open_port(80)
assert one.core('db').read_bytes()[1:4] == b'ELF'
one.succeed('timeout 9 wget -O- http://127.0.0.1/etc/hosts')
one.wait_for_open_port(81, timeout=1)";
    test.write("test.py", script);
    let said = test.expect("test . --deterministic", 1, "hang: the stack of ");
    let stacks = test.read(&test.run_of(&said), "one.stacks.txt");
    assert!(stacks.contains("inet_csk_accept"), "{stacks}");
}

#[test]
fn an_exception_before_a_restarted_service_listens_is_an_exit() {
    let service = r#"data_disk = true
services.app.first_command = ['httpd', '-f', '-p', '81']
services.app.command = ['sh', '-c', 'mkdir /tmp/tried && echo Node.js v20 && exit 1; exec httpd -f -p 81']"#;
    let test = Test::new(&format!("{TOPOLOGY}{service}"), "pass");
    test.expect("test . --faults crash", 0, "exception at its start");
}

#[test]
fn a_checkpoint_hides_no_forbidden_line() {
    let topology = TOPOLOGY.replace(r#"["httpd", "-f"]"#, "['sh', '-c', 'echo BAD; httpd -f']");
    let test = Test::new(&topology, "pass");
    test.expect("test .", 0, "passed");
    let forbidding = topology.replace("port = 80", "port = 80, forbidden_logs = ['^BAD']");
    test.write("topology.toml", &forbidding);
    for command in ["test .", "replay"] {
        test.expect(command, 1, "web on one logged a line that matches");
    }
}

#[test]
fn trouble_of_the_guest_is_unknown() {
    for (key, remedy) in [('f', "raise memory_mib"), ('c', "another guest kernel")] {
        let command = format!(
            "echo 1000 >/proc/self/oom_score_adj; echo {key} >/proc/sysrq-trigger; sleep 1h"
        );
        with_service(&command, "").expect("test . --time 1m", 3, remedy);
    }
}

#[test]
fn a_machine_that_qemu_stops_is_unknown() {
    let test = Test::new(TOPOLOGY, r#"count == 20 and open("begun", "w")"#);
    let script = r#"
import os, threading
def stop():
    retry(lambda last: os.path.exists("begun"))
    one.send_monitor_command("stop")
start_all()
threading.Thread(target=stop, daemon=True).start()
workload.run(time=60)
"#;
    test.write("test.py", script);
    test.expect("test . --cold", 3, "QEMU stopped it");
}

#[test]
fn a_table_that_is_gone_is_a_loss_of_data() {
    let client = r#"
import json, os, sys
for line in sys.stdin:
    call, answer = json.loads(line), {"type": "ok"}
    f = call["f"]
    if f == "setup" and (REPAIRS or not os.path.exists("lost")):
        open("table", "a")
    elif f in ("add", "read") and not os.path.exists("table"):
        answer = {"type": "fail", "error": "ERROR"}
    elif f == "read":
        answer["value"] = [value for key, value in map(json.loads, open("table")) if key == call["key"]]
    elif f == "add":
        print(json.dumps([call["key"], call["value"]]), file=open("table", "a"))
        if not os.path.exists("lost"):
            os.rename("table", "lost")
    print(json.dumps(answer))
"#;
    let topology = TOPOLOGY.replace("2m", "1s").replace("register", "set");
    for (error, repairs, words) in [
        ("no such table", "True", "1 acknowledged write was lost"),
        ("missing: no such table", "False", "data was lost"),
    ] {
        let test = Test::new(&topology, "pass");
        test.write(
            "client.py",
            &client.replace("ERROR", error).replace("REPAIRS", repairs),
        );
        let said = test.expect("test . --cold", 1, words);
        assert!(!said.contains("did not recover"), "{said}");
        assert_eq!(test.saved(&test.run_of(&said))["broken"], "safety");
    }
}

#[test]
fn units_that_hide_a_crash_or_never_ran_are_found() {
    let units = r#"[machines.one]
image = "debian"
[machines.one.units."web.service"]
Install.WantedBy = "multi-user.target"
Service.ExecStart = "/usr/bin/systemd-socket-activate -a -l 80 /bin/true"
[machines.one.units."broken.service"]
Install.WantedBy = "multi-user.target"
Service.ExecStart = "/bin/false"
[machines.one.units."db.service"]
Install.WantedBy = "multi-user.target"
Service.ExecStart = "-/bin/sh -c 'mkdir /run/lock/db || kill -SEGV 0; sleep 1h; exit'"
"#;
    let head = TOPOLOGY.split_once("[machines.one]").unwrap().0;
    let test = Test::new(&format!("{head}{units}"), "pass");
    test.expect(
        "test . --faults stop",
        0,
        "(broken.service was not running)",
    );
    test.expect("test . --faults kill", 1, "process sh on one crashed at ");
}

#[test]
fn cores_and_inputs_stay_out_of_what_is_published() {
    let test = with_service("kill -ABRT $$", "");
    let state = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    command
        .args(["test", ".", "--time", "1h"])
        .current_dir(&test.0);
    command.env_remove("CI").env_remove("MVM_CI_PRIVATE");
    let output = command.env("XDG_STATE_HOME", state.path()).output();
    assert_eq!(output.unwrap().status.code(), Some(1));
    let run = test.0.path().join("mvm-ci-runs/latest/failure");
    assert!(run.join("verdict.json").exists() && !run.join("cores").exists());
    for shelf in ["mvm-ci/cores", "mvm-ci/inputs"] {
        assert_ne!(state.path().join(shelf).read_dir().unwrap().count(), 0);
    }
    // This command has another state directory.
    std::fs::rename(run.canonicalize().unwrap(), test.0.path().join("moved")).unwrap();
    test.expect("pack moved", 0, "is a core, with any secrets");
}
