//! The inodes and folders of all volumes. Guests' kernels check permissions.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    time::Duration,
};

use mvm_agent::container::BootId;
use rustix::{
    fs::{FileType, Mode},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use super::{
    MachineId,
    blocks::{BlockStore, FileContent},
    stale_pages::StalePages,
    usage::FileUse,
};
use crate::nodes::ROOT;

/// The limit on names and on inodes, which are in the host's memory.
pub(super) const FILES_MAX: usize = 1_000_000;
/// A removed file stays for so long, because another machine may have looked it up to open it.
const ORPHAN_LIFETIME: Duration = Duration::from_secs(10);
pub(super) const FOLDER_MODE: u32 = 0o040_755;

/// A folder and a name in it.
pub(super) type Location<'n> = (u64, &'n [u8]);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Inode {
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    /// Whether it is from a bind mount's source, and no guest has set its owner.
    pub(super) is_of_host: bool,
    pub(super) accessed: Duration,
    pub(super) modified: Duration,
    pub(super) changed: Duration,
    pub(super) links: u32,
    /// The number of handles and mounts.
    pub(super) references: u32,
    /// For a symbolic link, its target.
    pub(super) content: FileContent,
    /// The folder and the name that it got last.
    pub(super) location: (u64, Vec<u8>),
    /// A folder's names and inodes, by their offset in a listing.
    pub(super) entries: BTreeMap<u64, (Vec<u8>, u64)>,
    offsets: BTreeMap<Vec<u8>, u64>,
    /// The kernel in which a socket or a pipe lives, with the user and group that made it.
    pub(super) holder: Option<(BootId, (u32, u32))>,
    /// The machines that have used its content since another machine changed it.
    pub(super) cached_by: BTreeSet<MachineId>,
    pub(super) stale_pages: StalePages,
    pub(super) writers: BTreeMap<MachineId, FileUse>,
    pub(super) missed: BTreeMap<MachineId, MissedEvents>,
}

/// Masks of the `inotify` events that other machines have caused since a machine used an inode.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct MissedEvents {
    pub(super) since_first_use: u64,
    pub(super) since_last_use: u64,
}

impl Inode {
    pub(super) fn new(mode: u32, owner: (u32, u32)) -> Self {
        Self {
            mode,
            owner,
            ..Self::default()
        }
    }

