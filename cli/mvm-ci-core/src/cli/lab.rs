//! Flags of `mvm-ci up`, `ssh` and `console`, including those shared with `mvm-ci test`.

use std::{env, path::PathBuf};

use clap::{
    Args, ValueEnum,
    builder::{ArgPredicate, PathBufValueParser, TypedValueParser},
};
use mvm_text::path::expand_home;

use super::ComposeArgs;
use crate::exit_codes::DETACHED;

/// Flags shared by the commands that run a lab.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Boots every machine from scratch instead of using snapshots and checkpoints
    #[arg(long)]
    pub cold: bool,
    /// Captures all network traffic, including dropped frames and the reason, to network.pcapng in
    /// the run directory
    #[arg(long)]
    pub capture: bool,
    /// QEMU accelerator for the machines
    #[arg(long, value_enum, default_value_t)]
    pub accelerator: AcceleratorArg,
    /// Custom kernel (vmlinux or bzImage) instead of the distribution's
    #[arg(long, value_name = "PATH")]
    pub kernel: Option<PathBuf>,
    /// Gives every machine a graphics adapter and opens its screen with this QEMU display backend
    #[arg(
        long,
        value_name = "KIND",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "gtk"
    )]
    pub display: Option<String>,
    /// The location of run directories.
    #[command(flatten)]
    pub runs: RunsArgs,
}

/// The location of run directories.
#[derive(Debug, Args)]
pub struct RunsArgs {
    /// Parent directory of the run directories
    #[arg(
        long,
        value_name = "PATH",
        default_value = "mvm-ci-runs",
        env = "MVM_CI_RUNS",
        value_parser = path_with_home()
    )]
    pub runs: PathBuf,
}

/// The values of `--accelerator`.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum AcceleratorArg {
    /// KVM if a probe guest boots with it, else TCG
    #[default]
    Auto,
    /// Hardware virtualization
    Kvm,
    /// QEMU's emulator
    Tcg,
}

/// Flags of `mvm-ci up`.
#[derive(Debug, Args)]
#[command(
    after_help = "While it runs, `mvm-ci ssh MACHINE` in another terminal opens a shell in a machine. Ctrl-C stops all machines.\n\
The variable QEMU_OPTS adds arguments to every machine's QEMU, for `mvm-ci test` too."
)]
pub struct UpArgs {
    /// A topology or compose file, or a directory with one
    #[arg(
        required = false,
        required_unless_present = "files",
        default_value_if("files", ArgPredicate::IsPresent, ".")
    )]
    pub topology: PathBuf,
    /// Writes every event to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// Selection of compose files.
    #[command(flatten)]
    pub compose: ComposeArgs,
}

/// Flags of `mvm-ci pytest-engine`.
#[derive(Debug, Args)]
pub struct PytestArgs {
    /// A topology or compose file, or a directory with one
    pub topology: PathBuf,
    /// Name of the run
    #[arg(long)]
    pub name: String,
    /// Argument with which pytest runs the test again
    #[arg(long)]
    pub test: String,
    /// Lab settings.
    #[command(flatten)]
    pub run: RunArgs,
    /// Selection of compose files.
    #[command(flatten)]
    pub compose: ComposeArgs,
}

/// Flags of `mvm-ci ssh`.
#[derive(Debug, Args)]
#[command(after_help = attach_help(
    "Ctrl-] detaches; all other input, including Ctrl-C, goes to the machine.\n\
     If standard input or output is not a terminal, the command gets pipes, with a separate one for standard error.\n\n\
     Exit codes: those of the shell or the command, 128 and the signal's number if one ended it,",
))]
pub struct SshArgs {
    /// The lab to attach to.
    #[command(flatten)]
    pub lab: LabArgs,
    /// Machine name
    pub machine: String,
    /// Command line for the machine's shell, as with ssh; if omitted, opens a login shell
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// Flags of `mvm-ci console`.
#[derive(Debug, Args)]
#[command(after_help = attach_help(
    "Shows the last lines, then follows the console across restarts. Ctrl-] detaches; all other input goes to \
     the machine. A minimal machine ignores input unless a program of yours opens /dev/console.\n\nExit codes: 0,",
))]
pub struct ConsoleArgs {
    /// The lab to attach to.
    #[command(flatten)]
    pub lab: LabArgs,
    /// Machine name
    pub machine: String,
}

/// Flags that select a running lab.
#[derive(Debug, Args)]
pub struct LabArgs {
    /// Run directory of the lab to attach to [default: the lab that started last]
    #[arg(long, value_name = "DIR")]
    pub run: Option<PathBuf>,
    /// Control socket of the lab to attach to
    #[arg(long, value_name = "PATH", env = "MVM_CI_CONTROL", value_parser = path_with_home())]
    pub control: Option<PathBuf>,
    /// The location of run directories.
    #[command(flatten)]
    pub runs: RunsArgs,
}

/// Parses a path that may come from a variable, in which no shell has expanded `~`.
fn path_with_home() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| expand_home(&path, env::home_dir().as_deref()))
}

fn attach_help(text: &str) -> String {
    format!("{text} {DETACHED} if there is no such machine or the connection is lost.")
}
