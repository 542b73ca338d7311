//! The life of the entrypoint: a supervisor outside of its namespaces, and the first steps of PID 1 within them.

use std::ffi::{CStr, CString};
use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::mount::{
    MountFlags, MountPropagationFlags, mount, mount_bind, mount_change, mount_remount,
};
use rustix::process::{Pid, WaitId, WaitIdOptions, WaitOptions, WaitStatus, wait, waitid};
use rustix::stdio::{stderr, stdin, stdout};

use super::{INIT, cgroup, process, resolver::Resolver, say, tmpfs, trying};
use crate::container::{AGENT, EXEC, MODE, OURS, PID_FILE, Plan, Restart, RestartRecord};
use crate::daemon::fault::buffered_output;
use crate::daemon::identity::{BOOT_ID, OWN_BOOT_ID};
use crate::daemon::sys::{self, Leads, Namespaces, Order};
use crate::daemon::terminal;
use crate::protocol::WindowSize;

/// The supervisor's process name.
pub(in crate::daemon) const SUPERVISOR: &CStr = c"mvm-container";
/// Has the supervisor kill the entrypoint. `SIGKILL` would end the supervisor alone.
pub(in crate::daemon) const KILL: i32 = libc::SIGUSR1;
/// Makes the reaper send `SIGTERM` to all processes, and exit only after the last of them. The job
/// runner sends it. Linux does not use this signal.
const TERMINATE_ALL: i32 = libc::SIGSTKFLT;
/// Docker's delay before a restart: it doubles, and begins anew after a run that has lasted.
const RESTART_DELAY: Duration = Duration::from_millis(100);
const LASTING: Duration = Duration::from_secs(10);
const SIGNAL_RECORD_BYTES: usize = 128;
/// As in Docker, PID 1 leads a session even without a terminal.
const NO_TERMINAL: Leads<'static> = Leads::Session(c"/dev/null");

/// Runs the entrypoint until it ends for good, and returns its exit code. `SIGTERM` stops it.
pub(super) fn supervise(plan: &Plan) -> io::Result<u8> {
    rustix::thread::set_name(SUPERVISOR)?;
    let mut supervisor = Supervisor {
        plan,
        signals: sys::signal_fd(&[libc::SIGCHLD, libc::SIGTERM, KILL])?,
        resolver: plan
            .has_resolver
            .then(|| Resolver::bind(&plan.records))
            .transpose()?,
        is_stopping: false,
    };
    let (mut delay, mut restarts) = (RESTART_DELAY, 0);
    loop {
        let began = Instant::now();
        let code = supervisor.run_once()?;
        let may_restart = match plan.options.restart {
            Restart::Never => false,
            Restart::OnFailure(most) => code != 0 && most.is_none_or(|most| restarts < most),
            Restart::Always => true,
        };
        if supervisor.is_stopping || !may_restart {
            return Ok(code);
        }
        say(serde_json::to_string(&RestartRecord {
            restart_after_exit_code: code,
        })?);
        if began.elapsed() > LASTING {
            delay = RESTART_DELAY;
        }
        let due = Instant::now() + delay;
        while Instant::now() < due {
            supervisor.attend(None, Some(due))?;
            if supervisor.is_stopping {
                return Ok(code);
            }
        }
        (delay, restarts) = ((2 * delay).min(LASTING), restarts + 1);
    }
}

struct Supervisor<'p> {
    plan: &'p Plan,
    signals: OwnedFd,
    resolver: Option<Resolver>,
    is_stopping: bool,
}

impl Supervisor<'_> {
    fn run_once(&mut self) -> io::Result<u8> {
        tmpfs::reset(self.plan);
        let options = &self.plan.options;
        let terminal = options
            .tty
            .then(|| {
                terminal::open(WindowSize {
                    columns: 80,
                    rows: 24,
                })
            })
            .transpose()?;
        let open_input = options.stdin_open.then(io::pipe).transpose()?;
        let (streams, leads) = match (&terminal, &open_input) {
            (Some(terminal), _) => ([terminal.theirs.as_fd(); 3], Leads::Session(&terminal.name)),
            (None, Some((input, _))) => ([input.as_fd(), stdout(), stderr()], NO_TERMINAL),
            (None, None) => ([stdin(), stdout(), stderr()], NO_TERMINAL),
        };
        let pid = spawn(INIT, streams, leads, Namespaces::New)?;
        let output = terminal.as_ref().map(|terminal| &terminal.ours);
        let mut kill_at = None;
        let code = loop {
            let signals = self.attend(output, kill_at)?;
            // The kernel reports the end of a PID 1 only when all other processes of its namespace are gone.
            if let Some(code) = reap(pid) {
                break code;
            }
            // A signal fails only for a process that has just ended.
            if signals.contains(&KILL) || kill_at.is_some_and(|at| at <= Instant::now()) {
                buffered_output::before_signal(pid, libc::SIGKILL);
                let _ = sys::signal_process(pid, libc::SIGKILL);
                kill_at = None;
            } else if signals.contains(&libc::SIGTERM) {
                let _ = sys::signal_process(pid, self.plan.stop_signal);
                let _ = sys::signal_group(pid, libc::SIGCONT);
                kill_at = kill_at.or(Instant::now().checked_add(self.plan.stop_grace));
            }
        };
        while output.is_some_and(relay) {}
        // It is missing if the entrypoint was killed at once.
        let _ = fs::remove_file(PID_FILE);
        Ok(code)
    }

    /// Waits for something to happen, passes output on, answers queries, and returns the signals that have arrived.
    fn attend(&mut self, output: Option<&OwnedFd>, until: Option<Instant>) -> io::Result<Vec<i32>> {
        let others = output
            .map(AsFd::as_fd)
            .into_iter()
            .chain(self.resolver.as_ref().map(Resolver::socket));
        let signals = await_signals(&self.signals, others, until)?;
        if let Some(output) = output {
            relay(output);
        }
        if let Some(resolver) = &self.resolver {
            resolver.answer();
        }
        self.is_stopping |= signals.iter().any(|signal| *signal != libc::SIGCHLD);
        Ok(signals)
    }
}

