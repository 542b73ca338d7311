//! [`test_cluster`] runs a cluster test in a plain test function. See `docs/rust-tests.md`.
//!
//! It calls `runner` with options that suit `cargo test`. For other options, use a
//! [`Scenario`](crate::scenario::Scenario).

use std::{
    any::Any,
    error::Error,
    io::{self, LineWriter, Write},
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    process,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use futures_util::FutureExt;
use mvm_topology::IntoTopology;
use mvm_verdict::Verdict;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle, Runtime};

use crate::{
    event::{Event, Listener},
    interrupts::Interrupts,
    report::{self, Colours},
    run_folder::shell_line,
    runner::{Report, RunOptions, run_steps, with_seed},
    scenario::{Failure, Outcome, Run},
    seed::Seed,
};

/// The variable that sets the parent of run folders, as for `mvm-ci test`.
const RUNS_VARIABLE: &str = mvm_machine_core::path_variable::RUNS;
/// The default name of the parent of run folders.
const DEFAULT_RUNS_FOLDER: &str = "mvm-ci-runs";
/// Limits the wait for other threads after the verdict, so that they cannot block the test.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Set by a signal. After that, no test in this process starts machines.
static INTERRUPTED: AtomicBool = AtomicBool::new(false);
/// The number of tests that may currently have machines.
static ACTIVE_TESTS: AtomicUsize = AtomicUsize::new(0);

/// Runs `steps` on the machines of a topology, as `mvm-ci test` runs a scenario: with a run folder
/// and a verdict. The machines are off at first.
///
/// Call it from a plain `#[test]` function, because it creates a tokio runtime. Tests in one
/// program may run concurrently.
///
/// # Panics
///
/// If the verdict is not [`Verdict::Passed`]: the message has the reason, the command that runs the
/// test again, and the run folder. A panic in `steps` is a failure with its message as the reason.
#[track_caller]
pub fn test_cluster(topology: impl IntoTopology, steps: impl AsyncFnOnce(&Run) -> Outcome) {
    if let Err(error) = run(topology, steps) {
        panic!("{error}");
    }
}

fn run(
    topology: impl IntoTopology,
    steps: impl AsyncFnOnce(&Run) -> Outcome,
) -> Result<(), Box<dyn Error>> {
    if Handle::try_current().is_ok() {
        return Err(
            "could not start a tokio runtime within another one: use #[test], not #[tokio::test]"
                .into(),
        );
    }
    install_signal_thread()?;
    let _active = ActiveTestGuard::new();
    if INTERRUPTED.load(Ordering::SeqCst) {
        return Err("interrupted before its machines were started".into());
    }
    let topology = topology.into_topology()?;
    let seed = Seed::of_environment()?;
    let test = test_name();
    let command = command(test.as_deref());
    let options = RunOptions {
        seed: Some(seed),
        listeners: vec![listener()],
        ..RunOptions::new(runs(), command.clone())
    };
    let name = test.as_deref().and_then(|test| test.rsplit("::").next());
    let runtime = Runtime::new()?;
    let report = runtime.block_on(run_steps(
        name.unwrap_or("cluster"),
        &topology,
        None,
        options,
        None,
        async |run| catch_panic(steps(run)).await,
    ));
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    check_verdict(&report?, &with_seed(seed, &command))
}

/// Counts a test as active until dropped.
struct ActiveTestGuard;

impl ActiveTestGuard {
    fn new() -> ActiveTestGuard {
        ACTIVE_TESTS.fetch_add(1, Ordering::SeqCst);
        ActiveTestGuard
    }
}

