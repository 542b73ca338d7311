//! Flags of `mvm-ci generate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Flags of `mvm-ci generate`.
#[derive(Debug, Args)]
pub struct GenerateArgs {
    /// Files to generate
    pub what: GenerateTarget,
    /// Output directory; created if it is missing
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

/// The kinds of files that can be generated.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum GenerateTarget {
    /// A manual page for each command
    Man,
    /// Completions for bash, fish and zsh
    Completions,
    /// The guest kit: links to the files that minimal machines boot from on this host
    Guests,
}
