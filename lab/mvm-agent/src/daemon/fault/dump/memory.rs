//! Copies the memory of a stopped process, the most useful parts first (proc(5)).

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::elf::{Core, MAGIC};
use crate::daemon::fault::process::{present, text};

/// The beginning of a program identifies it: it has the build id and the sizes of all parts.
pub(super) const FILE_HEAD_BYTES: usize = 1024;
const STACK_TOP_BYTES: usize = 64 << 10;
/// A function may use so many bytes below the stack pointer.
const RED_ZONE_BYTES: usize = 128;
/// The limits are checked after each part of this size.
const PART_BYTES: usize = 1 << 20;

struct Mapping<'a> {
    range: Range<usize>,
    path: &'a str,
    is_code: bool,
    begins_file: bool,
    written_bytes: usize,
}

/// Adds at most `bytes_max`, and a quarter of the available memory. After the time `allowed`, it
/// adds only the parts that a backtrace needs.
pub(super) fn capture(
    core: &mut Core,
    pid: i32,
    bytes_max: usize,
    allowed: Duration,
) -> io::Result<()> {
    let (began, page) = (Instant::now(), rustix::param::page_size());
    let path = |name| format!("/proc/{pid}/{name}");
    let (memory, pagemap) = (File::open(path("mem"))?, File::open(path("pagemap"))?);
    let (smaps, program) = (text(path("smaps")), fs::read_link(path("exe"))?);
    let mut mappings = mappings(&smaps);
    let available = text("/proc/meminfo")
        .lines()
        .find_map(|it| size(it, "MemAvailable:"));
    let mut left = bytes_max.min(available.unwrap_or(0) / 4);
    let mut copy = |range: Range<usize>| {
        let mut bytes = vec![0; range.len().min(left)];
        if let Ok(count @ 1..) = memory.read_at(&mut bytes, range.start as u64) {
            bytes.truncate(count);
            left -= count;
            core.segments.push((range.start, bytes));
        }
    };
    for pointer in &core.stack_pointers {
        // After an overflow, the pointer is below its stack.
        let start = pointer.saturating_sub(RED_ZONE_BYTES);
        if let Some(stack) = mappings
            .iter()
            .find(|it| it.written_bytes > 0 && it.range.end > *pointer)
        {
            let start = start.max(stack.range.start);
            copy(start..stack.range.end.min(start + STACK_TOP_BYTES));
        }
    }
    let code = mappings
        .iter()
        .filter(|it| it.is_code && it.path.starts_with('/'));
    let code = Vec::from_iter(code.map(|it| it.path));
    for Mapping { range, path, .. } in mappings.iter().filter(|it| it.begins_file) {
        let mut head = [0; FILE_HEAD_BYTES];
        if *path == "[vdso]" {
            copy(range.clone());
        } else if code.contains(path)
            && memory.read_at(&mut head, range.start as u64).is_ok()
            && head.starts_with(MAGIC)
        {
            copy(range.start..range.start + page);
            core.files
                .push(((*path).to_owned(), crc32fast::hash(&head)));
        }
    }
    core.files
        .sort_by_key(|(path, _)| program.as_os_str() != &**path);
    mappings.retain(|it| it.written_bytes > 0);
    mappings.sort_by_key(|it| it.written_bytes);
    for Mapping { range, path, .. } in mappings {
        // These have the loader's list of libraries.
        let is_needed = range.len() <= PART_BYTES / 4 || code.contains(&path);
        let parts = range.clone().step_by(PART_BYTES);
        for at in parts.take_while(|_| is_needed || began.elapsed() < allowed) {
            for part in present(&pagemap, at..range.end.min(at + PART_BYTES)) {
                copy(part);
            }
        }
    }
    Ok(())
}

/// Leaves out the mappings that the process excludes from cores.
fn mappings(smaps: &str) -> Vec<Mapping<'_>> {
    let (mut all, mut lines) = (Vec::new(), smaps.lines());
    while let Some(line) = lines.next()
        && let [range, rights, offset, _, _, path] = Vec::from_iter(line.splitn(6, ' '))[..]
        && let Some((start, end)) = range.split_once('-')
        && let [Ok(start), Ok(end), Ok(offset)] =
            [start, end, offset].map(|it| usize::from_str_radix(it, 16))
        && let Some(written_bytes) = lines.find_map(|it| size(it, "Anonymous:"))
        && let Some(flags) = lines.find(|it| it.starts_with("VmFlags:"))
    {
        all.extend((!flags.contains(" dd")).then(|| Mapping {
            range: start..end,
            path: path.trim_start(),
            is_code: rights.contains('x'),
            begins_file: offset == 0,
            written_bytes,
        }));
    }
    all
}

fn size(line: &str, key: &str) -> Option<usize> {
    let kib = line.strip_prefix(key)?.strip_suffix("kB")?;
    Some(kib.trim().parse::<usize>().ok()? << 10)
}