impl Drop for ActiveTestGuard {
    fn drop(&mut self) {
        ACTIVE_TESTS.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Starts a thread that exits the process on a signal if no test is active.
///
/// Once a run has installed signal handlers, the default action no longer applies. Without this
/// thread, Ctrl-C would end only cargo, and the test program would keep starting machines.
fn install_signal_thread() -> io::Result<()> {
    static INSTALLED: Mutex<bool> = Mutex::new(false);
    let mut installed = INSTALLED.lock();
    if *installed {
        return Ok(());
    }
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut interrupts = {
        let _context = runtime.enter();
        Interrupts::listen()?
    };
    let handle_signals = move || {
        loop {
            runtime.block_on(interrupts.next());
            INTERRUPTED.store(true, Ordering::SeqCst);
            // Active tests receive the signal too. They stop their machines and fail.
            if ACTIVE_TESTS.load(Ordering::SeqCst) == 0 {
                process::exit(Verdict::Interrupted.exit_code().into());
            }
        }
    };
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(handle_signals)?;
    *installed = true;
    Ok(())
}

/// Converts a panic, such as a failed assertion, into a failure, so that the run folder gets a
/// verdict.
async fn catch_panic(steps: impl Future<Output = Outcome>) -> Outcome {
    let outcome = AssertUnwindSafe(steps).catch_unwind().await;
    outcome.unwrap_or_else(|payload| Err(Failure::broken(panic_text(&*payload))))
}

fn panic_text(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
    format!("panicked: {}", text.unwrap_or("without a message"))
}

/// Converts a run that did not pass into an error with the same summary as `mvm-ci test` prints.
fn check_verdict(report: &Report, rerun_command: &[String]) -> Result<(), Box<dyn Error>> {
    if report.verdict() == Verdict::Passed {
        return Ok(());
    }
    let folder = report.folder.to_string_lossy().into_owned();
    let message = format!(
        "{}\nrun it again: {}\nrun folder: {}",
        report.conclusion,
        shell_line(rerun_command),
        shell_line(&[folder])
    );
    Err(message.into())
}

/// Returns the name of the calling test, which libtest uses as the thread name.
fn test_name() -> Option<String> {
    let thread = thread::current();
    let name = thread.name().filter(|name| *name != "main");
    name.map(str::to_owned)
}

/// Returns the command that reruns `test`, or all tests if the name is unknown.
fn command(test: Option<&str>) -> Vec<String> {
    let mut command: Vec<String> = match std::env::var("CARGO_PKG_NAME") {
        Ok(package) => ["cargo", "test", "--package", &package, "--"]
            .map(str::to_owned)
            .into(),
        // The program was started without cargo.
        Err(_) => std::env::args().take(1).collect(),
    };
    if let Some(test) = test {
        command.extend(["--exact", test].map(str::to_owned));
    }
    command
}

/// Returns the parent of run folders: [`RUNS_VARIABLE`], or else a folder in cargo's target folder.
fn runs() -> PathBuf {
    if let Some(runs) = mvm_machine_core::path_variable::read(RUNS_VARIABLE) {
        return runs;
    }
    let program = std::env::current_exe().unwrap_or_default();
    let target = target_directory(&program);
    target.unwrap_or(Path::new("")).join(DEFAULT_RUNS_FOLDER)
}

/// Returns `target` for a test program in `target/debug/build/PACKAGE/HASH/out`.
fn target_directory(program: &Path) -> Option<&Path> {
    let ancestor = |level: usize| program.ancestors().nth(level);
    let is_cargos = ancestor(1)?.ends_with("out") && ancestor(4)?.ends_with("build");
    ancestor(6).filter(|_| is_cargos)
}

/// Returns a listener that prints events. It omits a failing verdict, which the panic reports.
fn listener() -> Listener {
    let mut print_event = report::terminal(LineWriter::new(TestOutput), Colours::Off, None);
    Box::new(move |stamped| match &stamped.event {
        Event::RunEnded { verdict, .. } if *verdict != Verdict::Passed => {}
        _ => print_event(stamped),
    })
}

/// Writes to the calling test's captured output, which libtest shows if the test fails.
struct TestOutput;

impl Write for TestOutput {
    #[expect(clippy::print_stdout, reason = "libtest captures only what is printed")]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        print!("{}", String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails when cargo changes where it puts test programs.
    #[test]
    fn runs_go_into_the_target_directory() {
        let program = std::env::current_exe().unwrap();
        let target = target_directory(&program).unwrap();
        let mut profiles = target.read_dir().unwrap().flatten();
        assert!(profiles.any(|profile| profile.path().join("build/mvm-lab-core").is_dir()));
        assert_eq!(target_directory(Path::new("/a/b/c/d/e/out/test")), None);
    }
}
