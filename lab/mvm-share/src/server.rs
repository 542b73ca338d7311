//! Executes a guest's FUSE requests on a folder of the host.
//!
//! A guest cannot reach files outside the folder. `openat2(2)` resolves paths beneath it without
//! crossing links or mounts, links are read but never followed, and the file that is opened is the
//! one that was checked. Only regular files, folders and links are supported: devices, pipes and
//! sockets could block a program of the host, and set-user-ID programs could gain its privileges.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::IoSlice,
    mem::MaybeUninit,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use mvm_agent::fault::CORES_PREFIX;
use rustix::{
    fs::{
        AtFlags, CWD, Dir, FileType, Mode, OFlags, RawDir, RenameFlags, ResolveFlags, SeekFrom,
        Stat, chmod, fstat, fstatvfs, ftruncate, linkat, mkdirat, open, openat2, readlinkat,
        renameat_with, seek, statat, symlinkat, unlinkat, utimensat,
    },
    io::{Errno, ReadWriteFlags, pwritev2},
};

use crate::{
    fuse::{
        self, AttributeChange, EntryName, FuseOperation, FuseReply, FuseRequest, MalformedRequest,
    },
    nodes::{FileIdentity, NodeTable, first_number, inode},
    view::View,
};

/// The limit on open files and folders per machine. Each costs the host a descriptor.
const HANDLES_MAX: usize = 128;
/// The buffer size for reading a directory.
const LISTING_BYTES: usize = 16 * 1024;
/// Excludes set-user-ID and set-group-ID, because the files belong to the host's user.
const MODE_BITS: u32 = 0o1777;

/// A folder of the host that a machine may use.
#[derive(Debug)]
pub struct ServedFolder {
    /// The folder.
    pub path: PathBuf,
    /// The place of its directories of cores, which may have secrets. Listings omit them.
    pub cores: Option<PathBuf>,
}

/// The FUSE server for one machine.
pub(crate) struct FuseServer {
    folder: OwnedFd,
    cores: Option<OwnedFd>,
    view: View,
    nodes: NodeTable,
    handles: BTreeMap<u64, OpenHandle>,
    last_handle: u64,
}

/// A file or folder that the machine has open.
#[derive(Debug)]
struct OpenHandle {
    node: u64,
    file: OwnedFd,
    /// For a folder in a fixed view: its sorted entries at the start of the listing.
    entries: Vec<(Vec<u8>, FileType)>,
}

/// A node pinned by a descriptor, so that `path` cannot be redirected to another file.
struct PinnedNode {
    _file: Option<OwnedFd>,
    path: String,
    stat: Stat,
}

