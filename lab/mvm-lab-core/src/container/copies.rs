//! Archives the host files that are copied into a container, and hashes them for the cache.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, Read as _, Write},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_agent::container::CONTENT;
use mvm_machine_core::{
    cache::{Cache, ContentKey},
    files::FileError,
};
use mvm_text::quoted;
use mvm_topology::{Container, Content};
use serde::{Deserialize, Serialize};
use tar::{Builder, EntryType, Header};

/// The minimum space that a file or folder occupies on the private disk.
const BLOCK_BYTES: u64 = 4096;

/// The differences between the host's files and their copies.
#[derive(Default)]
pub struct CopyRules {
    /// The folders that are left out.
    pub(crate) excluded: Vec<PathBuf>,
    /// The original owners and modes of recorded files, which a user cannot restore on the host.
    pub(crate) access: Arc<BTreeMap<PathBuf, Access>>,
}

/// The mode of a file, and the ids of its user and group.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Access {
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
}

impl Access {
    pub(crate) fn of(metadata: &Metadata) -> Access {
        Access {
            mode: metadata.mode(),
            owner: (metadata.uid(), metadata.gid()),
        }
    }
}

impl CopyRules {
    pub(super) fn access(&self, path: &Path, metadata: &Metadata) -> Access {
        self.access
            .get(path)
            .map_or(Access::of(metadata), |recorded| Access {
                mode: metadata.mode() & !0o7777 | recorded.mode & 0o7777,
                ..*recorded
            })
    }
}

/// A file, folder or link of the host.
pub(crate) struct HostFile {
    pub(crate) path: PathBuf,
    /// Its path in the archive.
    pub(super) name: PathBuf,
    pub(crate) metadata: Metadata,
}

/// Writes a tar archive of a mount's content. `time`, if set, replaces all modification times.
pub fn archive(
    content: &Content,
    rules: &CopyRules,
    bytes_max: u64,
    time: Option<Duration>,
    output: impl Write,
) -> io::Result<()> {
    let mut archive = Builder::new(output);
    let mut header = Header::new_gnu();
    header.set_size(0);
    header.set_uid(0);
    header.set_gid(0);
    match content {
        Content::Host(source) => {
            for file in list(source, rules, bytes_max)? {
                append(&mut archive, &file, rules, time)
                    .map_err(|error| with_path(&file.path, &error))?;
            }
        }
        Content::Text { text, mode, .. } => {
            header.set_mode(*mode);
            header.set_size(text.len() as u64);
            archive.append_data(&mut header, CONTENT, text.as_bytes())?;
        }
        Content::NewFolder(_) | Content::Volume { .. } | Content::Memory { .. } => {
            header.set_mode(0o755);
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, CONTENT, io::empty())?;
        }
    }
    archive.into_inner()?.flush()
}

fn append(
    archive: &mut Builder<impl Write>,
    HostFile {
        path,
        name,
        metadata,
    }: &HostFile,
    rules: &CopyRules,
    time: Option<Duration>,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_metadata(metadata);
    let Access { mode, owner } = rules.access(path, metadata);
    header.set_mode(mode);
    header.set_uid(owner.0.into());
    header.set_gid(owner.1.into());
    if let Some(time) = time {
        header.set_mtime(time.as_secs());
    }
    if metadata.is_symlink() {
        return archive.append_link(&mut header, name, fs::read_link(path)?);
    }
    if metadata.is_dir() {
        return archive.append_data(&mut header, name, io::empty());
    }
    // The file may grow or shrink meanwhile, but the entry must match the size in its header.
    let content = File::open(path)?.chain(io::repeat(0)).take(metadata.len());
    archive.append_data(&mut header, name, content)
}

/// Lists `source` recursively, parents first. Follows no symlink except `source` itself, and skips
/// sockets, pipes and devices.
pub(crate) fn list(source: &Path, rules: &CopyRules, bytes_max: u64) -> io::Result<Vec<HostFile>> {
    let identity = |metadata: &Metadata| (metadata.dev(), metadata.ino());
    let excluded = Vec::from_iter(
        rules
            .excluded
            .iter()
            .filter_map(|folder| Some(identity(&folder.metadata().ok()?))),
    );
    let metadata = source
        .metadata()
        .map_err(|error| with_path(source, &error))?;
    let (mut all, mut bytes) = (Vec::new(), 0u64);
    let mut open = vec![HostFile {
        path: source.to_owned(),
        name: CONTENT.into(),
        metadata,
    }];
    while let Some(file) = open.pop() {
        bytes = bytes.saturating_add(file.metadata.len().next_multiple_of(BLOCK_BYTES));
        if bytes > bytes_max {
            let why = format!(
                "{} is larger than the machine's disk of {} MiB",
                quoted(source.display()),
                bytes_max >> 20
            );
            return Err(io::Error::other(why));
        }
        if file.metadata.is_dir() {
            let mut inner = children(&file).map_err(|error| with_path(&file.path, &error))?;
            inner.retain(|child| !excluded.contains(&identity(&child.metadata)));
            inner.sort_by(|one, other| other.path.cmp(&one.path));
            open.extend(inner);
        }
        all.push(file);
    }
    Ok(all)
}

fn children(folder: &HostFile) -> io::Result<Vec<HostFile>> {
    let mut children = Vec::new();
    for entry in fs::read_dir(&folder.path)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() || metadata.is_file() || metadata.is_symlink() {
            children.push(HostFile {
                path: entry.path(),
                name: folder.name.join(entry.file_name()),
                metadata,
            });
        }
    }
    children.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(children)
}

/// Hashes all host files that are copied into a container. Blocks.
pub(crate) fn content_key(
    cache: &Cache,
    container: &Container,
    rules: &CopyRules,
    bytes_max: u64,
) -> Result<ContentKey, FileError> {
    let mut key = ContentKey::of("copies");
    for mount in &container.mounts {
        let Content::Host(source) = &mount.content else {
            continue;
        };
        // If listing fails, copying fails too, so no cluster is ever cached under this key.
        for HostFile {
            path,
            name,
            metadata,
        } in list(source, rules, bytes_max).unwrap_or_default()
        {
            let Access { mode, owner } = rules.access(&path, &metadata);
            key = key
                .bytes(name.as_os_str().as_bytes())
                .number(mode.into())
                .number(owner.0.into())
                .number(owner.1.into());
            key = if metadata.is_file() {
                key.key(&cache.file_key(&path)?)
            } else {
                key.bytes(
                    fs::read_link(&path)
                        .unwrap_or_default()
                        .as_os_str()
                        .as_bytes(),
                )
            };
        }
    }
    Ok(key.finish())
}

pub(super) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", quoted(path.display())))
}
