//! `mvm-ci explain`: branches a failed deterministic run at several times, and reports when its
//! failure became certain.

use std::{
    fs,
    num::NonZeroUsize,
    path::Path,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use mvm_lab_core::{
    event::{Listener, milliseconds},
    interrupts::Interrupts,
    runner::RunOptions,
    scratch,
    simulation::{OriginalRun, Plan, SavedStates},
};
use mvm_machine_core::status::Status;
use mvm_suite::{
    directories::has_failed,
    failure::{FailureSignature, Recurrence},
    hunt::explain::{
        Sample, Samples, branch_path,
        findings::{self, Finding},
    },
};
use mvm_text::{counted, duration::show, listed, quoted};
use mvm_verdict::Verdict;
use mvm_workload_core::record::Record;
use serde::Serialize;

use super::{
    past_run::{Files, Opening, PastRun, RunRoot},
    print_error, replay,
    result::CommandOutcome,
    run,
};
use crate::{
    cli::ExplainArgs,
    command_error::{CommandError, CommandResult, ErrorContext as _},
    exit_codes::{INTERRUPTED, UNKNOWN, USAGE},
};

/// The replay saves this many states, at equal distances.
const STATES: u32 = 16;

/// The reason why a run cannot be explained.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("could not explain {0}: it is not the directory of a deterministic run")]
    NotDeterministic(String),
    #[error("could not explain the run: it did not fail")]
    NotFailed,
    #[error("could not explain the run: its replay took another course, and ended as {0}")]
    Irreproducible(&'static str),
}

impl From<Refusal> for CommandError {
    fn from(error: Refusal) -> Self {
        let is_input = !matches!(error, Refusal::Irreproducible(_));
        Self::new(if is_input { USAGE } else { UNKNOWN }, error).with_hint(
            "`mvm-ci test DIR --deterministic` makes a run that can be explained if it fails",
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Ending {
    Finished,
    OutOfTime,
    Interrupted,
    Error,
}

/// The content of `explain.json`.
#[derive(Serialize)]
struct Explanation {
    version: u32,
    ending: Ending,
    samples: Vec<Sample>,
    findings: Vec<Finding>,
}

struct Explainer<'a> {
    arguments: &'a ExplainArgs,
    original: OriginalRun,
    workload: Option<Record>,
    root: RunRoot,
    states: SavedStates,
    /// The temporary parent of the branches' run directories.
    runs: &'a Path,
}

pub(super) async fn explain(mut arguments: ExplainArgs) -> CommandResult<CommandOutcome> {
    let is_deterministic = |folder: &Path| matches!(OriginalRun::read(folder), Ok(Some(_)));
    let opening = Opening {
        test: arguments.test.as_deref(),
        files: Files::Kept,
        trust: arguments.pack.trust,
        json: arguments.json,
        fits: is_deterministic,
    };
    let past = PastRun::open(&arguments.folder, &arguments.run, opening)?;
    arguments.folder.clone_from(&past.folder);
    let folder = &arguments.folder;
    let original = OriginalRun::read(folder)?
        .ok_or_else(|| Refusal::NotDeterministic(quoted(folder.display()).to_string()))?;
    let end = original.duration().filter(|_| has_failed(folder));
    let mut samples = Samples::new(milliseconds(end.ok_or(Refusal::NotFailed)?));
    let root = past.root(&original, None)?;
    let runs = scratch::folder().context("could not create a temporary directory")?;
    let explainer = Explainer {
        arguments: &arguments,
        original,
        workload: Record::read(folder).ok(),
        root,
        states: SavedStates::new(),
        runs: runs.path(),
    };
    let mut interrupts = Interrupts::listen()?;
    let mut is_replayed = false;
    let ended = tokio::select! {
        biased;
        _ = interrupts.next() => Ok(Ending::Interrupted),
        () = tokio::time::sleep(arguments.time) => Ok(Ending::OutOfTime),
        ended = explainer.search(&mut samples, &mut is_replayed) => match ended {
            // A branch that is starting may get the signal first.
            Err(error) if error.exit_code() == INTERRUPTED => Ok(Ending::Interrupted),
            ended => ended,
        },
    };
    let ending = ended.as_ref().map_or(Ending::Error, |ending| *ending);
    // Without a branch, an earlier explanation stays.
    let published = (!samples.all().is_empty()).then(|| publish(&arguments, &samples, ending));
    let published = published.transpose()?;
    let mut findings = published.iter().flat_map(|it| &it.findings);
    let is_conclusive = findings.any(Finding::is_conclusive);
    let notice = match ending {
        Ending::OutOfTime if !is_replayed => {
            "--for ended during the replay, before any branch; allow many times the replay's length\n"
        }
        Ending::OutOfTime => "the search ran out of time; a longer --for runs more branches\n",
        Ending::Interrupted => "the search was interrupted\n",
        Ending::Finished | Ending::Error => "",
    };
    run::print_text(arguments.json, notice)?;
    let mut outcome = match ended {
        Err(error) => {
            let _ = print_error(&error);
            CommandOutcome::of_error(&error)
        }
        Ok(Ending::Interrupted) => CommandOutcome::new(INTERRUPTED),
        Ok(_) => CommandOutcome::new(if is_conclusive { 0 } else { UNKNOWN }),
    };
    outcome.last_line = published.map(serde_json::to_value).transpose()?;
    Ok(outcome.with_folder(folder))
}

impl Explainer<'_> {
    async fn search(&self, samples: &mut Samples, is_replayed: &mut bool) -> CommandResult<Ending> {
        let ExplainArgs {
            json, time, jobs, ..
        } = *self.arguments;
        let _status = Status::new(format!("explaining for up to {}", show(time)));
        let began = Instant::now();
        let Some(failure) = self.replay().await? else {
            return Ok(Ending::Interrupted);
        };
        let jobs = jobs.or_else(|| std::thread::available_parallelism().ok());
        let jobs = jobs.map_or(1, NonZeroUsize::get);
        *is_replayed = true;
        if let Some(advice) = budget_advice(began.elapsed(), jobs, time) {
            run::print_text(json, &advice)?;
        }
        loop {
            let round = samples.next_round();
            if round.is_empty() {
                return Ok(Ending::Finished);
            }
            let mut times = Vec::from_iter(round.iter().map(|(at_ms, _)| findings::time(*at_ms)));
            times.dedup();
            let count = counted(round.len(), "branch", "branches");
            run::print_text(json, &format!("running {count} from {}\n", listed(times)))?;
            let mut branches = stream::iter(round)
                .map(|(at_ms, number)| self.branch(at_ms, number, &failure))
                .buffer_unordered(jobs);
            while let Some(ended) = branches.next().await {
                let Some((at_ms, outcome)) = ended? else {
                    return Ok(Ending::Interrupted);
                };
                samples.add(at_ms, outcome);
            }
        }
    }

    /// Replays the run to save its states. Returns its failure, unless a signal came.
    async fn replay(&self) -> CommandResult<Option<FailureSignature>> {
        run::print_text(self.arguments.json, "replaying the run\n")?;
        let plan = Plan {
            original: Some(self.original.clone()),
            states: Some(self.states.clone()),
            save_every: self
                .original
                .duration()
                .map(|end| (end / STATES).max(Duration::from_millis(1))),
            ..Plan::default()
        };
        let options = self.options(replay::print_warnings(self.arguments.json));
        let report = self.root.run(options, plan).await?;
        let replayed = OriginalRun::read(&report.folder)?;
        match report.verdict() {
            Verdict::Interrupted => Ok(None),
            Verdict::Unfit => Err(CommandError::new(
                report.verdict().exit_code(),
                anyhow::Error::msg(report.conclusion.message().unwrap_or_default()),
            )),
            _ if replayed.is_some_and(|run| run.has_course_of(&self.original)) => {
                Ok(Some(FailureSignature::of(&report)))
            }
            verdict => Err(Refusal::Irreproducible(verdict.word()).into()),
        }
    }

    /// Runs one branch. Returns its time and its outcome, unless a signal came.
    async fn branch(
        &self,
        at_ms: u64,
        number: u32,
        failure: &FailureSignature,
    ) -> CommandResult<Option<(u64, Recurrence)>> {
        let seed =
            mvm_clock::derive_seed(self.original.seed().0, &format!("explain {at_ms} {number}"));
        let path = branch_path(&self.original, self.workload.as_ref(), at_ms, seed);
        let plan = Plan {
            path,
            states: Some(self.states.clone()),
            ..Plan::default()
        };
        let report = self.root.run(self.options(Box::new(|_| {})), plan).await?;
        if report.verdict() == Verdict::Interrupted {
            return Ok(None);
        }
        let outcome = failure.classify(&report);
        if let (Recurrence::Unknown, Some(why)) = (outcome, &report.conclusion.message()) {
            let (at, why) = (
                findings::time(at_ms),
                why.lines().next().unwrap_or_default(),
            );
            run::print_text(
                self.arguments.json,
                &format!("    a branch from {at} is unknown: {why}\n"),
            )?;
        }
        // Any rest is removed with its parent.
        let _ = fs::remove_dir_all(&report.folder);
        Ok(Some((at_ms, outcome)))
    }

    fn options(&self, listener: Listener) -> RunOptions {
        RunOptions {
            runs: self.runs.to_owned(),
            is_candidate: true,
            ..run::options(&self.arguments.run, Vec::new(), listener)
        }
    }
}

/// Estimates the time for a whole search, if `allowed` is less. It assumes that the failure becomes
/// certain in the middle of the run, and that a branch costs its share of the replay.
fn budget_advice(replay: Duration, jobs: usize, allowed: Duration) -> Option<String> {
    const END_MS: u64 = 1024;
    let (mut samples, mut total_ms) = (Samples::new(END_MS), END_MS);
    while let round @ [_, ..] = samples.next_round().as_slice() {
        for &(at_ms, _) in round {
            total_ms += (END_MS - at_ms) / jobs.min(round.len()) as u64;
            let outcome = if at_ms < END_MS / 2 {
                Recurrence::Passed
            } else {
                Recurrence::Same
            };
            samples.add(at_ms, outcome);
        }
    }
    let needed = replay.mul_f64(total_ms as f64 / END_MS as f64);
    (needed > allowed).then(|| {
        format!(
            "the replay took {:.1} s; finding when the failure became certain needs roughly --for {}m\n",
            replay.as_secs_f64(),
            needed.as_secs() / 60 + 1
        )
    })
}

/// Prints and saves the results.
fn publish(
    arguments: &ExplainArgs,
    samples: &Samples,
    ending: Ending,
) -> CommandResult<Explanation> {
    let (folder, mut findings) = (&arguments.folder, findings::of(samples));
    for finding in findings.iter_mut().filter(|one| one.from_ms < one.to_ms) {
        finding.events = mvm_report::describe_interval(folder, finding.from_ms, finding.to_ms);
    }
    let samples = samples.all();
    run::print_text(arguments.json, &findings::text(&samples, &findings))?;
    let explanation = Explanation {
        version: 1,
        ending,
        samples,
        findings,
    };
    let path = folder.join(mvm_report::EXPLANATION);
    fs::write(&path, serde_json::to_string(&explanation)? + "\n")
        .with_context(|| format!("could not write {}", quoted(path.display())))?;
    let page = mvm_report::write(folder)?;
    run::print_text(arguments.json, &format!("\nreport: {}\n", page.display()))?;
    Ok(explanation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_budget_gets_advice() {
        let minute = Duration::from_secs(60);
        assert!(budget_advice(minute, 1, minute * 20).is_some());
        assert_eq!(budget_advice(minute, 8, minute * 20), None);
        assert_eq!(budget_advice(minute, 1, minute * 60), None);
    }
}
