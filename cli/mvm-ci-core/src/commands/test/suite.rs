//! Runs several tests with bounded concurrency, longest first. A failure does not stop the rest.

use std::{
    cmp::Reverse,
    collections::VecDeque,
    num::NonZeroUsize,
    path::Path,
    sync::Arc,
    thread::available_parallelism,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use mvm_lab_core::{
    durations::Durations,
    event::{Listener, TimedEvent},
    interrupts::{Interrupt, Interrupts},
    lab::StartBy,
    report::{self, Junit, PrefixWriter},
    runner::{KeepRunning, Report, RunOptions},
    scenario::Scenario,
    seed::Seed,
};
use mvm_machine_core::{cache::Cache, host::memory_available_bytes, pool::Pool};
use mvm_suite::{
    hunt::HuntResult,
    regression::{Regression, Series},
};
use mvm_topology::{Container, Topology};
use mvm_verdict::{Code, Evidence, Verdict};

use super::{
    super::{deterministic, fresh_runs::FreshRuns, result::CommandOutcome, run, workload::Test},
    RunnableTest, SelectedTest, StartError,
    hunt::Episodes,
    shard::Shard,
    summary::HUNT_ENDED,
};
use crate::{cli::TestArgs, command_error::CommandResult};

/// A cluster keeps about two processors busy.
const PROCESSORS_PER_RUN: usize = 2;
/// The memory that the clients' machine, or a container of the default size, is expected to touch.
const TOUCHED_MIB: u32 = 512;

/// The state shared by all runs of one command.
pub(super) struct Suite<'a> {
    pub(super) arguments: &'a TestArgs,
    pub(super) pool: Option<Arc<Pool>>,
    pub(super) junit: Option<Junit>,
    pub(super) shard: Option<Shard>,
}

/// A run that has finished or failed to start.
pub(super) struct RunResult {
    pub(super) name: String,
    pub(super) took: Duration,
    pub(super) report: Result<Report, StartError>,
}

impl RunResult {
    pub(super) fn verdict(&self) -> Verdict {
        match &self.report {
            Ok(report) => report.verdict(),
            Err(error) => Evidence::new(Code::TestError, error.to_string())
                .conclusion()
                .verdict(),
        }
    }

    pub(super) fn outcome(&self) -> CommandOutcome {
        let outcome = match &self.report {
            Ok(report) => CommandOutcome::of_run(report),
            Err(error) => CommandOutcome::of_error(error).with("verdict", self.verdict()),
        };
        outcome.with("test", &self.name)
    }

    /// Takes the event `hunt_ended`. It is held back, since the last one has the command's result.
    pub(super) fn take_last_event(&mut self) -> Option<serde_json::Value> {
        self.report.as_mut().ok()?.attachments.remove(HUNT_ENDED)
    }
}

