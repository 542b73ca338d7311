//! The volumes and bind mounts that several container machines share.
//!
//! They are a file system of the lab's own: inodes in memory, and blocks in one temporary file. So
//! owners need no privileges, no name of a guest reaches the host's kernel, and a checkpoint is two
//! files. `docs/design/shared-volumes.md` explains the caching.
//!
//! Guests' kernels check permissions, and a guest makes the copy for its private disk from the
//! served files.

mod blocks;
mod locks;
mod server;
mod stale_pages;
#[cfg(test)]
mod tests;
mod tree;
mod usage;

use std::{
    fs::{self, File, Metadata},
    io::{self, Read as _},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_agent::container::{SocketMessage, VolumeLink};
use mvm_machine_core::files::copy_sparse;
use parking_lot::Mutex;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use self::{
    blocks::BlockStore,
    server::VolumeServer,
    tree::{FOLDER_MODE, FileTree, Inode},
};
use crate::{
    fuse::{FuseRequest, MalformedRequest},
    nodes::ROOT,
};

const BLOCKS_FILE: &str = "shared-volume-blocks";
const INODES_FILE: &str = "shared-volume-inodes";
/// The limit on messages that a guest has not acknowledged: a thousand concurrent reads, and a
/// message of each relayed connection.
const BACKLOG_BYTES_MAX: usize = 192 << 20;

/// The index of a machine in its lab.
pub type MachineId = usize;

/// A use of shared files that matters for a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// The machine wrote a file that is neither a log nor a certificate.
    Data,
    /// It used a Unix socket or a named pipe in a way that cannot be relayed.
    Unrelayed,
    /// It wrote a mapped page back, although another machine had changed the file meanwhile.
    MappingConflict,
    /// The volumes had no room.
    Full,
    /// The host could not read or write their blocks.
    HostError,
    /// It opened a database's shared memory while another machine had it open.
    SharedMemory,
    /// It watches something that another machine has changed.
    MissedEvent,
    /// It has an exclusive lock of a directory that another machine has locked too.
    FolderLock,
    /// Another machine changed files after it had copied them.
    StaleCopy,
}

/// The shared volumes of a lab. The first component of a path names a volume.
pub struct SharedVolumes {
    blocks_file: PathBuf,
    state: Mutex<VolumeState>,
}

struct VolumeState {
    server: VolumeServer,
    /// Wakes the current session of each machine.
    sessions: Vec<Arc<Notify>>,
    clock_ahead_us: i64,
}

impl VolumeState {
    fn wake_sessions(&self) {
        for (guest, session) in self.server.guests.iter().zip(&self.sessions) {
            if guest.link.has_unsent() {
                session.notify_one();
            }
        }
    }
}

