//! Logs the output that processes still have in the C library's buffer, before they end.
//!
//! It only reads their memory. A terminal would also avoid the loss, but makes servers change the
//! colours and format of their logs. A preloaded library misses static programs, and stops those
//! with AddressSanitizer.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::sync::mpsc;
use std::time::Duration;

use rustix::net::{SocketAddrUnix, getpeername};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

/// Memory may be on a disk that stalls, and a pipe may be full.
const ALLOWED: Duration = Duration::from_secs(1);
/// Bounds the time for a static program with much data.
const READ_BYTES_MAX: u64 = 4 << 20;
const JOURNAL: &str = "/run/systemd/journal/stdout";

/// Writes each process's buffer to its standard output, and returns the names of those that had
/// any. A process that continues writes it again.
pub(in crate::daemon) fn flush(pids: impl IntoIterator<Item = i32>) -> Vec<String> {
    let (pids, (sender, names)) = (Vec::from_iter(pids), mpsc::channel());
    let _ = std::thread::Builder::new().spawn(move || {
        let mut written = Vec::new();
        let names = pids.into_iter().filter_map(|pid| {
            let (target, mut log) = log_of(pid)?;
            // A forked child has a copy of its parent's buffer.
            let output = Some((target, buffer_of(pid)?)).filter(|it| !written.contains(it))?;
            log.write_all(&output.1).ok()?;
            written.push(output);
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
            Some(name.trim_end().to_owned())
        });
        sender.send(names.collect())
    });
    names.recv_timeout(ALLOWED).unwrap_or_default()
}

/// Returns the standard output, unless it may be data, which a kill must lose.
fn log_of(pid: i32) -> Option<(std::path::PathBuf, File)> {
    let [output, errors] = [1, 2].map(|it| fs::read_link(format!("/proc/{pid}/fd/{it}")).ok());
    let process = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    let log = File::from(pidfd_getfd(process, 1, PidfdGetfdFlags::empty()).ok()?);
    let is_log = match getpeername(&log) {
        Ok(peer) => SocketAddrUnix::try_from(peer?) == SocketAddrUnix::new(JOURNAL),
        Err(_) => output == errors && log.metadata().ok()?.file_type().is_fifo(),
    };
    is_log.then_some((output?, log))
}

/// Finds `stdout` in the data of the C library, or else of the program.
fn buffer_of(pid: i32) -> Option<Vec<u8>> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).ok()?;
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
        .map_while(|it| u64::from_str_radix(it, 16).ok());
    let memory = File::open(format!("/proc/{pid}/mem")).ok()?;
    let read = |range: Range<u64>| {
        let start = range.start.max(range.end.saturating_sub(READ_BYTES_MAX));
        let mut bytes = vec![0; (range.end - start) as usize];
        memory.read_exact_at(&mut bytes, start).ok().map(|()| bytes)
    };
    let data = read(bounds.next()?..bounds.next()?)?;
    let mut buffer = read(data.as_chunks().0.windows(16).find_map(unwritten)?)?;
    buffer.extend((!buffer.ends_with(b"\n")).then_some(b'\n'));
    Some(buffer)
}

/// Returns the addresses of unwritten output, if these words begin a `FILE` of descriptor 1.
fn unwritten(file: &[[u8; 8]]) -> Option<Range<u64>> {
    let word = |index: usize| u64::from_le_bytes(file[index]);
    let range = match word(0) {
        // glibc's `struct_FILE.h`: the magic number, `_fileno`, `_IO_write_base`, `_IO_write_ptr`.
        0xfbad_0000..=0xfbad_ffff if word(14) as u32 == 1 => word(4)..word(5),
        // musl's `stdio_impl.h`: `F_PERM | F_NORD`, `fd`, `wbase` at `buf`, `wpos` up to `wend`.
        5 if word(15) == 1 && word(7) == word(11) && word(5) <= word(4) => word(7)..word(5),
        _ => return None,
    };
    (!range.is_empty()).then_some(range)
}
