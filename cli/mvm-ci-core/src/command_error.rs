//! The error of a command, which carries its exit code.
//!
//! This module assigns the codes of other crates' errors. A command assigns those of its own errors
//! beside their definitions. There is no catch-all conversion, so `?` compiles only for an error
//! that has a code.

use std::{fmt, io};

use mvm_client::{ClientError, OptionsError};
use mvm_exec::ProbeError;
use mvm_flow_core::{
    OpenError, SetupError, guest::CannotRun, limits::BadLimits, secrets::BadSecrets,
};
use mvm_job_runner::SandboxError;
use mvm_lab_core::{
    container::images::ImageError,
    environment::UnfitError,
    runner::RunError,
    simulation::{OriginalRunError, SimulationError},
    warm::WarmError,
};
use mvm_machine_core::{cache::CacheError, kernel::KernelError};
use mvm_node_core::{ServeError, auth::TokenFileError, config::ConfigError};
use mvm_report::ReportError;
use mvm_script::{PythonError, ScriptError};
use mvm_topology::{FileError, TopologyError};
use mvm_workload_core::{record::RecordError, spec::SpecError};

use crate::exit_codes::{self, FAILED, INTERRUPTED, UNFIT, UNKNOWN, USAGE};

pub(crate) type CommandResult<T> = Result<T, CommandError>;

/// An error that ends a command. It is displayed with its causes.
#[derive(Debug)]
pub(crate) struct CommandError {
    error: anyhow::Error,
    exit_code: u8,
    hint: Option<String>,
    is_broken_pipe: bool,
}

impl CommandError {
    pub(crate) fn new(exit_code: u8, error: impl Into<anyhow::Error>) -> Self {
        Self {
            error: error.into(),
            exit_code,
            hint: None,
            is_broken_pipe: false,
        }
    }

    /// Creates an error with the exit code [`FAILED`].
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(FAILED, anyhow::Error::msg(message.into()))
    }

    pub(crate) fn with_hint(self, hint: &str) -> Self {
        Self {
            hint: Some(hint.to_owned()),
            ..self
        }
    }

    pub(crate) const fn exit_code(&self) -> u8 {
        self.exit_code
    }

    pub(crate) fn hint(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    pub(crate) const fn is_broken_pipe(&self) -> bool {
        self.is_broken_pipe
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&mvm_http::with_causes(&*self.error))
    }
}

/// Prefixes the message of an error, and keeps its exit code and its hint.
pub(crate) trait ErrorContext<T>: Sized {
    fn with_context(self, message: impl FnOnce() -> String) -> CommandResult<T>;

    fn context(self, message: &str) -> CommandResult<T> {
        self.with_context(|| message.to_owned())
    }
}

impl<T, E: Into<CommandError>> ErrorContext<T> for Result<T, E> {
    fn with_context(self, message: impl FnOnce() -> String) -> CommandResult<T> {
        self.map_err(|error| {
            let cause = error.into();
            CommandError {
                error: cause.error.context(message()),
                ..cause
            }
        })
    }
}

/// Implements the conversion to [`CommandError`] for types that always have the same exit code.
macro_rules! exit_code {
    ($code:ident for $($error:ty),+) => {$(
        impl From<$error> for $crate::command_error::CommandError {
            fn from(error: $error) -> Self {
                Self::new($crate::exit_codes::$code, error)
            }
        }
    )+};
}
pub(crate) use exit_code;

exit_code!(USAGE for BadLimits, BadSecrets, ConfigError, OptionsError);
exit_code!(USAGE for FileError, OriginalRunError, RecordError, SpecError, TopologyError);
exit_code!(UNFIT for CacheError, ImageError, OpenError, SetupError, UnfitError);
exit_code!(FAILED for CannotRun, KernelError, ProbeError, SandboxError, TokenFileError, WarmError);
exit_code!(FAILED for mvm_machine_core::files::FileError, mvm_machine_core::image::ImageError);
exit_code!(FAILED for jiff::Error, serde_json::Error, tokio::task::JoinError);

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        Self {
            is_broken_pipe: error.kind() == io::ErrorKind::BrokenPipe,
            ..Self::new(FAILED, error)
        }
    }
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> Self {
        let hint = match &error {
            ClientError::Refused { problem, .. } => problem.hint.clone(),
            ClientError::Unreachable { .. }
            | ClientError::OutcomeUnknown { .. }
            | ClientError::Violation { .. } => None,
        };
        Self {
            hint,
            ..Self::new(exit_codes::of_error(&error), error)
        }
    }
}

