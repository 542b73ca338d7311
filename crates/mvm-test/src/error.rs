//! Errors, and their conversion from and to the lab's verdicts.

use std::{error::Error as StdError, fmt};

use mvm_lab_core::scenario::Failure;
use mvm_verdict::Verdict;

/// The result of this crate's functions.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The result of a test or a step, in which `?` accepts any error.
///
/// An [`Error`] decides the verdict by its [`ErrorKind`]. Any other error means `failed`.
pub type TestResult<T = ()> = Result<T, Box<dyn StdError + Send + Sync>>;

/// An error of the system under test, the test or the lab. The wording of its message may change.
#[derive(Clone)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The meaning of an [`Error`] for the system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A command or a wait did not end as the test required, or a guest refused to read or write
    /// a file. In a workload: a service crashed, or exited or logged what the topology forbids.
    Failed,
    /// A history has an anomaly.
    SafetyViolation,
    /// The system did not recover after a workload's faults.
    LivenessViolation,
    /// The error is no evidence about the system: an argument is invalid, the lab had trouble, or
    /// a check was inconclusive.
    Unknown,
}

impl Error {
    /// Returns the kind. A test that expects an error should compare this, because an error of the
    /// kind [`ErrorKind::Unknown`] shows nothing.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self { kind, message }
    }

    pub(crate) fn unknown(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Unknown, message)
    }

    /// This is no `From` implementation, which would be public.
    pub(crate) fn from_lab(error: impl Into<Failure>) -> Self {
        let failure: Failure = error.into();
        let (verdict, message) = (failure.conclusion().verdict(), failure.message);
        if verdict == Verdict::Failed {
            Self::new(ErrorKind::Failed, message)
        } else {
            Self::unknown(message)
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

/// Prints the message unescaped, so that `unwrap` shows a finding of several lines readably.
impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl StdError for Error {}

/// Returns the verdict and message for the error of a test, including its causes.
pub(crate) fn to_failure(error: &(dyn StdError + 'static)) -> Failure {
    let causes = || std::iter::successors(Some(error), |&error| error.source());
    let mut failure = Failure::broken(Vec::from_iter(causes().map(ToString::to_string)).join(": "));
    let own = causes().find_map(|cause| cause.downcast_ref::<Error>());
    if own.is_some_and(|own| own.kind == ErrorKind::Unknown) {
        failure.code = mvm_verdict::Code::TestError;
    }
    failure
}
