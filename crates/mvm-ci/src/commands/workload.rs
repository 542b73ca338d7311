//! Tests that run a workload; `mvm-ci replay`, which repeats one, and `mvm-ci shrink`, which looks for a smaller schedule that fails.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use mvm_lab::{
    event::Listener,
    interrupts::Interrupts,
    report,
    run_folder::shell_line,
    runner::{self, Report},
    scenario::Scenario,
    script::{self, ScriptTest, Workload},
    seed::Seed,
    verdict::Verdict,
};
use mvm_text::{counted, quoted};
use mvm_workload::{
    Order, PlanError, Scripted, clients,
    saved::{self, Broken, Saved, SavedError},
    scenario,
    shrink::{Case, Search, Tally},
};

use super::run;
use crate::{
    cli::{ClientArgs, ReplayRunArgs, RunArgs, ShrinkArgs, WorkloadArgs},
    scenarios::bring_program,
};

/// So many runs without a verdict in a row count as one that did not fail.
const UNKNOWN_MAX: u32 = 3;
/// After the last fault of a candidate, clients go on for so long.
const AFTERWARDS: Duration = Duration::from_secs(3);

/// There is nothing to make smaller.
#[derive(Debug, thiserror::Error)]
#[error("could not shrink the run: it did not fail, so there is nothing to look for")]
pub(super) struct NotFailed;

/// A run cannot be repeated without its test.
#[derive(Debug, thiserror::Error)]
#[error("could not find the test of the run at {}", quoted(.path.display()))]
pub(super) struct NoTest {
    path: PathBuf,
}

/// What the flags of `mvm-ci test` ask for.
pub(super) fn order(arguments: &WorkloadArgs) -> Order {
    Order {
        kind: arguments.kind(),
        faults: arguments.fault_kinds(),
        time: arguments.time,
        keep_going: arguments.keep_going,
        ..Order::default()
    }
}

/// Built-in scenarios have no workload, so nothing that is said of one may pass unnoticed.
pub(super) fn refuse_flags(arguments: &WorkloadArgs) -> Result<(), PlanError> {
    match is_asked_for(&order(arguments)) {
        true => Err(PlanError::NoWorkload),
        false => Ok(()),
    }
}

const fn is_asked_for(order: &Order) -> bool {
    order.kind.is_some() || order.faults.is_some() || order.time.is_some() || order.keep_going
}

/// Reads the test at a path: a script, which may run the topology's workload, or the workload alone.
pub(super) fn load(program: &Path, path: &Path, order: Order) -> anyhow::Result<Scenario> {
    let asks = is_asked_for(&order);
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let order = Order {
        test: absolute.to_string_lossy().into_owned(),
        program: program.to_owned(),
        ..order
    };
    let (name, mut topology, file) = script::read(path)?;
    let has_workload = topology.workload.is_some();
    if asks && !has_workload {
        return Err(PlanError::NoWorkload.into());
    }
    if has_workload && !file.is_file() {
        bring_program(&mut topology, program);
        return Ok(scenario(name, topology, &order)?);
    }
    let mut test = ScriptTest::load(path)?;
    bring_program(&mut test.topology, program);
    let workload = match has_workload {
        true => Some(Arc::new(Scripted::new(test.topology.clone(), order)?) as Arc<dyn Workload>),
        false => None,
    };
    Ok(test.scenario_with(workload))
}

/// Reads what a run left to repeat it. Its test may be elsewhere on this host.
fn read_run(folder: &Path, test: Option<&Path>) -> Result<Saved, SavedError> {
    let mut saved = Saved::read(folder)?;
    if let Some(test) = test {
        saved.test = test.to_string_lossy().into_owned();
    }
    Ok(saved)
}

/// What a run is to do once more.
fn order_again(saved: &Saved, case: &Case, time: Duration) -> Order {
    Order {
        kind: Some(saved.kind),
        time: Some(time),
        clients: Some(case.clients),
        schedule: Some(case.faults.clone()),
        keep_going: saved.keep_going,
        ..Order::default()
    }
}

/// A run once more, with these faults and clients.
async fn again(
    saved: &Saved,
    case: &Case,
    time: Duration,
    command: Vec<String>,
    arguments: &RunArgs,
    listener: Listener,
) -> anyhow::Result<Report> {
    let program = std::env::current_exe().context("could not find this program's own file")?;
    let path = PathBuf::from(&saved.test);
    if !script::topology_file(&path).exists() {
        return Err(NoTest { path }.into());
    }
    let scenario = load(&program, &path, order_again(saved, case, time))?;
    let mut options = run::options(arguments, command, listener);
    options.seed = Some(Seed(saved.seed));
    Ok(runner::run(&scenario, options).await?)
}

pub(super) async fn replay(arguments: ReplayRunArgs) -> anyhow::Result<ExitCode> {
    let saved = read_run(&arguments.folder, arguments.test.as_deref())?;
    let listener = match arguments.json {
        true => report::json_lines(std::io::stdout()),
        false => report::terminal(std::io::stdout(), run::colours(), run::live()),
    };
    let case = Case {
        faults: saved.faults.clone(),
        clients: saved.clients,
    };
    let time = Duration::from_millis(saved.time_ms);
    let folder = arguments.folder.to_string_lossy().into_owned();
    let mut command = vec!["replay".to_owned(), folder];
    if arguments.test.is_some() {
        command.extend(["--test".to_owned(), saved.test.clone()]);
    }
    let report = again(&saved, &case, time, command, &arguments.run, listener).await?;
    run::tell_folder(arguments.json, &report)?;
    Ok(ExitCode::from(report.verdict.exit_code()))
}

