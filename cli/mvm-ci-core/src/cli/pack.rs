//! Flags of `mvm-ci pack`, and of the commands that run a pack.

use std::path::PathBuf;

use clap::Args;

use super::{LATEST, lab::RunsArgs};

/// Flags of `mvm-ci pack`.
#[derive(Debug, Args)]
pub struct PackArgs {
    /// A run directory, or a directory of runs to take the latest failed run from; `latest` takes
    /// it from --runs
    #[arg(value_name = "RUN", default_value = LATEST)]
    pub folder: PathBuf,
    /// The file to write; it replaces only another pack [default: the run's name, with .mvmpack]
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Writes the result, with every packed file, to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// The location of run directories.
    #[command(flatten)]
    pub runs: RunsArgs,
}

/// The flag that lifts the restrictions of a pack.
#[derive(Debug, Default, Args)]
pub struct TrustArgs {
    /// Lets a pack run its script and clients on this host, and use the host's files and network
    #[arg(long)]
    pub trust: bool,
}
