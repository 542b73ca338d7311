//! The arguments of `mvm-ci init`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Flags of `mvm-ci init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Test to write
    #[arg(value_enum, default_value = "script")]
    pub template: Template,
    /// Directory for the files; it is created if it is missing
    #[arg(default_value = ".")]
    pub dir: PathBuf,
}

/// A test that `mvm-ci init` can write.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Template {
    /// Two machines and a Python script
    Script,
    /// A small replicated register and a workload client, both in Python
    Workload,
    /// A model of your own, which finds a double booking in PostgreSQL
    Model,
    /// A Python service with assertions of the Antithesis SDK, and test commands
    Assertions,
    /// A workload on three etcd servers
    Etcd,
    /// A workload on PostgreSQL with a synchronous standby
    #[value(alias = "postgres")]
    Postgresql,
    /// A workload on Redis with sentinels; its script expects lost writes
    Redis,
}
