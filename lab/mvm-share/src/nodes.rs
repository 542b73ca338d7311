//! Maps the FUSE node ids that a guest's kernel holds to paths.
//!
//! A node is a location, not an open file, so lookups cost the host no descriptors. The folder may
//! change concurrently, so the file at a location is checked against the node's [`FileIdentity`].

use std::{
    collections::HashMap,
    ffi::{OsStr, OsString},
    hash::{DefaultHasher, Hasher},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FileType, Stat},
    io::Errno,
};

use crate::fuse::EntryName;

/// The node id of the served folder.
pub(crate) const ROOT: u64 = 1;

/// The limit on nodes per machine. The kernel forgets a node as soon as it is unused.
const NODES_MAX: usize = 64 * 1024;

/// Distinguishes a file from its replacement at the same path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileIdentity {
    inode: u64,
    /// Included because inode numbers are reused.
    file_type: FileType,
}

impl FileIdentity {
    pub(crate) fn of(stat: &Stat) -> Self {
        Self {
            inode: stat.st_ino,
            file_type: FileType::from_raw_mode(stat.st_mode),
        }
    }
}

#[derive(Debug)]
struct FuseNode {
    /// The parent node and the name; `None` after the file was removed or replaced.
    location: Option<(u64, OsString)>,
    identity: FileIdentity,
    /// The number of lookups that the kernel has not forgotten.
    lookups: u64,
}

/// The nodes that one kernel holds.
#[derive(Debug)]
pub(crate) struct NodeTable {
    nodes: HashMap<u64, FuseNode>,
    locations: HashMap<(u64, OsString), u64>,
    last: u64,
}

/// Returns the base of a session's node ids and file handles.
///
/// The mount outlives sessions, and an id from an earlier session must be stale instead of naming
/// another file. The ranges of two sessions collide with a probability of one in a billion.
pub(crate) fn first_number(session: u64) -> u64 {
    // Leaves room for 2^32 ids.
    (session >> 1 | 1 << 32) & !0xffff_ffff
}

/// Returns an inode number that depends only on the path.
pub(crate) fn inode(path: &Path) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(path.as_os_str().as_bytes());
    // Never 0, and positive even as a signed number.
    hasher.finish() >> 2 | 2
}

impl NodeTable {
    pub(crate) fn of(session: u64) -> Self {
        Self {
            nodes: HashMap::new(),
            locations: HashMap::new(),
            last: first_number(session),
        }
    }

    /// Returns a node's path relative to the served folder.
    pub(crate) fn path(&self, node: u64) -> Result<PathBuf, Errno> {
        let mut names = Vec::new();
        let mut at = node;
        while at != ROOT {
            let (folder, name) = self.location(at)?;
            names.push(name);
            // Only a malicious kernel can create such a cycle.
            if names.len() > self.nodes.len() {
                return Err(Errno::STALE);
            }
            at = folder;
        }
        names.push(OsStr::new("."));
        Ok(names.into_iter().rev().collect())
    }

    /// Returns a node's parent and name.
    pub(crate) fn location(&self, node: u64) -> Result<(u64, &OsStr), Errno> {
        let location = self
            .nodes
            .get(&node)
            .and_then(|node| node.location.as_ref());
        let (folder, name) = location.ok_or(Errno::STALE)?;
        Ok((*folder, name))
    }

    /// Returns a node's identity at its lookup; `None` for the root.
    pub(crate) fn identity(&self, node: u64) -> Option<FileIdentity> {
        self.nodes.get(&node).map(|node| node.identity)
    }

    /// Counts a successful lookup, and returns the node id.
    pub(crate) fn record_lookup(
        &mut self,
        folder: u64,
        name: EntryName<'_>,
        stat: &Stat,
    ) -> Result<u64, Errno> {
        let location = (folder, name.get().to_owned());
        let identity = FileIdentity::of(stat);
        if let Some(number) = self.locations.get(&location)
            && let Some(node) = self.nodes.get_mut(number)
            && node.identity == identity
        {
            node.lookups = node.lookups.saturating_add(1);
            return Ok(*number);
        }
        if self.nodes.len() >= NODES_MAX {
            return Err(Errno::NFILE);
        }
        self.detach(&location);
        self.last += 1;
        self.locations.insert(location.clone(), self.last);
        let node = FuseNode {
            location: Some(location),
            identity,
            lookups: 1,
        };
        self.nodes.insert(self.last, node);
        Ok(self.last)
    }

    /// Subtracts `times` lookups, and removes the node if none remain.
    pub(crate) fn forget(&mut self, number: u64, times: u64) {
        let Some(node) = self.nodes.get_mut(&number) else {
            return;
        };
        node.lookups = node.lookups.saturating_sub(times);
        if node.lookups == 0
            && let Some(FuseNode {
                location: Some(location),
                ..
            }) = self.nodes.remove(&number)
        {
            self.locations.remove(&location);
        }
    }

    /// Records that a name was removed.
    pub(crate) fn record_removal(&mut self, folder: u64, name: EntryName<'_>) {
        self.detach(&(folder, name.get().to_owned()));
    }

    /// Records a rename, which replaces any node at the target.
    pub(crate) fn record_rename(&mut self, from: (u64, EntryName<'_>), to: (u64, EntryName<'_>)) {
        let to = (to.0, to.1.get().to_owned());
        let from = (from.0, from.1.get().to_owned());
        if from == to {
            return;
        }
        self.detach(&to);
        if let Some(number) = self.locations.remove(&from)
            && let Some(node) = self.nodes.get_mut(&number)
        {
            node.location = Some(to.clone());
            self.locations.insert(to, number);
        }
    }

    fn detach(&mut self, location: &(u64, OsString)) {
        if let Some(number) = self.locations.remove(location)
            && let Some(node) = self.nodes.get_mut(&number)
        {
            node.location = None;
        }
    }
}
