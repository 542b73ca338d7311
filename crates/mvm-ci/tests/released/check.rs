//! Programs that use `mvm-check`.
