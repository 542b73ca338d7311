//! The `mvm-agent` program: the guest's daemon, and the host's watcher.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use mvm_agent::daemon;

const USAGE: &str = "usage:
  mvm-agent             as PID 1: makes the machine usable and serves its agent port
  mvm-agent service     serves the agent port of a machine with another PID 1
  mvm-agent --fd N      serves the inherited descriptor N
  mvm-agent greet PORT MILLISECONDS
                        greets hosts as its input orders, and prints which ones it heard
  mvm-agent fault ORDER injects a fault into processes or files, and prints the result
  mvm-agent trace ORDER counts the file calls of processes, and holds them at one
  mvm-agent container STEP
                        prepares or runs the entrypoint of a container image
  mvm-agent watch --fd N  removes what was registered over pipe N when that pipe closes";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let name = std::env::args_os().next().unwrap_or_default();
    if Path::new(&name).ends_with(mvm_agent::sdk::STOP_FAULTS) {
        return exit_code(daemon::stop_faults(&words));
    }
    // Before the next check: one of its steps is PID 1 of a namespace.
    if let [mvm_agent::container::MODE, words @ ..] = words.as_slice() {
        return daemon::container(words).into();
    }
    // The kernel hands PID 1 the words of its command line that it does not know.
    if std::process::id() == 1 {
        daemon::run_as_init();
    }
    let done = match words.as_slice() {
        ["service"] => daemon::run_as_service(),
        ["--fd", number] => number
            .parse()
            .map_or_else(|_| usage(), daemon::run_on_descriptor),
        ["greet", port, milliseconds] => match (port.parse(), milliseconds.parse()) {
            (Ok(port), Ok(milliseconds)) => daemon::greet(
                port,
                Duration::from_millis(milliseconds),
                &mut std::io::stdin().lock(),
                &mut std::io::stdout().lock(),
            ),
            _ => usage(),
        },
        ["fault", order] => daemon::fault(order, &mut std::io::stdout().lock()),
        ["trace", order] => daemon::trace(order),
        ["watch", "--fd", number] => number.parse().map_or_else(|_| usage(), daemon::watch),
        _ => usage(),
    };
    exit_code(done)
}

fn exit_code(done: std::io::Result<()>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // A closed standard error leaves the exit code to tell.
            let _ = writeln!(std::io::stderr(), "mvm-agent: {error}");
            ExitCode::FAILURE
        }
    }
}

fn usage() -> std::io::Result<()> {
    Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, USAGE))
}
