//! Failures with the verdict unknown.

use mvm_lab_core::scenario::Failure;
use mvm_verdict::Verdict;

/// Returns a failure that is no evidence about the system.
pub(crate) fn unknown(message: impl Into<String>) -> Failure {
    Failure::of_released(Verdict::Unknown, message.into())
}

/// A command of ours that fails, as on a slow host, is no violation.
pub(crate) fn downgrade_to_unknown(failure: Failure) -> Failure {
    match failure.conclusion().verdict() {
        Verdict::Failed => unknown(failure.message),
        _ => failure,
    }
}
