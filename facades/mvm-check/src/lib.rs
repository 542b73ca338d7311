//! The released interface of `mvm-check`. The implementation is in `mvm-check-core`.

pub use mvm_check_core::*;
pub use mvm_queue_check::{self as queue, *};
