//! Decides whether a run failed in the same way as an earlier one.

use std::path::Path;

use mvm_lab_core::runner::Report;
use mvm_text::quoted;
use mvm_verdict::{Code, Conclusion, Effect, Finding, Verdict};
use mvm_workload_core::record::{Record, ViolationKind};
use serde::{Deserialize as _, Serialize};

use crate::directories::read_verdict;

/// The end of a run, compared with the original failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Recurrence {
    /// It has the same failure, which the test may expect.
    Same,
    /// It failed in another way.
    Other,
    /// It passed.
    Passed,
    /// It neither passed nor failed.
    Unknown,
}

impl Recurrence {
    /// Returns the words for a list of runs.
    pub fn words(self, report: &Report) -> &'static str {
        match self {
            Recurrence::Same => "failed again",
            Recurrence::Other => "failed in another way",
            Recurrence::Passed => "did not fail",
            Recurrence::Unknown => report.verdict().word(),
        }
    }
}

/// The part of a failure that must recur.
pub struct FailureSignature {
    cause: Option<(Code, Option<String>)>,
    /// The workload, if its violation is the failure.
    workload: Option<Record>,
}

impl FailureSignature {
    /// Takes it from a run that has just ended.
    pub fn of(report: &Report) -> FailureSignature {
        FailureSignature::new(&report.conclusion, &report.folder)
    }

    /// Takes it from a workload, regardless of a script around it.
    pub fn of_workload(record: &Record) -> FailureSignature {
        let workload = Some(record.clone()).filter(Record::has_failure);
        FailureSignature {
            cause: None,
            workload,
        }
    }

    /// Reads it from a run directory, if that records a failure.
    pub fn read(folder: &Path) -> Option<FailureSignature> {
        let conclusion = Conclusion::deserialize(&read_verdict(folder)["evidence"]);
        Some(FailureSignature::new(
            &conclusion.unwrap_or_default(),
            folder,
        ))
        .filter(|it| it.cause.is_some() || it.workload.is_some())
    }

    fn new(conclusion: &Conclusion, folder: &Path) -> FailureSignature {
        let first = failures(conclusion).min_by_key(|it| it.evidence.code != Code::Property);
        let is_violation = first.is_none_or(|it| ViolationKind::of(&it.evidence).is_some());
        let record = Record::read(folder).ok();
        FailureSignature {
            cause: first.map(cause),
            workload: record.filter(|record| is_violation && record.has_failure()),
        }
    }

    /// Compares the end of a run with the failure.
    pub fn classify(&self, run: &Report) -> Recurrence {
        match run.verdict() {
            Verdict::Passed | Verdict::Failed if self.matches(run) => Recurrence::Same,
            Verdict::Passed => Recurrence::Passed,
            Verdict::Failed => Recurrence::Other,
            Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted => Recurrence::Unknown,
        }
    }

    /// Returns a line that says whether a replay had the failure again.
    pub fn describe(&self, replay: &Report) -> String {
        let property = self.workload.as_ref().and_then(|it| it.property.as_ref());
        let text = match (self.matches(replay), property.map(quoted)) {
            (true, Some(name)) => {
                return format!("reproduced: the property {name} was violated again");
            }
            (true, None) => return "reproduced: the failure recurred".to_owned(),
            (false, Some(name)) => format!("the property {name} was not violated"),
            (false, None) => "the failure did not recur".to_owned(),
        };
        let rest = match replay
            .properties
            .first_violated()
            .filter(|_| property.is_some())
        {
            Some(other) => format!(", but {} was", quoted(&other.name)),
            None if replay.verdict() == Verdict::Failed => {
                ", and this is another failure".to_owned()
            }
            None => "; a single run cannot confirm a fix".to_owned(),
        };
        format!("not reproduced: {text}{rest}")
    }

    /// Returns whether a run has the failure, whatever its verdict.
    pub fn matches(&self, run: &Report) -> bool {
        match (&self.workload, Record::read(&run.folder)) {
            (Some(original), Ok(record)) => record.fails_like(original),
            _ => failures(&run.conclusion).any(|finding| Some(cause(finding)) == self.cause),
        }
    }
}

fn failures(conclusion: &Conclusion) -> impl Iterator<Item = &Finding> {
    let findings = conclusion.findings().iter();
    findings.filter(|finding| finding.effect == Effect::Failed)
}

fn cause(finding: &Finding) -> (Code, Option<String>) {
    let seen = &finding.evidence;
    (
        seen.code,
        seen.subject.as_ref().or(seen.machine.as_ref()).cloned(),
    )
}

#[cfg(test)]
mod tests {
    use mvm_verdict::Evidence;

    use super::*;

    #[test]
    fn the_code_and_the_subject_count_but_not_the_message() {
        let report = |code, subject: &str, message: &str| Report {
            conclusion: Evidence::new(code, message).about(subject).conclusion(),
            ..Report::default()
        };
        let signature = FailureSignature::of(&report(Code::Assertion, "a", "one"));
        assert!(signature.matches(&report(Code::Assertion, "a", "two")));
        assert!(!signature.matches(&report(Code::Assertion, "b", "one")));
        assert!(!signature.matches(&report(Code::Timeout, "a", "one")));
    }
}
