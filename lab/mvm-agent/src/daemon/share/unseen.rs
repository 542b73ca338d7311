//! Tells the lab of each watch and directory lock in volumes, for which FUSE has no requests.
//!
//! Locks come from a tracepoint. Attributes are never cached, so `inotify_add_watch` waits for a
//! `GETATTR` of its target, and `/proc` shows the call meanwhile. If either source fails, a watch
//! or lock is assumed, which can only make a failure unknown.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::{thread::sleep, time::Duration};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::fuse::{HEADER_BYTES, answered, u32_at, u64_at};
use super::spawn_with_our_priority;
use crate::container::{SHARED_VOLUMES, VolumeLink};

const LOOKUP: u32 = 1;
const GETATTR: u32 = 3;
const OPENDIR: u32 = 27;
/// The second is for 32-bit programs. Its 64-bit namesake asks for no attributes.
const ADD_WATCH: [libc::c_long; 2] = [
    libc::SYS_inotify_add_watch,
    if cfg!(target_arch = "x86_64") {
        292
    } else {
        317
    },
];
const TRACING: &str = "/sys/kernel/tracing";
const REMEMBERED_MAX: usize = 64;
/// A caller may have lost the processor before it could begin to wait.
const RUNNING_MS_MAX: u32 = 1000;

pub(super) struct DescriptorTracer {
    traces_locks: bool,
    /// The `GETATTR` requests that have no reply yet.
    waiting: Vec<Vec<u8>>,
    /// The threads whose last request was for a watch, and the line about it.
    watchers: Vec<(u32, String)>,
}

impl DescriptorTracer {
    pub(super) fn new(send: impl Fn(Vec<u8>) + Send + 'static) -> Self {
        let reader = |events| spawn_with_our_priority(move || report_locks(events, &send));
        Self {
            traces_locks: trace_locks().and_then(reader).is_ok(),
            waiting: Vec::new(),
            watchers: Vec::new(),
        }
    }

    /// Returns a message for the lab.
    pub(super) fn note_request(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let thread = u32_at(request, 32)?;
        let last = self.watchers.iter().position(|it| it.0 == thread);
        let last = last.map(|index| self.watchers.remove(index).1);
        match u32_at(request, 4)? {
            // The directory was only on the way to the target.
            LOOKUP => return Some(message(&format!("-{}", last?))),
            // A flag means that the file is open, as in a read.
            GETATTR if u32_at(request, HEADER_BYTES)? == 0 => self.waiting.push(request.to_vec()),
            OPENDIR if !self.traces_locks => return Some(lock(u64_at(request, 16)?, "WRITE")),
            _ => {}
        }
        None
    }

    /// Returns a message for the lab. The kernel must not have the reply yet.
    pub(super) fn note_reply(&mut self, reply: &[u8]) -> Option<Vec<u8>> {
        let index = self
            .waiting
            .iter()
            .position(|it| u64_at(it, 8) == answered(reply))?;
        let request = self.waiting.swap_remove(index);
        let (node, thread) = (u64_at(&request, 16)?, u32_at(&request, 32)?);
        let line = format!(
            "inotify wd:0 ino:{node:x} sdev:0 mask:{:x}",
            watch_mask(thread)?
        );
        if self.watchers.len() == REMEMBERED_MAX {
            self.watchers.remove(0);
        }
        self.watchers.push((thread, line.clone()));
        Some(message(&line))
    }
}

/// Returns the events of the watch that a waiting thread is adding, or may be.
fn watch_mask(thread: u32) -> Option<u64> {
    let (path, mut bytes) = (format!("/proc/{thread}/syscall"), [0; 256]);
    for _ in 0..RUNNING_MS_MAX {
        let Ok(count) = File::open(&path).and_then(|mut it| it.read(&mut bytes)) else {
            break;
        };
        let mut words = str::from_utf8(&bytes[..count]).ok()?.split(" 0x");
        match words.next()?.parse() {
            Ok(call) if !ADD_WATCH.contains(&call) => return None,
            Ok(_) => return u64::from_str_radix(words.nth(2)?, 16).ok(),
            Err(_) => sleep(Duration::from_millis(1)),
        }
    }
    Some(libc::IN_ALL_EVENTS.into())
}

/// Locks of files go to the lab instead, and do not reach this tracepoint.
fn trace_locks() -> io::Result<File> {
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let ours = mounts
        .lines()
        .find(|it| it.split(' ').nth(4) == Some(SHARED_VOLUMES));
    let minor = ours.and_then(|it| it.split([' ', ':']).nth(3));
    let filter = format!("s_dev == {}", minor.ok_or(io::ErrorKind::NotFound)?);
    mount("tracefs", TRACING, "tracefs", MountFlags::empty(), None)?;
    for (file, value) in [
        ("buffer_size_kb", "128"),
        ("trace_options", "norecord-cmd"),
        ("trace_options", "nocontext-info"),
        ("events/filelock/flock_lock_inode/filter", filter.as_str()),
        ("events/filelock/flock_lock_inode/enable", "1"),
    ] {
        fs::write(format!("{TRACING}/{file}"), value)?;
    }
    let events = File::open(format!("{TRACING}/trace_pipe"));
    unmount(TRACING, UnmountFlags::DETACH)?;
    events
}

fn report_locks(events: File, send: &dyn Fn(Vec<u8>)) {
    let mut known = Vec::new();
    for line in BufReader::new(events).lines().map_while(Result::ok) {
        let node = line.split(' ').find_map(|it| it.strip_prefix("ino=0x"));
        let node = node.and_then(|it| u64::from_str_radix(it, 16).ok());
        // Other lines say that events were lost. Node 0 stands for any directory.
        let kind = if line.contains("F_RDLCK") {
            "READ"
        } else {
            "WRITE"
        };
        let message = lock(node.unwrap_or(0), kind);
        if !line.contains("F_UNLCK") && !known.contains(&message) {
            known.truncate(REMEMBERED_MAX);
            known.push(message.clone());
            send(message);
        }
    }
    send(lock(0, "WRITE"));
}

fn lock(node: u64, kind: &str) -> Vec<u8> {
    message(&format!("FLOCK ADVISORY {kind} 0 0:0:{node} 0 EOF"))
}

fn message(line: &str) -> Vec<u8> {
    [VolumeLink::DESCRIPTOR, line.as_bytes()].concat()
}
