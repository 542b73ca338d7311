//! The released interface of `mvm-queue`. The implementation is in `mvm-queue-core`.

pub use mvm_queue_core::*;
