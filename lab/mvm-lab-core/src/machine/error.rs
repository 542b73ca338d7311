//! Errors of operations on a machine.

use std::{io, path::PathBuf, time::Duration};

use mvm_agent::client::AgentError;
use mvm_fabric::AttachError;
use mvm_machine_core::{
    machine::{BootError, LaunchError},
    process::Exit,
    qmp::QmpError,
};
use mvm_text::{duration::show, quoted};
use mvm_verdict::Evidence;

use crate::{service::ServiceError, wait::WaitError};

/// The `what` of a [`MachineError::Impossible`] for a failed start.
pub(crate) const START: &str = "start";
/// The same for a wait for a container.
pub(super) const WAIT: &str = "wait for the container of";

/// Errors of operations on a machine.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// The machine is off.
    #[error("could not use machine {machine}: it is off")]
    Off {
        /// The machine.
        machine: String,
    },
    /// The machine's processors are stopped.
    #[error("could not use machine {machine}: it is paused")]
    Paused {
        /// The machine.
        machine: String,
    },
    /// The machine's QEMU is stopped from outside.
    #[error("could not use machine {machine}: it hangs until it is resumed")]
    Hanging {
        /// The machine.
        machine: String,
    },
    /// A fault was refused, or a fault keeps the machine from starting. Nothing was changed.
    #[error("could not {what} machine {machine}: {why}")]
    Impossible {
        /// The machine.
        machine: String,
        /// The attempted operation.
        what: &'static str,
        /// The reason for the refusal.
        why: String,
    },
    /// The machine did not power off in time.
    #[error(
        "could not shut machine {machine} down: it was not off after {:.0}, and was killed\n  \
         the end of {} shows what it was doing",
        show(*allowed),
        console.display()
    )]
    Shutdown {
        /// The machine.
        machine: String,
        /// The timeout.
        allowed: Duration,
        /// The console log.
        console: PathBuf,
    },
    /// QEMU ended by itself, and the machine with it.
    #[error(
        "machine {machine} is gone: QEMU ended unexpectedly with {exit}{}; its log is beside {}",
        exit.likely_cause(),
        console.display()
    )]
    Emulator {
        /// The machine.
        machine: String,
        /// QEMU's exit status.
        exit: Exit,
        /// The console log.
        console: PathBuf,
    },
    /// The machine is already on.
    #[error("could not start machine {machine}: it is on")]
    On {
        /// The machine.
        machine: String,
    },
    /// The switch gave no socket.
    #[error("could not connect machine {machine} to the switch: {source}")]
    Switch {
        /// The machine.
        machine: String,
        /// The cause.
        source: AttachError,
    },
    /// A file for the machine's memory could not be handled.
    #[error("could not use the memory file {}: {source}", quoted(file.display()))]
    Memory {
        /// The file.
        file: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file of the host that is to be put into the machine could not be read.
    #[error("could not read {}, a file for machine {machine}: {source}", quoted(path.display()))]
    File {
        /// The machine.
        machine: String,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A provisioning command failed.
    #[error(
        "could not provision machine {machine}: {} {how}{output}",
        quoted(command)
    )]
    Provision {
        /// The machine.
        machine: String,
        /// The command.
        command: String,
        /// A description of its exit.
        how: String,
        /// Its output, shortened.
        output: String,
    },
    /// QEMU did not start.
    #[error(transparent)]
    Launch(#[from] LaunchError),
    /// The guest did not come up.
    #[error(transparent)]
    Boot(Box<BootError>),
    /// The agent channel failed, or a port did not open.
    #[error("{} {machine}: {source}", match source {
        AgentError::PortClosed { .. } => "on machine",
        _ => "could not talk to the agent on",
    })]
    Agent {
        /// The machine.
        machine: String,
        /// The cause.
        source: AgentError,
    },
    /// A port of the host could not be listened on.
    #[error("could not forward a port of machine {machine}: {source}")]
    Forward {
        /// The machine.
        machine: String,
        /// The cause.
        source: AgentError,
    },
    /// The monitor failed.
    #[error("could not control machine {machine}: {source}")]
    Monitor {
        /// The machine.
        machine: String,
        /// The cause.
        source: QmpError,
    },
    /// A service could not be handled.
    #[error("on machine {machine}: {source}")]
    Service {
        /// The machine.
        machine: String,
        /// The cause.
        source: ServiceError,
    },
    /// A command exited with an unexpected status.
    #[error("command {} on {machine} {how}{output}", quoted(command))]
    Command {
        /// The machine.
        machine: String,
        /// The command.
        command: String,
        /// A description of its exit.
        how: String,
        /// Its output, shortened.
        output: String,
    },
    /// A wait timed out.
    #[error("on machine {machine}: {source}")]
    Wait {
        /// The machine.
        machine: String,
        /// The condition and the last observation.
        source: WaitError,
    },
}

/// An error of a container, with the doubts for which the released [`MachineError`] has no field.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct ContainerError {
    pub(crate) error: MachineError,
    pub(crate) doubts: Vec<Evidence>,
}

impl From<MachineError> for ContainerError {
    fn from(error: MachineError) -> ContainerError {
        ContainerError {
            error,
            doubts: Vec::new(),
        }
    }
}

/// With a doubt, the result is no [assertion](MachineError::is_assertion).
impl From<ContainerError> for MachineError {
    fn from(ContainerError { error, doubts }: ContainerError) -> MachineError {
        match doubts.into_iter().next() {
            Some(doubt) => MachineError::Impossible {
                why: format!("{doubt}\n  {error}"),
                machine: doubt.machine.unwrap_or_default(),
                what: WAIT,
            },
            None => error,
        }
    }
}

/// Returns whether the error of a fault means that it cannot be injected.
pub fn is_refused_fault(error: &MachineError) -> bool {
    matches!(error, MachineError::Impossible { .. })
}

/// Returns whether the error of a start means that the guest could not set itself up, as when its
/// file system does not mount.
pub fn is_refused_start(error: &MachineError) -> bool {
    matches!(
        error,
        MachineError::Impossible { .. }
            | MachineError::Agent {
                source: AgentError::Guest { .. },
                ..
            }
    )
}

impl MachineError {
    /// Returns whether the system under test caused the error, rather than the lab.
    pub fn is_assertion(&self) -> bool {
        match self {
            MachineError::Command { .. }
            | MachineError::Wait { .. }
            | MachineError::Shutdown { .. } => true,
            MachineError::Agent { source, .. } => matches!(source, AgentError::PortClosed { .. }),
            _ => false,
        }
    }
}
