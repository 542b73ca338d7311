//! Logs the output that processes still have in the C library's buffer, before they end.
//!
//! It only reads their memory. A terminal would also avoid the loss, but makes servers change the
//! colours and format of their logs. A preloaded library misses static programs, and stops those
//! with AddressSanitizer.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::mpsc;
use std::time::Duration;

use rustix::net::{SocketAddrUnix, getpeername};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::process::{self, text};
use crate::{daemon::sys, fault::BUFFERED};

/// A pipe may be full.
const ALLOWED: Duration = Duration::from_secs(1);
/// Bounds the time for a static program with much data.
const READ_BYTES_MAX: usize = 4 << 20;
const JOURNAL: &str = "/run/systemd/journal/stdout";

/// Flushes the processes of a group that `signal` is about to end without a handler.
pub(in crate::daemon) fn before_signal(group: Pid, signal: i32) {
    match signal {
        // For the processes, this is the instant of the kill.
        libc::SIGKILL => _ = sys::signal_group(group, libc::SIGSTOP),
        libc::SIGTERM => {}
        _ => return,
    }
    let is_handled = |line: &str| {
        matches!(line.split_once(":\t"), Some(("SigBlk" | "SigIgn" | "SigCgt", set))
            if u64::from_str_radix(set, 16).is_ok_and(|set| set >> (signal - 1) & 1 == 1))
    };
    flush(process::pids().into_iter().flatten().filter(|pid| {
        sys::group_of(*pid) == group.as_raw_nonzero().get()
            && !text(format!("/proc/{pid}/status")).lines().any(is_handled)
    }));
}

/// Writes each process's buffer to its standard output, and returns the names of those that had
/// any. A process that continues writes it again.
pub(super) fn flush(pids: impl IntoIterator<Item = i32>) -> Vec<String> {
    let (pids, (sender, names)) = (Vec::from_iter(pids), mpsc::channel());
    let _ = std::thread::Builder::new().spawn(move || {
        let mut written = Vec::new();
        let names = pids.into_iter().filter_map(|pid| {
            let (buffer, (target, mut log)) = (buffer_of(pid)?, log_of(pid)?);
            // A forked child has a copy of its parent's buffer.
            let output = Some((target, buffer)).filter(|it| !written.contains(it))?;
            log.write_all(output.1.as_bytes()).ok()?;
            written.push(output);
            Some(text(format!("/proc/{pid}/comm")).trim_end().to_owned())
        });
        sender.send(names.collect())
    });
    names.recv_timeout(ALLOWED).unwrap_or_default()
}

/// Returns the standard output if the journal or the agent reads it as a log. Any other may be
/// data, which a kill must lose.
fn log_of(pid: i32) -> Option<(std::path::PathBuf, File)> {
    let link = |pid, name| fs::read_link(format!("/proc/{pid}/{name}")).ok();
    let (output, agent) = (link(pid, "fd/1")?, fs::read_link("/proc/self/exe").ok());
    let is_ours = link(pid, "fd/2").as_ref() == Some(&output)
        && process::pids().ok()?.any(|it| {
            (it == 1 || link(it, "exe") == agent)
                && process::descriptors(it).any(|(_, target)| target == output)
        });
    let process = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    let log = File::from(pidfd_getfd(process, 1, PidfdGetfdFlags::empty()).ok()?);
    let is_log = match getpeername(&log) {
        Ok(peer) => SocketAddrUnix::try_from(peer?) == SocketAddrUnix::new(JOURNAL),
        Err(_) => is_ours && output.to_string_lossy().starts_with("pipe:"),
    };
    is_log.then_some((output, log))
}

/// Finds `stdout` in the data of the C library, or else of the program.
fn buffer_of(pid: i32) -> Option<String> {
    let maps = text(format!("/proc/{pid}/maps"));
    let mut data = maps
        .lines()
        .filter(|it| it.contains(" rw-p ") && it.contains('/'));
    let is_libc = |line: &&str| {
        ["/libc.so", "/libc-2", "/ld-musl"]
            .iter()
            .any(|it| line.contains(it))
    };
    let line = data.clone().find(is_libc).or(data.next())?;
    let mut bounds = line
        .split(['-', ' '])
        .map_while(|it| usize::from_str_radix(it, 16).ok());
    let open = |name| File::open(format!("/proc/{pid}/{name}")).ok();
    let (memory, pagemap) = (open("mem")?, open("pagemap")?);
    let tail = |it: Range<usize>| it.start.max(it.end.saturating_sub(READ_BYTES_MAX))..it.end;
    let read = |range: Range<usize>| {
        let mut bytes = vec![0; range.len()];
        memory.read_exact_at(&mut bytes, range.start as u64).ok()?;
        Some(bytes)
    };
    let parts = process::present(&pagemap, tail(bounds.next()?..bounds.next()?));
    let find = |part| read(part)?.as_chunks().0.windows(16).find_map(unwritten);
    let buffer = read(tail(parts.into_iter().find_map(find)?))?;
    let buffer = String::from_utf8_lossy(&buffer);
    Some(buffer.lines().flat_map(|it| [it, BUFFERED, "\n"]).collect())
}

/// Returns the addresses of unwritten output, if these words begin a `FILE` of descriptor 1.
fn unwritten(file: &[[u8; 8]]) -> Option<Range<usize>> {
    let word = |index: usize| usize::from_le_bytes(file[index]);
    let range = match word(0) {
        // glibc's `struct_FILE.h`: the magic number, `_fileno`, `_IO_write_base`, `_IO_write_ptr`.
        0xfbad_0000..=0xfbad_ffff if word(14) as u32 == 1 => word(4)..word(5),
        // musl's `stdio_impl.h`: `F_PERM | F_NORD`, `fd`, `wbase` at `buf`, `wpos` up to `wend`.
        5 if word(15) == 1 && word(7) == word(11) && word(5) <= word(4) => word(7)..word(5),
        _ => return None,
    };
    (!range.is_empty()).then_some(range)
}
