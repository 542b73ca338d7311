//! `mvm-ci shrink`: runs the candidates of the search for a smaller schedule that fails, and prints
//! the result.

mod branches;

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mvm_check_core::checkers::Validity;
use mvm_lab_core::{
    event::Listener,
    interrupts::Interrupts,
    run_folder::shell_line,
    runner::{self, Report, RunOptions},
    runs_directory,
    simulation::OriginalRun,
};
use mvm_machine_core::status::Status;
use mvm_suite::{
    failure::{FailureSignature, Recurrence},
    regression::UNSHRUNK_FILE,
};
use mvm_text::{counted, duration::show, quoted};
use mvm_verdict::Verdict;
use mvm_workload_core::{
    faults::PlannedFault,
    record::{RECORD_FILE, Record},
    shrink::{Case, MEASURED_RUNS, Search, Tally},
};

use self::branches::CandidateBranches;
use super::{
    latest,
    past_run::{Files, Opening, PastRun},
    replay,
    result::CommandOutcome,
    run,
};
use crate::{
    cli::ShrinkArgs,
    command_error::{CommandResult, exit_code},
    exit_codes::{INTERRUPTED, UNKNOWN},
};

/// This many consecutive runs without a verdict count as one run that did not fail.
const UNKNOWN_MAX: u32 = 3;
/// The number of seeds for the recorded faults of a deterministic run whose replay did not fail.
const RETRIES: u64 = 3;
/// The time that clients continue after a candidate's last fault.
const AFTER_FAULTS_MS: u64 = 2000;

/// The run has no violation to reproduce.
#[derive(Debug, thiserror::Error)]
#[error("could not shrink the run: it did not fail, so there is nothing to look for")]
struct NoViolation;

exit_code!(USAGE for NoViolation);

/// The reason that the search stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopReason {
    Finished,
    OutOfTime,
    Interrupted,
}

struct Shrinker<'a> {
    arguments: &'a ShrinkArgs,
    past: &'a PastRun,
    record: Record,
    /// Set if the original run was deterministic, in which case the candidates are too.
    branches: Option<CandidateBranches<'a>>,
    /// The number of runs of a deterministic original that have missed its failure.
    misses: u64,
    /// Whether the deterministic result replays exactly, once that is known.
    is_exact: Option<bool>,
    search: Search,
    ending: StopReason,
    /// The last run of the smallest case that failed.
    smallest: PathBuf,
}

pub(super) async fn shrink(arguments: ShrinkArgs) -> CommandResult<CommandOutcome> {
    // A script may fail although its workload has passed.
    let has_violation = |folder: &Path| Record::read(folder).is_ok_and(|run| run.has_failure());
    let opening = Opening {
        test: arguments.test.as_deref(),
        files: Files::Kept,
        trust: arguments.pack.trust,
        json: arguments.json,
        fits: has_violation,
    };
    let past = PastRun::open(&arguments.folder, &arguments.run, opening)?;
    let record = past.record()?;
    let original = OriginalRun::read(&past.folder)?;
    let branches = original.map(|run| CandidateBranches::new(&past, run, record.clone()));
    let search = match branches {
        Some(_) => Search::exact,
        None => Search::new,
    };
    if !record.has_failure() {
        return Err(NoViolation.into());
    }
    if let Some(property) = &record.property {
        run::print_text(
            arguments.json,
            &format!("looking for a violation of {}\n", quoted(property)),
        )?;
    }
    let mut shrinker = Shrinker {
        branches,
        misses: 0,
        is_exact: None,
        arguments: &arguments,
        past: &past,
        search: search(Case {
            faults: record.faults.clone(),
            clients: record.clients,
        }),
        // The first violation is enough. Branches keep the settings of their root instead.
        record: Record {
            keep_going: false,
            ..record
        },
        ending: StopReason::Finished,
        smallest: past.folder.clone(),
    };
    if shrinker.branches.is_none() {
        past.load(&shrinker.record)?.try_client().await?;
    }
    let searched = async {
        shrinker.search().await?;
        shrinker.confirm().await
    }
    .await;
    let is_trouble = shrinker.is_exact == Some(false);
    if !is_trouble {
        // The result may be the original run, which has no such file.
        let _ = fs::remove_file(shrinker.smallest.join(latest::CANDIDATE));
        if shrinker.smallest != past.folder {
            // Without this file, `regress` only has fewer schedules to try.
            let keep = |name| {
                fs::copy(
                    past.folder.join(name),
                    shrinker.smallest.join(UNSHRUNK_FILE),
                )
            };
            let _ = keep(UNSHRUNK_FILE).or_else(|_| keep(RECORD_FILE));
            let _ = runs_directory::link(&shrinker.smallest, Some("shrunk"));
        }
    }
    // Print the best result so far even if the search ended with an error.
    if searched.is_ok() || shrinker.search.is_reproduced() {
        run::print_text(arguments.json, &shrinker.conclusion(searched.is_ok()))?;
    }
    searched?;
    let exit_code = match (
        shrinker.ending,
        shrinker.search.is_reproduced() && !is_trouble,
    ) {
        (StopReason::Interrupted, _) => INTERRUPTED,
        (_, false) => UNKNOWN,
        (_, true) => 0,
    };
    Ok(CommandOutcome::new(exit_code)
        .with_path("original", &past.folder)
        .with_folder(&shrinker.smallest)
        .with("exact", shrinker.is_exact)
        .with("recurred", shrinker.search.is_reproduced()))
}

