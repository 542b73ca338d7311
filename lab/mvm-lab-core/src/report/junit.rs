//! Events as JUnit XML, which CI systems show: a run is a suite, a step or a property is a case.
//!
//! Cases follow the run's verdict, since a failure may be caught, allowed or excused later.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
    time::Duration,
};

use mvm_property::{Properties, Status};
use mvm_verdict::{Code, Evidence, Verdict};
use parking_lot::Mutex;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use crate::event::{Event, EventDetails, Listener, StepOutcome, TimedEvent};

const RUN_CASE: &str = "the run";

/// A JUnit report that collects one suite per run.
#[derive(Clone, Default)]
pub struct Junit {
    suites: Arc<Mutex<Vec<TestSuite>>>,
}

// The released type is unwind safe, which parking_lot's locks are not.
impl UnwindSafe for Junit {}
impl RefUnwindSafe for Junit {}

impl Junit {
    /// Returns a listener that adds one run as a suite under this name.
    pub fn listener(&self, name: &str) -> Listener {
        let suites = Arc::clone(&self.suites);
        let name = name.to_owned();
        let mut steps = Vec::new();
        Box::new(move |stamped| match &stamped.event {
            // A run that cannot reach its saved state starts again.
            Event::RunStarted { .. } => steps.clear(),
            Event::StepEnded { .. } => steps.push(stamped.clone()),
            Event::RunEnded {
                verdict,
                message,
                duration_ms,
            } => {
                let run = CaseResult::new(*verdict, message.as_deref(), &stamped.details);
                let mut suite = TestSuite::new(name.as_str());
                let is_shown = add_steps(&mut suite, &steps, &run);
                let has_text = *verdict != Verdict::Passed || !run.text.is_empty();
                if steps.is_empty() || has_text && !is_shown {
                    add(&mut suite, run.case(RUN_CASE), *duration_ms);
                }
                add_properties(&mut suite, &stamped.details.properties, *verdict);
                suite.set_time(Duration::from_millis(*duration_ms));
                suites.lock().push(suite);
            }
            _ => {}
        })
    }

    /// Adds a run that failed to start.
    pub fn add_unbegun(&self, name: &str, message: &str) {
        let verdict = Evidence::new(Code::TestError, message)
            .conclusion()
            .verdict();
        let status = non_success(verdict, verdict.word(), message);
        let mut suite = TestSuite::new(name);
        add(&mut suite, TestCase::new(RUN_CASE, status), 0);
        self.suites.lock().push(suite);
    }

    /// Skips the unsuccessful cases of the last suite with this name, whose run the lab spoiled.
    pub fn mark_repeated(&self, name: &str) {
        let mut suites = self.suites.lock();
        let Some(suite) = suites.iter_mut().rfind(|suite| suite.name.as_str() == name) else {
            return;
        };
        for case in &mut suite.test_cases {
            if let TestCaseStatus::NonSuccess { description, .. } = &case.status {
                let text = format!("repeated: {}", description.as_deref().unwrap_or_default());
                case.status = described(TestCaseStatus::skipped(), &text);
                suite.skipped += 1;
            }
        }
        (suite.failures, suite.errors) = (0, 0);
    }

    /// Returns the suites of all runs that have ended.
    ///
    /// # Errors
    ///
    /// If they cannot be written as XML.
    pub fn xml(&self) -> Result<String, quick_junit::SerializeError> {
        let mut report = Report::new("mvm-ci");
        report.add_test_suites(self.suites.lock().iter().cloned());
        // quick-junit removes control characters, but not these two, which XML forbids as well.
        Ok(report
            .to_string()?
            .replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}"))
    }
}

/// The conclusion of a run, in the terms of a case.
struct CaseResult {
    verdict: Verdict,
    /// The decisive code, or else the verdict's word.
    kind: &'static str,
    message: String,
    /// The whole conclusion. It is empty for a pass without remarks.
    text: String,
}

impl CaseResult {
    /// `message` may continue the conclusion's, as with a hunt's commands, or be the whole text.
    fn new(verdict: Verdict, message: Option<&str>, details: &EventDetails) -> CaseResult {
        let conclusion = &details.conclusion;
        let own = conclusion.message();
        let text = if conclusion.is_empty() {
            // Events of the released API have no conclusion.
            let remarks = details.remarks.iter().map(String::as_str);
            Vec::from_iter(message.into_iter().chain(remarks)).join("\n")
        } else {
            let (whole, message) = (conclusion.to_string(), message.unwrap_or_default());
            let rest = message
                .strip_prefix(&whole)
                .or_else(|| message.strip_prefix(own.as_deref()?));
            format!(
                "{whole}\n{}",
                rest.unwrap_or(message).trim_start_matches('\n')
            )
            .trim_end()
            .to_owned()
        };
        let code = conclusion.decisive().map(|finding| finding.evidence.code);
        CaseResult {
            verdict,
            kind: code.map_or(verdict.word(), Code::name),
            message: own.unwrap_or_else(|| text.clone()),
            text,
        }
    }

