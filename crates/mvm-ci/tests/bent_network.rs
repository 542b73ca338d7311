//! The cluster behind networks that delay, lose, flap and work one way only, and behind firewalls. One after the other: these scenarios
//! watch for elections, which a host that is busy with other machines may cause by itself.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod support;

use std::{fs::File, path::Path};

use mvm_lab_core::lab::StartBy;

#[track_caller]
fn check(name: &str) {
    // A file's lock also holds between processes, of which each test may have its own.
    let turn = File::create(Path::new(env!("CARGO_TARGET_TMPDIR")).join("bent-network")).unwrap();
    turn.lock().unwrap();
    support::check(name, StartBy::Snapshot);
}

#[test]
fn latency() {
    check("latency");
}

#[test]
fn lossy() {
    check("lossy");
}

#[test]
fn one_way() {
    check("one-way");
}

#[test]
fn firewall() {
    check("firewall");
}

#[test]
fn flap() {
    check("flap");
}