impl Shrinker<'_> {
    async fn search(&mut self) -> CommandResult<()> {
        let (began, allowed) = (Instant::now(), self.arguments.time);
        // Runs handle signals themselves. This catches signals between runs.
        let mut interrupts = Interrupts::listen()?;
        let (mut unknown, mut last_took) = (0, Duration::ZERO);
        let mut last_failure: Option<(Case, PathBuf)> = None;
        // The time for the replay of a deterministic result.
        let mut replay_time = Duration::ZERO;
        let status = Status::new("shrinking");
        loop {
            let (limit, smallest) = (show(allowed), describe(self.search.best().0, &self.record));
            status.set(format_args!(
                "shrinking for up to {limit}; the smallest so far: {smallest}"
            ));
            let reserved = match &self.branches {
                Some(branches) if !branches.is_confirmed() => replay_time,
                _ => Duration::ZERO,
            };
            let left = allowed.saturating_sub(began.elapsed() + reserved);
            // Reserve the last part of the time limit for measuring the result's failure rate.
            let is_late =
                self.branches.is_none() && left <= (last_took * MEASURED_RUNS).min(allowed / 3);
            if self.search.is_searching()
                && (left.is_zero() || is_late && self.search.is_reproduced())
            {
                self.ending = StopReason::OutOfTime;
                self.drop_candidate()?;
                self.search.cut_short();
            }
            if !interrupts.take().is_empty() {
                self.ending = StopReason::Interrupted;
            }
            let continues = self.ending != StopReason::Interrupted && !left.is_zero();
            let Some(case) = self.search.next().filter(|_| continues).cloned() else {
                return Ok(());
            };
            let started = Instant::now();
            let Ok(report) = tokio::time::timeout(left, self.run(&case)).await else {
                continue;
            };
            let (report, failed) = report?;
            last_took = started.elapsed();
            if report.verdict() == Verdict::Interrupted {
                self.ending = StopReason::Interrupted;
                return Ok(());
            }
            // A deterministic run would come to no verdict again, unless the host was the cause.
            let may_differ = self.branches.is_none() || report.verdict() != Verdict::Unknown;
            unknown = if failed.is_none() && may_differ {
                unknown + 1
            } else {
                0
            };
            if unknown % UNKNOWN_MAX > 0 {
                continue;
            }
            let before = self.search.best().0.clone();
            match (&mut self.branches, failed == Some(true)) {
                (Some(branches), true) => {
                    let happened = branches.accept(&report.folder)?.faults.clone();
                    replay_time = replay_time.max(last_took).min(allowed / 3);
                    self.search.record_failure(happened);
                    self.smallest = report.folder;
                }
                (Some(_), false) if !self.search.is_reproduced() && self.misses < RETRIES => {
                    self.misses += 1;
                    run::print_text(
                        self.arguments.json,
                        "    trying the recorded faults with another seed\n",
                    )?;
                }
                (None, true) => {
                    last_failure = Some((case, report.folder));
                    self.search.record_result(true);
                }
                (_, false) => self.search.record_result(false),
            }
            if *self.search.best().0 != before {
                run::print_text(self.arguments.json, "    accepted as the smallest so far\n")?;
            }
            if let Some((_, folder)) = last_failure
                .as_ref()
                .filter(|(case, _)| case == self.search.best().0)
            {
                self.smallest.clone_from(folder);
            }
        }
    }

    /// Replays a deterministic result from the root. If that is exact, it becomes the result.
    async fn confirm(&mut self) -> CommandResult<()> {
        let Some(branches) = self
            .branches
            .as_ref()
            .filter(|_| self.search.is_reproduced())
        else {
            return Ok(());
        };
        self.is_exact = branches.is_confirmed().then_some(true);
        if self.is_exact.is_some() || self.ending == StopReason::Interrupted {
            return Ok(());
        }
        run::print_text(
            self.arguments.json,
            "replaying the smallest from the start\n",
        )?;
        let report = branches
            .confirm(self.options(replay::print_warnings(self.arguments.json)))
            .await?;
        self.mark(&report)?;
        self.is_exact = OriginalRun::read(&report.folder)?.and_then(|run| run.is_exact());
        if report.verdict() == Verdict::Interrupted {
            self.ending = StopReason::Interrupted;
        } else if *self.is_exact.get_or_insert(false) {
            self.smallest = report.folder;
        }
        Ok(())
    }

    fn options(&self, listener: Listener) -> RunOptions {
        let command = vec!["replay".to_owned(), runner::OWN_FOLDER.to_owned()];
        RunOptions {
            is_candidate: true,
            ..run::options(&self.arguments.run, command, listener)
        }
    }

    /// Marks a run as a candidate for the original's property.
    fn mark(&self, report: &Report) -> CommandResult<()> {
        fs::write(report.folder.join(latest::CANDIDATE), "")?;
        Ok(self.record.pass_property_to(&report.folder)?)
    }

    /// Explains why a candidate that has failed is not the result.
    fn drop_candidate(&self) -> CommandResult<()> {
        let is_smaller = self.search.next() != Some(self.search.best().0);
        if is_smaller && self.search.tally().failed > 0 {
            run::print_text(
                self.arguments.json,
                "    not accepted: not enough time to confirm it\n",
            )?;
        }
        Ok(())
    }

    /// Runs a case, and returns whether it failed in the same way, unless it came to no verdict.
    async fn run(&self, case: &Case) -> CommandResult<(Report, Option<bool>)> {
        let last_end_ms = case.faults.iter().map(PlannedFault::end_ms).max();
        let record = Record {
            faults: case.faults.clone(),
            clients: case.clients,
            time_ms: last_end_ms.unwrap_or(0).saturating_add(AFTER_FAULTS_MS),
            ..self.record.clone()
        };
        let options = self.options(Box::new(|_| {}));
        let report = match &self.branches {
            None => self.past.run(&record, options).await?,
            Some(branches) if self.search.is_reproduced() => {
                branches.run(&record, None, options).await?
            }
            // The test, the host or this program may have changed since.
            Some(branches) if self.misses == 0 => {
                branches
                    .replay(self.options(replay::print_warnings(self.arguments.json)))
                    .await?
            }
            Some(branches) => {
                branches
                    .run(&self.record, Some(self.misses), options)
                    .await?
            }
        };
        self.mark(&report)?;
        let validity = report.attachments.get("validity");
        let is_valid = validity.is_some_and(|word| *word == Validity::Valid.to_string());
        let signature = FailureSignature::of_workload(&self.record);
        let recurrence = match signature.classify(&report) {
            Recurrence::Unknown if signature.matches(&report) => Recurrence::Same,
            Recurrence::Unknown if is_valid => Recurrence::Passed,
            other => other,
        };
        let failed = (recurrence != Recurrence::Unknown).then_some(recurrence == Recurrence::Same);
        let result = recurrence.words(&report);
        let purpose = if self.search.is_searching() {
            ""
        } else {
            "measuring "
        };
        let (case, number) = (describe(case, &self.record), self.search.tally().runs + 1);
        run::print_text(
            self.arguments.json,
            &format!("{purpose}{case}, run {number}: {result}\n"),
        )?;
        Ok((report, failed))
    }

    /// Returns how the search ended, the smallest schedule, and how to run it.
    fn conclusion(&self, is_orderly: bool) -> String {
        let (case, Tally { runs, failed }) = self.search.best();
        let ending = match self.ending {
            _ if !is_orderly => "the search ended with an error",
            StopReason::Finished if self.branches.is_some() && !self.search.is_reproduced() => {
                "the run did not fail again; `mvm-ci replay` says what has changed"
            }
            StopReason::Finished
                if self.branches.is_none() && self.search.measured().is_none() && failed < 2 =>
            {
                "the run fails too rarely to be shrunk"
            }
            StopReason::Finished => "the search finished",
            StopReason::OutOfTime => {
                "the search ran out of time; a longer --for may find a smaller schedule"
            }
            StopReason::Interrupted => "the search was interrupted",
        };
        let rate = match self.search.measured() {
            _ if self.branches.is_some() && self.search.is_reproduced() => match self.is_exact {
                Some(true) => "its replay from the start is exact",
                Some(false) => "the lab had trouble: its replay from the start is not exact",
                None => "it was not replayed from the start",
            }
            .to_owned(),
            Some(_) => format!(
                "it failed in {failed} of {}",
                counted(runs, "fresh run", "fresh runs")
            ),
            None => format!(
                "it failed in {failed} of {} of the search, and no new run confirmed it",
                counted(runs, "run", "runs")
            ),
        };
        let mut text = format!(
            "\n{ending}\nthe smallest: {}; {rate}\n",
            describe(case, &self.record)
        );
        if let Some(kind) = self.record.leader_change {
            let _ = writeln!(text, "{:>10}  a change of the leader by {kind}", "first");
        }
        for fault in &case.faults {
            let _ = writeln!(text, "{:>8.1} s  {fault}", fault.at_ms as f64 / 1000.0);
        }
        let folder = self.smallest.to_string_lossy().into_owned();
        let again = shell_line(&["mvm-ci".to_owned(), "replay".to_owned(), folder]);
        format!("{text}run it again: {again}\n")
    }
}

/// A change of the leader counts as a fault. It lasts until the failover.
fn describe(case: &Case, record: &Record) -> String {
    let changes = usize::from(record.leader_change.is_some());
    let total_ms = case
        .faults
        .iter()
        .fold(0_u64, |sum, fault| sum.saturating_add(fault.lasts_ms));
    format!(
        "{} of {:.1} s in all{}, {}",
        counted(case.faults.len() + changes, "fault", "faults"),
        total_ms as f64 / 1000.0,
        " plus a failover".repeat(changes),
        counted(case.clients, "client", "clients")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_leader_counts_as_a_fault() {
        let record = br#"{"version": 2, "test": "t", "seed": 1, "kind": "set", "clients": 1,
            "time_ms": 1, "faults": [], "leader_change": "partition"}"#;
        let case = Case {
            faults: Vec::new(),
            clients: 1,
        };
        let text = describe(&case, &Record::parse(record).unwrap());
        assert_eq!(text, "1 fault of 0.0 s in all plus a failover, 1 client");
    }
}
