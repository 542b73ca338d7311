//! Sends signals to processes, and waits for their effect.

use std::io::{self, Read, Write};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{self as system, Pid, kill_process};

use super::buffered_output;
use super::process::{self, Status};
use super::select::select;
use crate::fault::{ProcessId, Selector, Signal};

/// A signal takes effect within milliseconds, unless its process waits for a disk.
const EFFECT_ALLOWED: Duration = Duration::from_secs(2);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);
/// Bounds the search if another process starts selected ones all the time.
const ROUNDS_MAX: usize = 8;

/// Finds the selected processes, stops them when the host says so, and returns them.
pub(super) fn stop_on_cue(selector: &Selector) -> io::Result<Vec<ProcessId>> {
    // Otherwise a busy server runs first.
    let _ = system::setpriority_process(None, -20);
    let found = selected(selector, Signal::None, Vec::new())?;
    writeln!(io::stdout())?;
    io::stdin().read_exact(&mut [0])?;
    let stopped = send(&found, Signal::Stop);
    let _ = writeln!(io::stdout());
    Ok(stopped)
}

/// Sends a signal to the selected processes and to those `found` before, and returns them.
pub(super) fn selected(
    selector: &Selector,
    signal: Signal,
    mut found: Vec<ProcessId>,
) -> io::Result<Vec<ProcessId>> {
    let stops = matches!(signal, Signal::Kill | Signal::Stop);
    // Processes are stopped until no new one appears, so that a child that was just forked does not escape. Those that are
    // to be killed then have no time to react to each other's end.
    for _ in 0..ROUNDS_MAX {
        let all = process::list()?;
        let selected = select(selector, &all).into_iter();
        let selected = selected.map(|process| process.status.id);
        let new: Vec<ProcessId> = selected.filter(|id| !found.contains(id)).collect();
        found.extend(&new);
        if new.is_empty() || !stops {
            break;
        }
        send(&new, Signal::Stop);
    }
    if matches!(signal, Signal::Kill) {
        buffered_output::flush(found.iter().map(|id| id.pid));
    }
    Ok(each(&found, signal))
}

/// Sends a signal to those of the processes that still exist, and returns them.
pub(super) fn each(processes: &[ProcessId], signal: Signal) -> Vec<ProcessId> {
    let reached = send(processes, signal);
    let is_pending = |id: &ProcessId| match (signal, state(*id)) {
        (Signal::Kill, Some(_)) => true,
        (Signal::Stop, Some(state)) => !matches!(state, 'T' | 't'),
        (Signal::Continue | Signal::None, _) | (_, None) => false,
    };
    let deadline = Instant::now() + EFFECT_ALLOWED;
    while reached.iter().any(is_pending) && Instant::now() < deadline {
        sleep(LOOK_INTERVAL);
    }
    reached
}

fn send(processes: &[ProcessId], signal: Signal) -> Vec<ProcessId> {
    let existing = processes.iter().filter(|id| state(**id).is_some());
    let existing: Vec<ProcessId> = existing.copied().collect();
    let signal = match signal {
        Signal::Kill => system::Signal::KILL,
        Signal::Stop => system::Signal::STOP,
        Signal::Continue => system::Signal::CONT,
        Signal::None => return existing,
    };
    for pid in existing.iter().filter_map(|id| Pid::from_raw(id.pid)) {
        // It fails only for a process that has just ended.
        let _ = kill_process(pid, signal);
    }
    existing
}

/// Returns the state of a process; `None` if it has ended.
fn state(id: ProcessId) -> Option<char> {
    let status = Status::of(id.pid).filter(|status| status.id == id)?;
    (!status.has_ended()).then_some(status.state)
}
