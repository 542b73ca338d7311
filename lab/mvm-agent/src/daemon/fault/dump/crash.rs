//! The kernel's handler of core dumps (core(5)). The process ends when standard input is closed.

use std::fs::{self, File};
use std::io::{self, Read};
use std::time::Duration;

use super::{elf::Core, memory, store};
use crate::daemon::fault::process::text;
use crate::fault::{CORE_BYTES_MAX, CRASH_REPORT, Crash, DUMP_BEGINS, DUMP_ENDS};

/// The usual and the strict limit of the time by which a core delays the end of a process.
const DELAY: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(3);
/// Only the host learns which crash counts. So many cores of a run are saved, most of them small.
const CORES_MAX: usize = 200;
const LARGE_CORES_MAX: usize = 8;
const SMALL_CORE_BYTES: usize = 4 << 20;
/// Larger programs are copied after the verdict, so that the test does not lose CPU time.
const EARLY_FILES_BYTES: u64 = 8 << 20;

pub(in crate::daemon::fault) fn handle_crash(crash: Crash) -> io::Result<()> {
    let Crash { pid, signal, .. } = crash;
    let log = |line: &str| _ = fs::write("/dev/kmsg", format!("<{}>{line}\n", crash.log_level));
    let [name, groups] = ["comm", "cgroup"].map(|file| text(format!("/proc/{pid}/{file}")));
    let name = name.lines().next().ok_or(io::ErrorKind::NotFound)?;
    log(DUMP_BEGINS);
    if crash.is_reported {
        let group = groups.lines().last().unwrap_or("/");
        log(&format!("{CRASH_REPORT}{signal} in {group}: {name}"));
    }
    crate::daemon::fault::buffered_output::flush([pid]);
    let (mut head, lock) = (Vec::new(), File::create(store::LOCK));
    // Some servers stop their workers with SIGQUIT.
    let lock = lock
        .ok()
        .filter(|_| crash.is_saved && signal != libc::SIGQUIT);
    let captured = lock.as_ref().and_then(|lock| capture(pid, lock, &mut head));
    if crash.limit_bytes > 0
        && let Ok(mut own) = File::create(format!("/proc/{pid}/cwd/core"))
    {
        let _ = io::copy(
            &mut head.chain(io::stdin()).take(crash.limit_bytes),
            &mut own,
        );
    }
    let number = captured.as_ref().map(|(number, _)| format!(" {number}"));
    log(&format!("{DUMP_ENDS}{}", number.unwrap_or_default()));
    // A thread that waits for a disk would keep it open.
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    let (number, core) = captured.ok_or(io::ErrorKind::NotFound)?;
    let files_bytes = u64::from(number < LARGE_CORES_MAX) * EARLY_FILES_BYTES;
    store::save(&number.to_string(), pid, &core, files_bytes)
}

/// Returns the number of a new directory, and the core for it.
fn capture(pid: i32, lock: &File, head: &mut Vec<u8>) -> Option<(usize, Core)> {
    let is_alone = lock.try_lock().is_ok();
    lock.lock_shared().ok()?;
    let mut core = Core::of_kernel(io::stdin(), head)?;
    let work = move || {
        let number = (0..CORES_MAX).find(|it| store::create(&it.to_string()).is_ok())?;
        let is_large = is_alone && number < LARGE_CORES_MAX;
        let bytes = if is_large {
            CORE_BYTES_MAX
        } else {
            SMALL_CORE_BYTES
        };
        memory::capture(&mut core, pid, bytes, DELAY).ok()?;
        Some((number, core))
    };
    let (sender, result) = std::sync::mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || _ = sender.send(work()))
        .ok()?;
    result.recv_timeout(DELAY_MAX).ok()?
}
