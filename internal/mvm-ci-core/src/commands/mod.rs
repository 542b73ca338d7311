//! What the commands do.

mod attach;
mod check;
mod cluster;
mod connect;
mod demo;
mod deterministic;
mod doctor;
mod flow;
mod generate;
mod image;
mod init;
mod job;
mod job_runner;
mod journal;
mod latest;
mod live;
mod logging;
mod members;
mod one_shot;
mod output;
mod progress;
mod repl;
mod replay;
mod report;
mod run;
mod schedule;
mod serve;
mod shrink;
mod test;
mod token;
mod up;
mod work;
mod worker;
mod workload;

use std::{io::Write as _, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::{CommandFactory, FromArgMatches};
use futures_util::future::LocalBoxFuture;
use mvm_client::{ClientError, OptionsError};
use mvm_lab_core::{
    container::images::ImageError,
    environment::UnfitError,
    runner::RunError,
    script::{PythonError, ScriptError},
    simulation::{OriginalError, SimulationError},
    topology::{FileError as TopologyFileError, TopologyError},
    verdict::Verdict,
};
use mvm_machine::cache::CacheError;
use mvm_node_core::{ServeError, config::ConfigError};
use mvm_report::ReportError;
use mvm_workload_core::{PlanError, saved::SavedError, spec::SpecError};

use self::{
    attach::AttachError,
    connect::InputError,
    init::InitError,
    latest::NoRun,
    progress::Spinners,
    replay::NoTest,
    schedule::UnknownSchedule,
    shrink::NotFailed,
    test::{JunitError, NothingLeft, UnknownScenario},
    worker::Hopeless,
    workload::BadClient,
};
use crate::{
    cli::{Cli, Command, FaultsConflict, FlowCommand, LogArgs, LogFormat, with_grouped_help},
    exit_codes::{self, USAGE},
};

/// After a verdict nothing may hold the program up: work on other threads is given this long.
const SHUTDOWN_ALLOWED: Duration = Duration::from_millis(500);

/// Parses the program's arguments and runs the command.
pub fn main() -> ExitCode {
    let mut program = with_grouped_help(Cli::command());
    match Cli::from_arg_matches(&program.get_matches_mut()) {
        Ok(cli) => run(cli),
        Err(error) => error.format(&mut program).exit(),
    }
}

/// Runs a command. If it fails, prints the error with its causes.
pub fn run(cli: Cli) -> ExitCode {
    dispatch(cli.command).unwrap_or_else(|error| failed(&error))
}

fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    use CommandKind::{Client, Plain, Progress};
    let server = |log: &LogArgs| CommandKind::Server(log.log.clone(), log.log_format);
    let plain_if = |is_plain| if is_plain { Plain } else { Progress };
    match command {
        Command::Init(arguments) => init::init(&arguments),
        Command::Check(arguments) => {
            tell_unknown_variables(false);
            check::check(&arguments)
        }
        Command::Serve(arguments) => server(&arguments.log).run(serve::serve(arguments)),
        Command::Worker(arguments) => server(&arguments.log).run(worker::worker(arguments)),
        Command::Job(arguments) => Client.run(job::job(arguments)),
        Command::Schedule(arguments) => Client.run(schedule::schedule(arguments)),
        Command::Cluster(arguments) => Client.run(cluster::cluster(arguments)),
        Command::Flow(arguments) => match &arguments.command {
            FlowCommand::Up(up) => server(&up.log).run(flow::flow(arguments)),
            _ => Client.run(flow::flow(arguments)),
        },
        Command::Demo(arguments) => plain_if(arguments.json).run(demo::demo(arguments)),
        Command::Test(arguments) => plain_if(arguments.json).run(test::test(&arguments)),
        Command::Replay(arguments) => {
            plain_if(arguments.json || arguments.until.is_some()).run(replay::replay(arguments))
        }
        Command::Shrink(arguments) => Progress.run(shrink::shrink(arguments)),
        Command::Image(command) => Progress.run(image::image(command)),
        Command::Run(arguments) => match (arguments.job, arguments.one_shot) {
            (Some(folder), _) => Plain.run(job_runner::run(&folder)),
            (None, Some(arguments)) => Progress.run(one_shot::run(arguments)),
            (None, None) => unreachable!("the parser requires --image or --job"),
        },
        Command::Client(arguments) => Plain.run(workload::client(arguments)),
        Command::Repl(arguments) => Plain.run(repl::repl(arguments)),
        Command::Up(arguments) => Plain.run(up::up(arguments)),
        Command::Ssh(arguments) => Plain.run(attach::ssh(arguments)),
        Command::Console(arguments) => Plain.run(attach::console(arguments)),
        Command::Doctor(arguments) => Plain.run(doctor::doctor(arguments)),
        Command::Report(arguments) => Plain.run(async { report::report(&arguments) }),
        Command::Generate(arguments) => Plain.run(async { generate::generate(&arguments) }),
        Command::Token(command) => Plain.run(async { token::token(command) }),
    }
}

