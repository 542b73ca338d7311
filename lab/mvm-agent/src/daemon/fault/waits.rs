//! Hides the stops of ptrace(2) from threads that wait in a system call.
//!
//! The kernel restarts most calls after a stop. But some, such as `epoll_wait`, return `EINTR`
//! (signal(7)), and a send returns the part that it has sent. Either would be a fault that no test
//! has asked for.

use std::time::{Duration, Instant};
use std::{io, thread};

use super::process::{Status, text};
use crate::daemon::sys;

const EINTR: u64 = (libc::EINTR as u64).wrapping_neg();
const SEND_TIME: Duration = Duration::from_secs(1);

/// Waits until none of these threads is blocked in a send.
pub(super) fn await_sends(threads: &[i32]) -> io::Result<()> {
    use libc::{SYS_sendmsg, SYS_sendto, SYS_write, SYS_writev};
    let sends = |thread: &&i32| {
        [SYS_sendmsg, SYS_sendto, SYS_write, SYS_writev]
            .iter()
            .any(|send| call_field(**thread, 0) == Some(*send as u64))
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

/// Returns the number of a thread's current call, or one of the arguments that follow it.
fn call_field(thread: i32, place: usize) -> Option<u64> {
    let fields = text(format!("/proc/{thread}/syscall"));
    let field = fields.split(' ').nth(place)?;
    match field.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => field.parse().ok(),
    }
}

/// Has a thread repeat the call that returns `EINTR` because of its present stop, which is for an
/// interrupt or a signal. The call's timeout starts again.
pub(super) fn continue_call(thread: i32) {
    if let Ok(mut registers) = sys::registers(thread)
        && rewind(thread, &mut registers).is_some()
    {
        // This fails only if the thread was killed.
        let _ = sys::set_registers(thread, libc::NT_PRSTATUS, &mut registers);
    }
}

/// The kernel looks at the result after the stop, and still returns `EINTR` if a handler runs.
#[cfg(target_arch = "x86_64")]
fn rewind(_: i32, registers: &mut sys::Registers) -> Option<()> {
    const ERESTARTNOHAND: u64 = 514_u64.wrapping_neg();
    let (number, result) = (libc::ORIG_RAX as usize, libc::RAX as usize);
    // An interrupted `close` has closed its descriptor.
    let can_repeat = !matches!(registers[number].cast_signed(), ..0 | libc::SYS_close);
    (can_repeat && registers[result] == EINTR).then(|| registers[result] = ERESTARTNOHAND)
}

/// The kernel has looked at the result before the stop, and forgotten the call. It shows the first
/// argument, which the result has replaced, only while it has a call's number.
#[cfg(target_arch = "aarch64")]
fn rewind(thread: i32, registers: &mut sys::Registers) -> Option<()> {
    use std::os::unix::fs::FileExt;
    const NT_ARM_SYSTEM_CALL: i32 = 0x404;
    const SVC: u32 = 0xd400_0001;
    let (result, number, counter) = (0, 8, 32);
    (registers[result] == EINTR && registers[number] != libc::SYS_close as u64).then_some(())?;
    let (mut instruction, previous) = ([0; 4], registers[counter].checked_sub(4)?);
    let memory = std::fs::File::open(format!("/proc/{thread}/mem")).ok()?;
    memory.read_exact_at(&mut instruction, previous).ok()?;
    (u32::from_le_bytes(instruction) == SVC).then_some(())?;
    sys::set_registers(thread, NT_ARM_SYSTEM_CALL, &mut [registers[number]]).ok()?;
    let first = call_field(thread, 1);
    sys::set_registers(thread, NT_ARM_SYSTEM_CALL, &mut [u64::MAX]).ok()?;
    (registers[result], registers[counter]) = (first?, previous);
    Some(())
}
