//! `mvm-ci test`: selects the tests to run and summarizes their results.
//!
//! `suite` schedules the runs, and `hunt` runs the episodes of `--for`. `summary` shows their
//! conclusion: at once, or after `shard` has saved their result and `merge` has added it up.

mod branching;
mod confirmation;
mod hunt;
mod junit_file;
mod list;
mod merge;
mod regressions;
mod shard;
mod suite;
mod summary;
mod unnamed;

use std::{collections::BTreeMap, path::Path, process::ExitCode, sync::Arc};

use mvm_lab_core::{
    interrupts::Interrupts, report::Junit, runner::RunError, scenario::Scenario, seed::Seed, warm,
};
use mvm_suite::regression::Regression;
use mvm_text::quoted;
use mvm_verdict::Verdict;
use mvm_workload_core::spec::Source;

pub(super) use self::merge::merge;
use self::{
    hunt::HuntSetup,
    junit_file::JunitFile,
    shard::{Assignment, Shard},
    suite::{RunResult, Suite},
};
use super::{
    output, print_error,
    result::CommandOutcome,
    run,
    workload::{self, NoWorkload, Test},
};
use crate::{
    cli::TestArgs,
    command_error::{CommandError, CommandResult, ErrorContext as _, exit_code},
    shipped::{self, EmbeddedTest},
};

/// Built-in names that earlier releases took for paths. A user's `plan.toml` must still run.
const PATH_FIRST: [&str; 2] = ["plan", "ten-nodes"];

/// The name is neither a scenario nor a path.
#[derive(Debug, thiserror::Error)]
#[error(
    "could not find the scenario or test {}; there is no such path, and the scenarios are {}",
    quoted(.name),
    known.join(", ")
)]
struct UnknownScenario {
    name: String,
    known: Vec<String>,
}

exit_code!(USAGE for UnknownScenario);

/// `--filter` matches no test.
#[derive(Debug, thiserror::Error)]
#[error("could not find a test whose name contains {}", quoted(.filter))]
struct NoMatchingTest {
    filter: String,
}

exit_code!(USAGE for NoMatchingTest);

/// A flag would change the machines of a built-in scenario.
#[derive(Debug, thiserror::Error)]
#[error("could not use {0} for a built-in scenario: name a topology or compose file")]
struct FixedMachines(String);

exit_code!(USAGE for FixedMachines);

/// A built-in scenario runs workflows, which the demo's build cannot.
#[derive(Debug, thiserror::Error)]
#[error("{}", mvm_flow_core::NO_ENGINE_MESSAGE)]
struct NoEngine;

exit_code!(USAGE for NoEngine);

pub(super) fn list(arguments: &TestArgs) -> CommandResult<ExitCode> {
    let is_all = arguments.scenarios.is_empty()
        && arguments.filter.is_none()
        && !arguments.workload.is_used();
    if is_all {
        list::scenarios(arguments.json)
    } else {
        list::tests(&select_tests(arguments, None)?, arguments.json)
    }
}

pub(super) async fn test(arguments: &TestArgs) -> CommandResult<CommandOutcome> {
    if arguments.scenarios.is_empty() {
        unnamed::announce();
    }
    // Create the file first, so that an unwritable path is reported before any test runs.
    let file = arguments
        .junit
        .as_deref()
        .map(JunitFile::create)
        .transpose()?;
    let junit = file.as_ref().map(|_| Junit::default());
    let ran = run_all(arguments, junit.clone()).await;
    if let (Some(file), Some(junit)) = (file, junit) {
        if let Err(error) = &ran {
            junit.add_unbegun(junit_file::COMMAND, &error.to_string());
        }
        file.write(&junit)?;
    }
    let (mut done, planned) = ran?;
    if planned > 1 {
        summarize(arguments, &done, planned)?;
    } else if let [RunResult { report, .. }] = &done[..]
        && let Err(error) = report
    {
        let _ = print_error(error);
    }
    let verdict = mvm_verdict::worst(done.iter().map(RunResult::verdict));
    let worst = done.iter().rfind(|done| done.verdict() == verdict);
    let mut outcome = worst.map_or(CommandOutcome::new(0), RunResult::outcome);
    if done.len() < planned {
        // Only a signal keeps runs from being started.
        outcome.exit_code = Verdict::Interrupted.exit_code();
    }
    outcome.last_line = done.last_mut().and_then(RunResult::take_last_event);
    Ok(outcome.with("runs", Vec::from_iter(done.iter().map(RunResult::outcome))))
}

