//! The released interface of `mvm-node`. The implementation is in `mvm-node-core`.

pub use mvm_node_core::*;
