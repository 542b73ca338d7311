//! The released interface of `mvm-fault`. The implementation is in `mvm-fault-core`.

#![forbid(unsafe_code)]

mod convert;
mod fault;
mod kind;
mod network;

pub use mvm_fault_core::{Directions, FaultId, InvalidFault, JitterShape, PowerLoss};

pub use self::{
    fault::Fault,
    kind::{FaultKind, UnknownFaultKind},
    network::NetworkFault,
};
