//! The released Rust interface of the command line. The program does not use it.

pub use mvm_ci_library::*;
