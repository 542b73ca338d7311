//! The Python process that runs a user's model. `host.py` has its requests.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Command,
    time::Duration,
};

use mvm_check_core::checkers::custom::{Call, Specification, StateId};
use mvm_machine_core::{
    path_variable,
    process::{Child, Keeper},
};
use mvm_text::{duration::show, quoted};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Serialize, de::DeserializeOwned};

use super::output::tail;

const HOST: &str = include_str!("host.py");
/// Files in the current directory must not replace modules of the standard library.
const LAUNCHER: &str = "import sys; sys.path = [it for it in sys.path if it]; exec(sys.argv.pop())";
/// A request that takes longer hangs. Most take microseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a process that hangs to write its stack.
const STACK_TIMEOUT: Duration = Duration::from_secs(2);

/// A process with a model. Its methods block, and dropping it kills the process.
pub(super) struct Interpreter {
    path: String,
    child: Child,
    channel: BufReader<UnixStream>,
    /// Its standard error.
    log: File,
}

impl Interpreter {
    /// Starts Python, which then awaits the request `load`. Messages name the model by `path`.
    pub(super) fn start(path: &str) -> Result<Interpreter, String> {
        let python = path_variable::read(path_variable::PYTHON).unwrap_or("python3".into());
        let start = || -> Result<Interpreter, Box<dyn std::error::Error>> {
            let ((ours, theirs), log) = (UnixStream::pair()?, tempfile::tempfile()?);
            ours.set_read_timeout(Some(REQUEST_TIMEOUT))?;
            ours.set_write_timeout(Some(REQUEST_TIMEOUT))?;
            let mut command = Command::new(&python);
            command
                .args(["-B", "-c", LAUNCHER, HOST])
                .env("PYTHONHASHSEED", "0")
                .stdin(OwnedFd::from(theirs))
                .stdout(std::process::Stdio::null())
                .stderr(log.try_clone()?);
            Ok(Interpreter {
                path: path.to_owned(),
                child: Keeper::get()?.spawn(command, Vec::new())?,
                channel: BufReader::new(ours),
                log,
            })
        };
        start().map_err(|error| {
            let python = quoted(python.display());
            format!("could not start {python}, which must be Python 3.9 or later: {error}")
        })
    }

    /// Sends a request, which is a tuple of its name and its arguments.
    pub(super) fn ask<T: DeserializeOwned>(
        &mut self,
        request: impl Serialize,
    ) -> Result<T, String> {
        let mut line = serde_json::to_string(&request).map_err(|error| error.to_string())? + "\n";
        let sent = self.channel.get_mut().write_all(line.as_bytes());
        line.clear();
        match sent.and_then(|()| self.channel.read_line(&mut line)) {
            Ok(1..) => serde_json::from_str::<Result<T, String>>(&line)
                .map_err(|error| format!("{}: its response cannot be used: {error}", self.path))?,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.abort();
                let (place, allowed) = (self.last_place(), show(REQUEST_TIMEOUT));
                Err(format!(
                    "{place}: the model did not return within {allowed}"
                ))
            }
            Ok(0) | Err(_) => {
                let log = tail(&self.log);
                let last = log.lines().next_back().unwrap_or("it wrote no error");
                Err(format!("{}: Python ended: {last}", self.last_place()))
            }
        }
    }

    /// Has the process write its stack and end, without a core file.
    fn abort(&mut self) {
        let none = rustix::process::Rlimit {
            current: Some(0),
            maximum: Some(0),
        };
        if let Some(pid) = Pid::from_raw(self.child.pid().cast_signed())
            && self.child.try_exit().is_none()
        {
            _ = rustix::process::prlimit(Some(pid), rustix::process::Resource::Core, none);
            _ = kill_process(pid, Signal::ABORT);
        }
        _ = self.channel.get_ref().set_read_timeout(Some(STACK_TIMEOUT));
        _ = self.channel.read_exact(&mut [0]);
    }

    /// Returns the file of the model, with the line at which Python crashed.
    fn last_place(&self) -> String {
        let (log, frame) = (tail(&self.log), format!("{}\", line ", self.path));
        let stack = log.rsplit("most recent call first").next().unwrap_or("");
        match stack.split_once(&frame).and_then(|it| it.1.split_once(' ')) {
            Some((line, _)) => format!("{}:{line}", self.path),
            None => self.path.clone(),
        }
    }
}

impl Specification for Interpreter {
    fn begin(&mut self, calls: &[Call<'_>]) -> Result<(), String> {
        let calls = calls
            .iter()
            .map(|it| (it.name, it.value, it.result.as_slice()));
        self.ask(("begin", Vec::from_iter(calls)))
    }

    fn step(&mut self, state: StateId, calls: &[usize]) -> Result<Vec<Vec<StateId>>, String> {
        self.ask(("step", state, calls))
    }

    fn confirm(&mut self) -> Result<bool, String> {
        self.ask(["confirm"])
    }

    fn explain(&mut self, state: StateId, call: usize) -> Result<(String, Vec<String>), String> {
        self.ask(("explain", state, call))
    }
}
