//! The released interface of `mvm-store`. The implementation is in `mvm-store-core`.

pub use mvm_store_core::*;
