//! `mvm-agent trace`: the guest's side of [`crate::trace`], by ptrace(2).
//!
//! The tracer detaches by exiting, and may be killed at any moment. It only peeks at the stop for
//! a signal, so the kernel still delivers that signal if the tracer is gone.

mod calls;
mod scope;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{thread, time::Duration};

use glob::Pattern;

use self::calls::Call;
pub(in crate::daemon) use self::scope::mark_start;
use self::scope::{Role, Scope};
use super::process::{Status, status_field};
use super::waits;
use crate::daemon::sys::{self, CallStop, Resume};
use crate::trace::{FilePoint, TraceOrder, TraceReport};

/// A report must fit into its pipe, because the daemon that reads it may wait for the tracer.
const POINTS_BYTES_MAX: usize = 48 << 10;
/// The JSON around the file of a point.
const POINT_BYTES: usize = 40;
const CALL_STOP: i32 = libc::SIGTRAP | 0x80;
const INTERRUPT_STOP: i32 = libc::SIGTRAP | libc::PTRACE_EVENT_STOP << 8;

#[derive(Default)]
struct Count {
    calls: u64,
    has_succeeded: bool,
}

struct Progress {
    points: BTreeMap<FilePoint, Count>,
    bytes: usize,
    hit: Option<String>,
}

impl Progress {
    fn lock() -> MutexGuard<'static, Progress> {
        static PROGRESS: Mutex<Progress> = Mutex::new(Progress {
            points: BTreeMap::new(),
            bytes: 0,
            hit: None,
        });
        PROGRESS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if the call has no point, or a new one that does not fit into a report.
    fn count_of(&mut self, call: &Call) -> Option<&mut Count> {
        let point = call.point()?;
        if !self.points.contains_key(&point) && self.bytes < POINTS_BYTES_MAX {
            self.bytes += POINT_BYTES + point.file.len();
            self.points.insert(point.clone(), Count::default());
        }
        self.points.get_mut(&point)
    }

    fn print(&self, error: Option<String>) {
        // Calls that only fail, such as the removal of an absent file, change nothing. Among others
        // they count, because a call is held before its result is known.
        let points = self.points.iter().filter(|(_, it)| it.has_succeeded);
        let points = Vec::from_iter(points.map(|(it, count)| (it.clone(), count.calls)));
        let hit = self.hit.clone();
        let line = serde_json::to_string(&TraceReport { points, hit, error });
        // If the host has gone, the input closes too.
        let _ = writeln!(io::stdout(), "{}", line.unwrap_or_default());
    }
}

/// Runs the tracer with a [`TraceOrder`] as JSON, and exits.
pub fn trace(order: &str) -> ! {
    exit(run(order).err())
}

fn exit(error: Option<io::Error>) -> ! {
    let progress = Progress::lock();
    progress.print(error.map(|error| error.to_string()));
    std::process::exit(0)
}

fn run(order: &str) -> io::Result<()> {
    let order: TraceOrder = serde_json::from_str(order)?;
    let target = order.target.as_ref();
    let glob = target.filter(|it| it.is_glob);
    let glob = glob.map(|it| Pattern::new(&it.point.file).map_err(io::Error::other));
    let glob = glob.transpose()?;
    // The kernel lists stops in a fixed order, so a thread that preempts us would starve others.
    let _ = rustix::process::setpriority_process(None, -20);
    thread::Builder::new().spawn(|| exit(io::stdin().read_line(&mut String::new()).err()))?;
    let scope = Scope::attach(&order)?;
    Progress::lock().print(None);
    let (mut roles, mut matches, mut held) = (BTreeMap::new(), 0, None);
    let (mut earlier, mut entered) = (calls::EarlierCalls::default(), BTreeMap::new());
    while let Some((thread, stop)) = sys::peek_tracee() {
        let Some(stop) = stop else {
            // This passes the exit status on to the parent.
            sys::consume_event(thread, libc::WEXITED);
            roles.remove(&thread);
            entered.remove(&thread);
            if held == Some(thread) {
                break;
            }
            continue;
        };
        if stop != CALL_STOP {
            pass_on(thread, stop, &scope, &mut roles);
            continue;
        }
        let is_frozen = Progress::lock().hit.is_some();
        let call_stop = sys::call_stop(thread);
        if let (Some(call), Some(CallStop::Success)) = (entered.remove(&thread), &call_stop) {
            earlier.add(thread, &call);
            if let Some(count) = Progress::lock().count_of(&call) {
                count.has_succeeded = true;
            }
        }
        if !is_frozen
            && let Some(CallStop::Entry(number, arguments)) = call_stop
            && let Some(mut call) = calls::entered_by(thread, number, arguments)
        {
            earlier.mark(thread, &mut call);
            if let Some(count) = Progress::lock().count_of(&call) {
                count.calls += 1;
            }
            if let Some(target) = target
                && let Some(path) = call.matching_path(&target.point, glob.as_ref())
            {
                matches += 1;
                if matches == target.occurrence {
                    held = Some(thread);
                    freeze_after(target.hold_ms, thread, path.clone())?;
                }
            }
            entered.insert(thread, call);
        }
        if is_frozen || held == Some(thread) {
            sys::consume_event(thread, libc::WSTOPPED);
        } else {
            sys::resume(thread, Resume::ToNextCall, 0);
        }
    }
    Ok(())
}

fn freeze_after(hold_ms: u64, held: i32, path: String) -> io::Result<()> {
    let freeze = move || {
        thread::sleep(Duration::from_millis(hold_ms));
        // Another thread may have crashed meanwhile.
        if Status::of(held).is_some_and(|it| it.state == 't') {
            let mut progress = Progress::lock();
            progress.hit = Some(path);
            progress.print(None);
        }
    };
    if hold_ms > 0 {
        return thread::Builder::new().spawn(freeze).map(drop);
    }
    freeze();
    Ok(())
}

/// Lets a signal, a group stop, a fork or an exec take its usual course.
fn pass_on(thread: i32, stop: i32, scope: &Scope, roles: &mut BTreeMap<i32, Role>) {
    let (signal, event) = (stop & 0xff, stop >> 8);
    if event != 0 {
        // After an exec, the kernel may refuse requests until this is done.
        sys::consume_event(thread, libc::WSTOPPED);
        roles.remove(&thread);
    }
    // Only a traced thread wakes for a signal that it ignores.
    if stop == INTERRUPT_STOP || event == 0 && !is_caught(thread, signal) {
        waits::continue_call(thread);
    }
    let how = match roles.entry(thread).or_insert_with(|| scope.role_of(thread)) {
        Role::Unrelated => Resume::Detach,
        _ if event == libc::PTRACE_EVENT_STOP && signal != libc::SIGTRAP => Resume::StayStopped,
        // A traced PID 1, as of a container, would survive and repeat its instruction for ever.
        _ if event == 0 && is_fatal_trap(thread, signal) => Resume::Detach,
        Role::Launcher => Resume::ToNextEvent,
        Role::Member => Resume::ToNextCall,
    };
    sys::resume(thread, how, if event == 0 { signal } else { 0 });
}

fn is_fatal_trap(thread: i32, signal: i32) -> bool {
    use libc::{SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
    matches!(signal, SIGBUS | SIGFPE | SIGILL | SIGSEGV | SIGTRAP) && !is_caught(thread, signal)
}

fn is_caught(thread: i32, signal: i32) -> bool {
    let caught = u64::from_str_radix(&status_field(thread, "SigCgt:"), 16);
    caught.unwrap_or(u64::MAX) >> (signal - 1) & 1 == 1
}
