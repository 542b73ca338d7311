//! Saved states: a run from one is the run from the root, whatever happens to the cache.

use std::{fs, os::unix::fs::PermissionsExt, sync::Arc, time::Duration};

use mvm_lab_core::{
    runner::RunOptions,
    seed::Seed,
    simulation::{self, Change, Moment, Plan, SavedStates},
};
use mvm_script::ScriptTest;
use mvm_verdict::Verdict;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Ran, Test};

/// Runs a script that must pass, with one change, and returns its `simulation.json`.
async fn run(test: &Test, states: Option<&SavedStates>, at_ms: u64, seed: Option<u64>) -> Value {
    let scenario = Arc::new(ScriptTest::load(test.path()).unwrap().scenario());
    let mut options = RunOptions::new(test.path().join("runs"), ["test"]);
    options.seed = Some(Seed(7));
    let at = Moment::Time(Duration::from_millis(at_ms));
    let plan = Plan {
        path: vec![Change {
            at,
            seed,
            faults: None,
        }],
        states: states.cloned(),
        files: vec![test.path().join("test.py")],
        ..Plan::default()
    };
    let report = simulation::run(scenario, options, plan).await.unwrap();
    assert_eq!(
        report.verdict(),
        Verdict::Passed,
        "{:?}",
        report.conclusion.message()
    );
    serde_json::from_slice(&fs::read(report.folder.join(simulation::RECORD)).unwrap()).unwrap()
}

/// Returns the id and the status of each QEMU of this process whose machine has this name.
fn parked(name: &str) -> Vec<(Pid, String)> {
    let parent = format!("PPid:\t{}\n", std::process::id());
    let ours = |entry: fs::DirEntry| {
        let read = |file| fs::read_to_string(entry.path().join(file)).ok();
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let status = read("status").filter(|status| status.contains(&parent))?;
        read("cmdline")?
            .contains(&format!("-name\0{name}\0"))
            .then_some((pid, status))
    };
    fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter_map(ours)
        .collect()
}

#[tokio::test]
async fn a_branch_is_the_same_from_a_state_from_the_root_and_after_trouble() {
    let script = "import os, time
word = open(os.path.join(os.path.dirname(__file__), 'word')).read()
forked.succeed(f'echo {word} > /tmp/word')
time.sleep(2)
forked.succeed(f'grep {word} /tmp/word && rm /tmp/word')
forked.execute('poweroff -fn', check_return=False)
forked.wait_for_shutdown()
";
    let topology = "[machines.forked]\ndata_disk = true\n";
    let test = Test::new(&[
        ("topology.toml", topology),
        ("test.py", script),
        ("word", "a"),
    ]);
    let states = SavedStates::new();
    let branch = async |seed, is_resumed: bool| {
        let mut record = run(&test, Some(&states), 1500, Some(seed)).await;
        assert_eq!(record["resumed"], is_resumed);
        record["machines"].take()
    };
    let (first, second) = (branch(1, false).await, branch(2, true).await);
    assert_ne!(first, second);
    assert_eq!(branch(1, true).await, first);

    let [(pid, status)] = parked("forked").try_into().unwrap();
    let filters = |status: &str| {
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("Seccomp_filters:\t"));
        line.map(|count| count.parse::<u32>().unwrap())
    };
    let own = filters(&fs::read_to_string("/proc/self/status").unwrap());
    assert_eq!(
        filters(&status),
        own.map(|own| own + 2),
        "QEMU's and the stepper's"
    );
    kill_process(pid, Signal::KILL).unwrap();
    assert_eq!(branch(2, false).await, second);

    // With the saved machine, which has the old word, the script would fail.
    branch(1, false).await;
    test.write("word", "b");
    branch(1, false).await;
    assert_eq!(
        fs::read_dir(test.path().join("runs"))
            .unwrap()
            .flatten()
            .filter(|entry| entry.file_type().unwrap().is_dir())
            .count(),
        6
    );
    assert_eq!(parked("forked").len(), 0);
}

#[tokio::test]
async fn no_state_serves_a_changed_input_or_a_script_that_needs_the_monitor() {
    let script = "import os, time
n1.succeed('true')
time.sleep(2)
if os.path.exists(os.path.join(os.path.dirname(__file__), 'waits')):
    with n1.disk('vdb').errors(read=1):
        n1.fail('dd if=/dev/vdb of=/dev/null bs=4k count=1 iflag=direct')
    n1.wait_for_qmp_event(lambda event: event['event'] == 'BLOCK_IO_ERROR', 10)
";
    for file in ["test.py", "waits"] {
        let (test, states) = (Test::script(script), SavedStates::new());
        run(&test, Some(&states), 1500, None).await;
        assert_eq!(states.usage().states, 1);
        test.write(file, &format!("{script}# changed"));
        assert_eq!(
            run(&test, Some(&states), 1500, None).await["resumed"],
            false
        );
    }
}

#[tokio::test]
async fn every_fault_is_the_same_on_a_tape_and_in_a_fork() {
    let (test, states) = (Test::script(include_str!("faults.py")), SavedStates::new());
    let root = run(&test, None, 0, None).await;
    let end_ms = root["end"]["at_ns"].as_u64().unwrap() / 1_000_000;
    // Each run starts from the state of the one before, and saves a later one.
    for (index, at_ms) in (99_000..end_ms).step_by(4300).enumerate() {
        let branch = run(&test, Some(&states), at_ms, None).await;
        assert_eq!(branch["resumed"], index > 0, "{at_ms}");
        assert_eq!(branch["machines"], root["machines"], "{at_ms}");
    }
}

#[test]
fn a_hunt_works_with_a_qemu_that_cannot_be_forked() {
    const QEMU: &str = mvm_machine_core::arch::HOST.qemu;
    let topology = r#"
        workload = { kind = "register", program = ["bash", "client.sh"], port = 80, clients = 1, time = "4s" }
        faults = { kinds = ["kill"], every = "2s" }
        machines.one.services.web.command = ["httpd", "-f"]
    "#;
    let test = Test::new(&[
        ("topology.toml", topology),
        ("client.sh", include_str!("client.sh")),
    ]);
    // Its own sandbox kills this QEMU at a fork.
    let real = mvm_machine_core::elf::find_program(QEMU).unwrap();
    test.write(
        QEMU,
        &format!("#!/bin/bash\nexec {real:?} \"${{@/spawn=allow/spawn=deny}}\"\n"),
    );
    fs::set_permissions(test.path().join(QEMU), PermissionsExt::from_mode(0o755)).unwrap();
    let path = format!(
        "{}:{}",
        test.path().display(),
        std::env::var("PATH").unwrap()
    );
    let mut hunt = test.command("test . --deterministic --seed 1 --for 10m --jobs 1");
    Ran::of(hunt.env("PATH", path))
        .expect(1, "cannot save states")
        .expect(1, "run it again");
}