/// Returns the runs that are over, and how many were planned.
async fn run_all(
    arguments: &TestArgs,
    junit: Option<Junit>,
) -> CommandResult<(Vec<RunResult>, usize)> {
    let interrupts = Interrupts::listen().context("could not listen for signals")?;
    let assignment = Assignment::of(arguments)?;
    let chosen = select_tests(arguments, assignment.as_ref())?;
    let shard = assignment.map(|assignment| Shard::create(assignment, arguments, &chosen));
    let shard = shard.transpose()?;
    if let Some(shard) = &shard {
        let line = format!("shard {}: {}\n", shard.position, shard.directory.display());
        run::print_text(arguments.json, &line)?;
    }
    let planned = chosen.len() * arguments.repeat.get();
    let pool = match arguments.warm {
        0 => None,
        machines => Some(warm::pool(machines)?),
    };
    let suite = Suite {
        arguments,
        pool: pool.clone(),
        junit,
        shard,
    };
    let done = suite.run(chosen, interrupts).await;
    if let Some(shard) = suite.shard.as_ref().filter(|_| done.len() < planned) {
        // If this fails, the merge takes the shard for killed, with the same verdict.
        let _ = shard.interrupt();
    }
    drop(suite);
    // All runs have finished, so this is the last reference.
    if let Some(pool) = pool.and_then(Arc::into_inner) {
        pool.close().await;
    }
    Ok((done, planned))
}

/// An error that prevented a test from starting, shared between its repetitions.
type StartError = Arc<CommandError>;

/// A test's name on the command line, and the result of loading it.
type SelectedTest = (String, Result<RunnableTest, StartError>);

/// A test, and what its episodes share if it is run with `--for`.
struct RunnableTest {
    test: Test,
    hunt: Option<HuntSetup>,
    regression: Option<Regression>,
}

impl From<Scenario> for RunnableTest {
    fn from(scenario: Scenario) -> RunnableTest {
        let test = scenario.into();
        RunnableTest {
            test,
            hunt: None,
            regression: None,
        }
    }
}

/// Loads the named tests, or the regression scenarios if none is named. A test that fails to load
/// does not prevent the others from running.
fn select_tests(
    arguments: &TestArgs,
    shard: Option<&Assignment>,
) -> CommandResult<Vec<SelectedTest>> {
    let program = &std::env::current_exe().context("could not find this program's own file")?;
    arguments.workload.choice()?;
    let mut chosen = Vec::new();
    for name in &arguments.scenarios {
        let Some(runnable) = find_test(program, name, arguments, shard).transpose() else {
            return Err(unknown_scenario(program, name).into());
        };
        // They come first, so that the output of a hunt still ends with its verdict.
        if runnable
            .as_ref()
            .is_ok_and(|it| it.test.recipe.is_some() && it.regression.is_none())
        {
            for file in regressions::beside(name.as_ref(), arguments)? {
                if !arguments.scenarios.contains(&file) {
                    chosen.push((file.clone(), regression(&file, arguments).map_err(Arc::new)));
                }
            }
        }
        chosen.push((name.clone(), runnable.map_err(Arc::new)));
    }
    if chosen.is_empty() {
        refuse_overrides(arguments)?;
        let all = mvm_selftest::all(program).into_iter();
        chosen = all
            .map(|scenario| {
                (
                    scenario.name.to_string(),
                    built_in(scenario).map_err(Arc::new),
                )
            })
            .collect();
    }
    if let Some(filter) = &arguments.filter {
        chosen.retain(|(name, _)| name.contains(filter.as_str()));
        if chosen.is_empty() {
            let filter = filter.clone();
            return Err(NoMatchingTest { filter }.into());
        }
    }
    Ok(chosen)
}

