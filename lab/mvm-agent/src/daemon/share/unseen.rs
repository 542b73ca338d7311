//! Tells the lab of watches and directory locks in volumes, for which FUSE has no requests.
//!
//! Locks may be brief, so they are listed while a request that they may protect waits. A watch
//! follows a request of its process, and matters if that waits for it, so a thread looks later.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{fs, io, path::Path, thread};

use super::{fuse::u32_at, spawn_with_our_priority};
use crate::container::{SHARED_VOLUMES, VolumeLink};

/// Each search takes at most one part in so many of the time, apart from a burst.
const TIME_PARTS: u32 = 40;
const BURST: Duration = Duration::from_secs(2);
const WATCH_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Sampler {
    minor: u32,
    open_folders: u32,
    spent_until: Instant,
    /// Thread ids, as bytes: another type of channel would enlarge the agent.
    callers: Sender<Vec<u8>>,
}

impl Sampler {
    pub(super) fn new(send: impl Fn(Vec<u8>) + Send + 'static) -> io::Result<Self> {
        let mounts = fs::read_to_string("/proc/self/mountinfo")?;
        let ours = mounts
            .lines()
            .find(|it| it.split(' ').nth(4) == Some(SHARED_VOLUMES));
        let minor = ours.and_then(|it| it.split([' ', ':']).nth(3)?.parse().ok());
        let minor: u32 = minor.unwrap_or(0);
        let (callers, queue) = channel();
        spawn_with_our_priority(move || search(&queue, minor, &send))?;
        Ok(Self {
            minor,
            open_folders: 0,
            spent_until: Instant::now(),
            callers,
        })
    }

    pub(super) fn note(&mut self, request: &[u8], link: &mut VolumeLink) {
        match u32_at(request, 4) {
            // GETATTR, by which the kernel checks the permission to watch or to open.
            Some(3) => drop(self.callers.send(request[32..36].to_vec())),
            // OPENDIR and RELEASEDIR.
            Some(27) => self.open_folders += 1,
            Some(29) => self.open_folders = self.open_folders.saturating_sub(1),
            // These open, read or change something.
            Some(4..=16 | 35) if self.open_folders > 0 => {
                let now = Instant::now();
                if self.spent_until < now + BURST {
                    report("/proc/locks".as_ref(), self.minor, &mut |it| link.push(it));
                    self.spent_until = self.spent_until.max(now) + now.elapsed() * TIME_PARTS;
                }
            }
            _ => {}
        }
    }
}

fn search(callers: &Receiver<Vec<u8>>, minor: u32, mut send: &dyn Fn(Vec<u8>)) {
    let list = |path: String| fs::read_dir(path).into_iter().flatten().flatten();
    let mut spent_until = Instant::now();
    while let Ok(first) = callers.recv() {
        let mut threads = vec![first];
        for caller in callers.try_iter() {
            threads.extend((!threads.contains(&caller)).then_some(caller));
        }
        thread::sleep(WATCH_DELAY.max(spent_until - (Instant::now() + BURST)));
        let (now, mut seen) = (Instant::now(), Vec::new());
        for id in threads.iter().filter_map(|it| u32_at(it, 0)) {
            let leader = list(format!("/proc/{id}/task"))
                .next()
                .map(|it| it.file_name());
            if !seen.contains(&leader) {
                seen.push(leader);
                for file in list(format!("/proc/{id}/fdinfo")) {
                    report(&file.path(), minor, &mut send);
                }
            }
        }
        spent_until = spent_until.max(now) + now.elapsed() * TIME_PARTS;
    }
}

/// Sends the lines of `file` about the device `minor`.
fn report(file: &Path, minor: u32, send: &mut dyn FnMut(Vec<u8>)) {
    let marks = [format!(" sdev:{minor:x} "), format!(" 00:{minor:02x}:")];
    for line in fs::read_to_string(file).unwrap_or_default().lines() {
        if marks.iter().any(|it| line.contains(it.as_str())) {
            send([VolumeLink::DESCRIPTOR, line.as_bytes()].concat());
        }
    }
}