impl From<ReportError> for CommandError {
    fn from(error: ReportError) -> Self {
        let is_input = matches!(error, ReportError::Read { .. });
        Self::new(if is_input { USAGE } else { FAILED }, error)
    }
}

impl From<ScriptError> for CommandError {
    fn from(error: ScriptError) -> Self {
        let lacks_python = matches!(
            error,
            ScriptError::Python(PythonError::Missing { .. } | PythonError::Old { .. })
        );
        Self::new(if lacks_python { UNFIT } else { USAGE }, error)
    }
}

impl From<RunError> for CommandError {
    fn from(error: RunError) -> Self {
        match error {
            RunError::Seed(_) => Self::new(USAGE, error),
            RunError::Folder(_) => {
                Self::new(UNKNOWN, error).with_hint("--runs PATH creates run directories elsewhere")
            }
            RunError::Events { .. } | RunError::Signals(_) => Self::new(UNKNOWN, error),
        }
    }
}

impl From<SimulationError> for CommandError {
    fn from(error: SimulationError) -> Self {
        match error {
            SimulationError::Refused(_) => Self::new(USAGE, error),
            SimulationError::Qemu { .. } | SimulationError::Unfit(_) => Self::new(UNFIT, error),
            SimulationError::Interrupted(_) => Self::new(INTERRUPTED, error),
            SimulationError::Run(error) => error.into(),
            _ => Self::new(UNKNOWN, error),
        }
    }
}

impl From<ServeError> for CommandError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::DataDirectory { .. }
            | ServeError::DataDirectoryInUse { .. }
            | ServeError::DataDirectoryName { .. }
            | ServeError::Directory(_)
            | ServeError::Restore(_)
            | ServeError::EarlierRelease { .. }
            | ServeError::Tokens(_)
            | ServeError::Tls(_)
            | ServeError::Listen { .. }
            | ServeError::Worker { .. }
            | ServeError::Flow(_) => Self::new(UNFIT, error),
            ServeError::Store { .. } | ServeError::Http { .. } => Self::new(FAILED, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use mvm_verdict::Verdict;

    use super::*;

    fn in_context(error: impl Into<CommandError>, message: &str) -> CommandError {
        Err::<(), _>(error).context(message).unwrap_err()
    }

    #[test]
    fn a_report_of_no_run_is_a_mistake_of_its_user() {
        let error = mvm_report::write("no-such-run".as_ref()).unwrap_err();
        assert_eq!(CommandError::from(error).exit_code(), USAGE);
    }

    #[test]
    fn a_cause_is_told_once() {
        for message in ["could not read x: no such file", "could not read x"] {
            let error = in_context(CommandError::failed("no such file"), message);
            assert_eq!(error.to_string(), "could not read x: no such file");
        }
    }

    #[test]
    fn context_changes_only_the_message() {
        let error = in_context(CommandError::new(UNFIT, fmt::Error).with_hint("a"), "b");
        assert_eq!((error.exit_code(), error.hint()), (UNFIT, Some("a")));
        assert!(in_context(io::Error::from(io::ErrorKind::BrokenPipe), "b").is_broken_pipe());
    }

    #[test]
    fn errors_and_verdicts_share_their_exit_codes() {
        let verdicts = [
            Verdict::Failed,
            Verdict::Unknown,
            Verdict::Unfit,
            Verdict::Interrupted,
        ];
        assert_eq!(
            verdicts.map(Verdict::exit_code),
            [FAILED, UNKNOWN, UNFIT, INTERRUPTED]
        );
    }
}
