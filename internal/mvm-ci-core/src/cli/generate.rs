//! Words of `mvm-ci generate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Flags of `mvm-ci generate`.
#[derive(Debug, Args)]
pub struct GenerateArgs {
    /// Files to generate
    pub what: Generated,
    /// Output folder; created if it is missing
    pub folder: PathBuf,
}

/// What can be written.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Generated {
    /// A manual page for each command
    Man,
    /// Completions for bash, fish and zsh
    Completions,
    /// The guest kit: links to the files that minimal machines boot from on this host
    Guests,
}