pub(super) async fn shrink(arguments: ShrinkArgs) -> anyhow::Result<ExitCode> {
    let mut saved = read_run(&arguments.folder, arguments.test.as_deref())?;
    let broken = saved.broken.ok_or(NotFailed)?;
    // The first broken promise tells enough.
    saved.keep_going = false;
    let until = Instant::now() + arguments.time;
    // Each run ends by itself then; this is for the time between two.
    let mut interrupts = Interrupts::listen()?;
    let mut search = Search::new(Case {
        faults: saved.faults.clone(),
        clients: saved.clients,
    });
    // Of the smallest case, the last run that failed.
    let mut smallest = arguments.folder.clone();
    let (mut unknown, mut interrupted) = (0, false);
    // Of the candidate, until it is the smallest.
    let mut failed_in: Option<(Case, PathBuf)> = None;
    let mut trouble = None;
    while let Some(case) = search.next().cloned() {
        let left = until.saturating_duration_since(Instant::now());
        interrupted |= !interrupts.take().is_empty();
        if interrupted || left.is_zero() {
            break;
        }
        let listener: Listener = Box::new(|_| {});
        let command = vec!["replay".to_owned(), runner::OWN_FOLDER.to_owned()];
        let time = time_of(&case);
        let run = again(&saved, &case, time, command, &arguments.run, listener);
        let report = match tokio::time::timeout(left, run).await {
            Ok(Ok(report)) => report,
            // What was found until then is told all the same.
            Ok(Err(error)) => {
                trouble = Some(error);
                break;
            }
            Err(_elapsed) => break,
        };
        let result = result(&report, broken);
        tell(&case, result, &report)?;
        if report.verdict == Verdict::Interrupted {
            interrupted = true;
            break;
        }
        unknown = if result.is_none() { unknown + 1 } else { 0 };
        if result.is_none() && unknown < UNKNOWN_MAX {
            continue;
        }
        unknown = 0;
        if result == Some(true) {
            failed_in = Some((case, report.folder));
        }
        search.told(result == Some(true));
        if let Some((case, folder)) = &failed_in
            && case == search.best().0
        {
            smallest.clone_from(folder);
        }
    }
    let (_, tally) = search.best();
    if trouble.is_none() || tally.failed > 0 {
        conclude(&search, &smallest)?;
    }
    if let Some(error) = trouble {
        return Err(error);
    }
    let verdict = match (interrupted, tally.failed) {
        (true, _) => Verdict::Interrupted,
        (false, 0) => Verdict::Unknown,
        (false, _) => Verdict::Passed,
    };
    Ok(ExitCode::from(verdict.exit_code()))
}

fn time_of(case: &Case) -> Duration {
    let faults = case.faults.iter();
    let ends = faults.map(|fault| fault.at_ms.saturating_add(fault.lasts_ms));
    Duration::from_millis(ends.max().unwrap_or(0)) + AFTERWARDS
}

/// Whether a run failed in the same way; nothing if it came to no verdict. A script may expect the failure: then it passes with it,
/// and not without.
fn result(report: &Report, broken: Broken) -> Option<bool> {
    let saved = Saved::read(&report.folder).ok();
    match (saved.and_then(|saved| saved.broken), report.verdict) {
        (Some(found), _) => Some(found == broken),
        (None, _) if saved::was_valid(&report.folder) => Some(false),
        (None, Verdict::Passed | Verdict::Failed) => Some(false),
        (None, Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted) => None,
    }
}

fn words(case: &Case) -> String {
    let total: u64 = case.faults.iter().map(|fault| fault.lasts_ms).sum();
    format!(
        "{} of {:.1} s in all, {}",
        counted(case.faults.len(), "fault", "faults"),
        total as f64 / 1000.0,
        counted(case.clients, "client", "clients")
    )
}

fn tell(case: &Case, result: Option<bool>, report: &Report) -> anyhow::Result<()> {
    let result = match result {
        Some(true) => "failed again",
        Some(false) => "did not fail",
        None => report.verdict.word(),
    };
    run::tell(false, &format!("{}: {result}\n", words(case)))
}

/// Tells the smallest schedule, and how to run it.
fn conclude(search: &Search, folder: &Path) -> anyhow::Result<()> {
    let (case, Tally { runs, failed }) = search.best();
    let mut text = format!(
        "\nthe smallest: {}; it failed in {failed} of {runs} runs\n",
        words(case)
    );
    for fault in &case.faults {
        let (at, lasts) = (fault.at_ms as f64 / 1000.0, fault.lasts_ms as f64 / 1000.0);
        text += &format!("{at:>8.1} s  {fault} for {lasts:.1} s\n");
    }
    let folder = folder.to_string_lossy().into_owned();
    let again = shell_line(&["mvm-ci".to_owned(), "replay".to_owned(), folder]);
    run::tell(false, &format!("{text}run it again: {again}\n"))
}

/// Is a client that comes with mvm-ci.
pub(super) async fn client(arguments: ClientArgs) -> anyhow::Result<ExitCode> {
    clients::serve(&arguments.name).await?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use mvm_lab::topology::WorkloadKind;

    use super::*;

    #[test]
    fn a_run_that_kept_going_does_so_again() {
        let saved = Saved {
            version: Saved::VERSION,
            test: "tests/a".to_owned(),
            seed: 1,
            kind: WorkloadKind::Register,
            clients: 3,
            time_ms: 1000,
            keep_going: true,
            faults: Vec::new(),
            exercised: None,
            broken: None,
        };
        let case = Case {
            faults: Vec::new(),
            clients: 3,
        };
        assert!(order_again(&saved, &case, Duration::ZERO).keep_going);
    }
}
