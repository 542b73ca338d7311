//! Definitions of all commands and flags. [`crate::commands`] implements them.

mod check;
mod cluster;
mod container;
mod debug;
mod flow;
mod generate;
mod groups;
mod help;
mod init;
mod job;
mod job_file;
mod lab;
mod machine_job;
mod node;
mod pack;
mod schedule;
mod shard;
mod value;
mod worker;
mod workload;

use std::{
    net::{IpAddr, SocketAddr},
    num::NonZeroUsize,
    path::PathBuf,
    sync::LazyLock,
    time::Duration,
};

use clap::{Args, Parser, Subcommand, ValueEnum, builder::ArgPredicate};
use mvm_lab_core::container::images::Source;
use mvm_node_core::{
    auth::Scope,
    config::{AuthMode, Member},
};
use mvm_verdict::EXIT_CODES;
use tracing_subscriber::EnvFilter;

pub use mvm_topology::WorkloadKind;

pub use self::{
    check::CheckArgs,
    cluster::{
        BackupCommand, ClusterArgs, ClusterCommand, DrainArgs, FetchArgs, MemberArgs, OneNodeArgs,
    },
    container::{ComposeArgs, OneShotArgs, PullArgs, RunCommandArgs},
    debug::DebugArgs,
    flow::{
        CancelFlowArgs, DeployArgs, EngineArgs, FlowArgs, FlowCommand, FlowUpArgs, ListFlowArgs,
        ModuleRef, OneFlowArgs, ReplayArgs, RetryFlowArgs, SendArgs, StartArgs, StartWhat,
    },
    generate::{GenerateArgs, GenerateTarget},
    init::{InitArgs, Template},
    job::{
        ArtifactsArgs, JobArgs, JobCommand, ListArgs, LogsArgs, OneJobArgs, RerunArgs, SubmitArgs,
        WaitArgs, WorkArgs,
    },
    job_file::{CheckJobsArgs, RefArgs, RunJobArgs},
    lab::{AcceleratorArg, ConsoleArgs, LabArgs, PytestArgs, RunArgs, SshArgs, UpArgs},
    machine_job::{CheckoutArg, MachineArgs, NetworkArg},
    node::NodeArgs,
    pack::{PackArgs, TrustArgs},
    schedule::{AddScheduleArgs, OneScheduleArgs, ScheduleArgs, ScheduleCommand},
    shard::{MergeArgs, ShardArg, ShardArgs},
    value::TimeArg,
    worker::WorkerArgs,
    workload::{ClientArgs, ExplainArgs, RegressArgs, ReplayRunArgs, ShrinkArgs, WorkloadArgs},
};
pub(crate) use self::{
    help::{program, with_tip},
    workload::LATEST,
};

/// The output of `--version`. Packagers set `MVM_CI_COMMIT` to a commit and its date. Development
/// builds leave it unset, because changing it recompiles this crate.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let version = env!("CARGO_PKG_VERSION");
    match option_env!("MVM_CI_COMMIT") {
        None | Some("") => version.to_owned(),
        Some(commit) => format!("{version} ({commit})"),
    }
});