    pub(super) fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(super) fn is_folder(&self) -> bool {
        self.file_type() == FileType::Directory
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct FileTree {
    pub(super) blocks: BlockStore,
    inodes: BTreeMap<u64, Inode>,
    names: usize,
    /// Inodes without names and references, each with the time at which it lost the last.
    orphans: VecDeque<(Duration, u64)>,
    last_number: u64,
    pub(super) now: Duration,
}

impl FileTree {
    pub(super) fn new(blocks: BlockStore) -> Self {
        let root = Inode {
            links: 1,
            ..Inode::new(FOLDER_MODE, (0, 0))
        };
        Self {
            blocks,
            inodes: [(ROOT, root)].into(),
            names: 0,
            orphans: VecDeque::new(),
            // Offsets 1 and 2 are those of `.` and `..`.
            last_number: 2,
            now: Duration::ZERO,
        }
    }

    /// Sets the time. It always advances, because kernels notice changes by modification times.
    pub(super) fn tick(&mut self, now: Duration) {
        self.now = now.max(self.now + Duration::from_nanos(1));
        self.drop_orphans(self.now.saturating_sub(ORPHAN_LIFETIME));
    }

    /// Returns a number for an inode, an offset or a handle. None is used twice.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn get(&self, node: u64) -> Result<&Inode, Errno> {
        self.inodes.get(&node).ok_or(Errno::STALE)
    }

    pub(super) fn get_mut(&mut self, node: u64) -> Result<&mut Inode, Errno> {
        self.inodes.get_mut(&node).ok_or(Errno::STALE)
    }

    pub(super) fn find(&self, (folder, name): Location<'_>) -> Result<u64, Errno> {
        let folder = self.folder(folder)?;
        Ok(folder.entries[folder.offsets.get(name).ok_or(Errno::NOENT)?].1)
    }

    pub(super) fn sockets_of(&self, boot: BootId) -> Vec<String> {
        (self.inodes.values())
            .filter(|it| it.file_type() == FileType::Socket && it.links > 0)
            .filter(|it| it.holder.is_some_and(|(holder, _)| holder == boot))
            .map(|it| String::from_utf8_lossy(&it.location.1).into_owned())
            .collect()
    }

    /// Returns the path that a node got last, relative to `base`, if it is there.
    pub(super) fn path_below(&self, base: u64, mut node: u64) -> Option<PathBuf> {
        let mut names = Vec::new();
        while node != base {
            let (folder, name) = &self.inodes.get(&node)?.location;
            names.push(OsStr::from_bytes(name));
            node = *folder;
        }
        Some(names.into_iter().rev().collect())
    }

    /// Returns the numbers of free blocks and files.
    pub(super) fn room(&self) -> (u64, u64) {
        let orphans = BTreeSet::from_iter(self.orphans.iter().map(|(_, node)| node));
        let orphans = orphans.iter().filter_map(|node| self.inodes.get(node));
        let blocks: u64 = orphans.map(|inode| inode.content.block_count()).sum();
        (
            self.blocks.available() + blocks,
            (FILES_MAX - self.names) as u64,
        )
    }

    pub(super) fn create(&mut self, at: Location<'_>, mut inode: Inode) -> Result<u64, Errno> {
        self.check_vacant(at)?;
        let folder = self.get(at.0)?;
        if folder.mode & Mode::SGID.bits() != 0 {
            inode.owner.1 = folder.owner.1;
            if inode.is_folder() {
                inode.mode |= Mode::SGID.bits();
            }
        }
        (inode.accessed, inode.modified) = (self.now, self.now);
        let node = self.next_number();
        self.inodes.insert(node, inode);
        self.add_name(at, node, None).map(|()| node)
    }

    pub(super) fn link(&mut self, at: Location<'_>, node: u64) -> Result<(), Errno> {
        self.check_vacant(at)?;
        match self.get(node)? {
            inode if inode.is_folder() => Err(Errno::PERM),
            inode if inode.links == 0 => Err(Errno::NOENT),
            _ => self.add_name(at, node, None),
        }
    }

    pub(super) fn remove(&mut self, at: Location<'_>, is_folder: bool) -> Result<(), Errno> {
        let inode = self.get(self.find(at)?)?;
        match (is_folder, inode.is_folder()) {
            (true, false) => Err(Errno::NOTDIR),
            (false, true) => Err(Errno::ISDIR),
            _ if !inode.entries.is_empty() => Err(Errno::NOTEMPTY),
            _ => self.remove_name(at),
        }
    }

    pub(super) fn rename(&mut self, from: Location<'_>, to: Location<'_>) -> Result<(), Errno> {
        let node = self.find(from)?;
        // A listing that is under way must have a replaced name exactly once.
        let offset = self.folder(to.0)?.offsets.get(to.1).copied();
        if self.path_below(node, to.0).is_some() {
            return Err(Errno::INVAL);
        }
        match self.find(to) {
            Ok(replaced) if replaced == node => return Ok(()),
            Ok(_) => self.remove(to, self.get(node)?.is_folder())?,
            Err(_) => {}
        }
        self.add_name(to, node, offset)?;
        self.remove_name(from)
    }

    pub(super) fn read(&self, node: u64, offset: u64, bytes: usize) -> Result<Vec<u8>, Errno> {
        self.blocks.read(&self.get(node)?.content, offset, bytes)
    }

    pub(super) fn write(&mut self, node: u64, offset: u64, data: &[u8]) -> Result<(), Errno> {
        if self.blocks.available() < data.len() as u64 / super::blocks::BLOCK_BYTES + 2 {
            self.drop_orphans(self.now);
        }
        let (blocks, inode) = self.modify(node)?;
        blocks.write(&mut inode.content, offset, data)
    }

    pub(super) fn resize(&mut self, node: u64, size: u64) -> Result<(), Errno> {
        let (blocks, inode) = self.modify(node)?;
        blocks.resize(&mut inode.content, size)
    }

    /// Drops a reference.
    pub(super) fn release(&mut self, node: u64) {
        if let Ok(inode) = self.get_mut(node) {
            inode.references -= 1;
            self.note_if_orphan(node);
        }
    }

    fn modify(&mut self, node: u64) -> Result<(&mut BlockStore, &mut Inode), Errno> {
        let inode = self.inodes.get_mut(&node).ok_or(Errno::STALE)?;
        (inode.modified, inode.changed) = (self.now, self.now);
        Ok((&mut self.blocks, inode))
    }

    fn folder(&self, node: u64) -> Result<&Inode, Errno> {
        match self.inodes.get(&node) {
            Some(inode) if !inode.is_folder() => Err(Errno::NOTDIR),
            Some(inode) if inode.links > 0 => Ok(inode),
            Some(_) | None => Err(Errno::NOENT),
        }
    }

    fn check_vacant(&self, (folder, name): Location<'_>) -> Result<(), Errno> {
        if self.folder(folder)?.offsets.contains_key(name) {
            Err(Errno::EXIST)
        } else if self.names.max(self.inodes.len()) >= FILES_MAX {
            Err(Errno::NOSPC)
        } else {
            Ok(())
        }
    }

    fn add_name(
        &mut self,
        (folder, name): Location<'_>,
        node: u64,
        offset: Option<u64>,
    ) -> Result<(), Errno> {
        let (offset, now) = (offset.unwrap_or_else(|| self.next_number()), self.now);
        let inode = self.get_mut(node)?;
        (inode.location, inode.changed) = ((folder, name.to_vec()), now);
        inode.links += 1;
        let (_, folder) = self.modify(folder)?;
        folder.offsets.insert(name.to_vec(), offset);
        folder.entries.insert(offset, (name.to_vec(), node));
        self.names += 1;
        Ok(())
    }

    fn remove_name(&mut self, (folder, name): Location<'_>) -> Result<(), Errno> {
        let (_, folder) = self.modify(folder)?;
        let offset = folder.offsets.remove(name).ok_or(Errno::NOENT)?;
        let (_, node) = folder.entries.remove(&offset).ok_or(Errno::NOENT)?;
        self.names -= 1;
        self.get_mut(node)?.links -= 1;
        self.note_if_orphan(node);
        Ok(())
    }

    fn is_orphan(&self, node: u64) -> bool {
        self.get(node)
            .is_ok_and(|inode| inode.links == 0 && inode.references == 0)
    }

    fn note_if_orphan(&mut self, node: u64) {
        if self.is_orphan(node) {
            self.orphans.push_back((self.now, node));
        }
    }

    fn drop_orphans(&mut self, until: Duration) {
        while let Some(&(since, node)) = self.orphans.front()
            && since <= until
        {
            self.orphans.pop_front();
            if self.is_orphan(node)
                && let Some(inode) = self.inodes.remove(&node)
            {
                self.blocks.release(inode.content);
            }
        }
    }
}
