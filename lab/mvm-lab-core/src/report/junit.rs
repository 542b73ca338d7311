//! Events as JUnit XML, which CI systems show: a run is a suite, a step or a property is a case.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
    time::Duration,
};

use mvm_property::{Properties, Status};
use mvm_verdict::Verdict;
use parking_lot::Mutex;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use crate::event::{Event, Listener, StepOutcome};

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
        let mut suite = TestSuite::new(name);
        Box::new(move |stamped| match &stamped.event {
            // A run that cannot reach its saved state starts again.
            Event::RunStarted { .. } => suite = TestSuite::new(suite.name.clone()),
            Event::StepEnded {
                step,
                outcome,
                duration_ms,
            } => {
                let status = match outcome {
                    StepOutcome::Passed => TestCaseStatus::success(),
                    StepOutcome::Failed { verdict, message } => non_success(*verdict, message),
                };
                add(&mut suite, step, status, *duration_ms);
            }
            Event::RunEnded {
                verdict,
                message,
                duration_ms,
            } => {
                let has_failed_case = suite.failures + suite.errors > 0;
                // Add a case for the run itself if it has no steps, or failed outside of them.
                if suite.tests == 0 || (*verdict != Verdict::Passed && !has_failed_case) {
                    let status = match verdict {
                        Verdict::Passed => TestCaseStatus::success(),
                        verdict => non_success(*verdict, message.as_deref().unwrap_or_default()),
                    };
                    add(&mut suite, "the run", status, *duration_ms);
                }
                add_properties(&mut suite, &stamped.details.properties);
                suite.set_time(Duration::from_millis(*duration_ms));
                suites.lock().push(suite.clone());
            }
            _ => {}
        })
    }

    /// Adds a run that failed to start.
    pub fn add_unbegun(&self, name: &str, message: &str) {
        let mut suite = TestSuite::new(name);
        add(
            &mut suite,
            "the run",
            non_success(Verdict::Unknown, message),
            0,
        );
        self.suites.lock().push(suite);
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

fn add(suite: &mut TestSuite, name: &str, status: TestCaseStatus, duration_ms: u64) {
    let mut case = TestCase::new(name, status);
    case.set_classname(suite.name.clone());
    case.set_time(Duration::from_millis(duration_ms));
    suite.add_test_case(case);
}

/// Skips the properties that neither passed nor fail the run.
fn add_properties(suite: &mut TestSuite, properties: &Properties) {
    for property in properties.iter() {
        let text = property.to_string();
        let status = match property.status {
            Status::Passed => TestCaseStatus::success(),
            Status::Violated => non_success(Verdict::Failed, &text),
            Status::KnownFailure | Status::Unreached | Status::Excused => {
                let mut status = TestCaseStatus::skipped();
                status.set_message(headline(&text));
                status.set_description(text.as_str());
                status
            }
        };
        add(
            suite,
            &format!("{}: {}", property.kind, property.name),
            status,
            0,
        );
    }
    let caveats = properties.caveats();
    if !caveats.is_empty() {
        suite.set_system_err(caveats.join("\n"));
    }
}

/// Maps a failed test to a JUnit failure, and any other unsuccessful verdict to an error.
fn non_success(verdict: Verdict, message: &str) -> TestCaseStatus {
    let kind = match verdict {
        Verdict::Failed => NonSuccessKind::Failure,
        _ => NonSuccessKind::Error,
    };
    let mut status = TestCaseStatus::non_success(kind);
    status.set_message(headline(message));
    status.set_type(verdict.word());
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
    use super::*;
    use crate::event::{EventDetails, TimedEvent};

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
