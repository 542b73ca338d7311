//! `mvm-agent trace`: the guest's side of [`crate::trace`], by ptrace(2).
//!
//! The tracer may be killed at any moment. It only peeks at the stop for a signal, so the kernel
//! still delivers that signal if the tracer is gone. But a call whose entry is stopped at that
//! moment begins as if a signal were pending. So the tracer first releases its threads.

mod calls;
mod scope;
mod tracees;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use glob::Pattern;

use self::calls::Call;
use self::scope::Scope;
pub(in crate::daemon) use self::scope::mark_start;
use self::tracees::{CALL_STOP, Tracees};
use super::process::Status;
use crate::daemon::sys::{self, CallStop, Resume};
use crate::trace::{FilePoint, TraceOrder, TraceReport};

/// A report must fit into its pipe, because the daemon that reads it may wait for the tracer.
const POINTS_BYTES_MAX: usize = 48 << 10;
/// The JSON around the file of a point.
const POINT_BYTES: usize = 40;
/// At its end, the tracer releases threads for this time, in which most reach a stop.
const RELEASE_TIME: Duration = Duration::from_millis(20);
/// It exits after this time even if it waits for a tracee's memory, which may be on a stalled disk.
const END_TIME: Duration = Duration::from_secs(2);

static IS_ENDING: AtomicBool = AtomicBool::new(false);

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

/// Has the first thread release its tracees and exit.
fn end() -> ! {
    IS_ENDING.store(true, Ordering::Relaxed);
    let began = Instant::now();
    while began.elapsed() < END_TIME {
        sys::wake_first_thread();
        thread::sleep(RELEASE_TIME / 2);
    }
    exit(None)
}

fn run(order: &str) -> io::Result<()> {
    let order: TraceOrder = serde_json::from_str(order)?;
    let target = order.target.as_ref();
    let glob = target.filter(|it| it.is_glob);
    let glob = glob.map(|it| Pattern::new(&it.point.file).map_err(io::Error::other));
    let glob = glob.transpose()?;
    // The kernel lists stops in a fixed order, so a thread that preempts us would starve others.
    let _ = rustix::process::setpriority_process(None, -20);
    thread::Builder::new().spawn(|| {
        let _ = io::stdin().read_line(&mut String::new());
        end()
    })?;
    let (scope, threads) = Scope::attach(&order)?;
    let mut tracees = Tracees::new(scope, threads);
    Progress::lock().print(None);
    let (mut matches, mut held) = (0, None);
    let (mut earlier, mut entered) = (calls::EarlierCalls::default(), BTreeMap::new());
    while !IS_ENDING.load(Ordering::Relaxed)
        && let Ok((thread, stop)) = sys::peek_tracee()
    {
        let Some(stop) = stop else {
            tracees.forget(thread);
            entered.remove(&thread);
            if held == Some(thread) {
                thread::Builder::new().spawn(|| end())?;
                break;
            }
            continue;
        };
        if stop != CALL_STOP {
            tracees.pass_on(thread, stop, false);
            continue;
        }
        let is_frozen = Progress::lock().hit.is_some();
        let call_stop = tracees.call_stop(thread);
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
            tracees.hold(thread);
        } else {
            sys::resume(thread, Resume::ToNextCall, 0);
        }
    }
    tracees.release(RELEASE_TIME);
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
