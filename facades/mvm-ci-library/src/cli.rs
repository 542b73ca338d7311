//! The commands and flags. `mvm-ci --help` describes them.
//!
//! These types do not grow. Parsing fails for a subcommand that has no variant, and for a flag that
//! has no field. [`crate::commands::main`] supports all of them.
//!
//! `from_arg_matches` and `update_from_arg_matches` only borrow the matches, so they leave a flag
//! without a field for the caller to read, except as [`CheckArgs`] and [`WorkloadArgs`] state.

mod check;
#[macro_use]
mod delegate;
mod workload;

use std::{
    net::{IpAddr, SocketAddr},
    num::NonZeroUsize,
    path::PathBuf,
    time::Duration,
};

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
pub use mvm_check::checkers::{
    ConsistencyLevel as ConsistencyArg, Model as ModelArg, WorkloadKind as WorkloadArg,
};
use mvm_ci_core::cli as internal;
pub use mvm_ci_core::cli::{
    AcceleratorArg, BackupCommand, CancelFlowArgs, ClientArgs, ConsoleArgs, DemoArgs, DeployArgs,
    DoctorArgs, DrainArgs, EngineArgs, FetchArgs, FlowArgs, FlowCommand, FlowUpArgs, GenerateArgs,
    GenerateTarget as Generated, ImageListArgs, LabArgs, ListArgs, ListFlowArgs, LogArgs,
    LogFormat, ModuleRef, NodeArgs, OneFlowArgs, OneJobArgs, OneNodeArgs, OneScheduleArgs,
    ReplayArgs, ReportArgs, RetryFlowArgs, RunArgs, SendArgs, SshArgs, StartArgs, StartWhat,
    TimeArg as When, WaitArgs, WorkArgs,
};
use mvm_node::{
    auth::Scope,
    config::{AuthMode, Member},
};
use mvm_queue::{JobId, Missed};

pub use self::{
    check::CheckArgs,
    workload::{FaultArg, WorkloadArgs},
};

released_args! {
    /// Arguments of `mvm-ci`.
    struct Cli {
        command: Command = nested,
    }

    /// Arguments of `mvm-ci serve`.
    struct ServeArgs without ["replace"] {
        config: Option<PathBuf> = optional,
        node_id: Option<u64> = optional,
        data_dir: Option<PathBuf> = optional,
        listen: Option<SocketAddr> = optional,
        cluster_listen: Option<IpAddr> = optional,
        slots: Option<u32> = optional,
        restore: Option<PathBuf> = optional,
        members: Option<Vec<Member>> = optional_many,
        auth: Option<AuthMode> = optional,
        tokens: Option<PathBuf> = optional,
        log: LogArgs = nested,
    } defaults [replace]

    /// Arguments of `mvm-ci test`.
    struct TestArgs without ["deterministic", "ShardArgs", "ComposeArgs"] {
        scenarios: Vec<String> = many,
        list: bool = required,
        filter: Option<String> = optional,
        jobs: Option<NonZeroUsize> = optional,
        repeat: NonZeroUsize = required,
        seed: Option<u64> = optional,
        junit: Option<PathBuf> = optional,
        json: bool = required,
        pause_on_failure: bool = required,
        warm: usize = required,
        run: RunArgs = nested,
        workload: WorkloadArgs = nested,
    } defaults [deterministic, shards, compose]

    /// Arguments of `mvm-ci replay`.
    struct ReplayRunArgs without ["until", "repeat", "recorded", "trust"] {
        folder: PathBuf = required,
        test: Option<PathBuf> = optional,
        json: bool = required,
        run: RunArgs = nested,
    } defaults [until, repeat, recorded, pack]

    /// Arguments of `mvm-ci shrink`.
    struct ShrinkArgs without ["json", "trust"] {
        folder: PathBuf = required,
        test: Option<PathBuf> = optional,
        time: Duration = required,
        run: RunArgs = nested,
    } defaults [json, pack]

    /// Arguments of `mvm-ci repl`.
    struct ReplArgs {
        topology: PathBuf = required,
        run: RunArgs = nested,
    } defaults [compose]

    /// Arguments of `mvm-ci up`.
    struct UpArgs {
        topology: PathBuf = required,
        json: bool = required,
        run: RunArgs = nested,
    } defaults [compose]

    /// Arguments of `mvm-ci image build`.
    struct ImageBuildArgs {
        topology: PathBuf = required,
    } defaults [compose]

    /// Arguments of `mvm-ci image prune`.
    struct ImagePruneArgs without ["containers"] {
        keep: Option<u32> = optional,
    } defaults [containers]

    /// Arguments of `mvm-ci token new`.
    struct NewTokenArgs without ["label"] {
        name: String = required,
        scope: Vec<Scope> = many,
        expires: Option<Duration> = optional,
        file: Option<PathBuf> = optional,
    } defaults [label]

    /// Arguments of `mvm-ci job`.
    struct JobArgs {
        node: NodeArgs = nested,
        command: JobCommand = nested,
    }

    /// Arguments of `mvm-ci job submit`.
    struct SubmitArgs without ["MachineArgs"] {
        work: WorkArgs = nested,
        run_after: Option<When> = optional,
        after: Vec<JobId> = many,
        idempotency_key: Option<String> = optional,
        wait: bool = required,
        follow: bool = required,
    } defaults [machine]

    /// Arguments of `mvm-ci job logs`.
    struct LogsArgs without ["full"] {
        id: JobId = required,
        follow: bool = required,
        attempt: Option<i64> = optional,
    } defaults [full]

    /// Arguments of `mvm-ci schedule`.
    struct ScheduleArgs {
        node: NodeArgs = nested,
        command: ScheduleCommand = nested,
    }

    /// Arguments of `mvm-ci schedule add`.
    struct AddScheduleArgs without ["MachineArgs"] {
        name: String = required,
        cron: String = required,
        missed: Missed = required,
        work: WorkArgs = nested,
    } defaults [machine]

    /// Arguments of `mvm-ci cluster`.
    struct ClusterArgs {
        node: NodeArgs = nested,
        command: ClusterCommand = nested,
    }
}

