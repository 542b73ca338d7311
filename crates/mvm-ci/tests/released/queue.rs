//! Programs that use `mvm-queue`.
