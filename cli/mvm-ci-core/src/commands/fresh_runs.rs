//! Runs a schedule on fresh seeds, for `regress`, regression tests and `replay --repeat`.

use futures_util::future::join_all;
use mvm_clock::derive_seed;
use mvm_lab_core::{
    event::Listener,
    interrupts::Interrupts,
    report,
    runner::{OWN_FOLDER, Report, RunError, RunOptions},
    seed::Seed,
};
use mvm_machine_core::status::Status;
use mvm_suite::regression::Series;
use mvm_verdict::Verdict;

use super::{run, workload::Test};
use crate::command_error::CommandResult;

/// Builds the options of a run from the command that repeats it, and its listener.
type Options<'a> = &'a dyn Fn(Vec<String>, Listener) -> RunOptions;

pub(super) struct FreshRuns<'a> {
    options: Options<'a>,
    json: bool,
    jobs: usize,
    started: u32,
    interrupts: Interrupts,
    pub(super) is_interrupted: bool,
}

impl<'a> FreshRuns<'a> {
    pub(super) fn new(options: Options<'a>, json: bool, jobs: usize) -> CommandResult<Self> {
        Ok(FreshRuns {
            options,
            json,
            jobs,
            started: 0,
            interrupts: Interrupts::listen()?,
            is_interrupted: false,
        })
    }

    /// Adds one run for each job. All run to their end, because failures tend to end first.
    pub(super) async fn batch(
        &mut self,
        name: &str,
        test: &Test,
        series: &mut Series<'_>,
    ) -> CommandResult<Vec<Report>> {
        let seed = Seed::of_environment().map_err(RunError::Seed)?;
        let _status = Status::new(format_args!("{name}, run {}", self.started + 1));
        let runs = (0..series.remaining()).take(self.jobs).map(|_| {
            self.started += 1;
            let label = format!("{name}, run {}", self.started);
            let listener: Listener = match self.json {
                true => report::json_lines_of(&label, std::io::stdout()),
                false => Box::new(|_| {}),
            };
            let mut options = (self.options)(vec!["replay".into(), OWN_FOLDER.into()], listener);
            options.seed = Some(Seed(derive_seed(options.seed.unwrap_or(seed).0, &label)));
            async move { (label, test.run(options).await) }
        });
        let mut reports = Vec::new();
        for (label, report) in join_all(runs).await {
            let report = report?;
            let (words, folder) = (series.add(report.clone()), report.folder.display());
            run::print_text(self.json, &format!("{label}: {words}  {folder}\n"))?;
            self.is_interrupted |= report.verdict() == Verdict::Interrupted;
            reports.push(report);
        }
        self.is_interrupted |= !self.interrupts.take().is_empty();
        Ok(reports)
    }

    /// Runs a whole series, and prints its conclusion.
    pub(super) async fn complete(
        mut self,
        name: &str,
        test: &Test,
        mut series: Series<'_>,
    ) -> CommandResult<Report> {
        while series.remaining() > 0 && !self.is_interrupted {
            let (next, last) = (
                self.started + 1,
                self.started.saturating_add(series.remaining()),
            );
            run::print_text(
                self.json,
                &format!("{name}: starting run {next} of {last}\n"),
            )?;
            self.batch(name, test, &mut series).await?;
        }
        let report = series.conclude(&test.scenario.topology.policy());
        run::print_text(self.json, &format!("{}\n", report.conclusion))?;
        run::print_folder(self.json, &report)?;
        Ok(report)
    }
}
