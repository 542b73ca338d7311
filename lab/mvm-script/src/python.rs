//! The Python process of a script: checks the interpreter, runs it, and logs its output.

use std::{
    ffi::OsString,
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::net::UnixStream as StdUnixStream,
    },
    path::{Path, PathBuf},
    pin::Pin,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mvm_lab_core::{
    event::{Event, LogLevel, Recorder},
    interrupts::Interrupt,
    machine::MachineError,
    runner::interrupted,
    scenario::{Failure, Outcome, Run},
    scratch,
};
use mvm_machine_core::path_variable;
use mvm_machine_core::process::{Child, Exit, Keeper, PathGuard, ProcessError};
use mvm_verdict::{Code, Evidence};
use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::{UnixStream, unix::pipe},
    sync::mpsc::UnboundedReceiver,
    task::JoinSet,
};

use crate::{
    connection::{self, Answer},
    driver,
    preparation::{Preparation, ScriptAttempt},
    session::{ScriptResult, ScriptSession},
    wire::PreparationMode,
    workload::Workload,
};

/// The variable that selects another interpreter.
const PYTHON_VARIABLE: &str = path_variable::PYTHON;
/// The variable with the file descriptor of Python's end of the socket.
const ENGINE_VARIABLE: &str = "MVM_CI_ENGINE";
/// In a deterministic run, the variable with its seed.
const SEED_VARIABLE: &str = "MVM_CI_ENGINE_SEED";
/// The oldest Python that runs scripts.
const VERSION_MIN: (u32, u32) = (3, 9);
/// The time for Python to exit and flush its output after the script has ended.
const PYTHON_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// An error in checking a script or starting Python.
#[derive(Debug, thiserror::Error)]
pub enum PythonError {
    /// The interpreter could not be run.
    #[error(
        "could not run {program}: {source}; scripts need Python {}.{} or newer (Debian's package python3), or \
         set {PYTHON_VARIABLE} to an interpreter",
        VERSION_MIN.0, VERSION_MIN.1, program = mvm_text::quoted(program.display()))]
    Missing {
        /// The interpreter.
        program: OsString,
        /// The operating system's error.
        source: io::Error,
    },
    /// The interpreter is too old, or reports no version.
    #[error(
        "could not use {program}: scripts need Python {}.{} or newer, its version is {said}",
        VERSION_MIN.0, VERSION_MIN.1, program = mvm_text::quoted(program.display()), said = mvm_text::quoted(said))]
    Old {
        /// The interpreter.
        program: OsString,
        /// The version that it printed.
        said: String,
    },
    /// The script has a syntax error.
    #[error("could not read the script {path} as Python:\n{problem}", path = mvm_text::quoted(path.display()))]
    Syntax {
        /// The script.
        path: PathBuf,
        /// Python's message, with the line.
        problem: String,
    },
    /// The driver's files or pipes could not be created.
    #[error("could not prepare Python: {0}")]
    Prepare(#[from] io::Error),
    /// The process could not be started.
    #[error(transparent)]
    Process(#[from] ProcessError),
}

/// Checks that a recent enough Python is available.
pub(crate) fn check_version() -> Result<(), PythonError> {
    let version = "import sys; print(*sys.version_info[:2])";
    let said = Command::new(program())
        .args(["-I", "-c", version])
        .output()
        .map_err(missing)?;
    let said = String::from_utf8_lossy(&said.stdout).trim().to_owned();
    if is_new_enough(&said) {
        Ok(())
    } else {
        Err(PythonError::Old {
            program: program(),
            said,
        })
    }
}

/// Checks the interpreter and the script's syntax, without running the script.
pub(crate) fn check(script: &Path) -> Result<(), PythonError> {
    check_version()?;
    let folder = tempfile::tempdir()?;
    driver::write(folder.path())?;
    let checked = command(folder.path())
        .arg("check")
        .arg(script)
        .output()
        .map_err(missing)?;
    if checked.status.success() {
        Ok(())
    } else {
        Err(PythonError::Syntax {
            path: script.to_owned(),
            problem: String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat())
                .trim_end()
                .to_owned(),
        })
    }
}

