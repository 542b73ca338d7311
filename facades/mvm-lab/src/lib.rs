//! The released interface of `mvm-lab`. The implementation is in `mvm-lab-core`.

pub use mvm_lab_core::*;
