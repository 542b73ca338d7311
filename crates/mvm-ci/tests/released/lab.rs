//! Programs that use `mvm-lab`.
