//! Flags of `mvm-ci job`.

use std::{path::PathBuf, time::Duration};

use clap::{ArgGroup, Args, Subcommand};
use mvm_queue_core::{Concurrency, JobId, JobState};

use super::{
    job_file::{CheckJobsArgs, RunJobArgs},
    machine_job::MachineArgs,
    node::NodeArgs,
    value::{self, TimeArg},
};
use crate::exit_codes::NODE_EXIT_CODES;

/// Arguments of `mvm-ci job`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(NODE_EXIT_CODES))]
pub struct JobArgs {
    /// Connection settings.
    #[command(flatten)]
    pub node: NodeArgs,
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: JobCommand,
}

/// Subcommands of `mvm-ci job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Submits a job, and prints its id
    Submit(Box<SubmitArgs>),
    /// Lists jobs, the newest first
    List(ListArgs),
    /// Shows a job and its attempts
    Show(OneJobArgs),
    /// Prints a job's stdout and stderr
    Logs(LogsArgs),
    /// Cancels a job; if it is running, its worker stops it
    Cancel(OneJobArgs),
    /// Retries a job that failed, is dead, or was cancelled because another one failed
    Retry(OneJobArgs),
    /// Runs a job that has ended again, or starts a manual one, and prints the new job's id
    #[command(visible_alias = "start")]
    Rerun(RerunArgs),
    /// Lets a held deployment start, or frees the target of one whose outcome is unknown
    Release(OneJobArgs),
    /// Waits until jobs have ended
    Wait(WaitArgs),
    /// Lists or downloads the files that a job has kept
    Artifacts(ArtifactsArgs),
    /// Deletes a job that has ended, with its output and artifacts; backups keep their copies
    Delete(OneJobArgs),
    /// Checks a repository's job file, and lists the jobs of a push; needs no node
    Check(CheckJobsArgs),
    /// Runs one job of a job file in a machine on this host; needs no node
    Run(RunJobArgs),
}

/// Names one job.
#[derive(Debug, Args)]
pub struct OneJobArgs {
    /// Job ID
    #[arg(value_name = "ID", value_parser = job_id)]
    pub id: JobId,
}

/// Flags of `mvm-ci job rerun`.
#[derive(Debug, Args)]
pub struct RerunArgs {
    /// Job ID
    #[arg(value_name = "ID", value_parser = job_id)]
    pub id: JobId,
    /// Runs the job of a push although a newer commit has replaced its own
    #[arg(long)]
    pub force: bool,
    /// Streams the new job's output; the exit code shows the result
    #[arg(long)]
    pub follow: bool,
}

/// Flags that define a job, shared by `job submit` and `schedule add`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("work").required(true).args(["kind", "script", "command"])))]
pub struct WorkArgs {
    /// Job kind, which selects the workers that can run it
    #[arg(long)]
    pub kind: Option<String>,
    /// Payload for the worker
    #[arg(
        long,
        value_name = "JSON|@FILE|-",
        requires = "kind",
        default_value = "null"
    )]
    pub payload: String,
    /// Script to run with /bin/sh, or with the interpreter in its #! line
    #[arg(long, value_name = "TEXT|@FILE|-")]
    pub script: Option<String>,
    /// Command that a worker runs
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
    /// Environment variable for the command or script
    #[arg(long, value_name = "NAME=VALUE", value_parser = value::variable, conflicts_with = "kind")]
    pub env: Vec<(String, String)>,
    /// Memory limit for the command or script: 512M, 2G
    #[arg(long, value_name = "BYTES", value_parser = value::bytes, conflicts_with = "kind")]
    pub memory_limit: Option<u64>,
    /// Label that the worker must offer
    #[arg(long = "label", value_name = "LABEL", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Priority; higher runs first
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    pub priority: i32,
    /// Maximum attempts; a failure or a timeout uses one
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub attempts: u32,
    /// Time limit for each attempt: 90s, 10m, 1h 30m
    #[arg(long, value_name = "DURATION", value_parser = mvm_text::duration::parse)]
    pub time_limit: Option<Duration>,
    /// Runs at most LIMIT jobs with this key at once
    #[arg(long, value_name = "KEY=LIMIT", value_parser = value::concurrency)]
    pub concurrency: Option<Concurrency>,
}

