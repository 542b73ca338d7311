//! What users of the first release (commit e2947e4) have learned and written: it is all there, and means the same.
//!
//! Samples of the release are in `mvm-node-core/tests/released`, where its data directories are tested. Names of scripts are compared
//! in `mvm-lab-core`.

mod command_line;
mod documents;
mod session;