    fn case(&self, name: &str) -> TestCase {
        let mut case = TestCase::new(name, TestCaseStatus::success());
        if self.verdict != Verdict::Passed {
            case.status = non_success(self.verdict, self.kind, &self.message);
            case.status.set_description(self.text.as_str());
        } else if !self.text.is_empty() {
            case.set_system_out(self.text.as_str());
        }
        case
    }
}

/// Returns whether the error of a step ended the run. That step shows the run's conclusion.
fn add_steps(suite: &mut TestSuite, steps: &[TimedEvent], run: &CaseResult) -> bool {
    let mut is_shown = false;
    for TimedEvent { event, details, .. } in steps {
        let Event::StepEnded {
            step,
            outcome,
            duration_ms,
        } = event
        else {
            continue;
        };
        let error = match outcome {
            StepOutcome::Passed => None,
            StepOutcome::Failed { message, .. } => Some(message.trim_end()),
        };
        let case = match error.filter(|_| details.conclusion.is_empty()) {
            // It passed, or it is an episode of a merge, which has its own conclusion.
            None => CaseResult::new(details.conclusion.verdict(), error, details).case(step),
            Some(error) if run.verdict != Verdict::Passed && run.text.contains(error) => {
                is_shown = true;
                run.case(step)
            }
            Some(error) => TestCase::new(step.as_str(), non_success(run.verdict, run.kind, error)),
        };
        add(suite, case, *duration_ms);
    }
    is_shown
}

fn add(suite: &mut TestSuite, mut case: TestCase, duration_ms: u64) {
    case.set_classname(suite.name.clone());
    case.set_time(Duration::from_millis(duration_ms));
    suite.add_test_case(case);
}

/// Skips the properties that neither passed nor fail the run.
fn add_properties(suite: &mut TestSuite, properties: &Properties, verdict: Verdict) {
    for property in properties.iter() {
        let text = property.to_string();
        let status = match property.status {
            Status::Passed => TestCaseStatus::success(),
            Status::Violated => non_success(verdict, Code::Property.name(), &text),
            Status::KnownFailure | Status::Unreached | Status::Excused => {
                described(TestCaseStatus::skipped(), &text)
            }
        };
        let name = format!("{}: {}", property.kind, property.name);
        add(suite, TestCase::new(name, status), 0);
    }
    let caveats = properties.caveats();
    if !caveats.is_empty() {
        suite.set_system_err(caveats.join("\n"));
    }
}

/// Returns the status of a case that did not succeed, in a run with this verdict.
fn non_success(verdict: Verdict, kind: &str, message: &str) -> TestCaseStatus {
    let mut status = match verdict {
        Verdict::Passed => return described(TestCaseStatus::skipped(), message),
        Verdict::Failed => TestCaseStatus::non_success(NonSuccessKind::Failure),
        Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted => {
            TestCaseStatus::non_success(NonSuccessKind::Error)
        }
    };
    status.set_type(kind);
    described(status, message)
}

fn described(mut status: TestCaseStatus, message: &str) -> TestCaseStatus {
    status.set_message(headline(message));
    status.set_description(message);
    status
}