impl SharedVolumes {
    /// Creates empty volumes that take at most `bytes_max` in `folder`.
    pub fn create(folder: &Path, machines: usize, bytes_max: u64) -> io::Result<Self> {
        let blocks_file = folder.join(BLOCKS_FILE);
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&blocks_file)?;
        let mut tree = FileTree::new(BlockStore::new(file, bytes_max));
        tree.tick(mvm_clock::unix_time());
        let state = Mutex::new(VolumeState {
            server: VolumeServer::new(tree, machines),
            sessions: (0..machines).map(|_| Arc::default()).collect(),
            clock_ahead_us: 0,
        });
        Ok(Self { blocks_file, state })
    }

    /// Replaces all state with that of new volumes in the same folder.
    pub fn replace(&self, other: Self) {
        *self.state.lock() = other.state.into_inner();
    }

    /// Sets how far the machines' time, which files get, is ahead of the host's.
    pub fn set_clock_ahead(&self, ahead_us: i64) {
        self.state.lock().clock_ahead_us = ahead_us;
    }

    /// Adds an empty named volume, which belongs to root.
    pub fn add_volume(&self, name: &str) -> io::Result<()> {
        let tree = &mut self.state.lock().server.tree;
        tree.create((ROOT, name.as_bytes()), Inode::new(FOLDER_MODE, (0, 0)))?;
        Ok(())
    }

    /// Copies a file or a link of the host to `path`, or a folder without its entries. `time`, if
    /// set, replaces its modification time. Blocks.
    pub fn import(
        &self,
        path: &Path,
        source: &Path,
        metadata: &Metadata,
        (mode, owner): (u32, (u32, u32)),
        time: Option<Duration>,
    ) -> io::Result<()> {
        let tree = &mut self.state.lock().server.tree;
        let folder = find_or_create(tree, &path.with_file_name(""))?;
        let name = path.file_name().unwrap_or_default().as_bytes();
        let node = tree.create((folder, name), host_inode(mode, owner))?;
        if metadata.is_symlink() {
            tree.write(node, 0, fs::read_link(source)?.as_os_str().as_bytes())?;
        } else if metadata.is_file() {
            let (mut file, mut buffer) = (File::open(source)?, vec![0; 64 * 1024]);
            while let count @ 1.. = file.read(&mut buffer)? {
                tree.write(node, tree.get(node)?.content.size, &buffer[..count])?;
            }
        }
        let modified = Duration::from_secs(metadata.mtime().max(0).cast_unsigned());
        tree.get_mut(node)?.modified = time.unwrap_or(modified);
        Ok(())
    }

    /// Records that a machine has added its image's files, and the ids of its entrypoint.
    pub fn join(&self, machine: MachineId, user: (u32, u32)) {
        self.state.lock().server.guests[machine].user = Some(user);
    }

    /// Returns whether [`Self::join`] was called.
    pub fn has_joined(&self, machine: MachineId) -> bool {
        self.state.lock().server.guests[machine].user.is_some()
    }

    /// Records that a machine mounts `path`, which becomes a folder if it is missing.
    pub fn mount(&self, machine: MachineId, path: &Path, target: &Path) -> io::Result<()> {
        let VolumeServer { tree, guests, .. } = &mut self.state.lock().server;
        let node = find_or_create(tree, path)?;
        tree.get_mut(node)?.references += 1;
        if let Some(earlier) = guests[machine].mounts.insert(target.to_owned(), node) {
            tree.release(earlier);
        }
        Ok(())
    }

    /// Returns whether [`Self::mount`] was ever called.
    pub fn has_mounted(&self, machine: MachineId) -> bool {
        !self.state.lock().server.guests[machine].mounts.is_empty()
    }

    /// Returns the file names of the sockets that a machine's programs have bound since its boot.
    pub fn sockets_of(&self, machine: MachineId) -> Vec<String> {
        let server = &self.state.lock().server;
        server.tree.sockets_of(server.boot_id(machine))
    }

    /// Returns the observations of a machine, each with the first path that it concerned there.
    pub fn observations(&self, machine: MachineId) -> Vec<(Observation, String)> {
        self.state.lock().server.guests[machine]
            .observations
            .clone()
    }

    /// Observes the watches and locks in lines of `fdinfo` files. A watcher that has looked again
    /// by itself counts only in a run that has failed, as do watches and locks that have ended.
    pub fn check_descriptors(&self, lines: &[(MachineId, String)], has_failed: bool) {
        self.state
            .lock()
            .server
            .check_descriptors(lines, has_failed);
    }

    /// Observes whether the source of a machine's copy has changed.
    pub fn check_copy(&self, machine: MachineId, target: &Path) {
        self.state.lock().server.check_copy(machine, target);
    }

    /// Begins a session, which continues the machine's previous one unless it has ended since.
    /// `report` gets each new observation.
    pub fn connect(
        self: &Arc<Self>,
        machine: MachineId,
        report: impl Fn(Observation, &str) + Send + Sync + 'static,
    ) -> VolumeSession {
        let (mut state, news) = (self.state.lock(), Arc::default());
        state.sessions[machine] = Arc::clone(&news);
        let link = &mut state.server.guests[machine].link;
        link.rewind();
        // It makes the agent mount the volumes, or repeat its requests.
        link.push(Vec::new());
        VolumeSession {
            volumes: Arc::clone(self),
            machine,
            news,
            report: Box::new(report),
        }
    }

    /// Closes the files and releases the locks of a machine that has stopped.
    pub fn end_machine(&self, machine: MachineId) {
        let mut state = self.state.lock();
        state.sessions[machine] = Arc::default();
        state.server.end_machine(machine);
        state.wake_sessions();
    }

    /// Saves all state into the folder of a checkpoint. The machines must be paused. Blocks.
    pub fn save(&self, folder: &Path) -> io::Result<()> {
        let state = self.state.lock();
        copy_sparse(&self.blocks_file, &folder.join(BLOCKS_FILE)).map_err(io::Error::other)?;
        let inodes = postcard::to_vec(&state.server).map_err(io::Error::other)?;
        fs::write(folder.join(INODES_FILE), inodes)
    }

    /// Replaces all state with that of a checkpoint. The machines must have ended. Blocks.
    pub fn restore(&self, folder: &Path) -> io::Result<()> {
        let inodes = fs::read(folder.join(INODES_FILE))?;
        let mut server: VolumeServer = postcard::from_bytes(&inodes).map_err(io::Error::other)?;
        fs::remove_file(&self.blocks_file)?;
        copy_sparse(&folder.join(BLOCKS_FILE), &self.blocks_file).map_err(io::Error::other)?;
        server.tree.blocks.file = Some(
            File::options()
                .read(true)
                .write(true)
                .open(&self.blocks_file)?,
        );
        self.state.lock().server = server;
        Ok(())
    }
}

