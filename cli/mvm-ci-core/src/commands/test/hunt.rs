//! `mvm-ci test --for`: runs episodes of one workload until the time is over or one fails.
//! `summary` shows the verdict.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use mvm_clock::derive_seed;
use mvm_lab_core::{
    event::{Event, Listener, milliseconds},
    interrupts::Interrupts,
    report,
    runner::{self, Report},
    seed::Seed,
};
use mvm_machine_core::status::Status;
use mvm_suite::hunt::{Episode, HuntResult, HuntScope};
use mvm_text::duration::show;
use mvm_verdict::Verdict;
use mvm_workload_core::{
    hunt::{Budget, EPISODE, FAULT_STEP, Hunt, TARGETS_STEP},
    record::{RECORD_FILE, Record},
};
use parking_lot::Mutex;

use super::{
    super::{run, workload::Test},
    branching::Branches,
    suite::Suite,
    summary::{HUNT_ENDED, Summary},
};
use crate::command_error::CommandResult;

/// The hunt gives up after this many consecutive unknown verdicts.
const UNKNOWN_MAX: usize = 3;
/// The maximum number of extra episodes after the time limit, to close gaps in coverage.
const EXTRA_EPISODES_MAX: u32 = 2;
/// An empty file in the directory of an episode that does not count, because it ran again.
const REPEATED: &str = "repeated";

/// The planner and the seeds of one test's episodes.
pub(super) struct HuntSetup {
    pub(super) hunt: Arc<Hunt>,
    /// The path of the test.
    pub(super) path: PathBuf,
    /// The seed that the user gives to all shards.
    seed: Seed,
    /// The source of all other seeds. It is a hash, so neighbouring seeds and shards share nothing.
    shard_seed: Seed,
}

impl HuntSetup {
    /// A hunt without shards is shard 1.
    pub(super) fn new(path: PathBuf, seed: Seed, shard: u32) -> HuntSetup {
        let shard_seed = Seed(derive_seed(seed.0, &format!("shard {shard}")));
        let hunt = Arc::new(Hunt::new(derive_seed(shard_seed.0, "planner")));
        HuntSetup {
            hunt,
            path,
            seed,
            shard_seed,
        }
    }

    fn episode_seed(&self, number: u64) -> Seed {
        Seed(derive_seed(self.shard_seed.0, &format!("episode {number}")))
    }
}

/// One execution of an episode.
struct Attempt {
    number: u64,
    /// The duration on the host.
    took: Duration,
    report: Report,
    /// Whether the lab spoiled it before it showed harm.
    is_spoiled: bool,
}

/// The episodes of one test.
pub(super) struct Episodes<'a> {
    suite: &'a Suite<'a>,
    name: &'a str,
    test: &'a Test,
    setup: &'a HuntSetup,
    jobs: usize,
    /// Only a deterministic hunt has them.
    branches: Option<Branches>,
    first_fault: Arc<OnceLock<Instant>>,
    printed_warnings: Arc<Mutex<BTreeSet<String>>>,
}