/// mvm-ci boots clusters of real virtual machines, injects faults and checks the results.
#[derive(Debug, Parser)]
#[command(name = "mvm-ci", version = VERSION.as_str(), after_help = exit_codes())]
pub struct Cli {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    /// Runs a node: the replicated job queue and its HTTP interface
    Serve(ServeArgs),
    /// Submits jobs to a cluster, and shows their state and output
    Job(JobArgs),
    /// Manages schedules, which submit jobs at set times
    Schedule(ScheduleArgs),
    /// Shows the state of a cluster, changes its members, and backs up the queue
    Cluster(ClusterArgs),
    /// Runs durable workflows, and shows their state
    Flow(FlowArgs),
    /// Boots three machines, breaks their cluster in several ways, and prints a verdict
    Demo(DemoArgs),
    /// Runs tests in real virtual machines
    Test(TestArgs),
    /// Regenerates the HTML report of a run
    Report(ReportArgs),
    /// Repeats a deterministic run exactly, or a workload run with the same faults
    Replay(ReplayRunArgs),
    /// Searches for a smaller fault schedule with which a workload run still fails
    Shrink(ShrinkArgs),
    /// Finds the time at which the failure of a deterministic run became certain
    Explain(ExplainArgs),
    /// Runs a workload client on standard input and output
    #[command(hide = true)]
    Client(ClientArgs),
    /// Checks recorded histories for linearizability, isolation and lost data
    Check(CheckArgs),
    /// Opens a Python prompt on a cluster, with the functions of test scripts
    Repl(ReplArgs),
    /// Opens a Python prompt that goes to any time of a deterministic run
    Debug(DebugArgs),
    /// Starts machines and keeps them running until Ctrl-C
    Up(UpArgs),
    /// Opens a terminal in a machine of a running lab
    Ssh(SshArgs),
    /// Attaches to the serial console of a machine of a running lab
    Console(ConsoleArgs),
    /// Writes manual pages, completions or the guest kit, for packagers
    #[command(hide = true)]
    Generate(GenerateArgs),
    /// Builds and pulls images; lists and prunes cached images, snapshots and checkpoints
    #[command(subcommand)]
    Image(ImageCommand),
    /// Creates, lists and revokes access tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Checks this host for the programs and features that mvm-ci needs
    Doctor(DoctorArgs),
    /// Writes a working test to start from
    ///
    /// It overwrites nothing: if the directory already has a test or one of the files, no file is
    /// written.
    Init(InitArgs),
    /// Runs one command in a fresh machine from a container image
    ///
    /// The machine gets a copy of the current directory at /workspace, and the command starts
    /// there. Changes are not copied back.
    Run(RunCommandArgs),
    /// Runs jobs of a cluster on this host, which needs no open port
    ///
    /// It keeps trying while no node answers, and stops a job whose lease it cannot renew.
    Worker(WorkerArgs),
    /// Combines the shards of a hunt into one verdict and report
    Merge(MergeArgs),
    /// Packs a failed run and its inputs into one file, which replays on another host
    Pack(PackArgs),
    /// Saves the failure of a workload as a regression test, which `mvm-ci test` then runs
    Regress(RegressArgs),
    /// Runs the machines of one test, for the pytest plugin
    #[command(hide = true)]
    PytestEngine(PytestArgs),
}

/// Flags of `mvm-ci serve`. All but `restore` and `replace` are also configuration keys and
/// environment variables; flags override variables, and variables override the file.
#[derive(Debug, Args)]
#[command(after_help = serve_help())]
pub struct ServeArgs {
    /// Configuration file [default: mvm-ci.toml in the current directory, if there is one]
    #[arg(long, value_name = "PATH")]
    pub config: Option<PathBuf>,
    /// This node's ID among the members, from 1 [default: 1]
    #[arg(long, value_name = "ID")]
    pub node_id: Option<u64>,
    /// Data directory [default: ~/.local/state/mvm-ci]
    #[arg(long, value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
    /// Address and port of the HTTP interface [default: 127.0.0.1:3020 while all members are on
    /// loopback]
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<SocketAddr>,
    /// Address to listen on for other nodes, at port 9000
    #[arg(long, value_name = "ADDRESS")]
    pub cluster_listen: Option<IpAddr>,
    /// Maximum number of jobs that this node runs at once [default: 0]
    #[arg(long, value_name = "JOBS")]
    pub slots: Option<u32>,
    /// Creates the cluster from a backup or a stopped node's data directory; use on one node, with
    /// an empty data directory
    #[arg(long, value_name = "FILE")]
    pub restore: Option<PathBuf>,
    /// Makes the restored cluster replace the former one, whose nodes stop serving when they meet
    /// it, and continues without hosts that are gone; omit it in a drill
    #[arg(long, requires = "restore")]
    pub replace: bool,
    /// All nodes, this one included, as ID=HOST or ID=HOST:HTTP:RAFT:STORE [default: this node
    /// alone]
    #[arg(long, value_name = "MEMBER,...", value_delimiter = ',')]
    pub members: Option<Vec<Member>>,
    /// Client authentication: tokens or none; required if other hosts can reach the HTTP interface
    #[arg(long, value_name = "HOW")]
    pub auth: Option<AuthMode>,
    /// Token file, which `mvm-ci token new` appends to
    #[arg(long, value_name = "PATH")]
    pub tokens: Option<PathBuf>,
    /// Log settings.
    #[command(flatten)]
    pub log: LogArgs,
}

