//! Dispatch and implementation of the commands.

mod attach;
mod check;
mod cluster;
mod connect;
mod debug;
mod demo;
mod deterministic;
mod doctor;
mod explain;
mod flow;
mod fresh_runs;
mod generate;
mod hangup;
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
mod pack;
mod past_run;
mod progress;
mod pytest;
mod qemu_opts;
mod regress;
mod repl;
mod replay;
mod report;
mod result;
mod run;
mod schedule;
mod serve;
mod shrink;
mod status_lines;
mod test;
mod token;
mod up;
mod work;
mod worker;
mod workload;

use std::{io::Write as _, process::ExitCode, time::Duration};

use clap::FromArgMatches;
use futures_util::future::LocalBoxFuture;

use self::{progress::Spinners, result::finish};
use crate::{
    cli::{Cli, Command, FlowCommand, LogArgs, LogFormat, program, with_tip},
    command_error::{CommandError, CommandResult, ErrorContext as _},
};

/// The time that blocking tasks get after a command has finished, so they cannot delay the exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Parses the program's arguments and runs the command.
pub fn main() -> ExitCode {
    let mut program = program();
    let words = Vec::from_iter(std::env::args_os());
    let matches = program.try_get_matches_from_mut(&words);
    let parsed = matches.and_then(|matches| {
        Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut program))
    });
    run(parsed.unwrap_or_else(|error| {
        result::print_usage_error(&error, &words);
        with_tip(error).exit()
    }))
}

/// Runs a command. If it fails, prints the error with its causes.
pub fn run(cli: Cli) -> ExitCode {
    dispatch(cli.command).unwrap_or_else(|error| print_error(&error))
}

fn dispatch(command: Command) -> CommandResult<ExitCode> {
    use CommandKind::{Client, Hunt, Plain, Progress};
    let server = |log: &LogArgs| CommandKind::Server(log.log.clone(), log.log_format);
    let plain_if = |is_plain| if is_plain { Plain } else { Progress };
    match command {
        Command::Init(arguments) => init::init(&arguments),
        Command::Check(arguments) => {
            warn_unknown_variables(false);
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
        Command::Test(arguments) if arguments.list => Plain.run(async { test::list(&arguments) }),
        Command::Test(arguments) if arguments.workload.hunt.is_some() && !arguments.json => {
            Hunt.run(finish("test", false, test::test(&arguments)))
        }
        Command::Test(arguments) => {
            plain_if(arguments.json).run(finish("test", arguments.json, test::test(&arguments)))
        }
        Command::Replay(arguments) => plain_if(arguments.json || arguments.until.is_some())
            .run(finish("replay", arguments.json, replay::replay(arguments))),
        Command::Shrink(arguments) => plain_if(arguments.json).run(finish(
            "shrink",
            arguments.json,
            shrink::shrink(arguments),
        )),
        Command::Explain(arguments) => plain_if(arguments.json).run(finish(
            "explain",
            arguments.json,
            explain::explain(arguments),
        )),
        Command::Image(command) => Progress.run(image::image(command)),
        Command::Run(arguments) => match (arguments.job, arguments.one_shot) {
            (Some(folder), _) => Plain.run(job_runner::run(&folder)),
            (None, Some(arguments)) => Progress.run(one_shot::run(arguments)),
            (None, None) => unreachable!("the parser requires --image or --job"),
        },
        Command::Client(arguments) => Plain.run(workload::client(arguments)),
        Command::Repl(arguments) => Plain.run(repl::repl(arguments)),
        Command::PytestEngine(arguments) => Plain.run(pytest::engine(arguments)),
        Command::Debug(arguments) => {
            Plain.run(finish("debug", arguments.json, debug::debug(arguments)))
        }
        Command::Up(arguments) => Plain.run(up::up(arguments)),
        Command::Ssh(arguments) => Plain.run(attach::ssh(arguments)),
        Command::Console(arguments) => Plain.run(attach::console(arguments)),
        Command::Doctor(arguments) => Plain.run(doctor::doctor(arguments)),
        Command::Merge(arguments) => Plain.run(async { test::merge(&arguments) }),
        Command::Regress(arguments) => plain_if(arguments.json).run(finish(
            "regress",
            arguments.json,
            regress::regress(arguments),
        )),
        Command::Pack(arguments) => Plain.run(finish("pack", arguments.json, async {
            pack::pack(&arguments)
        })),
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
    /// A hunt. It prints no events, so it shows its statuses without a terminal too.
    Hunt,
}

impl CommandKind {
    /// Initializes logging and runs `command` to completion.
    fn run(
        self,
        command: impl Future<Output = CommandResult<ExitCode>>,
    ) -> CommandResult<ExitCode> {
        // Boxing compiles the runtime's generic code once for all commands.
        self.run_boxed(Box::pin(command))
    }

    fn run_boxed(
        self,
        command: LocalBoxFuture<'_, CommandResult<ExitCode>>,
    ) -> CommandResult<ExitCode> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        match &self {
            Self::Server(filter, format) => {
                logging::init_server(filter, *format);
                runtime.worker_threads(server_threads());
            }
            Self::Client => logging::init_client(),
            Self::Progress => progress::log(Spinners::Allowed),
            Self::Hunt => progress::log(Spinners::OrLines),
            Self::Plain => progress::log(Spinners::Forbidden),
        }
        warn_unknown_variables(matches!(self, Self::Server(..)));
        let runtime = runtime
            .enable_all()
            .build()
            .context("could not start the asynchronous runtime")?;
        let result = runtime.block_on(command);
        live::close();
        runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        result
    }
}

/// Warns about environment variables that have our prefix but are not recognized.
fn warn_unknown_variables(in_log: bool) {
    let names = std::env::vars_os().map(|(name, _)| name);
    for unknown in mvm_node_core::config::unknown_variables(names) {
        if in_log {
            tracing::warn!("{unknown}")
        } else {
            // Standard error may be closed.
            drop(output::print_notice(&unknown.to_string()))
        }
    }
}

/// Returns the number of runtime threads for a server: half of the CPUs.
///
/// The rest is left for the log, the database, jobs and workflows. A server runs chains of short
/// tasks, and waking another thread costs more than running such a task.
fn server_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).max(1)
}

/// Prints an error with its causes and its hint, and returns its exit code.
fn print_error(error: &CommandError) -> ExitCode {
    if error.is_broken_pipe() {
        // The reader, such as `head`, needs no more output.
        return ExitCode::SUCCESS;
    }
    let prefix = journal::error_prefix();
    // The journal stores each line as an entry of its own.
    let message = error.to_string().replace('\n', &format!("\n{prefix}"));
    let mut text = format!("{prefix}mvm-ci: {message}\n");
    if let Some(hint) = error.hint() {
        text += &format!("{prefix}hint: {hint}\n");
    }
    // Standard error may be closed.
    let _ = std::io::stderr().write_all(text.as_bytes());
    ExitCode::from(error.exit_code())
}

/// See <https://no-color.org>.
fn no_colour() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}
