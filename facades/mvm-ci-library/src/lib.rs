//! The released interface of `mvm-ci`. The implementation is in `mvm-ci-core`.

pub use mvm_ci_core::*;
