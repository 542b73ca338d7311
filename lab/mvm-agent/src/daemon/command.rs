//! Commands: processes with their pipes.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process_group};

use super::launch::{self, Launch};
use super::output::Output;
use super::services::Services;
use super::sys::{self, Leads};
use super::work::{Input, InputQueue, Kind, Outlet, Progress, Work, failure};
use crate::protocol::{ExitStatus, Failure, Lane, Lifetime, Reply, Run, StdinSource, ToHost};

/// How soon a killed command is looked at again while the host has not made room for its last output.
const DRAIN_INTERVAL: Duration = Duration::from_millis(10);

/// How long the host may wait to hear that a command has begun to which it has nothing to say: many have ended by then.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(10);

/// A process bound to a stream. Dropping it before it is over kills its process group.
#[derive(Debug)]
pub(super) struct CommandWork {
    /// The process, which is the leader of its group.
    leader: Pid,
    /// Nobody is left in the group, so that its number may be somebody else's by now.
    group_gone: bool,
    status: Option<ExitStatus>,
    /// When the host is told that it runs, if it is not by then.
    announce_at: Option<Instant>,
    reported: bool,
    killed: bool,
    over: bool,
    stdin: Option<OwnedFd>,
    pending: InputQueue,
    outputs: [(Lane, Option<Output>); 2],
}

/// What starting a command made of it.
pub(super) enum Begun {
    Attached(CommandWork),
    Detached(Pid),
}

/// Starts a command. `base` is added to its environment before the request's own variables.
pub(super) fn begin(run: &Run, base: &[(&str, &str)]) -> Result<Begun, Failure> {
    let failed = |error: io::Error| failure(format!("run `{}`", run.program.name), &error);
    let launch = Launch::command(&run.program, base)?;
    let (stdin, their_stdin) = match run.stdin {
        StdinSource::Null => launch::nothing().map(|nothing| (None, nothing)),
        StdinSource::Stream => launch::input().map(|(ours, theirs)| (Some(ours), theirs)),
    }
    .map_err(failed)?;
    let start = |stdout, stderr| launch.start(Leads::Group, &[their_stdin, stdout, stderr]);
    match &run.lifetime {
        Lifetime::Stream => {
            let (stdout, their_stdout) = Output::open().map_err(failed)?;
            let (stderr, their_stderr) = Output::open().map_err(failed)?;
            let leader = start(their_stdout, their_stderr).map_err(failed)?;
            let work = CommandWork::new(leader, stdin, [stdout, stderr]);
            Ok(Begun::Attached(work))
        }
        Lifetime::Detached { output } => {
            let (stdout, stderr) = match output {
                Some(path) => open_output(path)?,
                None => launch::nothing()
                    .and_then(|nothing| Ok((nothing.try_clone()?, nothing)))
                    .map_err(failed)?,
            };
            start(stdout, stderr).map(Begun::Detached).map_err(failed)
        }
    }
}

/// Tells the host that a command runs, before anything else is told of it.
fn announce(announce_at: &mut Option<Instant>, outlet: &mut Outlet<'_>) {
    if announce_at.take().is_some() {
        outlet.send(&ToHost::Started);
    }
}

fn open_output(path: &str) -> Result<(OwnedFd, OwnedFd), Failure> {
    let opened = OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .and_then(|file| Ok((file.try_clone()?.into(), file.into())));
    opened.map_err(|error| failure(format!("open `{path}` for a command's output"), &error))
}

impl CommandWork {
    /// `outputs` are its standard output and error.
    fn new(leader: Pid, stdin: Option<OwnedFd>, outputs: [Output; 2]) -> Self {
        let [stdout, stderr] = outputs.map(Some);
        let now = Instant::now();
        let announce_at = match stdin {
            None => now + ANNOUNCED_WITHIN,
            Some(_) => now,
        };
        Self {
            leader,
            group_gone: false,
            status: None,
            announce_at: Some(announce_at),
            reported: false,
            killed: false,
            over: false,
            stdin,
            pending: InputQueue::default(),
            outputs: [(Lane::Main, stdout), (Lane::Error, stderr)],
        }
    }

    fn signal(&self, signal: i32) {
        if !self.group_gone {
            // The only failure is that everybody is gone.
            let _ = sys::signal_group(self.leader, signal);
        }
    }

