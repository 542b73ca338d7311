//! The released interface of `mvm-flow`. The implementation is in `mvm-flow-core`.

pub use mvm_flow_core::*;
