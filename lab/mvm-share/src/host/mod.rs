//! The read-only root directory of the clients' machine.
//!
//! Each reply is made from an [`Entry`], whether that comes from the host (`files`) or from an
//! earlier run. So the entries of a run are enough to give another one the same bytes.

mod files;

use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use mvm_inputs::{Entry, FileTree, Store};
use mvm_machine_core::cache::Cache;
use rustix::{fs::FileType, io::Errno};

pub use self::files::HostFiles;
use crate::{
    fuse::{FileAttributes, FuseOperation, FuseReply},
    nodes::{ROOT, inode},
};

/// The path at which built-in clients find mvm-ci, wherever it is installed.
pub const OWN_PROGRAM: &str = "/mvm-ci";
/// Programs keep their libraries open.
const HANDLES_MAX: usize = 8192;
/// Bounds the memory that a guest's lookups take.
const ENTRIES_MAX: usize = 1 << 20;
/// A larger file is only hashed.
const KEPT_BYTES_MAX: u64 = 1 << 30;

/// The sources of a [`HostView`], in the order in which it asks them.
pub struct ViewSources {
    /// The file to show as [`OWN_PROGRAM`]. It is not recorded.
    pub own_program: Option<PathBuf>,
    /// The entries of an earlier run, with their contents in the store.
    pub recorded: FileTree,
    /// Absent in a run that must not see the host.
    pub host: Option<HostFiles>,
}

/// Serves files to clients, and records what they see.
pub struct HostView {
    sources: ViewSources,
    cache: Cache,
    observer: Observer,
    seen: FileTree,
    /// Found on a thread that is on host time, and not passed to the observer yet.
    new: Vec<(PathBuf, Option<Entry>)>,
    nodes: BTreeMap<u64, PathBuf>,
    handles: BTreeMap<u64, File>,
}

type Observer = Box<dyn FnMut(PathBuf, Option<Entry>) + Send>;

impl HostView {
    /// The task that serves calls `observer` with each new or completed entry, and with `None` for
    /// a path that no source knows.
    pub fn new(
        sources: ViewSources,
        cache: Cache,
        observer: impl FnMut(PathBuf, Option<Entry>) + Send + 'static,
    ) -> HostView {
        HostView {
            sources,
            cache,
            observer: Box::new(observer),
            seen: FileTree::from([("/".into(), Entry::Directory)]),
            new: Vec::new(),
            nodes: BTreeMap::from([(ROOT, "/".into())]),
            handles: BTreeMap::new(),
        }
    }

    pub(crate) fn notify(&mut self) {
        for (path, entry) in self.new.drain(..) {
            (self.observer)(path, entry);
        }
    }

    pub(crate) fn execute(
        &mut self,
        node: u64,
        operation: &FuseOperation<'_>,
    ) -> Result<FuseReply, Errno> {
        let path = self.nodes.get(&node).ok_or(Errno::STALE)?.clone();
        Ok(match *operation {
            _ if operation.is_write() => return Err(Errno::ROFS),
            FuseOperation::Lookup(name) => {
                let path = path.join(name.get());
                let Some(attributes) = attributes(&path, &self.entry(&path)?) else {
                    return Ok(FuseReply::no_entry().cached_entry());
                };
                self.nodes.insert(attributes.inode, path);
                FuseReply::entry(attributes.inode, attributes).cached_entry()
            }
            FuseOperation::Attributes { .. } => {
                let attributes = attributes(&path, &self.entry(&path)?).ok_or(Errno::STALE)?;
                FuseReply::attributes(attributes).cached_attributes()
            }
            FuseOperation::ReadLink => match self.entry(&path)? {
                Entry::Link(target) => FuseReply::content(target.as_os_str().as_bytes()),
                _ => return Err(Errno::INVAL),
            },
            FuseOperation::Open { .. } if self.handles.len() >= HANDLES_MAX => {
                return Err(Errno::NFILE);
            }
            FuseOperation::Open { .. } => {
                let file = self.open(&path)?;
                let handle = self.handles.keys().next_back().map_or(1, |last| last + 1);
                self.handles.insert(handle, file);
                FuseReply::opened_cached(handle)
            }
            FuseOperation::Read {
                handle,
                offset,
                bytes,
            } => FuseReply::read(self.handles.get(&handle).ok_or(Errno::BADF)?, offset, bytes)?,
            FuseOperation::OpenFolder => FuseReply::opened_folder(0),
            FuseOperation::ReadFolder { offset, bytes, .. } => {
                let (names, mut reply) = (self.list(&path)?, FuseReply::empty());
                for ((name, mode), next) in names.iter().zip(1..).skip(offset as usize) {
                    let (inode, kind) = (inode(&path.join(name)), FileType::from_raw_mode(*mode));
                    if !reply.add_entry(inode, next, kind, name.as_bytes(), bytes) {
                        break;
                    }
                }
                reply
            }
            FuseOperation::Release { handle } => {
                self.handles.remove(&handle);
                FuseReply::empty()
            }
            FuseOperation::FileSystem => FuseReply::capacity([1 << 24; 5], 4096, 4096),
            _ => return Err(Errno::NOSYS),
        })
    }

