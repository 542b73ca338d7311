//! The arguments of `mvm-ci init`.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

/// Writes a test that passes as it is, to start from
///
/// It overwrites nothing: if the folder already has a test or one of the files, no file is written.
#[derive(Debug, Parser)]
#[command(name = "init")]
pub(crate) struct InitArgs {
    /// Test to write
    #[arg(value_enum, default_value = "script")]
    pub(crate) template: Template,
    /// Folder for the files; it is created if it is missing
    #[arg(default_value = ".")]
    pub(crate) dir: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Template {
    /// Two machines and a Python script
    Script,
    /// A small replicated register and a workload client, both in Python
    Workload,
    /// A workload on three etcd servers
    Etcd,
    /// A workload on PostgreSQL with a synchronous standby
    #[value(alias = "postgres")]
    Postgresql,
    /// A workload on Redis with sentinels; its script expects lost writes
    Redis,
}
