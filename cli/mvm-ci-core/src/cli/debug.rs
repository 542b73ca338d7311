//! Flags of `mvm-ci debug`.

use std::path::PathBuf;

use clap::Args;

use super::{LATEST, lab::RunsArgs};

/// Flags of `mvm-ci debug`.
#[derive(Debug, Args)]
#[command(
    after_help = "The prompt is that of `mvm-ci repl`, with events(), goto(), step(), now() and bisect().\n\
Commands run in a copy of the machines, which the next move discards."
)]
pub struct DebugArgs {
    /// A run directory, a pack, or a directory of runs to take the latest failed run from;
    /// `latest` takes it from --runs
    #[arg(value_name = "RUN", default_value = LATEST)]
    pub folder: PathBuf,
    /// Uses today's files of the test at this path [default: the run's recorded inputs]
    #[arg(long, value_name = "DIR")]
    pub test: Option<PathBuf>,
    /// Path of the run's custom kernel, if the run was on another host [default: the recorded path]
    #[arg(long, value_name = "PATH")]
    pub kernel: Option<PathBuf>,
    /// The location of run directories.
    #[command(flatten)]
    pub runs: RunsArgs,
    /// Writes the result to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// The restrictions of a pack.
    #[command(flatten)]
    pub pack: super::TrustArgs,
}