    fn entry(&mut self, path: &Path) -> Result<Entry, Errno> {
        if let Some(program) = self.own_program(path) {
            return files::describe(program, Some(0o755));
        }
        if let Some(entry) = self.seen.get(path) {
            return Ok(entry.clone());
        }
        if self.seen.len() >= ENTRIES_MAX {
            return Err(Errno::NFILE);
        }
        // A record cannot have other names than UTF-8.
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
            return Ok(Entry::Absent);
        };
        let ViewSources { recorded, host, .. } = &self.sources;
        let parent = path.parent().and_then(|parent| recorded.get(parent));
        let mut entry = match (recorded.get(path), parent, host) {
            (Some(Entry::Listing(_)), ..) => Entry::Directory,
            (Some(entry), ..) => entry.clone(),
            (None, Some(Entry::Listing(names)), _) if !names.contains_key(name) => Entry::Absent,
            (None, _, Some(host)) => host.entry(path)?,
            (None, _, None) => return Err(self.miss(path)),
        };
        // Content becomes an input only when it is opened.
        if let Entry::File { blob, .. } = &mut entry {
            *blob = None;
        }
        self.record(path, entry.clone());
        Ok(entry)
    }

    fn list(&mut self, path: &Path) -> Result<BTreeMap<String, u32>, Errno> {
        let ViewSources { recorded, host, .. } = &self.sources;
        let names = match (self.seen.get(path), recorded.get(path), host) {
            (Some(Entry::Listing(names)), ..) => return Ok(names.clone()),
            (_, Some(Entry::Listing(names)), _) => names.clone(),
            (.., Some(host)) => host.list(path)?,
            (.., None) => return Err(self.miss(path)),
        };
        self.record(path, Entry::Listing(names.clone()));
        Ok(names)
    }

    /// Opens the store's copy of a file, which a rebuild during the run does not change.
    fn open(&mut self, path: &Path) -> Result<File, Errno> {
        if let Some(program) = self.own_program(path) {
            return File::open(program).map_err(|_| Errno::IO);
        }
        let mut entry = self.entry(path)?;
        let Entry::File { size, blob, .. } = &mut entry else {
            return Err(Errno::ACCESS);
        };
        let store = Store::provisional(self.cache.clone());
        let recorded = self.sources.recorded.get(path).and_then(Entry::blob);
        let known = blob.as_ref().or(recorded);
        let kept = known.and_then(|blob| Some((store.path(blob).ok()?, blob.clone())));
        let found = kept.or_else(|| {
            let file = self.sources.host.as_ref()?.locate(path);
            // The guest has cached the size, so it would read a part of another file.
            (file.metadata().ok()).filter(|now| now.is_file() && now.len() == *size)?;
            let added = (*size <= KEPT_BYTES_MAX).then(|| store.add_file(&file).ok());
            let hashed = || self.cache.file_key(&file).ok()?.try_into().ok();
            let blob = added.flatten().or_else(hashed);
            let blob = blob.filter(|blob| known.is_none_or(|known| known == blob))?;
            Some((store.path(&blob).unwrap_or(file), blob))
        });
        let (file, content) = found.ok_or_else(|| self.miss(path))?;
        *blob = Some(content);
        self.record(path, entry);
        File::open(file).map_err(|_| self.miss(path))
    }

    fn own_program(&self, path: &Path) -> Option<&Path> {
        (self.sources.own_program.as_deref()).filter(|_| path == Path::new(OWN_PROGRAM))
    }

    fn record(&mut self, path: &Path, entry: Entry) {
        self.seen.insert(path.to_owned(), entry.clone());
        self.new.push((path.to_owned(), Some(entry)));
    }

    fn miss(&mut self, path: &Path) -> Errno {
        self.new.push((path.to_owned(), None));
        Errno::IO
    }
}

fn attributes(path: &Path, entry: &Entry) -> Option<FileAttributes> {
    let epoch = mvm_clock::EPOCH.as_secs();
    let (mode, size, seconds) = match entry {
        Entry::Absent => return None,
        Entry::Directory | Entry::Listing(_) if path.ends_with("tmp") => (0o41777, 4096, epoch),
        Entry::Directory | Entry::Listing(_) => (0o40755, 4096, epoch),
        Entry::Link(target) => (0o120_777, target.as_os_str().len() as u64, epoch),
        Entry::Unreadable(kind) => (*kind, 0, epoch),
        Entry::File {
            mode, size, mtime, ..
        } => (0o100_000 | mode & 0o777, *size, mtime.cast_unsigned()),
    };
    Some(FileAttributes {
        inode: inode(path),
        size,
        sectors: size.div_ceil(512),
        seconds: [seconds; 3],
        nanoseconds: [0; 3],
        mode,
        links: 1,
        owner: (0, 0),
        block_bytes: 4096,
    })
}