/// Subcommands of `mvm-ci token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Creates a token and prints it once; nodes store only its hash
    New(NewTokenArgs),
    /// Lists the tokens of a file, with their scopes and expiry
    List {
        /// The token file, which `tokens` names in a node's configuration
        #[arg(long, value_name = "PATH")]
        file: PathBuf,
        /// Prints one line of JSON for each token
        #[arg(long)]
        json: bool,
    },
    /// Removes a token from a file; repeat it for the file of each node
    Revoke {
        /// Name of the token
        name: String,
        /// The token file, which `tokens` names in a node's configuration
        #[arg(long, value_name = "PATH")]
        file: PathBuf,
    },
}

/// Flags of `mvm-ci token new`.
#[derive(Debug, Args)]
pub struct NewTokenArgs {
    /// Name of the token, as shown in logs
    pub name: String,
    /// Permissions: read, submit (and read), worker (and read) or admin (everything)
    #[arg(long, required = true, value_name = "SCOPE,...", value_delimiter = ',')]
    pub scope: Vec<Scope>,
    /// Lifetime, such as 90d, 12h or 30m [default: until it is taken out of the file]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    pub expires: Option<Duration>,
    /// Appends the token's hash to this token file, which nodes reload; if omitted, the entry is
    /// printed
    #[arg(long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// Limits a worker's token to jobs that need no other labels than these [default: any job]
    #[arg(long, value_delimiter = ',')]
    pub label: Option<Vec<String>>,
}

/// Log settings of long-running commands.
#[derive(Debug, Args)]
pub struct LogArgs {
    /// Format of the log on standard error
    #[arg(long, value_enum, env = "MVM_CI_LOG_FORMAT", default_value_t)]
    pub log_format: LogFormat,
    /// Log filter by crate and level, such as warn,mvm_node=debug; the target `workflow` selects
    /// the logs of workflows
    #[arg(long, value_name = "FILTER", env = "MVM_CI_LOG", value_parser = log_filter, default_value = SERVE_LOG)]
    pub log: String,
}

