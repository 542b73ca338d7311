//! The failure of a step, and the evidence for each of the lab's errors.

use mvm_verdict::{Code, Evidence};

use crate::{
    checkpoint::CheckpointError, lab::LabError, machine::MachineError, network::NetworkError,
    wait::WaitError,
};

/// The evidence that ends a step.
pub type Failure = Evidence;

/// The result of a step or a scenario.
pub type Outcome<T = ()> = Result<T, Failure>;

impl From<MachineError> for Failure {
    fn from(error: MachineError) -> Failure {
        if error.is_assertion() {
            Failure::broken(error.to_string())
        } else {
            Failure::trouble(&error)
        }
    }
}

impl From<WaitError> for Failure {
    fn from(error: WaitError) -> Failure {
        Failure::new(Code::Timeout, error.to_string()).after_waiting(error.elapsed)
    }
}

impl From<NetworkError> for Failure {
    fn from(error: NetworkError) -> Failure {
        Failure::trouble(&error)
    }
}

impl From<CheckpointError> for Failure {
    fn from(error: CheckpointError) -> Failure {
        Failure::trouble(&error)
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