/// Finds a scenario by name or a test by path. A folder with a test takes precedence, so that a
/// shell glob selects the user's folders.
fn find_test(
    program: &Path,
    name: &str,
    arguments: &TestArgs,
    shard: Option<&Assignment>,
) -> CommandResult<Option<RunnableTest>> {
    let path = Path::new(name);
    if Regression::is_named(path) {
        return regression(name, arguments).map(Some);
    }
    let mut known = mvm_selftest::all(program);
    let is_path = path.exists() || path.with_extension("toml").is_file();
    known.retain(|scenario| !(is_path && PATH_FIRST.contains(&&*scenario.name)));
    if let Some(position) = known.iter().position(|scenario| scenario.name == name)
        && !(path.is_dir() && mvm_script::topology_file(path).is_file())
    {
        refuse_overrides(arguments)?;
        return built_in(known.swap_remove(position)).map(Some);
    }
    // A user's folder that lacks its topology must be refused, not replaced by an example that
    // passes.
    let unpacked = match EmbeddedTest::scenario(name) {
        Some(scenario) if !path.exists() && !mvm_script::topology_file(path).exists() => {
            // Standard error may be closed.
            let _ = output::print_notice(&format!(
                "{name} is not a path, so this is the built-in example"
            ));
            let runs = &arguments.run.runs.runs;
            let unpacked = scenario.unpack(runs).with_context(|| {
                format!(
                    "could not write the scenario's files below {}",
                    quoted(runs.display())
                )
            });
            Some(unpacked?)
        }
        _ => None,
    };
    let path = unpacked.as_deref().unwrap_or(path);
    if path.exists() || path.with_extension("toml").is_file() {
        let mut request = workload::request(&arguments.workload, &arguments.compose)?;
        let mut hunt = None;
        if arguments.workload.hunt.is_some() {
            let (seed, index) = match (shard, arguments.seed) {
                (Some(shard), _) => (shard.seed, shard.position.index),
                (None, Some(seed)) => (Seed(seed), 1),
                (None, None) => (Seed::of_environment().map_err(RunError::Seed)?, 1),
            };
            let setup = HuntSetup::new(path.to_owned(), seed, index);
            request.source = Source::Hunt(Arc::clone(&setup.hunt));
            hunt = Some(setup);
        }
        let test = Test::load(
            path,
            request,
            arguments.workload.is_used(),
            &BTreeMap::new(),
        )?;
        return Ok(Some(RunnableTest {
            test,
            hunt,
            regression: None,
        }));
    }
    Ok(None)
}

fn regression(file: &str, arguments: &TestArgs) -> CommandResult<RunnableTest> {
    let (test, regression) = regressions::load(file, arguments)?;
    Ok(RunnableTest {
        test,
        hunt: None,
        regression: Some(regression),
    })
}

fn built_in(scenario: Scenario) -> CommandResult<RunnableTest> {
    if !mvm_flow_core::HAS_ENGINE && mvm_selftest::WITH_WORKFLOWS.contains(&&*scenario.name) {
        return Err(NoEngine.into());
    }
    Ok(scenario.into())
}

/// Built-in scenarios have no workload and no files, and flags for these must not pass unnoticed.
fn refuse_overrides(arguments: &TestArgs) -> CommandResult<()> {
    if arguments.workload.is_used() {
        return Err(NoWorkload.into());
    }
    let flag = arguments.compose.machine_words().into_iter().next();
    flag.map_or(Ok(()), |flag| Err(FixedMachines(flag).into()))
}

fn unknown_scenario(program: &Path, name: &str) -> UnknownScenario {
    let known = mvm_selftest::all(program);
    let known = known.iter().map(|scenario| scenario.name.to_string());
    let shipped = shipped::SCENARIOS.map(|scenario| scenario.name.to_owned());
    UnknownScenario {
        name: name.to_owned(),
        known: shipped.into_iter().chain(known).collect(),
    }
}

/// Prints a line and the conclusion of each run, with the passed runs first.
fn summarize(arguments: &TestArgs, done: &[RunResult], planned: usize) -> CommandResult<()> {
    let mut lines = String::from("\n");
    let mut sorted: Vec<&RunResult> = done.iter().collect();
    sorted.sort_by(|one, other| {
        let worst = mvm_verdict::worst([one.verdict(), other.verdict()]);
        (one.verdict() == worst).cmp(&(other.verdict() == worst))
    });
    for done in sorted {
        let tail = match &done.report {
            Err(error) => format!("  {error}"),
            Ok(report) if report.verdict() == Verdict::Passed => String::new(),
            Ok(report) => format!("  {}", report.folder.display()),
        };
        lines += &format!(
            "{:>8.1} s  {:<12} {}{tail}\n",
            done.took.as_secs_f64(),
            done.verdict().word(),
            done.name
        );
        if let Ok(report) = &done.report
            && !report.conclusion.is_empty()
        {
            lines += &summary::conclusion_lines(&report.conclusion);
            for line in run::advice(&report.folder).lines() {
                lines += &format!("    {line}\n");
            }
        }
    }
    let passed = done
        .iter()
        .filter(|done| done.verdict() == Verdict::Passed)
        .count();
    lines += &format!("{passed} of {planned} passed");
    match planned - done.len() {
        0 => lines.push('\n'),
        left => lines += &format!(", {left} not started\n"),
    }
    run::print_text(arguments.json, &lines)
}
