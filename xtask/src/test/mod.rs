//! `cargo xtask test`, and the running of tests for the gate, which is in `ci`.
//!
//! [`tiers`] selects tests, and cargo builds their [`programs`]. [`run`] runs them in the order of
//! [`schedule`], each in a [`process`] of its own, and [`report`] prints the results. The parts of
//! `--full` are in [`full`].

mod full;
mod process;
mod programs;
mod report;
mod run;
mod schedule;
mod tiers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;
use std::{env, fs};

use anyhow::{Context, ensure};

use crate::build::Build;
use crate::cargo::target;
use crate::cli::TestOptions;
use crate::runner::Runner;
use crate::setup::Purpose;
use crate::stop::is_refusal;
use crate::{program, setup, talk};
use process::Verdict;
pub(crate) use programs::{Program, build_packages, declared};
pub(crate) use tiers::{Suite, entries};

const LEFT_TO_THE_GATE: &str = "\
xtask: left to `cargo xtask ci`: the format, lints, public items, doctests and most unit tests;
       the tests of each fault and command, of Debian machines, real databases and pages";
const CPU_TIMES: &str = "cpu.json";

pub(crate) async fn test(runner: &mut Runner, options: TestOptions) -> anyhow::Result<()> {
    if options.full.enabled {
        return full::full(runner, options.full, options.no_build).await;
    }
    if !options.extra.is_empty() || (is_recording() && !options.quick && !options.slow) {
        return cargo_test(runner, &options.extra).await;
    }
    refuse_recording()?;
    let begin = Instant::now();
    let (suite, programs) = if options.slow {
        install_for_all(runner).await?;
        let programs = match options.no_build {
            true => programs::read(&folder()?)?,
            false => programs::build_all(runner, &folder()?).await?,
        };
        (Suite::Slow, programs)
    } else {
        let (suite, purposes): (Suite, &[Purpose]) = match options.quick {
            true => (Suite::Quick, &[]),
            false => (Suite::Smoke, &[Purpose::Machines, Purpose::Scripts]),
        };
        setup::install(runner, purposes, &[Purpose::Build]).await?;
        (suite, programs::build_suite(runner, suite).await?)
    };
    if suite != Suite::Quick {
        let program = program::path()?;
        setup::fetch(runner, &program).await?;
        setup::doctor(runner, &program).await?;
    }
    let built = begin.elapsed();
    run_suite(runner, programs, suite).await?;
    talk::say(format_args!(
        "xtask: all tests passed; set-up and build {:.1} s, tests {:.1} s",
        built.as_secs_f64(),
        (begin.elapsed() - built).as_secs_f64()
    ));
    if suite == Suite::Smoke {
        talk::say(LEFT_TO_THE_GATE);
    }
    Ok(())
}

/// Runs `cargo test` on the latest build, so that a failed test runs again as it did.
async fn cargo_test(runner: &mut Runner, arguments: &[String]) -> anyhow::Result<()> {
    match install_for_all(runner).await {
        // The named tests may need none of them.
        Err(error) if is_refusal(&error) => talk::say(format_args!(
            "xtask: set-up: continuing, but some tests may fail or be skipped: {error:#}"
        )),
        installed => installed?,
    }
    let selections = ["-p", "--package", "--workspace"];
    let selects = |word: &String| selections.iter().any(|flag| word.starts_with(flag));
    let mut command = Build::latest()
        .unwrap_or(Build::Optimised)
        .cargo("test", []);
    command.args((!arguments.iter().any(selects)).then_some("--workspace"));
    command.arg("--no-fail-fast").args(arguments);
    runner.run("test", command).await.map(drop)
}

/// Installs the packages that any test of the gate needs.
pub(crate) async fn install_for_all(runner: &mut Runner) -> anyhow::Result<()> {
    let mut required = vec![
        Purpose::Machines,
        Purpose::Scripts,
        Purpose::Firewalls,
        Purpose::Tests,
    ];
    required.extend(setup::is_debian().then_some(Purpose::BrowserTest));
    setup::install(runner, &required, &[Purpose::Build, Purpose::DebianImages]).await
}

/// Runs the tests of a suite that are in these programs, and prints the summary.
pub(crate) async fn run_suite(
    runner: &mut Runner,
    programs: Vec<Program>,
    suite: Suite,
) -> anyhow::Result<()> {
    let names = Vec::from_iter(programs.iter().map(Program::to_string));
    let tests = programs::tests(programs);
    let tests = suite.select(&names, runner.until_interrupted("test", tests).await??)?;
    let folder = folder()?;
    let results = run::run(runner, tests, run::LIMITS, &folder).await?;
    talk::data(&report::summary(&results.ended, results.total))?;
    let times = results.ended.iter();
    let times = BTreeMap::from_iter(times.map(|one| (one.test.to_string(), one.cpu_seconds)));
    // Without them, the gate only prints less.
    let _ = fs::write(folder.join(CPU_TIMES), serde_json::to_vec_pretty(&times)?);
    let has_skips = results
        .ended
        .iter()
        .any(|one| one.verdict == Verdict::Skipped);
    results.verdict()?;
    ensure!(
        !(has_skips && suite == Suite::Smoke),
        "a smoke test was skipped, so its feature is untested; the summary has the reason"
    );
    Ok(())
}

/// Returns the CPU seconds of each test of the suite that ran last.
pub(crate) fn cpu_times() -> anyhow::Result<BTreeMap<String, f64>> {
    let text = fs::read(folder()?.join(CPU_TIMES)).unwrap_or_default();
    Ok(serde_json::from_slice(&text).unwrap_or_default())
}

/// Snapshots are recorded in source files, which only one process at a time may write.
pub(crate) fn refuse_recording() -> anyhow::Result<()> {
    ensure!(
        !is_recording(),
        "a tier cannot record snapshots; name the tests: UPDATE_EXPECT=1 cargo xtask test -p PACKAGE"
    );
    Ok(())
}

fn is_recording() -> bool {
    env::var_os("UPDATE_EXPECT").is_some()
}

/// Keeps the times of tests for the next run, and the output of those that failed.
fn folder() -> anyhow::Result<PathBuf> {
    let folder = target().join("tests");
    fs::create_dir_all(&folder).with_context(|| format!("could not make {folder:?}"))?;
    Ok(folder)
}
