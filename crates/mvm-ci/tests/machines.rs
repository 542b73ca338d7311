//! The scenarios, in real virtual machines. Each takes the host's boot tokens while its guests boot.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod support;

use std::{fs, io::Write, path::Path, process::Command};

use mvm_lab_core::lab::StartBy;
use mvm_verdict::Verdict;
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

/// The demo is the scenario "cluster". Its output fits two screens, and ends with the verdict and
/// the report.
#[test]
fn cluster() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let demo = || {
        let output = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
            .args(["demo", "--runs", "runs"])
            .current_dir(directory)
            .output()
            .unwrap();
        std::io::stdout().write_all(&output.stdout).unwrap();
        std::io::stderr().write_all(&output.stderr).unwrap();
        output
    };
    let mut output = demo();
    if output.status.code() == Some(i32::from(Verdict::Unknown.exit_code())) {
        // `println!` would show this only of tests that fail.
        let notice = b"SECOND TRY of scenario cluster: the first one ended unknown\n";
        std::io::stdout().write_all(notice).unwrap();
        output = demo();
    }
    assert_eq!(output.status.code(), Some(0));

    let text = String::from_utf8(output.stdout).unwrap();
    let lines = Vec::from_iter(text.lines());
    let rows: usize = lines
        .iter()
        .map(|line| line.len().div_ceil(100).max(1))
        .sum();
    assert!(rows <= 48, "{rows} rows of 100 columns");
    assert!(!text.contains("never reached") && !text.contains("minute"));
    let [verdict, folder, report] = lines.last_chunk::<3>().unwrap();
    assert!(verdict.starts_with("passed in "), "{verdict}");
    assert!(folder.starts_with("run folder: "), "{folder}");
    let page = report.strip_prefix("report: ").unwrap().trim_matches('\'');
    assert!(directory.join(page).is_file(), "{report}");
}

#[test]
fn plan() {
    check("plan", StartBy::Snapshot);
}

#[test]
fn ten_nodes() {
    check("ten-nodes", StartBy::Snapshot);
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
