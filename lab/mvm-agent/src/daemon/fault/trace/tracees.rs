//! The traced threads, and the ends of their stops. They must behave as without a tracer.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use super::scope::{Role, Scope};
use crate::daemon::fault::process::{Status, thread_ids};
use crate::daemon::fault::waits::{self, Interruption};
use crate::daemon::sys::{self, CallStop, Resume};

pub(super) const CALL_STOP: i32 = libc::SIGTRAP | 0x80;

pub(super) struct Tracees {
    scope: Scope,
    roles: BTreeMap<i32, Role>,
    /// Of the threads that have not stopped yet.
    interruptions: BTreeMap<i32, Interruption>,
    /// The number of the call that each thread is in, and whether a signal with a handler may
    /// have woken it.
    calls: BTreeMap<i32, (i64, bool)>,
    held: Vec<i32>,
}

impl Tracees {
    pub(super) fn new(scope: Scope, threads: Vec<i32>) -> Tracees {
        let interrupt = |thread| (thread, Interruption::of(thread));
        Tracees {
            scope,
            roles: BTreeMap::new(),
            interruptions: threads.into_iter().map(interrupt).collect(),
            calls: BTreeMap::new(),
            held: Vec::new(),
        }
    }

    /// Passes the exit status of a thread on to its parent.
    pub(super) fn forget(&mut self, thread: i32) {
        sys::consume_event(thread, libc::WEXITED);
        self.roles.remove(&thread);
        self.calls.remove(&thread);
    }

    /// Takes a [`CALL_STOP`], and describes it.
    pub(super) fn call_stop(&mut self, thread: i32) -> Option<CallStop> {
        let stop = sys::call_stop(thread);
        match (&stop, self.calls.remove(&thread)) {
            (Some(CallStop::Entry(number, _)), _) => {
                _ = self.calls.insert(thread, (*number, false))
            }
            (Some(CallStop::Interrupted), Some((number, false))) if !is_handler_due(thread) => {
                waits::repeat_call(thread, number);
            }
            _ => {}
        }
        stop
    }

    /// Leaves a thread in its [`CALL_STOP`].
    pub(super) fn hold(&mut self, thread: i32) {
        sys::consume_event(thread, libc::WSTOPPED);
        self.held.push(thread);
    }

    /// Lets a signal, a group stop, a fork or an exec take its usual course.
    pub(super) fn pass_on(&mut self, thread: i32, stop: i32, is_last: bool) {
        let (signal, event) = (stop & 0xff, stop >> 8);
        if event != 0 {
            // After an exec, the kernel may refuse requests until this is done.
            sys::consume_event(thread, libc::WSTOPPED);
            self.roles.remove(&thread);
        }
        if let Some(interruption) = self.interruptions.remove(&thread) {
            interruption.repeat_call();
        }
        // The signal may have woken another thread, which must then get its `EINTR`.
        if event == 0 && waits::is_caught(thread, signal) {
            for sibling in thread_ids(thread) {
                if let Some((_, may_be_woken)) = self.calls.get_mut(&sibling) {
                    *may_be_woken |= Status::of(sibling).is_none_or(|it| it.state != 'S');
                }
            }
        }
        let role = self.roles.entry(thread);
        let how = match role.or_insert_with(|| self.scope.role_of(thread)) {
            _ if is_last => Resume::Detach,
            Role::Unrelated => Resume::Detach,
            _ if event == libc::PTRACE_EVENT_STOP && signal != libc::SIGTRAP => Resume::StayStopped,
            // A traced PID 1, as of a container, would survive and repeat its instruction for ever.
            _ if event == 0 && is_fatal_trap(thread, signal) => Resume::Detach,
            Role::Launcher => Resume::ToNextEvent,
            Role::Member => Resume::ToNextCall,
        };
        sys::resume(thread, how, if event == 0 { signal } else { 0 });
    }

    /// Detaches from the threads that stop within `time`. A signal must end the last wait.
    pub(super) fn release(mut self, time: Duration) {
        let began = Instant::now();
        self.held.iter().for_each(|it| self.leave_call(*it));
        loop {
            match sys::peek_tracee() {
                Ok((thread, None)) => self.forget(thread),
                Ok((thread, Some(CALL_STOP))) => {
                    self.call_stop(thread);
                    self.leave_call(thread);
                }
                Ok((thread, Some(stop))) => self.pass_on(thread, stop, true),
                Err(error) if error.kind() == ErrorKind::Interrupted && began.elapsed() < time => {}
                Err(_) => return,
            }
        }
    }

    /// A thread that enters a call stays attached until it leaves it.
    fn leave_call(&self, thread: i32) {
        match self.calls.contains_key(&thread) {
            true => sys::resume(thread, Resume::ToNextCall, 0),
            false => sys::resume(thread, Resume::Detach, 0),
        }
    }
}

/// Returns whether any thread of this one's process is about to run a handler. A signal is pending
/// until the thread that takes it has stopped.
fn is_handler_due(thread: i32) -> bool {
    let mut taken = thread_ids(thread).filter_map(sys::stop_signal);
    waits::has_caught_signal_pending(thread) || taken.any(|signal| waits::is_caught(thread, signal))
}

fn is_fatal_trap(thread: i32, signal: i32) -> bool {
    use libc::{SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
    matches!(signal, SIGBUS | SIGFPE | SIGILL | SIGSEGV | SIGTRAP)
        && !waits::is_caught(thread, signal)
}
