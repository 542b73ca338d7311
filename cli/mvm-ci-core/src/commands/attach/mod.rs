//! `mvm-ci ssh` and `mvm-ci console`: attach to a machine of a running lab.

mod raw_mode;
mod relay;
mod stdin_reader;

use std::{io::IsTerminal, process::ExitCode};

use mvm_lab_core::control::{
    client::{Client, ClientError},
    wire::Request,
};

use self::{raw_mode::window_size, relay::StdioKind};
use crate::{
    cli::{ConsoleArgs, LabArgs, SshArgs},
    command_error::{CommandResult, exit_code},
};

/// The terminal type to use if `TERM` is unset.
const TERM_DEFAULT: &str = "vt100";

/// Attaching failed, or the session was lost.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    /// The request to the lab failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// No run was named, and no lab is running.
    #[error("{0}; start one with `mvm-ci up`, or name its run directory with --run")]
    NoLab(ClientError),
    /// The machine or its lab went away.
    #[error("could not continue: {0}")]
    Lost(String),
    /// This host's terminal could not be used.
    #[error("could not use the terminal: {0}")]
    Terminal(#[source] std::io::Error),
}

exit_code!(DETACHED for AttachError);

pub(super) async fn ssh(arguments: SshArgs) -> CommandResult<ExitCode> {
    let client = connect(&arguments.lab).await?;
    let command = (!arguments.command.is_empty()).then(|| arguments.command.join(" "));
    Ok(shell(client, arguments.machine, command).await?)
}

/// Runs a shell line, or a login shell, with this program's input and output, and returns its exit
/// code.
pub(super) async fn shell(
    client: Client,
    machine: String,
    command: Option<String>,
) -> Result<ExitCode, AttachError> {
    let stream = stream();
    let request = match stream {
        StdioKind::Terminal => Request::Terminal {
            machine,
            command,
            size: window_size().map_err(AttachError::Terminal)?,
            term: std::env::var("TERM").unwrap_or_else(|_| TERM_DEFAULT.to_owned()),
        },
        StdioKind::Pipes => Request::Command { machine, command },
    };
    relay::relay(client.attach(&request).await?, stream).await
}

pub(super) async fn console(arguments: ConsoleArgs) -> CommandResult<ExitCode> {
    let client = connect(&arguments.lab).await?;
    let request = Request::Console {
        machine: arguments.machine,
    };
    let attached = client.attach(&request).await.map_err(AttachError::from)?;
    Ok(relay::relay(attached, stream()).await?)
}

/// Returns whether [`shell`] gives its command a terminal.
pub(super) fn has_terminal() -> bool {
    stream() == StdioKind::Terminal
}

fn stream() -> StdioKind {
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        StdioKind::Terminal
    } else {
        StdioKind::Pipes
    }
}

async fn connect(lab: &LabArgs) -> Result<Client, AttachError> {
    Ok(match (&lab.control, &lab.run) {
        (_, Some(run)) => Client::of_run(run).await?,
        (Some(socket), None) => Client::connect(socket).await?,
        (None, None) => Client::newest(&lab.runs.runs)
            .await
            .map_err(AttachError::NoLab)?,
    })
}