impl<'a> Episodes<'a> {
    pub(super) fn new(
        suite: &'a Suite<'a>,
        name: &'a str,
        test: &'a Test,
        setup: &'a HuntSetup,
    ) -> Episodes<'a> {
        let jobs = suite.episode_jobs(&test.scenario.topology);
        let is_deterministic = suite.arguments.deterministic;
        Episodes {
            suite,
            name,
            test,
            setup,
            jobs,
            branches: is_deterministic.then(|| Branches::new(setup.shard_seed, jobs)),
            first_fault: Arc::default(),
            printed_warnings: Arc::default(),
        }
    }

    /// Returns the directory of the worst episode, with the verdict of the whole hunt. `allowed`
    /// counts from the first fault, and `save` gets the result after each episode.
    pub(super) async fn run(
        &self,
        allowed: Duration,
        save: impl Fn(&HuntResult) -> CommandResult<()>,
    ) -> CommandResult<Report> {
        let mut interrupts = Interrupts::listen()?;
        let (began, hunt) = (Instant::now(), &self.setup.hunt);
        let _status = Status::new(format_args!(
            "running episodes for {} from the first fault",
            show(allowed)
        ));
        *hunt.budget() = Budget::new(allowed);
        let mut result = HuntResult::new(self.test.scenario.topology.policy());
        let (mut running, mut repeated) = (FuturesUnordered::new(), BTreeSet::new());
        let (mut started, mut late, mut first_error) = (0, 0, None);
        loop {
            while first_error.is_none() && running.len() < self.wanted_jobs(&result) {
                let spent = self.first_fault.get().unwrap_or(&began).elapsed();
                hunt.budget().spent = spent;
                if started > 0 && spent >= allowed {
                    if !running.is_empty() || late == EXTRA_EPISODES_MAX || !result.needs_closing()
                    {
                        break;
                    }
                    hunt.close();
                    late += 1;
                }
                started += 1;
                running.push(self.episode(started));
            }
            let Some(ended) = running.next().await else {
                break;
            };
            if !result.has_failed() {
                result.duration_ms = milliseconds(began.elapsed());
            }
            result.interrupted |= !interrupts.take().is_empty();
            let added = ended.and_then(|attempt| {
                let continues = first_error.is_none() && !is_over(&result);
                if attempt.is_spoiled && continues && repeated.insert(attempt.number) {
                    running.push(self.episode(attempt.number));
                    self.discard(&attempt, &mut result)
                } else {
                    run::link(&attempt.report);
                    result.add_episode(attempt.number, attempt.took, &attempt.report);
                    self.print(&attempt, attempt.report.verdict().word())
                }
            });
            result.update_coverage(hunt);
            first_error = first_error.or(added.err()).or(save(&result).err());
        }
        // A signal is an error for an episode that has no directory yet. The others still count.
        let has_result = result.has_failed() || result.interrupted && !result.episodes.is_empty();
        match first_error {
            Some(error) if !has_result => return Err(error),
            Some(error) => tracing::warn!("{error}"),
            None => {}
        }
        if let Some(at) = self.first_fault.get() {
            let later = hunt.budget().start.map(|it| it.as_secs_f64());
            let later = later.map_or(String::new(), |it| {
                format!("; in later episodes, {it:.1} s or more")
            });
            let line = format!(
                "time to the first fault: {:.1} s{later}\n",
                (*at - began).as_secs_f64()
            );
            run::print_text(self.suite.arguments.json, &line)?;
        }
        self.conclude(&result)
    }

    /// Returns the number of episodes that should be running now, if there is time.
    fn wanted_jobs(&self, result: &HuntResult) -> usize {
        match &self.branches {
            _ if is_over(result) => 0,
            Some(branches) if branches.is_confirming() => 0,
            // The first episode saves the checkpoint from which the others start.
            None if result.episodes.is_empty() => 1,
            _ => self.jobs,
        }
    }

    async fn episode(&self, number: u64) -> CommandResult<Attempt> {
        let Episodes {
            suite, test, setup, ..
        } = *self;
        let (began, json) = (Instant::now(), suite.arguments.json);
        let label = self.label(number);
        let listener = if json {
            report::json_lines_of(&label, std::io::stdout())
        } else {
            progress(number, Arc::clone(&self.printed_warnings))
        };
        // Its faults come from the hunt, so only its folder can repeat it.
        let command = vec!["replay".to_owned(), runner::OWN_FOLDER.to_owned()];
        let mut options = suite.options(command, &label, listener);
        options
            .listeners
            .push(note_first_fault(Arc::clone(&self.first_fault)));
        let (own_first_fault, faults_took) = (Arc::default(), Arc::default());
        options
            .listeners
            .push(note_first_fault(Arc::clone(&own_first_fault)));
        options
            .listeners
            .push(time_faults(Arc::clone(&faults_took)));
        let (is_spoiled, report) = if let Some(branches) = &self.branches {
            branches
                .episode(suite, test, &setup.hunt, number, options)
                .await?
        } else {
            options.seed = Some(setup.episode_seed(number));
            let report = test.run(options).await?;
            (report.conclusion.is_spoiled(), report)
        };
        if let Some(at) = own_first_fault.get().filter(|_| number > self.jobs as u64) {
            let start = &mut setup.hunt.budget().start;
            *start = Some(start.unwrap_or(Duration::MAX).min(*at - began));
        }
        if self.varies_lengths()
            && let (Some(took), Ok(record)) = (faults_took.get(), Record::read(&report.folder))
        {
            // The first episode has all kinds, however long they take.
            let ends = record.faults.iter().map(|fault| fault.end_ms());
            let scheduled = Duration::from_millis(ends.fold(record.time_ms, u64::max));
            setup.hunt.budget().observe(scheduled, *took);
        }
        Ok(Attempt {
            number,
            took: began.elapsed(),
            report,
            is_spoiled,
        })
    }

    /// `--time` fixes the length of episodes, and so does a topology that shortens them.
    fn varies_lengths(&self) -> bool {
        let section = self.test.scenario.topology.workload.as_ref();
        self.suite.arguments.workload.time.is_none()
            && section.is_some_and(|section| section.time >= EPISODE)
    }

    fn label(&self, number: u64) -> String {
        format!("{} episode {number}", self.name)
    }

    /// Takes back an attempt that will be repeated. Its directory stays.
    fn discard(&self, attempt: &Attempt, result: &mut HuntResult) -> CommandResult<()> {
        let report = &attempt.report;
        self.setup.hunt.discard(&report.folder);
        result
            .repeated
            .push(Episode::new(attempt.number, attempt.took, report));
        if let Some(junit) = &self.suite.junit {
            junit.mark_repeated(&self.label(attempt.number));
        }
        // The verdict does not depend on this file.
        let _ = std::fs::write(report.folder.join(REPEATED), "");
        self.print(attempt, "spoiled")
    }

    fn print(&self, attempt: &Attempt, word: &str) -> CommandResult<()> {
        let (number, seconds) = (attempt.number, attempt.took.as_secs_f64());
        let folder = attempt.report.folder.display();
        let line = format!("episode {number:<4} {seconds:>6.1} s  {word:<8} {folder}\n");
        run::print_text(self.suite.arguments.json, &line)
    }

    fn conclude(&self, result: &HuntResult) -> CommandResult<Report> {
        let (json, shard) = (self.suite.arguments.json, self.suite.shard.as_ref());
        let scope = shard.map_or(HuntScope::Whole, |shard| HuntScope::Shard(shard.position));
        let summary = Summary::new(self.name, result, scope);
        let worst = summary.worst.expect("a hunt has an episode");
        if let Some(branches) = &self.branches {
            run::print_text(json, &branches.summary())?;
        }
        summary.print(json, Some(self.setup.seed))?;
        let has_news = !summary.conclusion.is_empty() || !result.properties.is_empty();
        if has_news && let Some(junit) = &self.suite.junit {
            summary.add_to(junit);
        }
        Ok(Report {
            attachments: serde_json::Map::from_iter([(HUNT_ENDED.to_owned(), summary.event())]),
            conclusion: summary.conclusion,
            folder: worst.directory.clone(),
            ..Report::default()
        })
    }
}

