//! Decides whether a branch failed in the same way as the original run.

use mvm_lab_core::runner::Report;
use mvm_verdict::{Code, Effect, Finding, Verdict};
use mvm_workload_core::record::Record;

use super::samples::BranchOutcome;

/// The part of a failure that must recur.
pub struct FailureSignature {
    cause: Option<(Code, Option<String>)>,
    /// The workload, if its violation is the failure.
    workload: Option<Record>,
}

impl FailureSignature {
    /// Takes it from the run's replay, which has evidence even if an earlier release made the run.
    pub fn of(report: &Report) -> FailureSignature {
        let property = failures(report).find(|it| it.evidence.code == Code::Property);
        let record = Record::read(&report.folder).ok();
        FailureSignature {
            cause: property.or(report.conclusion.decisive()).map(cause),
            workload: record.filter(|record| record.broken.is_some() && property.is_none()),
        }
    }

    /// Compares the end of a branch with the failure.
    pub fn classify(&self, branch: &Report) -> BranchOutcome {
        match branch.verdict() {
            Verdict::Passed => BranchOutcome::Passed,
            Verdict::Failed if self.matches(branch) => BranchOutcome::Same,
            Verdict::Failed => BranchOutcome::Other,
            Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted => BranchOutcome::Unknown,
        }
    }

    fn matches(&self, branch: &Report) -> bool {
        match (&self.workload, &self.cause) {
            (Some(original), _) => {
                Record::read(&branch.folder).is_ok_and(|record| record.fails_like(original))
            }
            (None, own) => failures(branch).any(|finding| Some(cause(finding)) == *own),
        }
    }
}

fn failures(report: &Report) -> impl Iterator<Item = &Finding> {
    let findings = report.conclusion.findings().iter();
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