/// The default log filter of servers. It omits openraft, whose output is only useful to developers.
const SERVE_LOG: &str =
    "warn,openraft=off,mvm_ci=info,mvm_node=info,mvm_store=info,mvm_flow=info,workflow=info";

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Validates a log filter, and returns it as a string because an `EnvFilter` is consumed on use.
fn log_filter(text: &str) -> Result<String, String> {
    match EnvFilter::try_new(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Flags of `mvm-ci demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Writes every event to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
}

/// Flags of `mvm-ci test`.
#[derive(Debug, Args)]
pub struct TestArgs {
    /// Tests to run: directories, topology or compose files, or names of scenarios [default: the
    /// built-in scenarios]
    ///
    /// A test is a directory with topology.toml and test.py, or NAME.toml with NAME.py beside it. A
    /// topology with a workload needs no script, and neither does a compose file or a directory
    /// with one. A scenario is a test that ships with mvm-ci.
    #[arg(
        value_name = "TESTS",
        default_value_if("files", ArgPredicate::IsPresent, ".")
    )]
    pub scenarios: Vec<String>,
    /// Validates the files of the tests and lists them, without booting a machine
    ///
    /// If no test is selected, it lists all scenarios.
    #[arg(long)]
    pub list: bool,
    /// Runs only tests whose name contains this string; searches the built-in scenarios if none
    /// is named
    #[arg(long, value_name = "TEXT")]
    pub filter: Option<String>,
    /// Number of parallel runs or episodes [default: half of the CPUs]
    ///
    /// The longest start first. Without this flag, a deterministic hunt uses all CPUs, as far as
    /// memory allows.
    #[arg(long, value_name = "RUNS")]
    pub jobs: Option<NonZeroUsize>,
    /// Number of times to run each test
    #[arg(
        long,
        value_name = "TIMES",
        default_value = "1",
        conflicts_with = "hunt"
    )]
    pub repeat: NonZeroUsize,
    /// Seed of all random choices, as printed by a failed run [default: drawn for each run]
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Writes the results of runs and steps to this file as JUnit XML
    ///
    /// Its directory is created if it is missing.
    #[arg(long, value_name = "PATH")]
    pub junit: Option<PathBuf>,
    /// Writes every event to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Keeps the machines of a test that did not pass running until Ctrl-C, for `mvm-ci ssh`; runs
    /// one test at a time
    #[arg(long, conflicts_with = "jobs")]
    pub pause_on_failure: bool,
    /// Number of pre-started machines to keep of each kind, so that tests get them without waiting
    #[arg(
        long,
        value_name = "MACHINES",
        default_value_t = 0,
        conflicts_with = "cold"
    )]
    pub warm: usize,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// Workload overrides.
    #[command(flatten)]
    pub workload: WorkloadArgs,
    /// Runs on virtual time, so that the same seed gives the same run
    ///
    /// The load of the host has no effect on the run. The machines are always emulated.
    // The heading of `workload` would otherwise apply to the fields after it.
    #[arg(long, help_heading = None)]
    pub deterministic: bool,
    /// The part of a hunt to run.
    #[command(flatten)]
    pub shards: ShardArgs,
    /// Selection of compose files.
    #[command(flatten)]
    pub compose: ComposeArgs,
}

/// Flags of `mvm-ci report`.
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// The run directory; report.html is written there
    #[arg(value_name = "RUN")]
    pub run_folder: PathBuf,
}

/// Flags of `mvm-ci repl`.
#[derive(Debug, Args)]
pub struct ReplArgs {
    /// A topology or compose file, or a directory with one; test_script() runs the script beside it
    #[arg(
        required = false,
        required_unless_present = "files",
        default_value_if("files", ArgPredicate::IsPresent, "."),
        value_name = "PATH"
    )]
    pub topology: PathBuf,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// Selection of compose files.
    #[command(flatten)]
    pub compose: ComposeArgs,
}

/// Commands for the cache of images, snapshots and checkpoints.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "The cache holds at most MVM_CI_CACHE_GIB GiB [default: 8]; the least recently used entries are removed first. \
Kernels and the roots of Debian and container images do not count, because they cannot be rebuilt without a network. Roots are removed after 60 \
days without use."
)]
pub enum ImageCommand {
    /// Builds the images of a topology's machines, so that a test need not wait for them
    Build(ImageBuildArgs),
    /// Lists the cache, the least recently used entries first
    List(ImageListArgs),
    /// Removes the least recently used entries, except those in use
    Prune(ImagePruneArgs),
    /// Pulls container images, or looks their tags up again
    Pull(PullArgs),
}

/// Flags of `mvm-ci image build`.
#[derive(Debug, Args)]
#[command(mut_arg("memory_mib", |flag| flag.hide(true)), mut_arg("no_flush", |flag| flag.hide(true)))]
#[command(mut_arg("excused", |flag| flag.hide(true)), mut_arg("known_failures", |flag| flag.hide(true)))]
pub struct ImageBuildArgs {
    /// A topology or compose file, or a directory with one
    #[arg(
        required = false,
        required_unless_present = "files",
        default_value_if("files", ArgPredicate::IsPresent, ".")
    )]
    pub topology: PathBuf,
    /// Selection of compose files.
    #[command(flatten)]
    pub compose: ComposeArgs,
}

/// Flags of `mvm-ci image list`.
#[derive(Debug, Args)]
pub struct ImageListArgs {
    /// Writes one line of JSON per entry to standard output
    #[arg(long)]
    pub json: bool,
}

/// Flags of `mvm-ci image prune`.
#[derive(Debug, Args)]
pub struct ImagePruneArgs {
    /// Size to keep, in GiB, instead of the cache's limit; 0 removes everything
    #[arg(long, value_name = "GIB")]
    pub keep: Option<u32>,
    /// Removes these container images instead, or all of them if none is named
    #[arg(long, value_name = "IMAGE", num_args = 0.., conflicts_with = "keep")]
    pub containers: Option<Vec<Source>>,
}

/// Flags of `mvm-ci doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Writes the findings to standard output as JSON
    #[arg(long)]
    pub json: bool,
}

/// Parses a nonzero duration.
fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = mvm_text::duration::parse(text).map_err(|error| error.to_string())?;
    if lifetime.is_zero() {
        Err("it must be above zero".to_owned())
    } else {
        Ok(lifetime)
    }
}

