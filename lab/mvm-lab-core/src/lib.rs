//! The lab: runs tests on clusters of virtual machines, injects faults and reports a verdict.
//!
//! A [`scenario::Scenario`] defines machines and steps. [`runner::run`] inspects the host, builds
//! the [`lab::Lab`], runs the steps and writes a run folder. `mvm-machine-core` runs individual
//! machines, and `mvm-fabric` provides the switch. This crate does not depend on the coordinator.
//!
//! In a plain test function, [`test_cluster`] does all of this in one call.
//!
//! The main modules form layers, each of which uses only earlier ones: `event`, `network`,
//! `container`, `environment`, `machine`, `observe`, `lab`, `checkpoint`, `replay`, `inputs`,
//! `scenario`, `postmortem`, `runner`, `simulation`.

pub mod checkpoint;
pub mod client_setup;
pub mod connectivity;
pub mod container;
pub mod container_test;
pub mod control;
pub mod environment;
pub mod fault;
pub mod lab;
pub mod machine;
pub mod network;
pub mod service;
pub mod wait;

pub mod activity;
pub mod background;
pub mod cluster_cache;
pub mod durations;
pub mod event;
pub mod host_build;
pub mod inputs;
pub mod interrupts;
pub mod observe;
pub mod operation;
pub mod postmortem;
pub mod properties;
pub mod report;
pub mod run_folder;
pub mod runner;
pub mod runs_directory;
pub mod scenario;
pub mod scratch;
pub mod seed;
pub mod simulation;
pub mod storage;
pub mod warm;

mod checkpoint_format;
mod cluster_test;
mod evidence_log;
mod failure;
mod formation;
mod host_memory;
mod journal;
mod ledger;
mod machine_key;
mod replay;
mod reseeding;
mod scheduler_times;
mod service_log;
mod wall_time;

pub use cluster_test::test_cluster;
pub use host_memory::MemoryError;
pub use mvm_agent::client::{AgentError, ExitStatus, Forward, Output};
pub use mvm_disk::{PowerLoss, choose};
