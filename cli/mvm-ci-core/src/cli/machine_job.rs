//! The flags that make a job run in a machine, for `job submit` and `schedule add`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use mvm_job_core::RepositoryUrl;
use mvm_lab_core::container::images::Source;
use mvm_queue_core::JobId;

use super::{job::job_id, value};

/// Flags of a job that runs in a machine.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Jobs in a machine")]
pub struct MachineArgs {
    /// Runs the job in a fresh machine from this container image, by default for at most 1h
    #[arg(long, conflicts_with_all = ["kind", "memory_limit"])]
    pub image: Option<Source>,
    /// Looks the image's tag up again
    #[arg(long, requires = "image")]
    pub pull: bool,
    /// Name of the job in lists
    #[arg(long = "name", value_name = "NAME", requires = "image")]
    pub job_name: Option<String>,
    /// Git repository to check out in /workspace
    #[arg(long, value_name = "URL", requires = "image")]
    pub repo: Option<RepositoryUrl>,
    /// Branch, tag or full commit id [default: the default branch]
    #[arg(long, requires = "repo")]
    pub rev: Option<String>,
    /// Parts of the repository to fetch besides the commit
    #[arg(
        long,
        value_name = "PARTS",
        value_enum,
        value_delimiter = ',',
        requires = "repo"
    )]
    pub checkout: Vec<CheckoutArg>,
    /// Size of the machine, from the hosts' machines.sizes
    #[arg(long, value_name = "NAME", requires = "image")]
    pub size: Option<String>,
    /// Network of the machine; public reaches only the internet [default: none]
    #[arg(long, value_enum, requires = "image")]
    pub network: Option<NetworkArg>,
    /// Directory that is kept between jobs of the branch on one host
    #[arg(long, value_name = "NAME=PATH", value_parser = value::variable, requires = "repo")]
    pub cache: Vec<(String, String)>,
    /// File, directory or glob pattern in the workspace to keep
    #[arg(long, value_name = "PATH", requires = "image")]
    pub artifact: Vec<String>,
    /// Variable with the content of a file, hidden from readers and masked in the output
    #[arg(long, value_name = "NAME=FILE", value_parser = value::variable, requires = "image")]
    pub secret: Vec<(String, String)>,
    /// Job that must complete first, and whose artifacts go into the workspace
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = job_id, requires = "image")]
    pub needs: Vec<JobId>,
    /// Time from SIGTERM to SIGKILL if the job is cancelled [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = mvm_text::duration::parse, requires = "image")]
    pub grace_period: Option<Duration>,
    /// Gives the job /dev/kvm; the host must allow it
    #[arg(long, requires = "image")]
    pub nested_virtualization: bool,
}

/// A part of a repository.
#[expect(missing_docs, reason = "clap would add the comments to the help")]
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum CheckoutArg {
    History,
    Tags,
    Submodules,
}

/// The network that a machine can reach.
#[expect(missing_docs, reason = "clap would add the comments to the help")]
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum NetworkArg {
    None,
    Public,
}