impl Suite<'_> {
    /// Runs each test `--repeat` times, and returns the results in order of completion.
    ///
    /// No run starts after a signal, even one that arrived too late to affect a verdict.
    pub(super) async fn run(
        &self,
        chosen: Vec<SelectedTest>,
        mut interrupts: Interrupts,
    ) -> Vec<RunResult> {
        let repeat = self.arguments.repeat.get();
        // Hunts follow each other, and each runs its episodes side by side.
        let most = if self.arguments.workload.hunt.is_some() {
            1
        } else {
            chosen.len() * repeat
        };
        let jobs = self.jobs().min(most);
        let mut durations = Cache::for_user().ok().map(|cache| Durations::load(&cache));
        let order: Vec<usize> = (0..chosen.len()).collect();
        let mut waiting: VecDeque<usize> = order.repeat(repeat).into();
        if let Some(durations) = durations.as_ref().filter(|_| jobs > 1) {
            let expected = |at: &usize| Reverse(durations.expected(&chosen[*at].0));
            waiting.make_contiguous().sort_by_key(expected);
        }
        let mut running = FuturesUnordered::new();
        let mut done: Vec<RunResult> = Vec::new();
        let mut stopped = false;
        loop {
            // With `--pause-on-failure`, Ctrl-C only releases the machines of the failed run.
            let stops = |signal| signal != Interrupt::Keyboard || !self.arguments.pause_on_failure;
            stopped |= interrupts.take().into_iter().any(stops);
            stopped |= done
                .iter()
                .any(|done| done.verdict() == Verdict::Interrupted);
            while running.len() < jobs && !stopped {
                let Some(at) = waiting.pop_front() else { break };
                if let Some(event) = done.last_mut().and_then(RunResult::take_last_event)
                    && self.arguments.json
                {
                    // As with other events, a write error does not end the tests.
                    let _ = run::print_text(false, &format!("{event}\n"));
                }
                running.push(self.run_one(&chosen, at, jobs));
            }
            let Some(ended) = running.next().await else {
                break;
            };
            if let Some(durations) = durations
                .as_mut()
                .filter(|_| ended.report.is_ok() && self.arguments.workload.hunt.is_none())
            {
                durations.observe(&ended.name, ended.took);
            }
            done.push(ended);
        }
        if let Some(junit) = &self.junit {
            for at in waiting {
                let label = self.arguments.compose.selection().label(&chosen[at].0);
                junit.add_unbegun(&label, "not started: interrupted");
            }
        }
        if let Some(durations) = durations {
            durations.save();
        }
        done
    }

    /// Returns the number of concurrent runs. It is 1 with `--pause-on-failure`, because the Ctrl-C
    /// that ends a pause would interrupt other runs.
    fn jobs(&self) -> usize {
        if self.arguments.pause_on_failure {
            return 1;
        }
        let processors = available_parallelism().map_or(1, NonZeroUsize::get);
        let fitting = (processors / PROCESSORS_PER_RUN).max(1);
        self.arguments.jobs.map_or(fitting, NonZeroUsize::get)
    }

    /// Returns the number of concurrent episodes. The machines of a deterministic one wait for each
    /// other at every step, so it keeps about one CPU busy.
    pub(super) fn episode_jobs(&self, topology: &Topology) -> usize {
        let arguments = self.arguments;
        if !arguments.deterministic || arguments.jobs.is_some() || arguments.pause_on_failure {
            return self.jobs();
        }
        let sizes = topology
            .machines
            .iter()
            .map(|machine| match machine.memory_mib {
                Container::MEMORY_MIB if machine.container.is_some() => TOUCHED_MIB,
                size => size,
            });
        fitting_episodes(
            available_parallelism().map_or(1, NonZeroUsize::get),
            memory_available_bytes(Path::new("/")).unwrap_or(u64::MAX) >> 20,
            sizes.chain([TOUCHED_MIB]).map(u64::from).sum(),
        )
    }

    async fn run_one(&self, chosen: &[SelectedTest], at: usize, jobs: usize) -> RunResult {
        let began = Instant::now();
        let (name, scenario) = &chosen[at];
        let label = self.arguments.compose.selection().label(name);
        let mut report = match scenario {
            Ok(runnable) => {
                let label = run_label(chosen, &label, &runnable.test.scenario);
                let begun = self.begin(at, name, runnable, label, jobs).await;
                begun.map_err(StartError::new)
            }
            Err(error) => Err(StartError::clone(error)),
        };
        if let Some(shard) = &self.shard
            && let Err(error) = shard.end(at, report.as_ref().err().map(ToString::to_string))
            && report
                .as_ref()
                .is_ok_and(|report| report.verdict() != Verdict::Failed)
        {
            report = Err(StartError::new(error));
        }
        if let (Err(error), Some(junit)) = (&report, &self.junit) {
            junit.add_unbegun(&label, &error.to_string());
        }
        RunResult {
            name: name.to_owned(),
            took: began.elapsed(),
            report,
        }
    }

    async fn begin(
        &self,
        at: usize,
        name: &str,
        RunnableTest {
            test,
            hunt,
            regression,
        }: &RunnableTest,
        label: &str,
        jobs: usize,
    ) -> CommandResult<Report> {
        test.try_client().await?;
        if let Some(regression) = regression {
            let jobs = self.jobs() / jobs;
            let report = self.confirm(name, test, regression, jobs).await?;
            if let Some(shard) = &self.shard {
                // For the merge, the whole series is one episode.
                let mut result = HuntResult::new(Default::default());
                result.add_episode(1, Duration::from_millis(report.duration_ms), &report);
                shard.save(at, &result)?;
            }
            return Ok(report);
        }
        if let (Some(setup), Some(allowed)) = (hunt, self.arguments.workload.hunt) {
            let shard = self.shard.as_ref();
            return Episodes::new(self, label, test, setup)
                .run(allowed, |result| {
                    shard.map_or(Ok(()), |shard| shard.save(at, result))
                })
                .await;
        }
        let mut command = vec!["test".to_owned(), name.to_owned()];
        if self.arguments.warm > 0 {
            command.extend(["--warm".to_owned(), self.arguments.warm.to_string()]);
        }
        if self.arguments.deterministic {
            command.push("--deterministic".to_owned());
        }
        command.extend(self.arguments.compose.words());
        command.extend(self.arguments.workload.words());
        let options = self.options(command, label, self.listener(label, jobs));
        let report = self.run_test(test, options).await?;
        run::print_folder(self.arguments.json, &report)?;
        Ok(report)
    }

    /// Runs a regression test as one JUnit case, on real time as in its measurement.
    async fn confirm(
        &self,
        name: &str,
        test: &Test,
        regression: &Regression,
        jobs: usize,
    ) -> CommandResult<Report> {
        let options = |command, listener| {
            // A pause must be announced.
            let is_shown = self.arguments.pause_on_failure;
            let listener = if is_shown {
                self.listener(name, 1)
            } else {
                listener
            };
            let mut options = self.options(command, name, listener);
            options.listeners.truncate(1);
            if regression.is_cold {
                options.start = StartBy::ColdBoot;
            }
            options
        };
        let series = Series::confirming(&regression.record, regression.before, regression.changed);
        let fresh = FreshRuns::new(&options, self.arguments.json, jobs)?;
        let report = fresh.complete(name, test, series).await?;
        if let Some(junit) = &self.junit {
            let ended =
                TimedEvent::run_ended(&report.conclusion, &Default::default(), report.duration_ms);
            junit.listener(name)(&ended);
        }
        Ok(report)
    }

    /// Runs a test on real time, or on virtual time with `--deterministic`.
    async fn run_test(&self, test: &Test, options: RunOptions) -> CommandResult<Report> {
        if self.arguments.deterministic {
            deterministic::run(test, options, Default::default()).await
        } else {
            test.run(options).await
        }
    }

    /// Returns the options of a run that `command` repeats.
    pub(super) fn options(
        &self,
        command: Vec<String>,
        label: &str,
        listener: Listener,
    ) -> RunOptions {
        let arguments = self.arguments;
        let mut options = run::options(&arguments.run, command, listener);
        options.environment.warm = self.pool.clone();
        if let Some(shard) = &self.shard {
            options.runs.clone_from(&shard.directory);
        }
        options.seed = arguments.seed.map(Seed);
        if arguments.pause_on_failure {
            options.stay = KeepRunning::Unpassed;
        }
        let junit = self.junit.as_ref();
        options
            .listeners
            .extend(junit.map(|junit| junit.listener(label)));
        options
    }

    fn listener(&self, label: &str, jobs: usize) -> Listener {
        let output = std::io::stdout;
        match (self.arguments.json, jobs) {
            (true, 1) => return report::json_lines(output()),
            (true, _) => return report::json_lines_of(label, output()),
            (false, _) => {}
        }
        if jobs > 1 {
            let output = PrefixWriter::new(label, super::super::live::AboveSpinners(output()));
            return report::terminal(output, run::colours(), None);
        }
        report::terminal(output(), run::colours(), run::live())
    }
}

