//! The templates of `packaging/hunt` on real engines. The scripts beside this file start these in
//! namespaces of their own, and make the assertions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{path::Path, process::Command};

#[test]
#[ignore = "downloads Slurm, and hunts for minutes"]
fn a_failure_of_a_slurm_array_replays_outside_it() {
    check("slurm.py");
}

#[test]
#[ignore = "downloads Kubernetes"]
fn kubernetes_accepts_the_manifest_and_merges_after_lost_shards() {
    check("kubernetes.py");
}

#[track_caller]
fn check(script: &str) {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/engines");
    let status = Command::new("python3")
        .arg("-Bu")
        .arg(scripts.join(script))
        .args([env!("CARGO_BIN_EXE_mvm-ci"), env!("CARGO_TARGET_TMPDIR")])
        .status();
    assert!(status.unwrap().success(), "{script} failed");
}
