//! Decides whether a branch failed in the same way as the original run.

use mvm_lab_core::runner::Report;
use mvm_verdict::Verdict;
use mvm_workload_core::record::{self, Record, RecordError};

use super::samples::BranchOutcome;

/// The part of a failure that must recur.
pub(super) enum FailureSignature {
    Workload(Box<Record>),
    Property(String),
    Script(Vec<String>),
}

impl FailureSignature {
    pub(super) fn of(report: &Report) -> Result<FailureSignature, RecordError> {
        if let Some(property) = record::read_properties(&report.folder)?.first_violated() {
            return Ok(Self::Property(property.name.clone()));
        }
        Ok(match Record::read(&report.folder) {
            Ok(record) if record.broken.is_some() => Self::Workload(Box::new(record)),
            _ => Self::Script(origin(
                report.conclusion.message().as_deref().unwrap_or_default(),
            )),
        })
    }

    pub(super) fn classify(&self, branch: &Report) -> BranchOutcome {
        match branch.verdict() {
            Verdict::Passed => BranchOutcome::Passed,
            Verdict::Failed if self.matches(branch) => BranchOutcome::Same,
            Verdict::Failed => BranchOutcome::Other,
            Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted => BranchOutcome::Unknown,
        }
    }

    fn matches(&self, branch: &Report) -> bool {
        match self {
            Self::Workload(original) => {
                Record::read(&branch.folder).is_ok_and(|record| record.fails_like(original))
            }
            Self::Property(name) => record::read_properties(&branch.folder).is_ok_and(|all| {
                all.iter()
                    .any(|one| one.name == *name && one.violation().is_some())
            }),
            Self::Script(original) => {
                *original == origin(branch.conclusion.message().as_deref().unwrap_or_default())
            }
        }
    }
}

/// Returns the frames and the exception type of a Python traceback. Of any other message, it
/// returns the words of the first line that have no digits.
fn origin(message: &str) -> Vec<String> {
    let is_frame = |line: &&str| line.starts_with("  File \"");
    let traceback = message.lines().skip_while(|line| !is_frame(line));
    let exception = traceback.clone().find(|line| !line.starts_with(' '));
    if let Some(exception) = exception {
        let frames = traceback
            .take_while(|line| line.starts_with(' '))
            .filter(is_frame);
        return frames
            .chain(exception.split(':').next())
            .map(str::to_owned)
            .collect();
    }
    let words = message.lines().take(1).flat_map(str::split_whitespace);
    words
        .filter(|word| !word.contains(char::is_numeric))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_and_the_type_of_an_exception_count_but_not_its_values() {
        let raised = |line: u32, error: &str| {
            origin(&format!(
                "Traceback:\n  File \"test.py\", line {line}\n    check()\n{error}"
            ))
        };
        assert_eq!(raised(3, "KeyError: a\nb"), raised(3, "KeyError: c"));
        assert_ne!(raised(3, "KeyError"), raised(4, "KeyError"));
        assert_ne!(raised(3, "KeyError"), raised(3, "AssertionError"));
        assert_eq!(origin("db ended after 3s"), origin("db ended after 4.1s"));
        assert_ne!(origin("db ended after 3s"), origin("web ended after 3s"));
    }
}