/// Selects the logging and the runtime of a command.
enum CommandKind {
    /// A node, a worker or a workflow engine, with its log filter and format.
    Server(String, LogFormat),
    /// A client of nodes or of an engine.
    Client,
    /// A local command that may draw spinners.
    Progress,
    /// A local command that must not, for example because it prints JSON or has a prompt.
    Plain,
}

impl CommandKind {
    /// Initializes logging and runs `command` to completion.
    fn run(
        self,
        command: impl Future<Output = anyhow::Result<ExitCode>>,
    ) -> anyhow::Result<ExitCode> {
        // Boxing compiles the runtime's generic code once for all commands.
        self.run_boxed(Box::pin(command))
    }

    fn run_boxed(
        self,
        command: LocalBoxFuture<'_, anyhow::Result<ExitCode>>,
    ) -> anyhow::Result<ExitCode> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        match &self {
            Self::Server(filter, format) => {
                logging::init_server(filter, *format);
                runtime.worker_threads(server_threads());
            }
            Self::Client => logging::init_client(),
            Self::Progress => progress::log(Spinners::Allowed),
            Self::Plain => progress::log(Spinners::Forbidden),
        }
        tell_unknown_variables(matches!(self, Self::Server(..)));
        let runtime = runtime
            .enable_all()
            .build()
            .context("could not start the asynchronous runtime")?;
        let result = runtime.block_on(command);
        live::close();
        runtime.shutdown_timeout(SHUTDOWN_ALLOWED);
        result
    }
}

/// Warns of variables that are named as ours are and mean nothing.
fn tell_unknown_variables(in_log: bool) {
    let names = std::env::vars_os().map(|(name, _)| name);
    for unknown in mvm_node_core::config::unknown_variables(names) {
        match in_log {
            true => tracing::warn!("{unknown}"),
            // Standard error may be closed.
            false => drop(output::say(&unknown.to_string())),
        }
    }
}

/// How many threads a server has: half as many as there are processors. The other half is for its log, its database, its jobs and
/// for workflows that compute. What it does are many small steps, each on the heels of the one before; a thread that has to
/// be woken for one takes longer than the step.
fn server_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).max(1)
}

fn failed(error: &anyhow::Error) -> ExitCode {
    if is_broken_pipe(error) {
        // Who read our output has seen enough.
        return ExitCode::SUCCESS;
    }
    let prefix = journal::error_prefix();
    // To the journal, each line is an entry of its own.
    let told = with_causes(error).replace('\n', &format!("\n{prefix}"));
    let mut text = format!("{prefix}mvm-ci: {told}\n");
    if let Some(hint) = hint(error) {
        text += &format!("{prefix}hint: {hint}\n");
    }
    // Where nobody can read it, the exit code still tells.
    let _ = std::io::stderr().write_all(text.as_bytes());
    ExitCode::from(code(error))
}

/// An error and its causes, less those that it tells of itself.
fn with_causes(error: &anyhow::Error) -> String {
    let mut told = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !told.contains(&cause) {
            told = format!("{told}: {cause}");
        }
    }
    told
}

