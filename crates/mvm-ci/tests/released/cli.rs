//! Programs that use `mvm-ci`.