fn serve_help() -> String {
    format!(
        "Settings without a flag, for the file or the environment (MVM_CI_SECRET_RAFT, ...): secret_raft, secret_store \
         (needed with several members), heartbeat_ms, election_min_ms, election_max_ms, lease_ms, labels, backup_keep_days, \
         stop_grace_ms, flow_listen, flow_slots, flow_secrets, flow_limits, retain_jobs, retain_days, retain_bytes, \
         tls_cert, tls_key, tls_ca, cluster_tls, allowed_hosts, rate_limit_per_s, connections_max, \
         p2p, p2p_listen, p2p_addresses, p2p_relay, p2p_relay_ca, public_url.\n\n\
         Tables, for the file only: [machines] (jobs in machines), [[repository]] (jobs for pushes).\n\n\
         The HTTP interface:\n{}",
        mvm_node_core::http::api_help()
    )
}

fn exit_codes() -> String {
    format!(
        "{}\n\n`mvm-ci job --help` has the exit codes of job, schedule and cluster; `mvm-ci flow --help` those of flow; `check`, `explain`, `merge`, `regress`, `run`, `shrink` and `worker` have their own, too.",
        codes(EXIT_CODES)
    )
}

fn codes(table: &[(u8, &str)]) -> String {
    let rows = table
        .iter()
        .map(|(code, meaning)| format!("  {code:>3}  {meaning}"));
    format!("Exit codes:\n{}", rows.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use mvm_topology::{Definition, Selection, WorkloadSection};

    use super::*;

    /// Reads a topology whose workload section ends with `lines`.
    pub(super) fn read_workload(lines: &str) -> Result<WorkloadSection, String> {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("[machines.a]\n[workload]\nport = 1\nclient = 'etcd'\n{lines}");
        std::fs::write(folder.path().join("topology.toml"), text).unwrap();
        let test = Definition::read(folder.path(), &Selection::default());
        Ok(test
            .map_err(|error| error.to_string())?
            .topology
            .workload
            .unwrap())
    }

    #[test]
    fn run_takes_either_an_image_or_a_job() {
        let parse = |line: &str| match Cli::try_parse_from(line.split(' ')).ok()?.command {
            Command::Run(run) => Some((run.one_shot.is_some(), run.job.is_some())),
            _ => None,
        };
        assert_eq!(parse("mvm-ci run --image a"), Some((true, false)));
        assert_eq!(parse("mvm-ci run --job a"), Some((false, true)));
        assert_eq!(parse("mvm-ci run --job a --image a"), None);
        assert_eq!(parse("mvm-ci run"), None);
    }

    #[test]
    fn help_lists_only_flags_of_workloads_as_such() {
        let program = Cli::command();
        let test = program.find_subcommand("test").unwrap();
        let listed = test
            .get_arguments()
            .filter(|flag| flag.get_help_heading() == Some("Workloads"));
        let names: Vec<&str> = listed.map(|flag| flag.get_id().as_str()).collect();
        assert_eq!(
            names,
            [
                "workload",
                "consistency",
                "client",
                "port",
                "servers",
                "user",
                "password",
                "database",
                "faults",
                "time",
                "hunt",
                "keep_going",
                "no_setup_complete"
            ]
        );
    }

    #[test]
    fn lifetimes_are_durations_above_zero() {
        for (text, minutes) in [
            ("90d", 129_600),
            ("12h", 720),
            ("120m", 120),
            ("1h 30m", 90),
            ("60s", 1),
        ] {
            let expected = Duration::from_secs(minutes * 60);
            assert_eq!(lifetime(text), Ok(expected), "{text}");
        }
        let largest = format!("{}d", u64::MAX);
        for text in ["", "d", "90", "0d", "0s", "-1d", "é", &largest] {
            assert!(lifetime(text).is_err(), "{text}");
        }
    }
}
