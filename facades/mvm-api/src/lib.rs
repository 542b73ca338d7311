//! The released interface of `mvm-api`. The implementation is in `mvm-api-core`.

pub use mvm_api_core::*;
