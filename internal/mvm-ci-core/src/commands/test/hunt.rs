//! `mvm-ci test --for`: runs episodes of one workload until the time is over or one fails, and
//! prints what all of them covered.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use mvm_lab_core::{
    event::{Event, EventDetails, Listener, TimedEvent, milliseconds},
    interrupts::Interrupts,
    report,
    run_folder::shell_line,
    runner::{self, Report},
    seed::Seed,
    verdict::Verdict,
};
use mvm_machine_core::status::Status;
use mvm_text::{counted, duration::show, listed};
use mvm_workload_core::{
    hunt::{FAULT_STEP, Hunt},
    record::{excerpt, read_properties},
};
use serde_json::json;

use super::{
    super::{run, workload::Test},
    episode::{self, EpisodeDetails},
    hunt_properties::HuntProperties,
    severity,
    suite::Suite,
};
use crate::command_error::CommandResult;

/// The hunt gives up after this many consecutive unknown verdicts.
const UNKNOWN_MAX: usize = 3;
/// The maximum number of extra episodes after the time limit, to cover missing fault kinds.
const EXTRA_EPISODES_MAX: u32 = 2;

/// The episodes of one test.
pub(super) struct Episodes<'a> {
    pub(super) suite: &'a Suite<'a>,
    pub(super) name: &'a str,
    pub(super) test: &'a Test,
    pub(super) hunt: &'a Arc<Hunt>,
    pub(super) seed: Seed,
}

impl Episodes<'_> {
    /// Returns the report of the worst episode, with the verdict of the whole hunt. Episodes that
    /// have begun run to their end. `allowed` counts from the first fault.
    pub(super) async fn run(&self, allowed: Duration) -> CommandResult<Report> {
        let mut interrupts = Interrupts::listen()?;
        let began = Instant::now();
        let _status = Status::new(format_args!(
            "running episodes for {} from the first fault",
            show(allowed)
        ));
        let (mut running, mut reports) = (FuturesUnordered::new(), Vec::new());
        let (mut started, mut late, mut is_interrupted) = (0, 0, false);
        let first_fault = Arc::new(OnceLock::new());
        let mut found_after = None;
        loop {
            is_interrupted |= !interrupts.take().is_empty();
            // The first episode forms the cluster alone, and shows mistakes of the test once.
            let jobs = if reports.is_empty() {
                1
            } else {
                self.suite.jobs()
            };
            while running.len() < jobs && (started == 0 || !is_interrupted) && !is_decided(&reports)
            {
                let spent = first_fault.get().unwrap_or(&began).elapsed();
                if started > 0 && spent >= allowed {
                    if !running.is_empty()
                        || late == EXTRA_EPISODES_MAX
                        || self.hunt.close().is_empty() && self.hunt.missing_of_roles().is_empty()
                    {
                        break;
                    }
                    late += 1;
                }
                started += 1;
                running.push(self.episode(started, Arc::clone(&first_fault)));
            }
            let Some(report) = running.next().await else {
                break;
            };
            let report = report?;
            if report.verdict == Verdict::Failed {
                found_after.get_or_insert(began.elapsed());
            }
            reports.push(report);
        }
        self.conclude(
            reports,
            found_after.unwrap_or(began.elapsed()),
            is_interrupted,
        )
    }

    async fn episode(
        &self,
        number: u64,
        first_fault: Arc<OnceLock<Instant>>,
    ) -> CommandResult<Report> {
        let (began, json) = (Instant::now(), self.suite.arguments.json);
        let label = format!("{} episode {number}", self.name);
        let listener = if json {
            report::json_lines_of(&label, std::io::stdout())
        } else {
            progress(number)
        };
        // Its faults come from the hunt, so only its folder can repeat it.
        let command = vec!["replay".to_owned(), runner::OWN_FOLDER.to_owned()];
        let mut options = self.suite.options(command, &label, listener);
        options.listeners.push(note_first_fault(first_fault));
        options.seed = Some(Seed(self.seed.0.wrapping_add(number)));
        let report = self.suite.run_test(self.test, options).await?;
        let (seconds, verdict, folder) = (
            began.elapsed().as_secs_f64(),
            report.verdict.word(),
            report.folder.display(),
        );
        run::print_text(
            json,
            &format!("episode {number:<4} {seconds:>6.1} s  {verdict:<8} {folder}\n"),
        )?;
        Ok(report)
    }

    fn conclude(
        &self,
        reports: Vec<Report>,
        took: Duration,
        is_interrupted: bool,
    ) -> CommandResult<Report> {
        let passed = reports
            .iter()
            .filter(|report| report.verdict == Verdict::Passed)
            .count();
        let (episodes, took) = (
            counted(reports.len(), "episode", "episodes"),
            Duration::from_secs(took.as_secs()),
        );
        let mut text = format!("\n{}", self.hunt.coverage());
        let leaders = self.hunt.first_leaders();
        if !leaders.is_empty() {
            let leaders = leaders
                .iter()
                .map(|(leader, count)| format!("{leader} ({count})"));
            text += &format!("first leaders: {}\n", listed(leaders));
        }
        let mut properties = HuntProperties::default();
        for report in &reports {
            properties.add(&read_properties(&report.folder)?, &report.folder);
        }
        text += &properties.lines();
        let details = Vec::from_iter(
            reports
                .iter()
                .map(|report| EpisodeDetails::read(&report.folder)),
        );
        let mut remarks = [self.hunt.remarks(), episode::exits(&details)].concat();
        let missed = self.hunt.missing_of_roles();
        if passed == reports.len() && !missed.is_empty() {
            remarks.push(format!("never happened: {}", listed(missed)));
        }
        if !properties.known_failures.is_empty() {
            remarks.push(counted(
                properties.known_failures.len(),
                "known failure",
                "known failures",
            ));
        }
        remarks.extend(properties.table.remark());
        text += &episode::other_remarks(&details, &remarks);
        text += &format!(
            "{passed} of {episodes} passed in {}; seed {}\n",
            show(took),
            self.seed
        );
        // A violation outranks all other verdicts, including an interrupt.
        let rank = |report: &Report| (report.verdict == Verdict::Failed, severity(report.verdict));
        let mut worst = reports
            .into_iter()
            .rev()
            .max_by_key(rank)
            .expect("a hunt has an episode");
        let of_episodes = worst.verdict;
        let missing = self.hunt.close();
        if worst.verdict == Verdict::Passed && is_interrupted {
            worst.verdict = Verdict::Interrupted;
        } else if worst.verdict == Verdict::Passed && !missing.is_empty() {
            worst.verdict = Verdict::Unknown;
            worst.message = Some(format!("these faults never happened: {}", listed(missing)));
        } else if worst.verdict == Verdict::Passed
            && let Some(doubt) = properties.doubt()
        {
            worst.verdict = Verdict::Unknown;
            worst.message = Some(doubt);
        }
        text += &verdict_lines(&worst, &remarks);
        let folder = worst.folder.to_string_lossy().into_owned();
        if worst.verdict != Verdict::Passed {
            text += &format!(
                "run folder: {}\n",
                shell_line(std::slice::from_ref(&folder))
            );
        }
        if worst.verdict == Verdict::Failed {
            text += &format!(
                "run it again: {}\n",
                shell_line(&["mvm-ci".to_owned(), "replay".to_owned(), folder])
            );
        }
        run::print_text(self.suite.arguments.json, &text)?;
        self.publish(&worst, of_episodes, took, properties)?;
        Ok(worst)
    }

    /// Adds the hunt's own verdict to JSON and JUnit: it may differ from those of all episodes.
    fn publish(
        &self,
        worst: &Report,
        of_episodes: Verdict,
        took: Duration,
        properties: HuntProperties,
    ) -> CommandResult<()> {
        let duration_ms = milliseconds(took);
        if self.suite.arguments.json {
            let line = json!({
                "test": self.name,
                "at_ms": duration_ms,
                "event": "hunt_ended",
                "verdict": worst.verdict,
                "message": worst.message,
                "properties": properties.table,
                "known_failures": properties.known_failures,
            });
            run::print_text(false, &format!("{line}\n"))?;
        }
        let has_news = worst.verdict != of_episodes || !properties.table.is_empty();
        if has_news && let Some(junit) = &self.suite.junit {
            junit.listener(&format!("{} hunt", self.name))(&TimedEvent {
                at_ms: duration_ms as f64,
                event: Event::RunEnded {
                    verdict: worst.verdict,
                    message: worst.message.clone(),
                    duration_ms,
                },
                details: EventDetails {
                    properties: properties.table,
                    ..EventDetails::default()
                },
            });
        }
        Ok(())
    }
}

