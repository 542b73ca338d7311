//! Flags of `mvm-ci job check` and `mvm-ci job run`.

use std::path::PathBuf;

use clap::{Args, builder::NonEmptyStringValueParser};
use mvm_job_core::RepositoryUrl;

use super::value;
use crate::exit_codes::JOB_FILE_EXIT_CODES;

/// Arguments of `mvm-ci job check`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(JOB_FILE_EXIT_CODES))]
pub struct CheckJobsArgs {
    /// Job file [default: .mvm-ci.toml in the repository's root]
    pub file: Option<PathBuf>,
    /// The ref to list jobs for.
    #[command(flatten)]
    pub reference: RefArgs,
    /// Configuration of a node, whose permissions apply
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Repository in that configuration, if several have a job file
    #[arg(long, value_name = "URL", requires = "config")]
    pub repo: Option<RepositoryUrl>,
}

/// Arguments of `mvm-ci job run`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(JOB_FILE_EXIT_CODES))]
pub struct RunJobArgs {
    /// Name of the job, which gets the working tree with its uncommitted changes
    pub name: String,
    /// Job file [default: .mvm-ci.toml in the repository's root]
    #[arg(long)]
    pub file: Option<PathBuf>,
    /// The ref that the job sees.
    #[command(flatten)]
    pub reference: RefArgs,
    /// Shard to run, from 1
    #[arg(long, value_name = "INDEX")]
    pub shard: Option<u32>,
    /// File with the value of one of the job's secrets
    #[arg(long, value_name = "NAME=FILE", value_parser = value::variable)]
    pub secret: Vec<(String, String)>,
    /// Directory with the artifacts of the needed jobs [default: those of their last local runs]
    #[arg(long, value_name = "DIR")]
    pub input: Vec<PathBuf>,
    /// Configuration of a node or worker, for the sizes and limits of machines
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// Flags that select a ref.
#[derive(Debug, Args)]
pub struct RefArgs {
    /// As for a push to this branch [default: the current branch, or main]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub branch: Option<String>,
    /// As for a push of this tag
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), conflicts_with_all = ["branch", "fork", "base"])]
    pub tag: Option<String>,
    /// As for a pull request from a fork
    #[arg(long, conflicts_with = "branch")]
    pub fork: bool,
    /// As for a pull request into this branch
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub base: Option<String>,
}
