//! Hides the stops of ptrace(2) from threads that wait in a system call.
//!
//! The kernel restarts most calls after a stop. But some, such as `epoll_wait`, return `EINTR`
//! (signal(7)), and a send returns the part that it has sent. Either would be a fault that no test
//! has asked for.

use std::time::{Duration, Instant};
use std::{io, thread};

use super::process::{Status, status_field, text};
use crate::daemon::sys;

const EINTR: u64 = (libc::EINTR as u64).wrapping_neg();
/// With this result, the kernel restarts a call, or returns `EINTR` if a handler runs.
const ERESTARTNOHAND: u64 = 514_u64.wrapping_neg();
/// The place of a call's result among the registers.
const RESULT: usize = if cfg!(target_arch = "x86_64") { 10 } else { 0 };
const SEND_TIME: Duration = Duration::from_secs(1);

/// Waits until none of these threads is blocked in a send.
pub(super) fn await_sends(threads: &[i32]) -> io::Result<()> {
    use libc::{SYS_sendmsg, SYS_sendto, SYS_write, SYS_writev};
    let sends = |thread: &&i32| {
        [SYS_sendmsg, SYS_sendto, SYS_write, SYS_writev]
            .iter()
            .any(|send| current_call(**thread).first() == Some(&(*send as u64)))
            // A wait for a disk is not interrupted.
            && Status::of(**thread).is_some_and(|it| it.state == 'S')
    };
    let began = Instant::now();
    while let Some(sender) = threads.iter().find(sends) {
        if began.elapsed() > SEND_TIME {
            let why = "it is blocked in a send, which tracing would cut short";
            return Err(io::Error::other(format!("process {sender}: {why}")));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Returns the number of the call in which a thread sleeps, six arguments, and the stack pointer
/// and program counter.
fn current_call(thread: i32) -> Vec<u64> {
    let number = |field: &str| match field.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => field.parse().ok(),
    };
    let fields = text(format!("/proc/{thread}/syscall"));
    fields.split_whitespace().map_while(number).collect()
}

/// `close` has closed its descriptor, and the others return the result of another call.
const fn can_repeat(number: i64) -> bool {
    use libc::{SYS_close as CLOSE, SYS_restart_syscall as RESTART, SYS_rt_sigreturn as RETURN};
    !matches!(number, ..0 | CLOSE | RESTART | RETURN)
}

/// Returns whether a thread has a handler for a signal.
pub(super) fn is_caught(thread: i32, signal: i32) -> bool {
    signals(thread, "SigCgt:") >> (signal - 1) & 1 == 1
}

/// Returns whether a handler is about to run, for a signal that the thread could take.
pub(super) fn has_caught_signal_pending(thread: i32) -> bool {
    let pending = signals(thread, "SigPnd:") | signals(thread, "ShdPnd:");
    pending != 0 && pending & !signals(thread, "SigBlk:") & signals(thread, "SigCgt:") != 0
}

fn signals(thread: i32, key: &str) -> u64 {
    u64::from_str_radix(&status_field(thread, key), 16).unwrap_or(0)
}

/// Has a thread repeat a call whose exit it is stopped at with `EINTR`, unless a handler runs. A
/// traced thread also wakes for signals that it ignores. The call's timeout starts again.
pub(super) fn repeat_call(thread: i32, number: i64) {
    if can_repeat(number) {
        // The kernel replaces that result only if it finds something like a signal.
        sys::interrupt(thread);
        change_registers(thread, |registers| registers[RESULT] = ERESTARTNOHAND);
    }
}

fn change_registers(thread: i32, change: impl FnOnce(&mut sys::Registers)) {
    if let Ok(mut registers) = sys::registers(thread) {
        change(&mut registers);
        // This fails only if the thread was killed.
        let _ = sys::set_registers(thread, &mut registers);
    }
}

/// The request for the first stop of a traced thread, which comes after the exit of its call.
pub(super) struct Interruption {
    thread: i32,
    #[cfg(target_arch = "aarch64")]
    call: Vec<u64>,
}

impl Interruption {
    pub(super) fn of(thread: i32) -> Interruption {
        let interruption = Interruption {
            thread,
            #[cfg(target_arch = "aarch64")]
            call: current_call(thread),
        };
        sys::interrupt(thread);
        interruption
    }

    /// Like [`repeat_call`], once the thread has stopped.
    pub(super) fn repeat_call(self) {
        change_registers(self.thread, |registers| {
            if registers[RESULT] == EINTR {
                self.rewind(registers);
            }
        });
    }

    /// The kernel looks at the result after the stop.
    #[cfg(target_arch = "x86_64")]
    const fn rewind(&self, registers: &mut sys::Registers) {
        if can_repeat(registers[libc::ORIG_RAX as usize].cast_signed()) {
            registers[RESULT] = ERESTARTNOHAND;
        }
    }

    /// The kernel has looked at the result before the stop, and forgotten the call. The result has
    /// replaced the first argument.
    #[cfg(target_arch = "aarch64")]
    fn rewind(&self, registers: &mut sys::Registers) {
        const NUMBER: usize = 8;
        const COUNTER: usize = 32;
        if let [number, first, .., counter] = self.call[..]
            && [registers[NUMBER], registers[COUNTER]] == [number, counter]
            && can_repeat(number.cast_signed())
            && !has_caught_signal_pending(self.thread)
        {
            (registers[RESULT], registers[COUNTER]) = (first, counter - 4);
        }
    }
}