/// Returns whether more episodes would change nothing.
fn is_decided(reports: &[Report]) -> bool {
    let verdicts = || reports.iter().rev().map(|report| report.verdict);
    let unknown = verdicts()
        .take_while(|verdict| *verdict == Verdict::Unknown)
        .count();
    let never_began = unknown == reports.len()
        && reports
            .iter()
            .any(|report| !report.folder.join("workload.json").exists());
    unknown >= UNKNOWN_MAX
        || never_began
        || verdicts().any(|verdict| !matches!(verdict, Verdict::Passed | Verdict::Unknown))
}

/// Returns the verdict with its remarks, and the explanation of a failure.
fn verdict_lines(worst: &Report, remarks: &[String]) -> String {
    let word = worst.verdict.word();
    let Some(message) = &worst.message else {
        return [&[word.to_owned()], remarks].concat().join("; ") + "\n";
    };
    let mut text = format!("{word}: {message}\n");
    let details = EpisodeDetails::read(&worst.folder);
    let mut explanation = excerpt(&details.explanation, &details.findings, usize::MAX);
    explanation.retain(|line| !message.lines().any(|shown| shown.trim() == line.trim()));
    if worst.verdict == Verdict::Failed {
        text.extend(explanation.iter().map(|line| format!("    {line}\n")));
    }
    text.extend(remarks.iter().map(|remark| format!("{remark}\n")));
    text
}

/// Returns a listener that shows an episode's step as a status, and prints only its warnings.
fn progress(number: u64) -> Listener {
    let mut status = Some(Status::new(format_args!("episode {number}")));
    Box::new(move |stamped| match (&stamped.event, &status) {
        (Event::StepStarted { step }, Some(status)) => {
            status.set(format_args!("episode {number}: {step}"))
        }
        (Event::RunEnded { .. }, _) => status = None,
        (Event::Warning { text }, _) => {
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

#[cfg(test)]
mod tests {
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
    fn a_pass_has_its_remarks_on_its_line() {
        let report = Report {
            verdict: Verdict::Passed,
            message: None,
            folder: "run".into(),
        };
        let line = verdict_lines(&report, &["no fault hit db".to_owned()]);
        assert_eq!(line, "passed; no fault hit db\n");
    }
}
