//! The sockets that processes of the host have, from `/proc`. A process that has ended, or belongs
//! to another user, has none.

use std::{
    collections::BTreeSet,
    fs::{self, DirEntry},
    process,
};

/// Returns the inodes of the sockets of these processes and their descendants. The search stops at
/// our own process, since a server may be its ancestor.
pub(super) fn sockets_of_families(roots: &[u32]) -> BTreeSet<u32> {
    let (mut left, mut inodes) = (roots.to_vec(), BTreeSet::new());
    let mut seen = BTreeSet::from([process::id()]);
    while let Some(pid) = left.pop() {
        if !seen.insert(pid) {
            continue;
        }
        for thread in entries(&format!("/proc/{pid}/task")) {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            left.extend(children.split(' ').flat_map(str::parse::<u32>));
        }
        inodes.extend(sockets_of(pid));
    }
    inodes
}

/// Returns the processes that have a socket.
pub(super) fn holders(inode: u32) -> Vec<u32> {
    entries("/proc")
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| sockets_of(*pid).any(|own| own == inode))
        .collect()
}

fn sockets_of(pid: u32) -> impl Iterator<Item = u32> {
    entries(&format!("/proc/{pid}/fd")).filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        let inode = target.to_str()?.strip_prefix("socket:[")?;
        inode.strip_suffix(']')?.parse().ok()
    })
}

fn entries(directory: &str) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}
