//! Errors, and their conversion from and to the lab's evidence.

use std::{error::Error as StdError, fmt};

use mvm_lab_core::scenario::{Failure, Run};
use mvm_verdict::{Code, Evidence, Verdict};
use mvm_workload_core::record::ViolationKind;

/// The result of this crate's functions.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The result of a test or a step, in which `?` accepts any error.
///
/// An [`Error`] counts as its [`ErrorKind`] says, and any other error as a failed check. A lack of
/// memory or of the host's CPUs may excuse a failure; see `docs/verdicts.md`.
pub type TestResult<T = ()> = Result<T, Box<dyn StdError + Send + Sync>>;

/// An error of the system under test, the test or the lab. The wording of its message may change.
#[derive(Clone)]
pub struct Error {
    kind: ErrorKind,
    evidence: Box<Evidence>,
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

    pub(crate) fn new(kind: ErrorKind, evidence: Evidence) -> Self {
        let evidence = Box::new(evidence);
        Self { kind, evidence }
    }

    /// Creates an error for a mistake in the test.
    pub(crate) fn unknown(message: impl fmt::Display) -> Self {
        Self::from_lab(Evidence::new(Code::TestError, message.to_string()))
    }

    /// This is no `From` implementation, which would be public.
    pub(crate) fn from_lab(error: impl Into<Failure>) -> Self {
        let evidence: Evidence = error.into();
        if evidence.code.is_harm() && evidence.doubts.is_empty() {
            Self::new(ErrorKind::Failed, evidence)
        } else {
            Self::new(ErrorKind::Unknown, evidence)
        }
    }

    /// Converts the error of a workload, whose kind follows its verdict.
    pub(crate) fn of_workload(run: &Run, evidence: Evidence) -> Self {
        let kind = match ViolationKind::of(&evidence) {
            _ if run.verdict_of(&evidence) != Verdict::Failed => ErrorKind::Unknown,
            Some(ViolationKind::Safety | ViolationKind::Property) => ErrorKind::SafetyViolation,
            Some(ViolationKind::Liveness) => ErrorKind::LivenessViolation,
            Some(ViolationKind::Crash | ViolationKind::Exit | ViolationKind::ForbiddenLog)
            | None => ErrorKind::Failed,
        };
        Self::new(kind, evidence)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.evidence, formatter)
    }
}

/// Prints the message unescaped, so that `unwrap` shows a finding of several lines readably.
impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.evidence, formatter)
    }
}

impl StdError for Error {}

/// Returns the evidence in the error of a test, with the messages of all its causes.
pub(crate) fn to_failure(error: &(dyn StdError + 'static)) -> Failure {
    let causes = || std::iter::successors(Some(error), |&error| error.source());
    // The evidence shows its doubts itself.
    let messages = causes().map(|cause| match cause.downcast_ref::<Error>() {
        Some(own) => own.evidence.message.clone(),
        None => cause.to_string(),
    });
    let message = Vec::from_iter(messages).join(": ");
    match causes().find_map(|cause| cause.downcast_ref::<Error>()) {
        Some(own) => Evidence {
            message,
            ..(*own.evidence).clone()
        },
        None => Evidence::broken(message),
    }
}
