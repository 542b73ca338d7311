//! `mvm-ci pytest-engine`: the run of one test for the pytest plugin, which starts this command.
//!
//! Standard input is the socket of the test's requests. The log goes to standard error, and the
//! verdict to standard output as JSON.

use std::{
    fs::File,
    io,
    os::{fd::AsFd as _, unix::net::UnixStream},
    process::ExitCode,
};

use mvm_lab_core::{
    report::{self, Colours},
    runner::{self, RunOptions},
};
use mvm_workload_core::spec::Request;
use rustix::process::{Signal, set_parent_process_death_signal};
use serde_json::json;

use super::{output, run, workload};
use crate::{
    cli::PytestArgs,
    command_error::{CommandResult, ErrorContext as _},
};

pub(super) async fn engine(arguments: PytestArgs) -> CommandResult<ExitCode> {
    let socket = attach_to_pytest().context("could not connect to pytest")?;
    let selection = arguments.compose.selection();
    let mut topology = workload::read(&arguments.topology, &selection)?.topology;
    // A compose file without a script has none, but this test can use it.
    for container in topology
        .machines
        .iter_mut()
        .flat_map(|it| &mut it.container)
    {
        container.lacks_shared_folder = false;
    }
    let request = Request {
        test: arguments.topology.to_string_lossy().into_owned(),
        program: std::env::current_exe().context("could not find this program's own file")?,
        selection,
        ..Request::default()
    };
    let listener = report::terminal(io::stderr(), Colours::Off, None);
    let options = RunOptions {
        command: vec!["pytest".to_owned(), arguments.test],
        ..run::options(&arguments.run, Vec::new(), listener)
    };
    let report = runner::run_steps(
        &arguments.name,
        &topology,
        None,
        options,
        None,
        async |run| mvm_suite::run_pytest(run, socket, &topology, request).await,
    )
    .await?;
    run::print_folder(true, &report)?;
    let result = json!({ "verdict": report.verdict(), "summary": report.conclusion.to_string() });
    output::json_line(&mut io::stdout().lock(), &result)?;
    Ok(ExitCode::from(report.verdict().exit_code()))
}

/// Takes the socket from standard input, where children would inherit it, and ties this process to
/// pytest's life. The socket alone would not: nothing reads it while images are built, and a
/// process that the test forked keeps it open.
fn attach_to_pytest() -> io::Result<UnixStream> {
    set_parent_process_death_signal(Some(Signal::TERM))?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // This fails if it is no socket.
    socket.peer_addr()?;
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    Ok(socket)
}
