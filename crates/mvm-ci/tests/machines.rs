//! The scenarios, in real virtual machines. Each takes the host's boot tokens while its guests boot.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod support;

use std::{fs, path::Path, process::Command};

use mvm_lab_core::lab::StartBy;
use support::check;

#[test]
fn simple_network() {
    check("simple-network", StartBy::Snapshot);
}

/// Without snapshots everything must be as before.
#[test]
fn simple_network_cold() {
    check("simple-network", StartBy::ColdBoot);
}

#[test]
fn cluster() {
    check("cluster", StartBy::Snapshot);
}

#[test]
fn pair() {
    check("pair", StartBy::Snapshot);
}

#[test]
fn under_load() {
    check("under-load", StartBy::Snapshot);
}

#[test]
fn steal() {
    check("steal", StartBy::Snapshot);
}

#[test]
fn minority() {
    check("minority", StartBy::Snapshot);
}

#[test]
fn concurrent() {
    check("concurrent", StartBy::Snapshot);
}

#[test]
fn workflow_failover() {
    check("workflow-failover", StartBy::Snapshot);
}

#[test]
fn independent_engines() {
    check("independent-engines", StartBy::Snapshot);
}

/// Runs a folder of the repository as a user does.
#[track_caller]
fn check_folder(folder: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
        .args(["test", folder, "--runs"])
        .arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs"))
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{stdout}{stderr}");
    assert!(stdout.contains("=== All tests passed! ==="), "{stdout}");
}

/// Three Debian machines with systemd, and a script that the test driver of NixOS runs too.
#[test]
fn vm_cluster() {
    check_folder("scenarios/vm-cluster");
}

/// A node alone, which keeps what it acknowledged.
const WORKLOAD: &str = r#"
image.programs = ["mvm-ci"]
workload = { kind = "queue", client = "queue", port = 3020, clients = 3, at_least_once = true }
[machines.node]
memory_mib = 384
data_disk = true
[machines.node.services.mvm-ci]
command = ["mvm-ci", "serve"]
environment = { MVM_CI_LISTEN = "0.0.0.0:3020", MVM_CI_AUTH = "none", MVM_CI_DATA_DIR = "/data/mvm-ci" }
"#;

/// What a run with a workload says, and the schedule that it leaves.
fn judged(arguments: &[&str]) -> (String, serde_json::Value) {
    let runs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs");
    let output = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
        .args(arguments)
        .arg("--runs")
        .arg(runs)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{said}");
    let folder = said
        .lines()
        .find_map(|line| line.strip_prefix("run folder: "))
        .unwrap();
    let saved = fs::read(Path::new(folder).join("workload.json")).unwrap();
    (folder.to_owned(), serde_json::from_slice(&saved).unwrap())
}

/// A topology with a workload and no script: clients, faults and a verdict. The schedule can be run again.
#[test]
fn workload() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fs::write(folder.path().join("topology.toml"), WORKLOAD).unwrap();
    let test = folder.path().to_str().unwrap();
    let (run, first) = judged(&["test", test, "--time", "10s", "--faults", "power,crash"]);
    let (_, second) = judged(&["replay", &run]);
    for saved in [&first, &second] {
        assert_ne!(saved["exercised"]["done"], 0, "{saved}");
        assert_ne!(saved["exercised"]["faults"], 0, "{saved}");
    }
    let acts = |saved: &serde_json::Value| {
        let faults = saved["faults"].as_array().unwrap();
        let acts = faults
            .iter()
            .map(|fault| (fault["fault"].clone(), fault["machines"].clone()));
        acts.collect::<Vec<_>>()
    };
    assert_eq!(acts(&first), acts(&second));
}