/// The job of a Python process.
pub(crate) enum PythonTask {
    /// Runs a script, whose output goes to the test's log.
    Script(PathBuf),
    /// Runs a prompt, and prints `lines` above it. The user may run `script` from there.
    Prompt {
        script: Option<PathBuf>,
        lines: UnboundedReceiver<String>,
    },
}

/// Runs a script. If it has a workload, its preparation is restored from a checkpoint where that is
/// possible.
pub(crate) async fn run_script(
    run: &Run,
    script: &Path,
    allowed: Duration,
    workload: Option<&dyn Workload>,
) -> Outcome {
    let task = || PythonTask::Script(script.to_owned());
    let preparation = match workload {
        Some(_) => Preparation::open(run, script).await,
        None => None,
    };
    let Some(mut preparation) = preparation else {
        return self::run(run, task(), Some(allowed), workload, None).await;
    };
    loop {
        let attempt = preparation.next_attempt().await;
        let outcome = tokio::select! {
            biased;
            outcome = self::run(run, task(), Some(allowed), workload, Some(&attempt)) => Some(outcome),
            () = attempt.abandoned() => None,
        };
        match (attempt.finish(), outcome) {
            (_, Some(Err(failure))) if failure.code == Code::Interrupted => {
                return Err(failure);
            }
            (Some(miss), _) => preparation.note_miss(miss),
            (None, outcome) => return outcome.expect("only replays are abandoned"),
        }
    }
}

/// Runs a Python process against the machines of a run.
pub(crate) async fn run(
    run: &Run,
    task: PythonTask,
    allowed: Option<Duration>,
    workload: Option<&dyn Workload>,
    attempt: Option<&ScriptAttempt<'_>>,
) -> Outcome {
    // Only an attempt knows what the script has done to the machines.
    run.formed.end();
    let is_script = matches!(task, PythonTask::Script(_));
    let quiet = attempt.map(ScriptAttempt::quiet).unwrap_or_default();
    let started =
        PythonProcess::start(run, task, &quiet).map_err(|error| Failure::trouble(&error))?;
    let allowed = allowed.unwrap_or(Duration::MAX);
    let session = ScriptSession::new(run, workload, attempt.and_then(ScriptAttempt::mode));
    let outcome = tokio::select! {
        biased;
        outcome = started.serve(&session, attempt, allowed) => outcome,
        () = session.use_up(allowed) => Err(timed_out("script", allowed)),
    };
    // A script that ends during a replay is started again, and may then take another course.
    if attempt.and_then(ScriptAttempt::mode) == Some(PreparationMode::Replay) {
        return outcome.map(drop);
    }
    conclude(&session, outcome, is_script).await
}

/// Returns the evidence that `body`, a script or a test, has reached its time limit.
pub(crate) fn timed_out(body: &str, allowed: Duration) -> Evidence {
    let limit = mvm_text::duration::show(allowed);
    let message = format!("the {body} did not end within {limit} and was stopped");
    Evidence::new(Code::Timeout, message).after_waiting(allowed)
}

/// Reports the gaps in a script's result, and adds the failed starts that it has not seen.
pub(crate) async fn conclude(
    session: &ScriptSession<'_>,
    result: ScriptResult,
    awaits_starts: bool,
) -> Outcome {
    let tests_not_run =
        result.map_err(|failure| with_start_error(failure, session.take_start_error()))?;
    for gap in tests_not_run {
        session.run.report(gap);
    }
    if awaits_starts {
        for machine in session.machines.values() {
            machine.finish_first_start().await;
        }
    }
    session
        .take_start_error()
        .map_or(Ok(()), |error| Err(error.into()))
}

/// Runs the debugger's prompt for the run in `folder` until it exits, and prints `lines` above it.
pub(crate) async fn run_debugger(
    folder: &Path,
    answer: Answer<'_, 'static>,
    lines: Option<UnboundedReceiver<String>>,
) -> Outcome {
    let started = PythonProcess::spawn(|python| {
        python.arg("debug").arg(folder);
        Ok(())
    });
    let python = started.map_err(|error| Failure::trouble(&error))?;
    // Only the exit counts: the connection breaks whenever Python exits with lines unread.
    let _ = connection::serve(answer, &|| None, python.engine, lines).await;
    python.child.wait().await;
    match python.child.try_exit() {
        Some(Exit::Code(0)) => Ok(()),
        exit => Err(early_exit(exit)),
    }
}

