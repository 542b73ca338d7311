//! The released form of a step's failure, which has a verdict in place of a code.

use std::error::Error;

use mvm_verdict::{Evidence, Verdict};

use crate::{
    checkpoint::CheckpointError, fault::FaultError, lab::LabError, network::NetworkError,
    node::NodeError, wait::WaitError,
};

/// The failure of a step.
#[derive(Debug)]
pub struct Failure {
    /// [`Verdict::Failed`] if the system under test is to blame, [`Verdict::Unknown`] if the lab
    /// is.
    pub verdict: Verdict,
    /// The failed operation and the last observation.
    pub message: String,
}

/// The result of a step or a scenario.
pub type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    /// Creates a failure for a violation by the system under test.
    pub fn broken(message: impl Into<String>) -> Failure {
        Evidence::broken(message).into()
    }

    /// Creates a failure for an error of the lab, with the verdict [`Verdict::Unknown`].
    pub fn trouble(error: &dyn Error) -> Failure {
        Evidence::trouble(error).into()
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.message)
    }
}

impl Error for Failure {}

impl From<Evidence> for Failure {
    fn from(evidence: Evidence) -> Failure {
        Failure {
            verdict: evidence.conclusion().verdict(),
            message: evidence.to_string(),
        }
    }
}

/// Converts by the rules and the doubts of a run.
impl From<(&mvm_lab_core::scenario::Run, Evidence)> for Failure {
    fn from((run, evidence): (&mvm_lab_core::scenario::Run, Evidence)) -> Failure {
        Failure {
            verdict: run.verdict_of(&evidence),
            message: evidence.to_string(),
        }
    }
}

impl From<Failure> for Evidence {
    fn from(failure: Failure) -> Evidence {
        Evidence::of_released(failure.verdict, failure.message)
    }
}

macro_rules! from_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for Failure {
            fn from(error: $error) -> Failure {
                Evidence::from(error).into()
            }
        }
    )*};
}

from_errors!(
    CheckpointError,
    FaultError,
    LabError,
    NetworkError,
    NodeError,
    WaitError
);

/// Fails the step with a formatted message unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::scenario::Failure::broken(format!($($message)+)));
        }
    };
}
