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

use std::{
    io::{IsTerminal, Write as _},
    process::ExitCode,
    time::Duration,
};

use clap::{CommandFactory, FromArgMatches};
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
use mvm_p2p::QUIET_LOG;
use mvm_report::ReportError;
use mvm_workload_core::{PlanError, saved::SavedError, spec::SpecError};
use tracing_subscriber::EnvFilter;

use self::{
    attach::AttachError,
    connect::InputError,
    init::InitError,
    journal::Prefixed,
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
    cli::{
        Added, CheckFlags, Cli, Command, ComposeFlags, DemoArgs, FaultsConflict, FlowArgs,
        FlowCommand, InitArgs, LogArgs, LogFormat, MachineFlags, ReplayRunArgs, TestArgs,
        WorkloadFlags, with_grouped_help,
    },
    exit_codes::{self, USAGE},
};

/// After a verdict nothing may hold the program up: work on other threads is given this long.
const SHUTDOWN_ALLOWED: Duration = Duration::from_millis(500);

/// Parses the program's arguments, and does what they say.
pub fn main() -> ExitCode {
    let mut program = with_grouped_help(Cli::command());
    let matches = program.get_matches_mut();
    let done = match matches.subcommand() {
        // `Command::Check` cannot hold all of its flags.
        Some(("check", flags)) => CheckFlags::from_arg_matches(flags).map(|flags| {
            tell_unknown_variables(false);
            check::check(&flags).unwrap_or_else(|error| failed(&error))
        }),
        Some(("init", flags)) => InitArgs::from_arg_matches(flags)
            .map(|arguments| init::init(&arguments).unwrap_or_else(|error| failed(&error))),
        // `Command::Test` cannot hold all of its flags either.
        Some(("test", flags)) => {
            let mut flags = flags.clone();
            WorkloadFlags::take(&mut flags).and_then(|mut workload| {
                workload.deterministic = flags.get_flag("deterministic");
                let command = Command::Test(TestArgs::from_arg_matches(&flags)?);
                Ok(run_with(
                    Cli { command },
                    Some(workload),
                    &ComposeFlags::from_arg_matches(&flags)?,
                ))
            })
        }
        _ => Added::find(&matches).and_then(|added| match added {
            Some(added) => Ok(run_added(added)),
            None => Cli::from_arg_matches(&matches).map(run),
        }),
    };
    done.unwrap_or_else(|error| error.format(&mut program).exit())
}

/// Does what the command line says; errors are printed with their causes.
pub fn run(cli: Cli) -> ExitCode {
    run_with(cli, None, &ComposeFlags::default())
}

fn run_with(cli: Cli, workload: Option<WorkloadFlags>, compose: &ComposeFlags) -> ExitCode {
    match &cli.command {
        Command::Serve(arguments) => serve_log(&arguments.log),
        Command::Flow(FlowArgs {
            command: FlowCommand::Up(arguments),
        }) => serve_log(&arguments.log),
        Command::Job(_) | Command::Schedule(_) | Command::Cluster(_) | Command::Flow(_) => {
            client_log()
        }
        Command::Demo(DemoArgs { json: false, .. })
        | Command::Test(TestArgs { json: false, .. })
        | Command::Replay(ReplayRunArgs { json: false, .. })
        | Command::Shrink(_)
        | Command::Image(_) => progress::log(Spinners::Allowed),
        Command::Demo(_)
        | Command::Test(_)
        | Command::Report(_)
        | Command::Replay(_)
        | Command::Client(_)
        | Command::Check(_)
        | Command::Repl(_)
        | Command::Up(_)
        | Command::Ssh(_)
        | Command::Console(_)
        | Command::Generate(_)
        | Command::Token(_)
        | Command::Doctor(_) => progress::log(Spinners::Forbidden),
    }
    execute(is_server(&cli.command), async {
        match cli.command {
            Command::Serve(arguments) => serve::serve(arguments).await,
            Command::Job(arguments) => job::job(arguments, &MachineFlags::default()).await,
            Command::Schedule(arguments) => {
                schedule::schedule(arguments, &MachineFlags::default()).await
            }
            Command::Cluster(arguments) => cluster::cluster(arguments).await,
            Command::Flow(arguments) => flow::flow(arguments).await,
            Command::Demo(arguments) => demo::demo(arguments).await,
            Command::Test(arguments) => {
                let workload = workload.unwrap_or_else(|| (&arguments.workload).into());
                test::test(&arguments, &workload, compose).await
            }
            Command::Report(arguments) => report::report(&arguments),
            Command::Replay(arguments) => replay::replay(arguments, None).await,
            Command::Shrink(arguments) => shrink::shrink(arguments).await,
            Command::Client(arguments) => workload::client(arguments).await,
            Command::Check(arguments) => check::check(&arguments.into()),
            Command::Repl(arguments) => repl::repl(arguments, compose).await,
            Command::Up(arguments) => up::up(arguments, compose).await,
            Command::Ssh(arguments) => attach::ssh(arguments).await,
            Command::Console(arguments) => attach::console(arguments).await,
            Command::Generate(arguments) => generate::generate(&arguments),
            Command::Image(command) => image::image(&command).await,
            Command::Token(command) => token::token(command),
            Command::Doctor(arguments) => doctor::doctor(arguments).await,
        }
    })
}

