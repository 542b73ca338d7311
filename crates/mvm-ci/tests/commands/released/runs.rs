//! Run directories and shards of the last release. No machine starts.

use std::{fs, path::Path, process::Command};

use super::sample;
use crate::shell::{program, said};

/// A deterministic run that found a violation.
const FAILED: &str = "runs/register-20270101-201139-23078";
/// An episode of a hunt on the host's clock.
const PASSED: &str = "shard1/shard-1-of-2-20270101-200956-21754/register-20270101-200956-21754";

#[test]
fn runs_are_reported_checked_and_merged() {
    let directory = unpack();
    let root = directory.path();
    for (run, code, words) in [(FAILED, 1, "a stale read"), (PASSED, 0, "217 operations")] {
        let page = root.join(run).join("report.html");
        fs::remove_file(&page).unwrap();
        check(root, &format!("report {run}"), 0, "report.html");
        assert!(fs::read_to_string(page).unwrap().contains(words), "{run}");
        check(
            root,
            &format!("check {run}/history.jsonl --model register"),
            code,
            words,
        );
    }
    check(root, "merge shard1 shard2", 0, "2 of 2 episodes passed");
}

/// Each command reads the run and its test before it looks for QEMU.
#[test]
fn runs_are_loaded_for_replay_and_shrink() {
    let directory = unpack();
    for (command, run) in [("replay", FAILED), ("replay", PASSED), ("shrink", FAILED)] {
        check(
            directory.path(),
            &format!("{command} {run} --test register"),
            4,
            "qemu-system-",
        );
    }
}

fn unpack() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("runs.tar"),
        sample("e267d37b/runs.tar.zst"),
    )
    .unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xf", "runs.tar", "--no-same-owner"])
        .current_dir(&directory);
    assert!(tar.status().unwrap().success());
    directory
}

#[track_caller]
fn check(directory: &Path, line: &str, code: i32, words: &str) {
    let mut command = program(&Vec::from_iter(line.split(' ')));
    command.current_dir(directory).env("PATH", "/nowhere");
    let text = said(command);
    assert!(text.contains(words), "{line}: {text}");
    assert!(text.ends_with(&format!("exit {code}\n")), "{line}: {text}");
}
