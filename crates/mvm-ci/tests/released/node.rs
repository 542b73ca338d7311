//! Programs that use `mvm-node`.
