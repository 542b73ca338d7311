//! Programs as users of a8cd51e and b3ee9370 wrote them, with complete struct literals and
//! exhaustive matches. They use the released crates only.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod check;
mod cli;
mod lab;
mod moved;
mod node;
mod queue;
mod workload;