    fn write_stdin(&mut self, outlet: &mut Outlet<'_>) {
        let Some(stdin) = &self.stdin else {
            self.pending.discard(outlet);
            return;
        };
        let written = self.pending.write_to(stdin, outlet);
        if written.is_err() {
            self.pending.discard(outlet);
            outlet.send(&ToHost::InputClosed);
        }
        if written.is_err() || self.pending.is_finished() {
            self.stdin = None;
        }
    }

    /// Sends one piece of each output; all there is once the command was killed.
    fn read_outputs(&mut self, outlet: &mut Outlet<'_>) {
        let settled = self.is_settled();
        for (lane, output) in &mut self.outputs {
            while let Some(pipe) = output {
                let room = outlet.room();
                if room == 0 {
                    return;
                }
                match pipe.read(room) {
                    Ok(read) if !read.is_empty() => {
                        announce(&mut self.announce_at, outlet);
                        outlet.data(*lane, &read);
                    }
                    Err(Errno::INTR) => continue,
                    Err(Errno::AGAIN) if !settled => {}
                    // The end; or somebody outside the killed group still holds the pipe, and is not waited for.
                    Ok(_) | Err(_) => {
                        *output = None;
                        if *lane == Lane::Main {
                            announce(&mut self.announce_at, outlet);
                            outlet.send(&ToHost::End);
                        }
                    }
                }
                if !settled {
                    break;
                }
            }
        }
    }

    /// Whether the command was killed and its process is reaped, so that what is in its pipes is all that
    /// counts.
    fn is_settled(&self) -> bool {
        self.killed && self.status.is_some()
    }
}

impl Work for CommandWork {
    fn kind(&self) -> Kind {
        Kind::Command
    }

    fn interests<'a>(&'a self, may_send: bool, interests: &mut Vec<PollFd<'a>>) {
        if let Some(stdin) = self.stdin.as_ref().filter(|_| !self.pending.is_empty()) {
            interests.push(PollFd::new(stdin, PollFlags::OUT));
        }
        if may_send {
            let open = self
                .outputs
                .iter()
                .filter_map(|(_, output)| output.as_ref());
            interests
                .extend(open.map(|output| PollFd::from_borrowed_fd(output.as_fd(), PollFlags::IN)));
        }
    }

    fn deadline(&self, _may_send: bool) -> Option<Instant> {
        let drain_at = self.is_settled().then(|| Instant::now() + DRAIN_INTERVAL);
        self.announce_at.into_iter().chain(drain_at).min()
    }

    fn input(&mut self, input: Input) {
        match input {
            Input::Data(chunk) => self.pending.push(chunk),
            Input::End => self.pending.end(),
            Input::Signal(signal) => self.signal(signal),
            // A pipe has no size.
            Input::Resize(_) => {}
            Input::Kill => {
                self.killed = true;
                self.signal(libc::SIGKILL);
            }
        }
    }

    fn reaped(&mut self, ended: &[(Pid, ExitStatus)]) {
        if let Some((_, status)) = ended.iter().find(|(pid, _)| *pid == self.leader) {
            self.status = Some(*status);
        }
        // The group's number stays taken while it has members. Asked right after each reaping, before any
        // other process can have got that number.
        if self.status.is_some() && test_kill_process_group(self.leader) == Err(Errno::SRCH) {
            self.group_gone = true;
        }
    }

    fn advance(
        &mut self,
        now: Instant,
        _services: &Services,
        outlet: &mut Outlet<'_>,
    ) -> Result<Progress, Failure> {
        if !self.pending.is_empty() || self.announce_at.is_some_and(|at| at <= now) {
            announce(&mut self.announce_at, outlet);
        }
        self.write_stdin(outlet);
        self.read_outputs(outlet);
        let Some(status) = self.status else {
            return Ok(Progress::Going);
        };
        if !self.reported {
            self.reported = true;
            announce(&mut self.announce_at, outlet);
            outlet.send(&ToHost::Exited(status));
        }
        if self.outputs.iter().any(|(_, output)| output.is_some()) {
            return Ok(Progress::Going);
        }
        self.over = true;
        Ok(Progress::Done(Reply::Nothing))
    }
}

impl Drop for CommandWork {
    fn drop(&mut self) {
        if !self.over {
            self.signal(libc::SIGKILL);
        }
    }
}