/// What would help, as a node says or as we know.
fn hint(error: &anyhow::Error) -> Option<&str> {
    if let Some(RunError::Folder(_)) = error.downcast_ref() {
        return Some("--runs PATH creates run folders elsewhere");
    }
    if let Some(PlanError::NoWorkload) = error.downcast_ref() {
        return Some(
            "--workload KIND --client NAME adds one, such as --workload register --client etcd",
        );
    }
    if error.is::<NoTest>() {
        return Some("--test DIR sets the path of the test on this host");
    }
    match error.downcast_ref()? {
        ClientError::Refused { problem, .. } => problem.hint.as_deref(),
        ClientError::Unreachable { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Violation { .. } => None,
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// The tables of [`mvm_lab_core::verdict::EXIT_CODES`] and [`exit_codes`] for commands that come to no verdict.
fn code(error: &anyhow::Error) -> u8 {
    if error.is::<ConfigError>()
        || error.is::<UnknownScenario>()
        || error.is::<NothingLeft>()
        || error.is::<JunitError>()
        || error.is::<FaultsConflict>()
        || error.is::<OptionsError>()
        || error.is::<InputError>()
        || error.is::<check::PageError>()
        || error.is::<PlanError>()
        || error.is::<SpecError>()
        || error.is::<SavedError>()
        || error.is::<NotFailed>()
        || error.is::<InitError>()
        || error.is::<NoTest>()
        || error.is::<NoRun>()
        || error.is::<OriginalError>()
        || error.is::<deterministic::Refusal>()
        || error.is::<image::UnknownImage>()
        || error.is::<TopologyFileError>()
        || error.is::<TopologyError>()
        || matches!(error.downcast_ref(), Some(ReportError::Read { .. }))
    {
        return USAGE;
    }
    if let Some(error) = error.downcast_ref::<ScriptError>() {
        return match error {
            ScriptError::Python(PythonError::Missing { .. } | PythonError::Old { .. }) => {
                Verdict::Unfit.exit_code()
            }
            _ => USAGE,
        };
    }
    if let Some(error) = error.downcast_ref::<RunError>() {
        return match error {
            RunError::Seed(_) => USAGE,
            _ => Verdict::Unknown.exit_code(),
        };
    }
    if let Some(error) = error.downcast_ref::<SimulationError>() {
        return match error {
            SimulationError::Refused(_) => USAGE,
            SimulationError::Qemu { .. } | SimulationError::Unfit(_) => Verdict::Unfit.exit_code(),
            SimulationError::Interrupted(_) => Verdict::Interrupted.exit_code(),
            _ => Verdict::Unknown.exit_code(),
        };
    }
    if error.is::<BadClient>() {
        return Verdict::Unknown.exit_code();
    }
    if error.is::<one_shot::NotRun>() {
        return exit_codes::NOT_RUN;
    }
    if error.is::<UnfitError>() || error.is::<ImageError>() || error.is::<CacheError>() {
        return Verdict::Unfit.exit_code();
    }
    if error.is::<UnknownSchedule>() || error.is::<Hopeless>() {
        return exit_codes::REFUSED;
    }
    if error.is::<AttachError>() {
        return exit_codes::DETACHED;
    }
    if let Some(error) = error.downcast_ref::<ClientError>() {
        return exit_codes::of_error(error);
    }
    if let Some(code) = flow::code(error) {
        return code;
    }
    match error.downcast_ref() {
        Some(
            ServeError::DataDirectory { .. }
            | ServeError::DataDirectoryInUse { .. }
            | ServeError::DataDirectoryName { .. }
            | ServeError::Directory(_)
            | ServeError::Restore(_)
            | ServeError::EarlierRelease { .. }
            | ServeError::Tokens(_)
            | ServeError::Tls(_)
            | ServeError::Listen { .. }
            | ServeError::Worker { .. }
            | ServeError::Flow(_),
        ) => Verdict::Unfit.exit_code(),
        Some(ServeError::Store { .. } | ServeError::Http { .. }) | None => {
            Verdict::Failed.exit_code()
        }
    }
}

/// See <https://no-color.org>.
fn no_colour() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_report_of_no_run_is_a_mistake_of_its_user() {
        let error = mvm_report::write(Path::new("no-such-run")).unwrap_err();
        assert_eq!(code(&error.into()), USAGE);
    }

    #[test]
    fn a_cause_is_told_once() {
        let error = anyhow!("no such file").context("could not read x: no such file");
        assert_eq!(with_causes(&error), "could not read x: no such file");
        let error = anyhow!("no such file").context("could not read x");
        assert_eq!(with_causes(&error), "could not read x: no such file");
    }
}
