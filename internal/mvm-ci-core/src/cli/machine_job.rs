//! The flags that make a job run in a machine, for `job submit` and `schedule add`.

use clap::{Args, ValueEnum};
use mvm_job_core::RepositoryUrl;
use mvm_lab_core::container::images::Source;

use super::value;

/// Flags of a job that runs in a machine.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Jobs in a machine")]
pub struct MachineArgs {
    /// Runs the job in a fresh machine from this container image, by default for at most 1h
    #[arg(long, conflicts_with_all = ["kind", "memory_limit"])]
    pub image: Option<Source>,
    /// Name of the job in lists
    #[arg(long = "name", value_name = "NAME", requires = "image")]
    pub job_name: Option<String>,
    /// Git repository to check out in /workspace
    #[arg(long, value_name = "URL", requires = "image")]
    pub repo: Option<RepositoryUrl>,
    /// Branch, tag or full commit id [default: the default branch]
    #[arg(long, requires = "repo")]
    pub rev: Option<String>,
    /// Size of the machine, from the hosts' machines.sizes
    #[arg(long, value_name = "NAME", requires = "image")]
    pub size: Option<String>,
    /// Network of the machine; public reaches only the internet [default: none]
    #[arg(long, value_enum, requires = "image")]
    pub network: Option<NetworkArg>,
    /// Folder that is kept between jobs of the repository on one host
    #[arg(long, value_name = "NAME=PATH", value_parser = value::variable, requires = "repo")]
    pub cache: Vec<(String, String)>,
    /// File, folder or glob pattern in the workspace to keep
    #[arg(long, value_name = "PATH", requires = "image")]
    pub artifact: Vec<String>,
    /// Variable with the content of a file, hidden from readers and masked in the output
    #[arg(long, value_name = "NAME=FILE", value_parser = value::variable, requires = "image")]
    pub secret: Vec<(String, String)>,
}

/// The network that a machine can reach.
#[expect(missing_docs, reason = "clap would add the comments to the help")]
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum NetworkArg {
    None,
    Public,
}
