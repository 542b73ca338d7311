//! Images in files: OCI layouts and archives. This module opens their members; [`catalog`] finds images among them.

mod catalog;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mvm_text::quoted;

use crate::cancel::Cancel;
use crate::compression::{CHUNK_BYTES, Compression, decompress, is_zero};
use crate::error::Cause;
use crate::folder::Folder;
use crate::manifest::{self, DOCUMENT_BYTES_MAX};
use crate::options::Limits;
use crate::tar_reader::{self, components};

/// An image has up to four members per layer, so this is room for hundreds of images.
const MEMBERS_MAX: usize = 100_000;
const MEMBER_NAME_BYTES_MAX: usize = 512;
const LINKS_MAX: usize = 40;
const ARCHIVE: &str = "the archive";

/// A range of an open file. Clones read independently.
#[derive(Clone)]
pub(crate) struct Slice {
    file: Arc<File>,
    offset: u64,
    end: u64,
}

impl Slice {
    pub(crate) fn whole(file: File) -> io::Result<Self> {
        Ok(Self {
            offset: 0,
            end: file.metadata()?.len(),
            file: Arc::new(file),
        })
    }

    /// Removes up to `bytes` from the start, and returns them.
    fn split(&mut self, bytes: u64) -> Self {
        let mut start = self.clone();
        start.end = self.offset + bytes.min(self.len());
        self.offset = start.end;
        start
    }

    fn len(&self) -> u64 {
        self.end - self.offset
    }
}

impl Read for Slice {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.len().min(buffer.len() as u64) as usize;
        let count = self.file.read_at(&mut buffer[..wanted], self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

pub(crate) enum Files {
    Layout(PathBuf),
    Archive(HashMap<Vec<u8>, Member>),
}

pub(crate) enum Member {
    File(Slice),
    /// A path from the archive's root. `docker save` links equal layers.
    Link(Vec<u8>),
}

impl Files {
    pub(crate) fn layout(path: &Path) -> Result<Self, Cause> {
        match fs::metadata(path)
            .map_err(|error| Cause::read(path, error))?
            .is_dir()
        {
            true => Ok(Self::Layout(path.to_owned())),
            false => Err(Cause::invalid(
                "the layout",
                "it is not a directory; for a file, write archive:FILE",
            )),
        }
    }

    pub(crate) fn archive(
        path: &Path,
        folder: &Folder,
        limits: Limits,
        cancel: &Cancel,
    ) -> Result<Self, Cause> {
        if path.is_dir() {
            return Err(Cause::invalid(
                ARCHIVE,
                "it is a directory; for a layout, write oci:DIR",
            ));
        }
        let data = open(path).map_err(|error| Cause::read(path, error))?;
        Self::from_tar(data, folder, limits, cancel)
    }

    pub(crate) fn from_tar(
        data: Slice,
        folder: &Folder,
        limits: Limits,
        cancel: &Cancel,
    ) -> Result<Self, Cause> {
        let members = seekable(data, folder, limits, cancel).and_then(|data| members(data, cancel));
        members
            .map(Self::Archive)
            .map_err(|error| Cause::in_stream(ARCHIVE, error))
    }

    fn member(&self, name: &str) -> Result<Option<Slice>, Cause> {
        match self {
            Self::Layout(folder) => match open(&folder.join(name)) {
                Ok(data) => Ok(Some(data)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(Cause::read(&folder.join(name), error)),
            },
            Self::Archive(members) => {
                let mut path = name.as_bytes();
                for _ in 0..=LINKS_MAX {
                    match components(path).and_then(|names| members.get(&names.join(&b'/'))) {
                        Some(Member::File(data)) => return Ok(Some(data.clone())),
                        Some(Member::Link(target)) => path = target,
                        None => return Ok(None),
                    }
                }
                Err(Cause::invalid(
                    ARCHIVE,
                    format_args!("{} is a loop of links", quoted(name)),
                ))
            }
        }
    }

    fn document(&self, name: &str) -> Result<Option<Vec<u8>>, Cause> {
        let Some(mut data) = self.member(name)? else {
            return Ok(None);
        };
        if data.len() > DOCUMENT_BYTES_MAX {
            return Err(manifest::too_large());
        }
        let mut bytes = Vec::new();
        data.read_to_end(&mut bytes)
            .map_err(|error| Cause::read(Path::new(name), error))?;
        Ok(Some(bytes))
    }
}

/// Opens a regular file. Opening a pipe would block.
fn open(path: &Path) -> io::Result<Slice> {
    match fs::metadata(path)?.is_file() {
        true => Slice::whole(File::open(path)?),
        false => Err(io::Error::other("it is not a regular file")),
    }
}

/// Decompresses an archive into a scratch file, unless it is plain.
fn seekable(data: Slice, folder: &Folder, limits: Limits, cancel: &Cancel) -> io::Result<Slice> {
    let (compression, mut input) = decompress(data.clone())?;
    if compression == Compression::Plain {
        return Ok(data);
    }
    let in_store = |error| io::Error::other(folder.error(error));
    let file = folder.scratch().map_err(io::Error::other)?;
    let (mut chunk, mut size) = (vec![0; CHUNK_BYTES], 0);
    loop {
        cancel.check()?;
        let count = input.read(&mut chunk)?;
        if count == 0 {
            return file
                .set_len(size)
                .and_then(|()| Slice::whole(file))
                .map_err(in_store);
        }
        if !is_zero(&chunk[..count]) {
            file.write_all_at(&chunk[..count], size).map_err(in_store)?;
        }
        size += count as u64;
        if size > limits.unpacked_bytes {
            return Err(io::Error::other(Cause::too_large(
                limits.unpacked_bytes,
                "unpacked",
            )));
        }
    }
}

fn members(mut data: Slice, cancel: &Cancel) -> io::Result<HashMap<Vec<u8>, Member>> {
    let mut members = HashMap::new();
    while let Some(header) = tar_reader::next_header(&mut data)? {
        cancel.check()?;
        if header.stored > data.len() {
            return Err(io::Error::other("it is truncated; save the image again"));
        }
        let contents = data.split(header.stored);
        data.split(header.padding);
        let is_short = header.path.len().max(header.link.len()) <= MEMBER_NAME_BYTES_MAX;
        let Some(path) = components(&header.path)
            .filter(|_| is_short)
            .map(|names| names.join(&b'/'))
        else {
            continue;
        };
        let member = match header.kind {
            b'0' => Member::File(contents),
            b'1' => Member::Link(header.link),
            b'2' => Member::Link([&path[..], b"/../", &header.link].concat()),
            _ => continue,
        };
        members.insert(path, member);
        if members.len() > MEMBERS_MAX {
            return Err(io::Error::other(Cause::too_many(
                MEMBERS_MAX,
                "files per archive",
            )));
        }
    }
    Ok(members)
}
