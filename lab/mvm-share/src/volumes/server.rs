//! Executes the FUSE requests of all machines on the shared volumes.

mod sockets;
mod unseen;

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    time::Duration,
};

use mvm_agent::container::{BootId, VolumeLink, invalidation};
use rustix::{
    fs::{FallocateFlags, FileType, OFlags, RenameFlags, Timespec, UTIME_NOW, UTIME_OMIT},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use super::{
    MachineId, Observation,
    blocks::BLOCK_BYTES,
    locks::{FileLock, LockTable},
    tree::{FILES_MAX, FileTree, Inode, Location},
    usage::{FileUse, is_shared_memory},
};
use crate::fuse::{
    self, AttributeChange, FileAttributes, FuseOperation, FuseReply, FuseRequest, LockKind,
    LockOperation, LockRequest,
};

/// The limit on open files per machine.
const HANDLES_MAX: usize = 256 * 1024;
const PERMISSION_BITS: u32 = 0o7777;
const PATH_BYTES_MAX: usize = 4095;

/// The whole state of the volumes, apart from the blocks of their files.
#[derive(Serialize, Deserialize)]
pub(super) struct VolumeServer {
    pub(super) tree: FileTree,
    pub(super) guests: Vec<VolumeGuest>,
    locks: LockTable,
}

/// A machine that uses the volumes.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct VolumeGuest {
    /// The ids of its entrypoint, once it has joined.
    pub(super) user: Option<(u32, u32)>,
    /// The node of each target.
    pub(super) mounts: BTreeMap<PathBuf, u64>,
    /// Each with the first file that it concerned.
    pub(super) observations: Vec<(Observation, String)>,
    pub(super) link: VolumeLink,
    handles: BTreeMap<u64, OpenFile>,
    /// The watches and directory locks that it has ever reported, with their counts.
    descriptors: BTreeMap<(u64, unseen::Descriptor), u64>,
    /// The machines with which it has exchanged messages about sockets.
    peers: BTreeSet<BootId>,
    /// Changes whenever the machine stops.
    boot: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct OpenFile {
    node: u64,
    /// Whether it bypasses the page cache, which would split appends at the ends of pages.
    is_direct: bool,
}

/// The header of the request that is being executed.
#[derive(Clone, Copy, Default)]
struct Call {
    machine: MachineId,
    node: u64,
    unique: u64,
    user: (u32, u32),
}

impl VolumeServer {
    pub(super) fn new(tree: FileTree, machines: usize) -> Self {
        let guests = (0..machines).map(|_| VolumeGuest::default()).collect();
        Self {
            tree,
            guests,
            locks: LockTable::default(),
        }
    }

    /// Executes a request, and queues the resulting messages on the links of the guests.
    pub(super) fn handle(&mut self, machine: MachineId, request: FuseRequest<'_>) {
        let FuseRequest {
            unique, node, user, ..
        } = request;
        let call = Call {
            machine,
            node,
            unique,
            user,
        };
        let reply = request.operation.and_then(|operation| {
            let events = self.events(node, &operation);
            let removed = self.removed_by(node, &operation);
            self.execute(call, operation).inspect(|_| {
                self.note_events(call, events);
                self.end_own_watches(machine, removed);
            })
        });
        match reply {
            Err(Errno::NOSPC) => self.observe(call, Observation::Full),
            Err(Errno::IO) => self.observe(call, Observation::HostError),
            _ => {}
        }
        if let Some(reply) = reply.transpose() {
            self.send(
                machine,
                VolumeLink::IMMEDIATE,
                &fuse::message(unique, reply),
            );
        }
        self.grant_locks();
    }

    /// Closes the files and releases the locks of a machine that has stopped.
    pub(super) fn end_machine(&mut self, machine: MachineId) {
        self.leave_peers(machine);
        let guest = &mut self.guests[machine];
        guest.link = VolumeLink::default();
        guest.boot += 1;
        for file in std::mem::take(&mut guest.handles).into_values() {
            self.tree.release(file.node);
        }
        self.locks.cancel(|lock| lock.machine == machine);
        self.locks.release(|lock| lock.machine == machine);
        self.grant_locks();
    }

    /// Returns the reply, unless there is none or it is sent in order.
    fn execute(
        &mut self,
        call: Call,
        operation: FuseOperation<'_>,
    ) -> Result<Option<FuseReply>, Errno> {
        let Call { machine, node, .. } = call;
        let empty = |()| FuseReply::empty();
        let reply = match operation {
            FuseOperation::Forget(_) | FuseOperation::Destroy => return Ok(None),
            FuseOperation::Lock(operation) => return self.lock(call, operation),
            FuseOperation::Write {
                handle,
                offset,
                flags,
                is_writeback,
                content,
            } => {
                let inode = self.tree.get(node)?;
                // The guest's idea of the file size may be stale.
                let appends = flags & OFlags::APPEND.bits() != 0 && !is_writeback;
                let offset = if appends { inode.content.size } else { offset };
                let reply = self.write(call, handle, offset, content)?;
                let pages = &mut self.tree.get_mut(node)?.stale_pages;
                if pages.note_write(machine, offset, content.len()) && is_writeback {
                    self.observe(call, Observation::MappingConflict);
                }
                // No sync request follows a write that bypasses the cache.
                if flags & OFlags::SYNC.bits() != 0 {
                    self.note_sync(call)?;
                }
                return Ok(reply);
            }
            FuseOperation::Lookup(name) => return self.look_up(call, name.bytes()),
            FuseOperation::Attributes { .. } => self.attributes(call).map(FuseReply::attributes),
            FuseOperation::Change(change) => self.change(call, &change),
            FuseOperation::ReadLink => Ok(FuseReply::content(&self.tree.read(
                node,
                0,
                PATH_BYTES_MAX,
            )?)),
            FuseOperation::SymbolicLink { name, target } => {
                let link = self.make(call, name.bytes(), FileType::Symlink, 0o777)?;
                if let Err(errno) = self.tree.write(link, 0, target.as_bytes()) {
                    self.tree.remove((node, name.bytes()), false)?;
                    return Err(errno);
                }
                self.entry(call, link)
            }
            FuseOperation::MakeNode { name, mode } => {
                let made = self.make_node(call, name.bytes(), mode)?;
                self.entry(call, made)
            }
            FuseOperation::MakeFolder { name, mode } => {
                let made = self.make(call, name.bytes(), FileType::Directory, mode)?;
                self.entry(call, made)
            }
            FuseOperation::Unlink(name) => self.tree.remove((node, name.bytes()), false).map(empty),
            FuseOperation::RemoveFolder(name) => {
                self.tree.remove((node, name.bytes()), true).map(empty)
            }
            FuseOperation::Rename {
                name,
                new_folder,
                new_name,
                flags,
            } => self
                .rename((node, name.bytes()), (new_folder, new_name.bytes()), flags)
                .map(empty),
            FuseOperation::Link { node: linked, name } => {
                self.tree.link((node, name.bytes()), linked)?;
                self.entry(call, linked)
            }
            FuseOperation::Open { flags } => self.open(call, flags, FuseReply::empty()),
            FuseOperation::Create { name, flags, mode } => {
                self.create(call, name.bytes(), flags, mode)
            }
            FuseOperation::Read { offset, bytes, .. } => {
                let inode = self.tree.get_mut(node)?;
                inode.cached_by.insert(machine);
                inode.stale_pages.note_read(machine, offset, bytes);
                let boot = self.guests[machine].boot;
                self.note_use(call, |used| {
                    Some(FileUse {
                        was_read: true,
                        was_recovered: used?.first_boot != boot,
                        ..used?
                    })
                })?;
                Ok(FuseReply::content(&self.tree.read(node, offset, bytes)?))
            }
            FuseOperation::Sync => self.note_sync(call).map(empty),
            FuseOperation::Allocate { end, mode } => self.allocate(call, end, mode).map(empty),
            FuseOperation::OpenFolder => Ok(FuseReply::opened_folder(0)),
            FuseOperation::ReadFolder { offset, bytes, .. } => self.list(node, offset, bytes),
            FuseOperation::Release { handle } => {
                if let Some(file) = self.guests[machine].handles.remove(&handle) {
                    self.tree.release(file.node);
                    self.locks.release(|lock| lock.request.handle == handle);
                }
                Ok(FuseReply::empty())
            }
            FuseOperation::FileSystem => {
                let (blocks, files) = self.tree.room();
                let counts = [
                    self.tree.blocks.capacity,
                    blocks,
                    blocks,
                    FILES_MAX as u64,
                    files,
                ];
                Ok(FuseReply::capacity(counts, BLOCK_BYTES, BLOCK_BYTES))
            }
        };
        reply.map(Some)
    }

    fn attributes(&self, call: Call) -> Result<FileAttributes, Errno> {
        let inode = self.tree.get(call.node)?;
        // The same rule as for a bind mount that is not shared.
        let user = self.guests[call.machine]
            .user
            .filter(|user| inode.is_of_host && *user != (0, 0));
        let times = [inode.accessed, inode.modified, inode.changed];
        Ok(FileAttributes {
            inode: call.node,
            size: if inode.is_folder() {
                BLOCK_BYTES
            } else {
                inode.content.size
            },
            sectors: inode.content.block_count() * (BLOCK_BYTES / 512),
            seconds: times.map(|time| time.as_secs()),
            nanoseconds: times.map(|time| time.subsec_nanos()),
            mode: inode.mode,
            links: inode.links,
            owner: user.unwrap_or(inode.owner),
            block_bytes: BLOCK_BYTES as u32,
        })
    }

    fn entry(&self, call: Call, node: u64) -> Result<FuseReply, Errno> {
        let call = Call { node, ..call };
        Ok(FuseReply::entry(node, self.attributes(call)?))
    }

    fn make(&mut self, call: Call, name: &[u8], kind: FileType, mode: u32) -> Result<u64, Errno> {
        let mut inode = Inode::new(kind.as_raw_mode() | mode & PERMISSION_BITS, call.user);
        inode.holder = Some((self.boot_id(call.machine), call.user));
        self.tree.create((call.node, name), inode)
    }

    fn create(
        &mut self,
        call: Call,
        name: &[u8],
        flags: u32,
        mode: u32,
    ) -> Result<FuseReply, Errno> {
        let node = match self.make(call, name, FileType::RegularFile, mode) {
            // Another machine created the file first.
            Err(Errno::EXIST) if flags & OFlags::EXCL.bits() == 0 => {
                self.tree.find((call.node, name))?
            }
            made => made?,
        };
        let entry = self.entry(call, node)?;
        self.open(Call { node, ..call }, flags, entry)
    }

    fn open(&mut self, call: Call, flags: u32, mut reply: FuseReply) -> Result<FuseReply, Errno> {
        let (node, flags) = (call.node, OFlags::from_bits_retain(flags));
        if self.tree.get(node)?.file_type() != FileType::RegularFile {
            // The kernel then looks the name up again.
            return Err(Errno::STALE);
        }
        if self.guests[call.machine].handles.len() >= HANDLES_MAX {
            return Err(Errno::NFILE);
        }
        if is_shared_memory(&self.tree.get(node)?.location.1)
            && self.guests.iter().enumerate().any(|(other, guest)| {
                other != call.machine && guest.handles.values().any(|file| file.node == node)
            })
        {
            self.observe(call, Observation::SharedMemory);
        }
        if flags.contains(OFlags::TRUNC) {
            self.resize(call, 0)?;
        }
        self.tree.get_mut(node)?.references += 1;
        let (handle, is_direct) = (
            self.tree.next_number(),
            flags.contains(OFlags::WRONLY | OFlags::APPEND),
        );
        self.guests[call.machine]
            .handles
            .insert(handle, OpenFile { node, is_direct });
        reply.handle(handle, if is_direct { fuse::OPEN_DIRECT_IO } else { 0 });
        Ok(reply)
    }

    fn write(
        &mut self,
        call: Call,
        handle: u64,
        offset: u64,
        data: &[u8],
    ) -> Result<Option<FuseReply>, Errno> {
        let Call { machine, node, .. } = call;
        let file = *self.guests[machine]
            .handles
            .get(&handle)
            .ok_or(Errno::BADF)?;
        self.tree.write(node, offset, data)?;
        self.invalidate_others(call)?;
        // The image's files are written before the machine has joined.
        if self.guests[machine].user.is_some() {
            let first = FileUse {
                first_boot: self.guests[machine].boot,
                ..FileUse::default()
            };
            self.note_use(call, |used| used.or(Some(first)))?;
        }
        let reply = FuseReply::written(data.len());
        let cached_by = &mut self.tree.get_mut(node)?.cached_by;
        if !file.is_direct {
            cached_by.insert(machine);
        } else if cached_by.contains(&machine) {
            // The writer's own mappings must have the bytes when its call returns.
            self.send(machine, VolumeLink::ORDERED, &invalidation(node));
            self.send(
                machine,
                VolumeLink::ORDERED,
                &fuse::message(call.unique, Ok(reply)),
            );
            return Ok(None);
        }
        Ok(Some(reply))
    }

    fn resize(&mut self, call: Call, size: u64) -> Result<(), Errno> {
        let shrinks = size < self.tree.get(call.node)?.content.size;
        self.tree.resize(call.node, size)?;
        if shrinks {
            self.tree.get_mut(call.node)?.stale_pages.truncate(size);
            self.invalidate_others(call)
        } else {
            Ok(())
        }
    }

    /// Extends a file without reserving blocks, since servers reserve gigabytes that stay unused.
    fn allocate(&mut self, call: Call, end: u64, mode: u32) -> Result<(), Errno> {
        if mode & !FallocateFlags::KEEP_SIZE.bits() != 0 {
            return Err(Errno::OPNOTSUPP);
        }
        if mode == 0 && end > self.tree.get(call.node)?.content.size {
            self.resize(call, end)?;
        }
        Ok(())
    }

    /// Updates the mappings of other machines. Their reads notice the change by themselves.
    fn invalidate_others(&mut self, call: Call) -> Result<(), Errno> {
        let cached_by = &mut self.tree.get_mut(call.node)?.cached_by;
        let others = Vec::from_iter(
            cached_by
                .iter()
                .copied()
                .filter(|other| *other != call.machine),
        );
        cached_by.retain(|machine| *machine == call.machine);
        for other in others {
            if !self.guests[other].handles.is_empty() {
                self.send(other, VolumeLink::ORDERED, &invalidation(call.node));
            }
        }
        Ok(())
    }

    fn change(&mut self, call: Call, change: &AttributeChange) -> Result<FuseReply, Errno> {
        if let Some(size) = change.size {
            self.resize(call, size)?;
        }
        let (now, (uid, gid)) = (self.tree.now, self.attributes(call)?.owner);
        let inode = self.tree.get_mut(call.node)?;
        if let Some(mode) = change.mode {
            inode.mode = inode.mode & !PERMISSION_BITS | mode & PERMISSION_BITS;
        }
        if change.uid.or(change.gid).is_some() {
            inode.owner = (change.uid.unwrap_or(uid), change.gid.unwrap_or(gid));
            inode.is_of_host = false;
        }
        let time = |new: Timespec, old| match new.tv_nsec {
            UTIME_NOW => now,
            UTIME_OMIT => old,
            nanoseconds => Duration::new(new.tv_sec.max(0).cast_unsigned(), nanoseconds as u32),
        };
        if let Some(times) = &change.times {
            inode.accessed = time(times.last_access, inode.accessed);
            inode.modified = time(times.last_modification, inode.modified);
        }
        inode.changed = now;
        self.attributes(call).map(FuseReply::attributes)
    }

    fn rename(&mut self, from: Location<'_>, to: Location<'_>, flags: u32) -> Result<(), Errno> {
        if flags & !RenameFlags::NOREPLACE.bits() != 0 {
            Err(Errno::INVAL)
        } else if flags != 0 && self.tree.find(to).is_ok() {
            Err(Errno::EXIST)
        } else {
            self.tree.rename(from, to)
        }
    }

    /// Lists the newest names first, so that a listing ends although its reader adds names.
    fn list(&self, node: u64, offset: u64, bytes_max: usize) -> Result<FuseReply, Errno> {
        let (folder, mut reply) = (self.tree.get(node)?, FuseReply::empty());
        let dots = [(1, &b"."[..], node), (2, &b".."[..], folder.location.0)];
        let end = if offset > 2 { offset } else { u64::MAX };
        let entries = folder
            .entries
            .range(..end)
            .rev()
            .map(|(at, (name, node))| (*at, &name[..], *node));
        for (at, name, node) in dots.into_iter().filter(|dot| dot.0 > offset).chain(entries) {
            let kind = self
                .tree
                .get(node)
                .map_or(FileType::Directory, Inode::file_type);
            if !reply.add_entry(node, at, kind, name, bytes_max) {
                break;
            }
        }
        Ok(reply)
    }

    fn lock(&mut self, call: Call, operation: LockOperation) -> Result<Option<FuseReply>, Errno> {
        let Call {
            machine,
            node,
            unique,
            ..
        } = call;
        let lock = |request| FileLock {
            machine,
            node,
            unique,
            request,
        };
        match operation {
            LockOperation::Test(request) => {
                let found = match self.locks.conflict(&lock(request)) {
                    Some(held) if held.machine == machine => held.request,
                    // As for a process of another container.
                    Some(held) => LockRequest {
                        pid: 0,
                        ..held.request
                    },
                    None => LockRequest {
                        kind: LockKind::Unlock,
                        ..request
                    },
                };
                Ok(Some(FuseReply::lock(&found)))
            }
            LockOperation::Set { request, waits } => {
                self.locks.request(lock(request), waits).map(|()| None)
            }
            LockOperation::Close { owner } => {
                self.locks
                    .release(|lock| lock.node == node && lock.owner() == (machine, owner));
                Ok(Some(FuseReply::empty()))
            }
            LockOperation::Interrupt { unique } => {
                if self
                    .locks
                    .cancel(|lock| (lock.machine, lock.unique) == (machine, unique))
                {
                    self.send(
                        machine,
                        VolumeLink::IMMEDIATE,
                        &fuse::message(unique, Err(Errno::INTR)),
                    );
                }
                Ok(None)
            }
        }
    }

    /// The replies are ordered, so that a lock's holder has no stale pages.
    fn grant_locks(&mut self) {
        while let Some(lock) = self.locks.grant_next() {
            let reply = fuse::message(lock.unique, Ok(FuseReply::empty()));
            self.send(lock.machine, VolumeLink::ORDERED, &reply);
        }
    }

    fn send(&mut self, machine: MachineId, order: u8, message: &[u8]) {
        self.guests[machine].link.push([&[order], message].concat());
    }

    fn note_sync(&mut self, call: Call) -> Result<(), Errno> {
        self.note_use(call, |used| {
            Some(FileUse {
                was_synced: true,
                ..used?
            })
        })
    }

    fn note_use(
        &mut self,
        call: Call,
        update: impl FnOnce(Option<FileUse>) -> Option<FileUse>,
    ) -> Result<(), Errno> {
        let writers = &mut self.tree.get_mut(call.node)?.writers;
        if let Some(used) = update(writers.get(&call.machine).copied())
            && writers.insert(call.machine, used) != Some(used)
            && used.is_data(&self.guest_path(call))
        {
            self.observe(call, Observation::Data);
        }
        Ok(())
    }

    fn observe(&mut self, call: Call, observation: Observation) {
        if self.guests[call.machine]
            .observations
            .iter()
            .all(|(known, _)| *known != observation)
        {
            let path = self
                .guest_path(call)
                .to_string_lossy()
                .chars()
                .take(PATH_BYTES_MAX)
                .collect();
            self.guests[call.machine]
                .observations
                .push((observation, path));
        }
    }

    fn guest_path(&self, call: Call) -> PathBuf {
        let mut mounts = self.guests[call.machine].mounts.iter();
        let path = mounts
            .find_map(|(target, base)| Some(target.join(self.tree.path_below(*base, call.node)?)));
        path.unwrap_or_default().components().collect()
    }
}