released_subcommands! {
    /// Subcommands of `mvm-ci`.
    enum Command without ["debug", "explain", "init", "merge", "pack", "pytest-engine", "regress", "run", "worker"] {
        Serve(ServeArgs) = "serve",
        Job(JobArgs) = "job",
        Schedule(ScheduleArgs) = "schedule",
        Cluster(ClusterArgs) = "cluster",
        Flow(FlowArgs) = "flow",
        Demo(DemoArgs) = "demo",
        Test(TestArgs) = "test",
        Report(ReportArgs) = "report",
        Replay(ReplayRunArgs) = "replay",
        Shrink(ShrinkArgs) = "shrink",
        Client(ClientArgs) = "client",
        Check(CheckArgs) = "check",
        Repl(ReplArgs) = "repl",
        Up(UpArgs) = "up",
        Ssh(SshArgs) = "ssh",
        Console(ConsoleArgs) = "console",
        Generate(GenerateArgs) = "generate",
        Image(ImageCommand) = "image",
        Token(TokenCommand) = "token",
        Doctor(DoctorArgs) = "doctor",
    }

    /// Subcommands of `mvm-ci image`.
    enum ImageCommand {
        Build(ImageBuildArgs) = "build",
        List(ImageListArgs) = "list",
        Prune(ImagePruneArgs) = "prune",
    }

    /// Subcommands of `mvm-ci token`.
    enum TokenCommand {
        New(NewTokenArgs) = "new",
    }

    /// Subcommands of `mvm-ci job`.
    enum JobCommand without ["check", "run", "rerun", "release", "delete"] {
        Submit(Box<SubmitArgs>) = "submit",
        List(ListArgs) = "list",
        Show(OneJobArgs) = "show",
        Logs(LogsArgs) = "logs",
        Cancel(OneJobArgs) = "cancel",
        Retry(OneJobArgs) = "retry",
        Wait(WaitArgs) = "wait",
    }

    /// Subcommands of `mvm-ci schedule`.
    enum ScheduleCommand {
        Add(Box<AddScheduleArgs>) = "add",
        List = "list",
        Show(OneScheduleArgs) = "show",
        Remove(OneScheduleArgs) = "remove",
    }

    /// Subcommands of `mvm-ci cluster`.
    enum ClusterCommand without [
        "ticket", "drain-worker", "resume-worker", "add", "remove", "replace", "transfer-leadership"
    ] {
        Status = "status",
        Drain(DrainArgs) = "drain",
        Resume(OneNodeArgs) = "resume",
        Backup(BackupCommand) = "backup",
    }
}

impl Parser for Cli {}

impl CommandFactory for Cli {
    fn command() -> clap::Command {
        internal::Cli::command()
    }

    fn command_for_update() -> clap::Command {
        internal::Cli::command_for_update()
    }
}

impl From<Box<SubmitArgs>> for Box<internal::SubmitArgs> {
    fn from(arguments: Box<SubmitArgs>) -> Self {
        Box::new((*arguments).into())
    }
}

impl From<Box<AddScheduleArgs>> for Box<internal::AddScheduleArgs> {
    fn from(arguments: Box<AddScheduleArgs>) -> Self {
        Box::new((*arguments).into())
    }
}