fn run_added(added: Added) -> ExitCode {
    match &added {
        Added::Worker(arguments) => serve_log(&arguments.log),
        Added::Run(_) | Added::Build(..) | Added::Pull(_) | Added::PruneContainers(_) => {
            progress::log(Spinners::Allowed)
        }
        Added::RunJob(_) | Added::Up(..) | Added::Repl(..) | Added::ReplayUntil(..) => {
            progress::log(Spinners::Forbidden)
        }
        Added::Artifacts(..)
        | Added::Submit(..)
        | Added::Schedule(..)
        | Added::Ticket(_)
        | Added::FullOutput(..)
        | Added::LimitedToken(..) => client_log(),
    }
    execute(matches!(added, Added::Worker(_)), async {
        match added {
            Added::Worker(arguments) => worker::worker(*arguments).await,
            Added::Run(arguments) => one_shot::run(arguments).await,
            Added::RunJob(folder) => job_runner::run(&folder).await,
            Added::Submit(arguments, machine) => job::job(arguments, &machine).await,
            Added::Schedule(arguments, machine) => schedule::schedule(arguments, &machine).await,
            Added::Up(arguments, compose) => up::up(arguments, &compose).await,
            Added::Repl(arguments, compose) => repl::repl(arguments, &compose).await,
            Added::Build(arguments, compose) => {
                image::build(&arguments, &compose.selection()).await
            }
            Added::ReplayUntil(arguments, until) => replay::replay(arguments, Some(until)).await,
            Added::Pull(arguments) => image::pull(arguments).await,
            Added::PruneContainers(images) => image::prune_containers(&images),
            Added::Ticket(node) => cluster::ticket(&node).await,
            Added::Artifacts(node, arguments) => job::artifacts(&node, &arguments).await,
            Added::FullOutput(node, arguments) => job::full_output(&node, &arguments).await,
            Added::LimitedToken(arguments, labels) => token::new(arguments, Some(&labels)),
        }
    })
}

/// Runs a command to its end, and prints its error.
fn execute(is_server: bool, command: impl Future<Output = anyhow::Result<ExitCode>>) -> ExitCode {
    tell_unknown_variables(is_server);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if is_server {
        runtime.worker_threads(server_threads());
    }
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return failed(
                &anyhow::Error::new(error).context("could not start the asynchronous runtime"),
            );
        }
    };
    let done = runtime.block_on(command);
    live::close();
    runtime.shutdown_timeout(SHUTDOWN_ALLOWED);
    done.unwrap_or_else(|error| failed(&error))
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

/// Whether it is a node, or an engine alone.
const fn is_server(command: &Command) -> bool {
    let engine = matches!(
        command,
        Command::Flow(FlowArgs {
            command: FlowCommand::Up(_)
        })
    );
    engine || matches!(command, Command::Serve(_))
}

/// How many threads a server has: half as many as there are processors. The other half is for its log, its database, its jobs and
/// for workflows that compute. What it does are many small steps, each on the heels of the one before; a thread that has to
/// be woken for one takes longer than the step.
fn server_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).max(1)
}

/// Logs what the flags of a server say.
fn serve_log(arguments: &LogArgs) {
    let directives = format!("{QUIET_LOG},rustls_platform_verifier=off,{}", arguments.log);
    log(EnvFilter::new(directives), arguments.log_format);
}

/// Logs the warnings of a command that speaks to nodes. The libraries log what its error says in any case.
fn client_log() {
    let default = format!("warn,{QUIET_LOG},rustls_platform_verifier=off");
    log(filter(&default), LogFormat::Text);
}

/// What the environment says is to be logged, else the default.
fn filter(default: &str) -> EnvFilter {
    EnvFilter::try_from_env("MVM_CI_LOG").unwrap_or_else(|_| EnvFilter::new(default))
}

/// Begins to write what this program tells about itself to standard error.
fn log(filter: EnvFilter, format: LogFormat) {
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal() && !no_colour())
        // Otherwise a line that cannot be written, as on a full disk, panics in what logged it.
        .log_internal_errors(false);
    match (format, journal::is_stderr()) {
        (LogFormat::Text, false) => lines.init(),
        (LogFormat::Json, false) => lines.json().init(),
        // The journal has the time and the level.
        (LogFormat::Text, true) => lines
            .without_time()
            .with_level(false)
            .map_event_format(Prefixed)
            .init(),
        (LogFormat::Json, true) => lines.json().map_event_format(Prefixed).init(),
    }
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
