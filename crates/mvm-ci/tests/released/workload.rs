//! Programs that use `mvm-workload`.
