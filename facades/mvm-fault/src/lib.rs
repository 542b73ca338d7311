//! The released interface of `mvm-fault`. The implementation is in `mvm-fault-core`.

pub use mvm_fault_core::*;