/// Returns whether a signal came, or more episodes would change nothing.
fn is_over(result: &HuntResult) -> bool {
    let episodes = &result.episodes;
    let verdicts = || episodes.iter().rev().map(|episode| episode.verdict);
    let unknown = verdicts()
        .take_while(|verdict| *verdict == Verdict::Unknown)
        .count();
    let never_began = unknown == episodes.len()
        && episodes
            .iter()
            .any(|episode| !episode.directory.join(RECORD_FILE).exists());
    result.interrupted
        || unknown >= UNKNOWN_MAX
        || never_began
        || verdicts().any(|verdict| !matches!(verdict, Verdict::Passed | Verdict::Unknown))
}

/// Returns a listener that shows an episode's step as a status, and prints new warnings and
/// targets.
fn progress(number: u64, printed: Arc<Mutex<BTreeSet<String>>>) -> Listener {
    let mut status = Some(Status::new(format_args!("episode {number}")));
    let mut lists_targets = false;
    Box::new(move |stamped| match (&stamped.event, &status) {
        (Event::StepStarted { step }, Some(status)) => {
            lists_targets = step == TARGETS_STEP;
            status.set(format_args!("episode {number}: {step}"))
        }
        (Event::StepEnded { .. }, _) => lists_targets = false,
        (Event::Note { text }, _) if lists_targets && printed.lock().insert(text.clone()) => {
            let _ = run::print_text(false, &format!("{text}\n"));
        }
        (Event::RunEnded { .. }, _) => status = None,
        (Event::Warning { text }, _) if printed.lock().insert(text.clone()) => {
            let _ = run::print_text(false, &format!("warning: {text}\n"));
        }
        _ => {}
    })
}

/// Returns a listener that sets `first_fault` when the faults of the first episode begin.
fn note_first_fault(first_fault: Arc<OnceLock<Instant>>) -> Listener {
    Box::new(move |stamped| {
        if matches!(&stamped.event, Event::StepStarted { step } if step == FAULT_STEP) {
            first_fault.get_or_init(Instant::now);
        }
    })
}

/// Returns a listener that sets `took` to the duration of an episode's faults on the host.
fn time_faults(took: Arc<OnceLock<Duration>>) -> Listener {
    let mut began: Option<Instant> = None;
    Box::new(move |stamped| match (&stamped.event, began) {
        (Event::StepStarted { step }, _) if step == FAULT_STEP => began = Some(Instant::now()),
        (Event::StepEnded { step, .. }, Some(began)) if step == FAULT_STEP => {
            took.get_or_init(|| began.elapsed());
        }
        _ => {}
    })
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::event::{EventDetails, TimedEvent};

    use super::*;

    #[test]
    fn the_time_counts_from_the_first_fault() {
        let first_fault = Arc::default();
        let mut listener = note_first_fault(Arc::clone(&first_fault));
        let [boot, first, second] = ["start the cluster", FAULT_STEP, FAULT_STEP].map(|step| {
            let event = Event::StepStarted {
                step: step.to_owned(),
            };
            listener(&TimedEvent {
                at_ms: 0.0,
                event,
                details: EventDetails::default(),
            });
            first_fault.get().copied()
        });
        assert!(boot.is_none() && first.is_some() && second == first);
    }

    #[test]
    fn neighbouring_seeds_and_shards_share_no_episode() {
        let mut seeds = BTreeSet::new();
        for seed in 0..12 {
            for shard in 1..=12 {
                let setup = HuntSetup::new(PathBuf::new(), Seed(seed), shard);
                seeds.extend((1..=12).map(|number| setup.episode_seed(number).0));
            }
        }
        assert_eq!(seeds.len(), 12 * 12 * 12);
    }
}