/// Returns how many episodes fit into half of the memory. The rest is for saved states.
fn fitting_episodes(cpus: usize, available_mib: u64, episode_mib: u64) -> usize {
    let fitting = usize::try_from(available_mib / 2 / episode_mib);
    fitting.unwrap_or(cpus).clamp(1, cpus)
}

/// Returns a run's label in logs and reports: the scenario's name if it is unique, and otherwise
/// the name on the command line.
pub(super) fn run_label<'n>(
    chosen: &'n [SelectedTest],
    name: &'n str,
    scenario: &'n Scenario,
) -> &'n str {
    let of_this_name = |(_, other): &&SelectedTest| {
        let other = other.as_ref();
        other.is_ok_and(|other| {
            other.regression.is_none() && other.test.scenario.name == scenario.name
        })
    };
    match chosen.iter().filter(of_this_name).count() {
        1 => &scenario.name,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use rustix::process::{self, getpid, kill_process};
    use tokio::signal::unix::{SignalKind, signal};

    use super::*;
    use crate::{
        cli::{Cli, Command},
        command_error::CommandError,
    };

    #[test]
    fn deterministic_episodes_use_all_cpus_as_far_as_memory_allows() {
        let jobs = [100, 6000, 64_000].map(|mib| fitting_episodes(8, mib, 1000));
        assert_eq!(jobs, [1, 3, 8]);
    }

    #[tokio::test]
    async fn a_signal_that_no_run_heeds_keeps_others_from_being_started() {
        let Command::Test(arguments) = Cli::parse_from(["mvm-ci", "test", "a"]).command else {
            panic!("this is no test");
        };
        let suite = Suite {
            arguments: &arguments,
            pool: None,
            junit: None,
            shard: None,
        };
        let interrupts = Interrupts::listen().unwrap();
        let mut heard = signal(SignalKind::interrupt()).unwrap();
        kill_process(getpid(), process::Signal::INT).unwrap();
        heard.recv().await;
        let chosen = vec![(
            "a".to_owned(),
            Err(StartError::new(CommandError::failed("no such test"))),
        )];
        assert!(suite.run(chosen, interrupts).await.is_empty());
    }
}
