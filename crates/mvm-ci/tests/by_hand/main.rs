//! The program as people use it on machines: at a terminal, at a prompt, with several tests at once.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod arm64;
mod containers;
mod deterministic;
mod endings;
#[path = "../support/gitea.rs"]
mod gitea;
mod hosts;
mod images;
mod init;
mod namespace;
mod paths;
#[path = "../../../../coordinator/mvm-node-core/tests/support/ports.rs"]
mod ports;
#[path = "../support/pty.rs"]
mod pty;
mod pytest;
mod suite;
mod terminal;
mod tutorial;
mod workloads;
