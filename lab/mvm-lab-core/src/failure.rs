//! The failure of a step, and the evidence for each of the lab's errors.

use mvm_agent::client::AgentError;
use mvm_verdict::{Code, Evidence};

use crate::{
    checkpoint::CheckpointError,
    lab::LabError,
    machine::{ContainerError, MachineError},
    network::NetworkError,
    service::ServiceError,
    wait::WaitError,
};

/// The evidence that ends a step.
pub type Failure = Evidence;

/// The result of a step or a scenario.
pub type Outcome<T = ()> = Result<T, Failure>;

impl From<MachineError> for Failure {
    fn from(error: MachineError) -> Failure {
        use MachineError as Error;
        let new = |code| Failure::new(code, error.to_string());
        let timeout = |waited| new(Code::Timeout).after_waiting(waited);
        match &error {
            Error::Command { machine, .. } => new(Code::Assertion).on(machine),
            Error::Wait { machine, source } => timeout(source.elapsed).on(machine),
            Error::Shutdown {
                machine, allowed, ..
            } => timeout(*allowed).on(machine),
            Error::Emulator { machine, .. } => new(Code::MachineLost).on(machine),
            Error::Agent { machine, source }
            | Error::Service {
                machine,
                source: ServiceError::Start { source, .. },
            } => match source {
                AgentError::PortClosed { waited, .. } => timeout(*waited).on(machine),
                AgentError::Guest { .. } if matches!(error, Error::Agent { .. }) => {
                    new(Code::LabError).on(machine)
                }
                AgentError::Guest { .. }
                | AgentError::FileTooLarge { .. }
                | AgentError::RequestTooLarge(_) => new(Code::TestError).on(machine),
                _ => new(Code::LabError).on(machine),
            },
            Error::Off { machine }
            | Error::On { machine }
            | Error::Paused { machine }
            | Error::Hanging { machine }
            | Error::Impossible { machine, .. }
            | Error::File { machine, .. }
            | Error::Provision { machine, .. }
            | Error::Forward { machine, .. }
            | Error::Service {
                machine,
                source: ServiceError::Unknown { .. },
            } => new(Code::TestError).on(machine),
            Error::Switch { machine, .. }
            | Error::Monitor { machine, .. }
            | Error::Service { machine, .. } => new(Code::LabError).on(machine),
            Error::Memory { .. } | Error::Launch(_) | Error::Boot(_) => new(Code::LabError),
        }
    }
}

impl From<ContainerError> for Failure {
    fn from(ContainerError { error, doubts }: ContainerError) -> Failure {
        Failure::from(error).with_doubts(doubts)
    }
}

impl From<WaitError> for Failure {
    fn from(error: WaitError) -> Failure {
        Failure::new(Code::Timeout, error.to_string()).after_waiting(error.elapsed)
    }
}

impl From<NetworkError> for Failure {
    fn from(error: NetworkError) -> Failure {
        if matches!(error, NetworkError::Capture(_) | NetworkError::Switch(_)) {
            Failure::trouble(&error)
        } else {
            Failure::new(Code::TestError, error.to_string())
        }
    }
}

impl From<CheckpointError> for Failure {
    fn from(error: CheckpointError) -> Failure {
        use CheckpointError::{Foreign, Paused, Stale, Stalled, Unknown};
        if matches!(
            error,
            Unknown { .. } | Paused { .. } | Stalled { .. } | Stale { .. } | Foreign { .. }
        ) {
            Failure::new(Code::TestError, error.to_string())
        } else {
            Failure::trouble(&error)
        }
    }
}

impl From<LabError> for Failure {
    fn from(error: LabError) -> Failure {
        if matches!(error, LabError::Topology(_) | LabError::Memory(_)) {
            Failure::new(Code::HostUnfit, error.to_string())
        } else {
            Failure::trouble(&error)
        }
    }
}