/// Describes the end of a Python process that sent no result.
fn early_exit(exit: Option<Exit>) -> Failure {
    Failure::broken(match exit {
        // A terminal that closes sends SIGHUP to the prompt, which is in the foreground.
        Some(Exit::Signal(signal)) if signal == Signal::HUP.as_raw() => {
            return interrupted(Interrupt::HangUp);
        }
        Some(Exit::Code(code)) => format!("the script ended Python with exit code {code}"),
        Some(Exit::Signal(signal)) => format!("Python was killed by signal {signal}"),
        None => "the script closed Python's connection to the engine".to_owned(),
    })
}

/// Adds a failed start that the script has not seen to its failure.
fn with_start_error(failure: Failure, error: Option<MachineError>) -> Failure {
    let Some(error) = error else {
        return failure;
    };
    let message = format!("a machine did not start: {error}");
    if error.is_assertion() {
        // The system under test kept it from starting, which explains nothing away.
        return failure.with_details([message]);
    }
    let machine = Evidence::from(error).machine;
    failure.with_doubts([Evidence {
        machine,
        ..Evidence::new(Code::NotStarted, message)
    }])
}

/// A running Python process. Dropping it kills the process.
struct PythonProcess {
    child: Child,
    engine: UnixStream,
    output: Vec<OutputLogger>,
    shown: Option<UnboundedReceiver<String>>,
    /// Contains the driver's sources.
    _folder: PathGuard,
}

impl PythonProcess {
    fn start(
        run: &Run,
        task: PythonTask,
        quiet: &Arc<AtomicBool>,
    ) -> Result<PythonProcess, PythonError> {
        let mut output = Vec::new();
        let mut shown = None;
        let process = PythonProcess::spawn(|python| {
            if mvm_clock::is_simulated() {
                python.env(SEED_VARIABLE, run.network().seed().to_string());
            }
            match task {
                PythonTask::Script(script) => {
                    python.arg("run").arg(script).stdin(Stdio::null());
                    let (stdout, stderr) = (io::pipe()?, io::pipe()?);
                    python.stdout(stdout.1).stderr(stderr.1);
                    for reader in [stdout.0, stderr.0] {
                        output.push(log_output(reader, &run.recorder, Arc::clone(quiet))?);
                    }
                }
                PythonTask::Prompt { script, lines } => {
                    python.arg("repl").args(script);
                    shown = Some(lines);
                }
            }
            Ok(())
        })?;
        Ok(PythonProcess {
            output,
            shown,
            ..process
        })
    }

    /// Starts the driver, with the arguments that `configure` adds.
    fn spawn(
        configure: impl FnOnce(&mut Command) -> io::Result<()>,
    ) -> Result<PythonProcess, PythonError> {
        let folder = scratch::folder()?;
        driver::write(folder.path())?;
        let (engine, theirs) = pair()?;
        let mut python = command(folder.path());
        python.env(ENGINE_VARIABLE, theirs.as_raw_fd().to_string());
        configure(&mut python)?;
        let child = Keeper::get()?.spawn(python, vec![theirs])?;
        Ok(PythonProcess {
            child,
            engine,
            output: Vec::new(),
            shown: None,
            _folder: folder,
        })
    }