/// The help footer of commands that take [`WorkArgs`].
pub(super) const VALUES_HELP: &str =
    "Values written @FILE are read from that file, - from standard input.";

/// Flags of `mvm-ci job submit`.
#[derive(Debug, Args)]
#[command(
    override_usage = "\
mvm-ci job submit [OPTIONS] -- COMMAND [ARGUMENT]...
       mvm-ci job submit [OPTIONS] --script TEXT
       mvm-ci job submit [OPTIONS] --kind KIND [--payload JSON]",
    after_help = VALUES_HELP
)]
pub struct SubmitArgs {
    /// The job to submit.
    #[command(flatten)]
    pub work: WorkArgs,
    /// Earliest start: 10m from now, or 2027-01-31T08:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = value::when)]
    pub run_after: Option<TimeArg>,
    /// Jobs that must complete first
    #[arg(long, value_name = "ID", num_args = 1.., value_delimiter = ',', value_parser = job_id)]
    pub after: Vec<JobId>,
    /// Deduplication key: submitting the same key again changes nothing
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// Waits until the job has ended; the exit code shows the result
    #[arg(long)]
    pub wait: bool,
    /// Streams the job's output until it has ended; the exit code shows the result
    #[arg(long, conflicts_with = "wait")]
    pub follow: bool,
    /// The machine to run it in, if any.
    #[command(flatten)]
    pub machine: MachineArgs,
}

/// Flags of `mvm-ci job list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only jobs in this state
    #[arg(long, value_parser = value::state)]
    pub state: Option<JobState>,
    /// Only jobs that need this label
    #[arg(long)]
    pub label: Option<String>,
    /// Only jobs submitted on this node
    #[arg(long, value_name = "NODE")]
    pub submitted_on: Option<u64>,
    /// Only jobs last claimed by a worker of this node
    #[arg(long, value_name = "NODE")]
    pub claimed_on: Option<u64>,
    /// Only jobs submitted since: 10m ago, or 2027-01-31T08:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = value::when)]
    pub since: Option<TimeArg>,
    /// Lists the oldest first
    #[arg(long)]
    pub oldest_first: bool,
    /// Maximum number of jobs to list
    #[arg(long, value_name = "JOBS", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Lists all matching jobs
    #[arg(long, conflicts_with = "limit")]
    pub all: bool,
}

/// Flags of `mvm-ci job logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// Job ID
    #[arg(value_name = "ID", value_parser = job_id)]
    pub id: JobId,
    /// Streams the output, including later attempts, until the job has ended
    #[arg(short, long)]
    pub follow: bool,
    /// Attempt to print, or with --follow to start from [default: the latest]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..))]
    pub attempt: Option<i64>,
    /// Prints output that is longer than the log from the disk of the node that ran the job, one
    /// stream after the other
    #[arg(long, conflicts_with = "follow")]
    pub full: bool,
}

/// Flags of `mvm-ci job artifacts`.
#[derive(Debug, Args)]
pub struct ArtifactsArgs {
    /// Job ID
    #[arg(value_name = "ID", value_parser = job_id)]
    pub id: JobId,
    /// Only this file or directory
    pub path: Option<PathBuf>,
    /// Downloads the files into this directory, and replaces those of the same names
    #[arg(short, long, value_name = "DIR")]
    pub output: Option<PathBuf>,
    /// Attempt that kept them [default: the latest]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..))]
    pub attempt: Option<i64>,
}

/// Flags of `mvm-ci job wait`.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Job IDs
    #[arg(value_name = "ID", required = true, value_parser = job_id)]
    pub ids: Vec<JobId>,
}

#[expect(clippy::unnecessary_wraps, reason = "clap takes parsers that may fail")]
pub(super) fn job_id(text: &str) -> Result<JobId, String> {
    Ok(JobId(text.to_owned()))
}
