//! Copies a QEMU at a barrier. The copy has only the CPU's thread, and new sockets.
//!
//! It also gets the input that QEMU had not read. Without the monitor's thread, the stepper sets
//! links and reports a shutdown by itself.

use std::{
    ffi::{c_int, c_long, c_uint, c_ulong},
    fs::{self, File},
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
    time::Duration,
};

use super::{
    host::{Host, exit},
    sandbox::{SYSTEM_CALLS, checked, prctl},
};

const CLONE_PARENT: c_long = 0x8000;
const SIGCHLD: c_long = 17;
const SIGKILL: c_ulong = 9;
const PR_SET_PDEATHSIG: c_int = 1;
const F_GETFL: c_int = 3;
const F_SETFL: c_int = 4;
const EBUSY: c_int = 16;
/// Of a millisecond each.
const QUIET_POLLS_MAX: u32 = 10_000;

unsafe extern "C" {
    fn syscall(number: c_long, ...) -> c_long;
    fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
    fn dup2(from: c_int, to: c_int) -> c_int;
    safe fn eventfd(count: c_uint, flags: c_int) -> c_int;
}

/// Carries out a request to fork. It returns in both processes.
pub(super) fn fork(host: &Host, descriptors: i64) {
    let new = Vec::from_iter((0..descriptors).map(|_| host.receive_descriptor()));
    let pid = await_other_threads().and_then(|()| {
        const NONE: c_long = 0;
        // The C library's `fork` cannot make the copy a child of the host, which must reap it.
        // SAFETY: no memory is shared, and no other thread holds a lock.
        let pid = unsafe {
            syscall(
                SYSTEM_CALLS.clone.into(),
                CLONE_PARENT | SIGCHLD,
                NONE,
                NONE,
                NONE,
                NONE,
            )
        };
        checked(pid as c_int)
    });
    if matches!(pid, Ok(0)) && detach(&new).is_err() {
        exit(1);
    }
    drop(new);
    host.respond(pid.unwrap_or_else(|error| -error.raw_os_error().unwrap_or(EBUSY)));
}

/// Waits until all other threads sleep: a lock that one of them held would stay locked in the copy.
fn await_other_threads() -> io::Result<()> {
    let mut was_quiet = false;
    for _ in 0..QUIET_POLLS_MAX {
        let is_awake = |task: &fs::DirEntry| {
            let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            stat.rsplit_once(") ")
                .is_some_and(|(_, state)| !state.starts_with('S'))
        };
        let is_quiet = fs::read_dir("/proc/self/task")?
            .flatten()
            .filter(is_awake)
            .count()
            == 1;
        // Twice, because one thread may wake another that was already seen.
        if is_quiet && was_quiet {
            return Ok(());
        }
        if !is_quiet {
            std::thread::sleep(Duration::from_millis(1));
        }
        was_quiet = is_quiet;
    }
    Err(io::Error::from_raw_os_error(EBUSY))
}

/// Replaces each descriptor through which the copy would affect its original.
fn detach(new: &[(RawFd, OwnedFd)]) -> io::Result<()> {
    // If the host is gone already, the copy ends at its first message.
    prctl(PR_SET_PDEATHSIG, SIGKILL, 0)?;
    for entry in Vec::from_iter(fs::read_dir("/proc/self/fd")?.flatten()) {
        let number = entry
            .file_name()
            .to_string_lossy()
            .parse()
            .map_err(io::Error::other)?;
        let target = fs::read_link(entry.path()).unwrap_or_default();
        let target = target.to_string_lossy();
        if let Some((_, descriptor)) = new.iter().find(|(wanted, _)| *wanted == number) {
            replace(number, descriptor)?;
        } else if target == "anon_inode:[eventfd]" {
            // It is set: a needless wake-up does no harm, unlike a lost one.
            // SAFETY: the descriptor is new.
            replace(number, &unsafe {
                OwnedFd::from_raw_fd(checked(eventfd(1, 0))?)
            })?;
        } else if target.starts_with("socket:")
            && new.iter().all(|(_, own)| own.as_raw_fd() != number)
        {
            // The monitor, whose thread the copy lacks.
            replace(number, &File::open("/dev/null")?.into())?;
        }
    }
    Ok(())
}

fn replace(number: RawFd, new: &OwnedFd) -> io::Result<()> {
    // SAFETY: both descriptors are open, and stay so.
    unsafe {
        let flags = checked(fcntl(number, F_GETFL))?;
        checked(dup2(new.as_raw_fd(), number))?;
        checked(fcntl(number, F_SETFL, flags)).map(drop)
    }
}