    /// Serves requests until the script finishes or the process exits.
    async fn serve(
        mut self,
        session: &ScriptSession<'_>,
        attempt: Option<&ScriptAttempt<'_>>,
        allowed: Duration,
    ) -> ScriptResult {
        let mut loggers = JoinSet::new();
        for lines in self.output.drain(..) {
            loggers.spawn(lines);
        }
        let serving = async {
            if mvm_clock::is_simulated() {
                connection::serve_in_turns(session, attempt, self.engine, allowed).await
            } else {
                let answer = |ask| connection::answer(session, attempt, ask);
                let take_result = || session.take_result();
                connection::serve(&answer, &take_result, self.engine, self.shown).await
            }
        };
        let served = tokio::select! {
            biased;
            served = serving => served,
            // A child process may keep the socket open.
            _ = self.child.wait() => Ok(None),
        };
        let exit = async {
            self.child.wait().await;
            loggers.join_all().await;
        };
        // Leftover threads, and children that hold the output open, must not delay the verdict.
        let _ =
            mvm_clock::on_host(async { mvm_clock::timeout(PYTHON_EXIT_TIMEOUT, exit).await }).await;
        match served {
            Ok(Some(result)) => result,
            Ok(None) => Err(early_exit(self.child.try_exit())),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                Err(Evidence::new(Code::TestError, error.to_string()))
            }
            Err(error) => Err(Failure::trouble(&error)),
        }
    }
}

fn missing(source: io::Error) -> PythonError {
    PythonError::Missing {
        program: program(),
        source,
    }
}

fn program() -> OsString {
    path_variable::read(PYTHON_VARIABLE).map_or_else(|| "python3".into(), OsString::from)
}

/// Builds the command that runs the driver. It ignores the user's settings and packages, and writes
/// no bytecode.
fn command(folder: &Path) -> Command {
    let mut command = Command::new(program());
    if mvm_clock::is_simulated() {
        // Emulate -I, which would also ignore PYTHONHASHSEED and so randomise the order of sets.
        let names = std::env::vars_os().map(|(name, _)| name);
        for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"PYTHON")) {
            command.env_remove(name);
        }
        command.env("PYTHONHASHSEED", "0").arg("-s");
    } else {
        command.arg("-I");
    }
    command.args(["-B", "-X", "utf8"]).arg(folder);
    command
}

fn is_new_enough(said: &str) -> bool {
    let mut numbers = said.split(' ').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= VERSION_MIN,
        _ => false,
    }
}

fn pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (ours, theirs) = StdUnixStream::pair()?;
    ours.set_nonblocking(true)?;
    Ok((UnixStream::from_std(ours)?, theirs.into()))
}

/// Logs the lines of one of Python's output streams until the stream closes.
type OutputLogger = Pin<Box<dyn Future<Output = ()> + Send>>;

fn log_output(
    reader: io::PipeReader,
    recorder: &Recorder,
    quiet: Arc<AtomicBool>,
) -> io::Result<OutputLogger> {
    let reader = pipe::Receiver::from_owned_fd(reader.into())?;
    let recorder = recorder.clone();
    Ok(Box::pin(async move {
        let mut lines = BufReader::new(reader).split(b'\n');
        while let Ok(Some(line)) = lines.next_segment().await {
            if quiet.load(Ordering::Relaxed) {
                continue;
            }
            recorder.record(Event::Log {
                level: LogLevel::Info,
                machine: None,
                text: String::from_utf8_lossy(&line).trim_end().to_owned(),
            });
        }
    }))
}

#[cfg(test)]
mod tests {
    use mvm_verdict::Verdict;

    use super::*;

    #[test]
    fn a_script_that_fails_without_a_machine_tells_nothing() {
        let off = || {
            Some(MachineError::Off {
                machine: "b".to_owned(),
            })
        };
        let failure = with_start_error(Failure::broken("no ping"), off());
        assert_eq!(failure.conclusion().verdict(), Verdict::Unknown);
        for part in ["machine b", "no ping"] {
            assert!(failure.to_string().contains(part), "{failure}");
        }
        let failure = with_start_error(Failure::broken("no ping"), None);
        assert_eq!(failure.conclusion().verdict(), Verdict::Failed);
    }

    #[test]
    fn only_a_python_that_is_new_enough_runs_scripts() {
        for (said, enough) in [
            ("3 9", true),
            ("3 11", true),
            ("4 0", true),
            ("3 8", false),
            ("2 7", false),
            ("", false),
            ("3", false),
            ("hello there", false),
        ] {
            assert_eq!(is_new_enough(said), enough, "{said:?}");
        }
    }
}
