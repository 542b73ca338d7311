//! The released interface of `mvm-workload`. The implementation is in `mvm-workload-core`.

pub use mvm_workload_core::*;
