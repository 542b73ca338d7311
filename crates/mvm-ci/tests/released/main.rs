//! Programs as users of a8cd51e and b3ee9370 wrote them, with complete struct literals and
//! exhaustive matches. They use the released crates only.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod check;
mod cli;
#[path = "../../../../tests/released/rust/forwards.rs"]
mod forwards;
mod lab;
mod moved;
mod node;
mod queue;
mod rust_tests;
mod workload;
