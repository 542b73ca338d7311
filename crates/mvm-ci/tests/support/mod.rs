//! Runs scenarios as tests.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::{io::Write, path::Path};

use mvm_lab_core::{
    lab::StartBy,
    report::{self, Colours},
    runner::{self, RunOptions},
};
use mvm_verdict::Verdict;

/// Runs a scenario by name, and shows its lines. If the lab had a problem, so that the verdict is unknown, it shows that and
/// runs the scenario once more.
#[track_caller]
pub(crate) fn check(name: &str, start: StartBy) {
    let known = mvm_selftest::all(Path::new(env!("CARGO_BIN_EXE_mvm-ci")));
    let scenario = known.iter().find(|scenario| scenario.name == name).unwrap();
    let options = || RunOptions {
        start,
        listeners: vec![report::terminal(std::io::stdout(), Colours::Off, None)],
        ..RunOptions::new(
            Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs"),
            [env!("CARGO_BIN_EXE_mvm-ci"), "test", name],
        )
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let run = || runtime.block_on(runner::run(scenario, options())).unwrap();
    let mut report = run();
    if report.verdict() == Verdict::Unknown {
        // `println!` would show this only of tests that fail.
        let shown = writeln!(
            std::io::stdout(),
            "SECOND TRY of scenario {name}: the first one ended unknown: {}; see {}",
            report.conclusion.message().as_deref().unwrap_or_default(),
            report.folder.display()
        );
        shown.unwrap();
        report = run();
    }
    assert_eq!(
        report.verdict(),
        Verdict::Passed,
        "{:?}; see {}",
        report.conclusion.message(),
        report.folder.display()
    );
}