/// Returns the first line of a message, skipping the header and frames of a Python traceback.
fn headline(message: &str) -> &str {
    let is_traceback = |line: &&str| line.starts_with(' ') || line.starts_with("Traceback (");
    message
        .lines()
        .find(|line| !is_traceback(line))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use mvm_verdict::{Policy, Scope, decide};

    use super::*;

    fn step(name: &str, outcome: StepOutcome) -> Event {
        Event::StepEnded {
            step: name.to_owned(),
            outcome,
            duration_ms: 1500,
        }
    }

    fn ended(verdict: Verdict, message: Option<&str>) -> Event {
        Event::RunEnded {
            verdict,
            message: message.map(str::to_owned),
            duration_ms: 2000,
        }
    }

    /// Compares only the lines of suites and cases, since the report's identifier is random.
    #[track_caller]
    fn check(runs: &[(&str, Vec<Event>)], expected: &[&str]) {
        let junit = Junit::default();
        for (name, events) in runs {
            let mut listener = junit.listener(name);
            for event in events {
                listener(&TimedEvent {
                    at_ms: 0.0,
                    event: event.clone(),
                    details: EventDetails::default(),
                });
            }
        }
        let xml = junit.xml().unwrap();
        let kinds = ["<testsuite ", "<testcase ", "<failure ", "<error "];
        let lines: Vec<&str> = xml
            .lines()
            .map(str::trim)
            .filter(|line| kinds.iter().any(|kind| line.starts_with(kind)))
            .collect();
        assert_eq!(lines, expected, "{xml}");
    }

    #[test]
    fn a_second_start_drops_the_steps_before_it() {
        let started = Event::RunStarted {
            version: 2,
            scenario: String::new(),
            lab_version: String::new(),
            unix_ms: 0,
            command: Vec::new(),
        };
        let junit = Junit::default();
        let mut listener = junit.listener("run");
        for event in [
            step("void", StepOutcome::Passed),
            started,
            ended(Verdict::Passed, None),
        ] {
            listener(&TimedEvent {
                at_ms: 0.0,
                event,
                details: EventDetails::default(),
            });
        }
        let xml = junit.xml().unwrap();
        assert!(xml.contains("the run") && !xml.contains("void"), "{xml}");
    }

    #[test]
    fn steps_are_cases() {
        let broken = StepOutcome::Failed {
            verdict: Verdict::Failed,
            message: "1 < 2".to_owned(),
        };
        check(
            &[(
                "net",
                vec![
                    step("up", StepOutcome::Passed),
                    step("ping", broken),
                    ended(Verdict::Failed, Some("1 < 2")),
                ],
            )],
            &[
                r#"<testsuite name="net" tests="2" skipped="0" errors="0" failures="1" time="2.000">"#,
                r#"<testcase name="up" classname="net" time="1.500"/>"#,
                r#"<testcase name="ping" classname="net" time="1.500">"#,
                r#"<failure message="1 &lt; 2" type="failed">1 &lt; 2</failure>"#,
            ],
        );
    }

    #[test]
    fn a_failed_step_and_a_violated_property_follow_the_conclusion() {
        let mut properties = Properties::default();
        let assertion = mvm_property::Assertion {
            name: "a".to_owned(),
            kind: mvm_property::Kind::Always,
            location: None,
            condition: Some(false),
            details: serde_json::Value::Null,
        };
        properties.record("n1", 0, assertion);
        let evidence = [
            Evidence::new(Code::Exit, "db exited"),
            Evidence::broken("wrong"),
            Evidence::new(Code::OutOfMemory, "no memory"),
        ];
        for (count, expected) in [
            (1, r#"tests="3" skipped="2" errors="0" failures="0""#),
            (2, r#"tests="2" skipped="0" errors="0" failures="2""#),
            (3, r#"tests="2" skipped="0" errors="2" failures="0""#),
        ] {
            let conclusion = decide(&evidence[..count], &Policy::default(), Scope::Whole);
            let outcome = StepOutcome::Failed {
                verdict: Verdict::Failed,
                message: "wrong".to_owned(),
            };
            let junit = Junit::default();
            let mut listener = junit.listener("db");
            listener(&TimedEvent {
                at_ms: 0.0,
                event: step("check", outcome),
                details: EventDetails::default(),
            });
            listener(&TimedEvent::run_ended(&conclusion, &properties, 0));
            let xml = junit.xml().unwrap();
            assert!(xml.contains(expected), "{xml}");
            assert!(xml.contains(&conclusion.to_string()), "{xml}");
            assert_eq!(xml.contains(r#"type="assertion""#), count > 1, "{xml}");
        }
    }

    #[test]
    fn a_repeated_episode_is_skipped() {
        let junit = Junit::default();
        junit.add_unbegun("episode 1", "QEMU died");
        junit.mark_repeated("episode 1");
        let xml = junit.xml().unwrap();
        assert!(
            xml.contains(r#"skipped="1" errors="0""#) && !xml.contains("<error"),
            "{xml}"
        );
    }

    #[test]
    fn properties_are_cases() {
        let mut details = EventDetails::default();
        for (name, condition) in [("a<\0", Some(false)), ("b", Some(true)), ("c", None)] {
            let assertion = mvm_property::Assertion {
                name: name.to_owned(),
                kind: mvm_property::Kind::Always,
                location: None,
                condition,
                details: serde_json::Value::Null,
            };
            details.properties.record("n1", 0, assertion);
        }
        let junit = Junit::default();
        junit.listener("db")(&TimedEvent {
            at_ms: 0.0,
            event: ended(Verdict::Failed, Some("violated")),
            details,
        });
        let xml = junit.xml().unwrap();
        assert!(
            xml.contains(r#"tests="4" skipped="1" errors="0" failures="2""#),
            "{xml}"
        );
        assert!(xml.contains(r#"name="always: a&lt;\u{0}""#), "{xml}");
    }

    #[test]
    fn a_failure_is_headed_by_the_error() {
        const ERROR: &str = "Failed: `x` ended with exit code 1";
        for message in [
            ERROR.to_owned(),
            format!("{ERROR}\n  stdout: 1\n2\n  stderr: why"),
            format!(
                "Traceback (most recent call last):\n  File \"a.py\"\n    x()\n{ERROR}\n  stderr: why"
            ),
        ] {
            assert_eq!(headline(&message), ERROR, "{message}");
        }
        assert_eq!(headline(""), "");
    }

    #[test]
    fn a_run_without_steps_is_a_case() {
        check(
            &[
                ("plain", vec![ended(Verdict::Passed, None)]),
                ("unfit", vec![ended(Verdict::Unfit, Some("no QEMU"))]),
            ],
            &[
                r#"<testsuite name="plain" tests="1" skipped="0" errors="0" failures="0" time="2.000">"#,
                r#"<testcase name="the run" classname="plain" time="2.000"/>"#,
                r#"<testsuite name="unfit" tests="1" skipped="0" errors="1" failures="0" time="2.000">"#,
                r#"<testcase name="the run" classname="unfit" time="2.000">"#,
                r#"<error message="no QEMU" type="environment unfit">no QEMU</error>"#,
            ],
        );
    }
}