/// Runs as PID 1 of the new namespaces: mounts their `/proc` and cgroup, and becomes the
/// entrypoint or its reaper.
pub(super) fn init(plan: &Plan) -> io::Result<u8> {
    // This `/proc` is still the machine's.
    let pid = fs::read_link("/proc/self")?;
    mount_change(
        "/proc",
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )?;
    trying(
        "mount /proc",
        mount("proc", "/proc", "proc", MountFlags::empty(), None),
    )?;
    trying(
        "mount the boot id",
        mount_bind(format!("{OURS}{OWN_BOOT_ID}"), BOOT_ID),
    )?;
    trying("create the cgroup", cgroup::create(&plan.options))?;
    if plan.options.read_only {
        trying(
            "make the root read-only",
            mount_remount("/", MountFlags::BIND | MountFlags::RDONLY, ""),
        )?;
    }
    // PID 1 loses signals that it does not expect, so this precedes the PID file.
    let all_signals = || sys::signal_fd(&Vec::from_iter(1..=libc::SIGRTMAX()));
    let signals = plan.options.init.then(all_signals).transpose()?;
    // Commands join the namespaces from now on. They see all of the number or no file.
    let begun = format!("{PID_FILE}.new");
    fs::write(&begun, pid.as_os_str().as_encoded_bytes())?;
    fs::rename(begun, PID_FILE)?;
    let Some(signals) = signals else {
        return process::exec(plan, &plan.entrypoint);
    };
    let child = spawn(
        EXEC,
        [stdin(), stdout(), stderr()],
        Leads::Group,
        Namespaces::Same,
    )?;
    if plan.options.tty {
        rustix::termios::tcsetpgrp(stdin(), child)?;
    }
    let (mut code, mut waits_for_all) = (None, false);
    loop {
        for signal in await_signals(&signals, [].into_iter(), None)? {
            if signal == TERMINATE_ALL {
                waits_for_all = true;
                sys::signal_everybody(libc::SIGTERM);
                sys::signal_everybody(libc::SIGCONT);
            } else if signal != libc::SIGCHLD && code.is_none() {
                let _ = sys::signal_process(child, signal);
            }
        }
        let reaped = reap(child);
        code = code.or(reaped);
        if let Some(code) = code.filter(|_| !(waits_for_all && has_children())) {
            return Ok(code);
        }
    }
}

fn has_children() -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::All, options).is_ok()
}

/// Starts this program in another step.
fn spawn(
    step: &str,
    streams: [BorrowedFd<'_>; 3],
    leads: Leads<'_>,
    namespaces: Namespaces<'_>,
) -> io::Result<Pid> {
    let words = [
        CString::new(AGENT)?,
        CString::new(MODE)?,
        CString::new(step)?,
    ];
    let order = Order {
        path: &words[0],
        words: &words,
        environment: &[],
        directory: c"/",
        streams,
        leads,
        namespaces,
    };
    trying("start the entrypoint", sys::spawn(&order))
}

/// Waits until a signal arrives, another descriptor is readable or the time is up, and returns the signals.
fn await_signals<'a>(
    signals: &'a OwnedFd,
    others: impl Iterator<Item = BorrowedFd<'a>>,
    until: Option<Instant>,
) -> io::Result<Vec<i32>> {
    let all = others.chain([signals.as_fd()]);
    let mut all =
        Vec::from_iter(all.map(|descriptor| PollFd::from_borrowed_fd(descriptor, PollFlags::IN)));
    let left = until
        .and_then(|until| Timespec::try_from(until.saturating_duration_since(Instant::now())).ok());
    match poll(&mut all, left.as_ref()) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }
    let (mut record, mut arrived) = ([0; SIGNAL_RECORD_BYTES], Vec::new());
    while rustix::io::read(signals, &mut record).is_ok() {
        arrived.push(i32::from_ne_bytes([
            record[0], record[1], record[2], record[3],
        ]));
    }
    Ok(arrived)
}

/// Reaps all children that have ended, and returns the exit code of one of them as a shell reports it.
fn reap(wanted: Pid) -> Option<u8> {
    let code = |status: WaitStatus| {
        status
            .exit_status()
            .or(status.terminating_signal().map(|signal| 128 + signal))
    };
    let ended = std::iter::from_fn(|| wait(WaitOptions::NOHANG).ok().flatten());
    let (_, status) = ended.filter(|(pid, _)| *pid == wanted).last()?;
    code(status).and_then(|code| u8::try_from(code).ok())
}

/// Passes on what a terminal has, and returns whether that was anything.
fn relay(terminal: &OwnedFd) -> bool {
    let mut buffer = [0; 4096];
    let count = rustix::io::read(terminal, &mut buffer).unwrap_or(0);
    let mut output = io::stdout();
    count > 0
        && output
            .write_all(&buffer[..count])
            .and_then(|()| output.flush())
            .is_ok()
}