impl FuseServer {
    /// Opens an existing folder. Node ids and handles are valid only within `session`.
    pub(crate) fn open(served: &ServedFolder, session: u64) -> Result<Self, Errno> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let folder = open(&served.path, flags, Mode::empty())?;
        let cores = served.cores.as_ref();
        // Fail early without openat2, which confinement depends on.
        openat2(&folder, ".", flags, Mode::empty(), beneath())?;
        Ok(Self {
            folder,
            cores: cores.and_then(|it| open(it, flags, Mode::empty()).ok()),
            view: View::Live,
            nodes: NodeTable::of(session),
            handles: BTreeMap::new(),
            last_handle: first_number(session),
        })
    }

    pub(crate) fn with_view(self, view: View) -> Self {
        Self { view, ..self }
    }

    pub(crate) const fn view(&mut self) -> &mut View {
        &mut self.view
    }

    /// Executes a request, and returns the reply if the kernel expects one. Blocks.
    ///
    /// # Errors
    ///
    /// If the header is malformed.
    pub(crate) fn answer(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, MalformedRequest> {
        let request = FuseRequest::read(message)?;
        let answer = request
            .operation
            .and_then(|operation| self.execute(request.node, operation));
        Ok(request
            .expects_reply
            .then(|| fuse::message(request.unique, answer)))
    }

    fn execute(&mut self, node: u64, operation: FuseOperation<'_>) -> Result<FuseReply, Errno> {
        if let View::Host(host) = &mut self.view {
            return host.execute(node, &operation);
        }
        match operation {
            FuseOperation::Lookup(name) => self.entry(node, name),
            FuseOperation::Forget(forgotten) => {
                for (node, times) in forgotten {
                    self.nodes.forget(node, times);
                }
                Ok(FuseReply::empty())
            }
            FuseOperation::Attributes { handle } => {
                let stat = match handle {
                    Some(handle) => fstat(self.handle(handle)?)?,
                    None => self.pin(node)?.stat,
                };
                Ok(self.attributes(node, stat))
            }
            FuseOperation::Change(change) => self.change(node, &change),
            FuseOperation::ReadLink => self.read_link(node),
            FuseOperation::SymbolicLink { name, target } => {
                symlinkat(target, self.parent(node, name.get())?, name.get())?;
                self.entry(node, name)
            }
            FuseOperation::MakeNode { name, mode } => {
                if FileType::from_raw_mode(mode) != FileType::RegularFile {
                    return Err(Errno::PERM);
                }
                let folder = self.parent(node, name.get())?;
                create(&folder, name, OFlags::WRONLY, mode)?;
                self.entry(node, name)
            }
            FuseOperation::MakeFolder { name, mode } => self.make_folder(node, name, mode),
            FuseOperation::Unlink(name) => self.remove(node, name, AtFlags::empty()),
            FuseOperation::RemoveFolder(name) => self.remove(node, name, AtFlags::REMOVEDIR),
            FuseOperation::Rename {
                name,
                new_folder,
                new_name,
                flags,
            } => self.rename((node, name), (new_folder, new_name), flags),
            FuseOperation::Link { node: linked, name } => {
                let (folder, linked_name) = self.nodes.location(linked)?;
                let from = self.parent(folder, linked_name)?;
                let to = self.parent(node, name.get())?;
                linkat(from, linked_name, to, name.get(), AtFlags::empty())?;
                self.entry(node, name)
            }
            FuseOperation::Open { flags } => {
                let file = self.open_file(node, open_flags(flags))?;
                Ok(FuseReply::opened(self.add_handle(node, file)?))
            }
            FuseOperation::Create { name, flags, mode } => self.create(node, name, flags, mode),
            FuseOperation::Read {
                handle,
                offset,
                bytes,
            } => FuseReply::read(self.handle(handle)?, offset, bytes),
            FuseOperation::Write {
                handle,
                offset,
                flags,
                content,
                ..
            } => {
                let is_appended = flags & OFlags::APPEND.bits() != 0;
                // The guest's idea of the file size may be stale, so the host's kernel appends.
                let how = if is_appended {
                    ReadWriteFlags::APPEND
                } else {
                    ReadWriteFlags::empty()
                };
                let content = [IoSlice::new(content)];
                let bytes = pwritev2(self.handle(handle)?, &content, offset, how)?;
                Ok(FuseReply::written(bytes))
            }
            FuseOperation::OpenFolder => {
                let path = self.nodes.path(node)?;
                let flags = OFlags::RDONLY | OFlags::DIRECTORY;
                let folder = self.open_beneath(&path, flags)?;
                Ok(FuseReply::opened_folder(self.add_handle(node, folder)?))
            }
            FuseOperation::ReadFolder {
                handle,
                offset,
                bytes,
            } if self.view.is_live() => self.list(handle, offset, bytes),
            FuseOperation::ReadFolder {
                handle,
                offset,
                bytes,
            } => self.list_sorted(handle, offset, bytes),
            FuseOperation::Release { handle } => {
                self.handles.remove(&handle).ok_or(Errno::BADF)?;
                Ok(FuseReply::empty())
            }
            FuseOperation::FileSystem => Ok(FuseReply::file_system(
                &self.view.file_system(fstatvfs(&self.folder)?),
            )),
            // The kernel has fallbacks: locks are local to each machine, and nothing is synced.
            FuseOperation::Sync | FuseOperation::Allocate { .. } | FuseOperation::Lock(_) => {
                Err(Errno::NOSYS)
            }
            FuseOperation::Destroy => {
                self.handles.clear();
                Ok(FuseReply::empty())
            }
        }
    }

    /// Looks up a name, and returns its entry.
    fn entry(&mut self, folder: u64, name: EntryName<'_>) -> Result<FuseReply, Errno> {
        self.find(folder, name).map(|(_, entry)| entry)
    }

    fn find(&mut self, folder: u64, name: EntryName<'_>) -> Result<(u64, FuseReply), Errno> {
        let stat = statat(
            self.parent(folder, name.get())?,
            name.get(),
            AtFlags::SYMLINK_NOFOLLOW,
        )?;
        let node = self
            .nodes
            .record_lookup(folder, name, &self.view.identity(stat))?;
        Ok((
            node,
            FuseReply::entry(node, self.visible_stat(node, stat).into()),
        ))
    }

    fn attributes(&self, node: u64, stat: Stat) -> FuseReply {
        FuseReply::attributes(self.visible_stat(node, stat).into())
    }

    fn visible_stat(&self, node: u64, stat: Stat) -> Stat {
        if self.view.is_live() {
            stat
        } else {
            self.view
                .attributes(stat, &self.nodes.path(node).unwrap_or_default())
        }
    }

    fn change(&mut self, node: u64, change: &AttributeChange) -> Result<FuseReply, Errno> {
        let pinned = self.pin(node)?;
        if let Some(mode) = change.mode {
            chmod(&pinned.path, permissions(mode))?;
        }
        if let Some(size) = change.size {
            match change.handle {
                Some(handle) => ftruncate(self.handle(handle)?, size)?,
                None => ftruncate(self.open_file(node, OFlags::WRONLY)?, size)?,
            }
        }
        if let Some(times) = &change.times {
            utimensat(CWD, &pinned.path, times, AtFlags::empty())?;
        }
        Ok(self.attributes(node, self.pin(node)?.stat))
    }

    fn read_link(&self, node: u64) -> Result<FuseReply, Errno> {
        let (folder, name) = self.nodes.location(node)?;
        let target = readlinkat(self.parent(folder, name)?, name, Vec::new())?;
        Ok(FuseReply::content(target.as_bytes()))
    }

    fn make_folder(
        &mut self,
        node: u64,
        name: EntryName<'_>,
        mode: u32,
    ) -> Result<FuseReply, Errno> {
        mkdirat(self.parent(node, name.get())?, name.get(), Mode::RWXU)?;
        let path = self.nodes.path(node)?.join(name.get());
        let made = self.open_beneath(&path, OFlags::PATH | OFlags::DIRECTORY)?;
        // Apply the guest's mode regardless of this process's umask.
        chmod(path_of(&made), permissions(mode))?;
        self.entry(node, name)
    }

    fn remove(&mut self, node: u64, name: EntryName<'_>, how: AtFlags) -> Result<FuseReply, Errno> {
        unlinkat(self.parent(node, name.get())?, name.get(), how)?;
        self.nodes.record_removal(node, name);
        Ok(FuseReply::empty())
    }

    fn rename(
        &mut self,
        from: (u64, EntryName<'_>),
        to: (u64, EntryName<'_>),
        flags: u32,
    ) -> Result<FuseReply, Errno> {
        let flags = RenameFlags::from_bits_retain(flags);
        // Tests need neither `RENAME_EXCHANGE` nor `RENAME_WHITEOUT`.
        if !RenameFlags::NOREPLACE.contains(flags) {
            return Err(Errno::INVAL);
        }
        let old = self.parent(from.0, from.1.get())?;
        let new = self.parent(to.0, to.1.get())?;
        renameat_with(old, from.1.get(), new, to.1.get(), flags)?;
        self.nodes.record_rename(from, to);
        Ok(FuseReply::empty())
    }

    fn create(
        &mut self,
        node: u64,
        name: EntryName<'_>,
        flags: u32,
        mode: u32,
    ) -> Result<FuseReply, Errno> {
        let is_exclusive = flags & OFlags::EXCL.bits() != 0;
        let created = create(
            &self.parent(node, name.get())?,
            name,
            open_flags(flags),
            mode,
        );
        let file = match created {
            // Another machine created the file first.
            Err(Errno::EXIST) if !is_exclusive => None,
            created => Some(created?),
        };
        let (found, entry) = self.find(node, name)?;
        let opened = file
            .map_or_else(|| self.open_file(found, open_flags(flags)), Ok)
            .and_then(|file| self.add_handle(found, file));
        match opened {
            Ok(handle) => Ok(entry.and_opened(handle)),
            Err(errno) => {
                // The kernel never receives this lookup.
                self.nodes.forget(found, 1);
                Err(errno)
            }
        }
    }

    fn list(&self, handle: u64, offset: u64, bytes_max: usize) -> Result<FuseReply, Errno> {
        let folder = self.handle(handle)?;
        seek(folder, SeekFrom::Start(offset))?;
        let mut buffer = [MaybeUninit::uninit(); LISTING_BYTES];
        let mut entries = RawDir::new(folder, &mut buffer);
        let mut answer = FuseReply::empty();
        while let Some(entry) = entries.next() {
            let entry = entry?;
            let fits = answer.add_entry(
                entry.ino(),
                entry.next_entry_cookie(),
                entry.file_type(),
                entry.file_name().to_bytes(),
                bytes_max,
            );
            if !fits {
                break;
            }
        }
        Ok(answer)
    }

    /// Lists a folder in the order of its names. An offset counts entries.
    fn list_sorted(
        &mut self,
        handle: u64,
        offset: u64,
        bytes_max: usize,
    ) -> Result<FuseReply, Errno> {
        let handle = self.handles.get_mut(&handle).ok_or(Errno::BADF)?;
        let path = self.nodes.path(handle.node).unwrap_or_default();
        if offset == 0 {
            let entries = Dir::read_from(&handle.file)?;
            let entries = entries.map(|entry| {
                entry.map(|entry| (entry.file_name().to_bytes().to_vec(), entry.file_type()))
            });
            handle.entries = entries.collect::<Result<_, _>>()?;
            handle.entries.sort_by(|one, other| one.0.cmp(&other.0));
        }
        let mut answer = FuseReply::empty();
        let skipped = usize::try_from(offset).unwrap_or(usize::MAX);
        for ((name, file_type), next) in handle.entries.iter().zip(1..).skip(skipped) {
            let inode = inode(&path.join(OsStr::from_bytes(name)));
            if !answer.add_entry(inode, next, *file_type, name, bytes_max) {
                break;
            }
        }
        Ok(answer)
    }

    /// Opens a regular file. Other types are rejected without being opened.
    fn open_file(&self, node: u64, flags: OFlags) -> Result<OwnedFd, Errno> {
        let pinned = self.pin(node)?;
        match FileType::from_raw_mode(pinned.stat.st_mode) {
            FileType::RegularFile => open(&pinned.path, flags | OFlags::CLOEXEC, Mode::empty()),
            FileType::Directory => Err(Errno::ISDIR),
            FileType::Symlink => Err(Errno::LOOP),
            _ => Err(Errno::PERM),
        }
    }

    /// Pins a node by its path, or by an open handle if the path no longer leads to it.
    fn pin(&self, node: u64) -> Result<PinnedNode, Errno> {
        let by_path = || {
            let path = self.nodes.path(node)?;
            let file = self.open_beneath(&path, OFlags::PATH | OFlags::NOFOLLOW)?;
            let stat = fstat(&file)?;
            let identity = self.nodes.identity(node);
            if identity
                .is_some_and(|identity| identity != FileIdentity::of(&self.view.identity(stat)))
            {
                return Err(Errno::STALE);
            }
            let path = path_of(&file);
            Ok(PinnedNode {
                _file: Some(file),
                path,
                stat,
            })
        };
        by_path().or_else(|errno| {
            let mut opened = self.handles.values().filter(|handle| handle.node == node);
            let file = &opened.next().ok_or(errno)?.file;
            Ok(PinnedNode {
                _file: None,
                path: path_of(file),
                stat: fstat(file)?,
            })
        })
    }

    /// Opens the folder of the host that has the entry `name` of `node`.
    fn parent(&self, node: u64, name: &OsStr) -> Result<OwnedFd, Errno> {
        let path = self.nodes.path(node)?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = self.root_of(&path.join(name))?;
        openat2(root, &path, flags, Mode::empty(), beneath())
    }

    /// Returns the root of a path that begins with `.`.
    fn root_of(&self, path: &Path) -> Result<&OwnedFd, Errno> {
        let top = path.iter().nth(1).unwrap_or_default();
        match top.as_bytes().starts_with(CORES_PREFIX.as_bytes()) {
            true => self.cores.as_ref().ok_or(Errno::ROFS),
            false => Ok(&self.folder),
        }
    }

    fn open_beneath(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let flags = flags | OFlags::CLOEXEC;
        openat2(self.root_of(path)?, path, flags, Mode::empty(), beneath())
    }

    fn handle(&self, handle: u64) -> Result<&OwnedFd, Errno> {
        let handle = self.handles.get(&handle).ok_or(Errno::BADF)?;
        Ok(&handle.file)
    }

    fn add_handle(&mut self, node: u64, file: OwnedFd) -> Result<u64, Errno> {
        if self.handles.len() >= HANDLES_MAX {
            return Err(Errno::NFILE);
        }
        self.last_handle += 1;
        self.handles.insert(
            self.last_handle,
            OpenHandle {
                node,
                file,
                entries: Vec::new(),
            },
        );
        Ok(self.last_handle)
    }
}

fn beneath() -> ResolveFlags {
    ResolveFlags::BENEATH
        | ResolveFlags::NO_SYMLINKS
        | ResolveFlags::NO_MAGICLINKS
        | ResolveFlags::NO_XDEV
}

/// Returns a path that resolves to exactly this file, even if the file is a symbolic link.
fn path_of(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Creates a file with the guest's mode, regardless of this process's umask.
fn create(
    folder: &OwnedFd,
    name: EntryName<'_>,
    flags: OFlags,
    mode: u32,
) -> Result<OwnedFd, Errno> {
    let flags = flags | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = openat2(
        folder,
        name.get(),
        flags,
        Mode::RUSR | Mode::WUSR,
        beneath(),
    )?;
    rustix::fs::fchmod(&file, permissions(mode))?;
    Ok(file)
}

/// Converts the guest's open flags to the host's. `O_APPEND` is handled for each write.
fn open_flags(flags: u32) -> OFlags {
    OFlags::from_bits_retain(flags) & (OFlags::RWMODE | OFlags::TRUNC)
}

fn permissions(mode: u32) -> Mode {
    Mode::from_raw_mode(mode & MODE_BITS)
}