fn host_inode(mode: u32, owner: (u32, u32)) -> Inode {
    let mut inode = Inode::new(mode, owner);
    inode.is_of_host = true;
    inode
}

fn find_or_create(tree: &mut FileTree, path: &Path) -> Result<u64, Errno> {
    path.iter().try_fold(ROOT, |folder, name| {
        let at = (folder, name.as_bytes());
        tree.find(at)
            .or_else(|_| tree.create(at, host_inode(FOLDER_MODE, (0, 0))))
    })
}

type ReportObservation = Box<dyn Fn(Observation, &str) + Send + Sync>;

/// A machine's connection to the volumes. Once it is replaced, it has no effect.
pub struct VolumeSession {
    volumes: Arc<SharedVolumes>,
    machine: MachineId,
    pub(crate) news: Arc<Notify>,
    report: ReportObservation,
}

impl VolumeSession {
    fn state(&self) -> Option<parking_lot::MutexGuard<'_, VolumeState>> {
        let state = self.volumes.state.lock();
        Arc::ptr_eq(&state.sessions[self.machine], &self.news).then_some(state)
    }

    /// Executes the request in a packet on the calling task, which keeps the order of requests
    /// deterministic. It moves at most 64 KiB, and never syncs.
    pub(crate) fn receive(&self, packet: &[u8]) -> Result<(), MalformedRequest> {
        let Some(mut state) = self.state() else {
            return Ok(());
        };
        let guest = &mut state.server.guests[self.machine];
        let Some(message) = guest.link.accept(packet) else {
            return Ok(());
        };
        if guest.link.backlog_bytes() > BACKLOG_BYTES_MAX {
            return Err(MalformedRequest);
        }
        let known = guest.observations.len();
        let host_ns = mvm_clock::unix_time().as_nanos() as u64;
        let now_ns = host_ns.saturating_add_signed(state.clock_ahead_us * 1000);
        state.server.tree.tick(Duration::from_nanos(now_ns));
        let server = &mut state.server;
        match SocketMessage::decode(message) {
            Some((header, content)) => server.route(self.machine, header, content),
            None => match message.strip_prefix(VolumeLink::DESCRIPTOR) {
                Some(line) => server.note_descriptor(self.machine, line),
                None => server.handle(self.machine, FuseRequest::read(message)?),
            },
        }
        state.wake_sessions();
        for (observation, path) in &state.server.guests[self.machine].observations[known..] {
            (self.report)(*observation, path);
        }
        Ok(())
    }

    pub(crate) fn next_packet(&self) -> Option<Vec<u8>> {
        self.state()?.server.guests[self.machine].link.next_packet()
    }

    /// Releases the machine's locks, after its port has closed.
    pub(crate) fn end(&self) {
        if let Some(mut state) = self.state() {
            state.server.end_machine(self.machine);
            state.wake_sessions();
        }
    }
}
