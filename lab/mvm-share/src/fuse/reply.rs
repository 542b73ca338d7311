//! Encodes FUSE replies.

use rustix::{
    buffer::spare_capacity,
    fd::AsFd,
    fs::{FileType, Stat, StatVfs},
    io::{Errno, pread},
};

use super::{LockRequest, NAME_BYTES_MAX};

const REPLY_HEADER_BYTES: usize = 16;
/// Bypasses the guest's page cache, because another machine may write the file.
pub(crate) const OPEN_DIRECT_IO: u32 = 1;
/// Keeps the guest's page cache across opens.
const OPEN_KEEP_CACHE: u32 = 2;
/// The validity of entries and attributes that never change: one year.
const CACHED_SECONDS: u64 = 365 * 24 * 3600;

/// The attributes of a file as a guest sees them.
pub(crate) struct FileAttributes {
    pub(crate) inode: u64,
    pub(crate) size: u64,
    pub(crate) sectors: u64,
    /// The times of the last access, modification and change.
    pub(crate) seconds: [u64; 3],
    pub(crate) nanoseconds: [u32; 3],
    pub(crate) mode: u32,
    pub(crate) links: u32,
    pub(crate) owner: (u32, u32),
    pub(crate) block_bytes: u32,
}

/// In the guest, every file of the host belongs to root.
impl From<Stat> for FileAttributes {
    fn from(stat: Stat) -> Self {
        Self {
            inode: stat.st_ino,
            size: stat.st_size.cast_unsigned(),
            sectors: stat.st_blocks.cast_unsigned(),
            seconds: [stat.st_atime, stat.st_mtime, stat.st_ctime].map(i64::cast_unsigned),
            nanoseconds: [stat.st_atime_nsec, stat.st_mtime_nsec, stat.st_ctime_nsec]
                .map(|part| part as u32),
            mode: stat.st_mode,
            links: stat.st_nlink as _,
            owner: (0, 0),
            block_bytes: stat.st_blksize as u32,
        }
    }
}

/// A reply under construction.
#[derive(Debug)]
pub(crate) struct FuseReply(Vec<u8>);

impl FuseReply {
    pub(crate) fn empty() -> Self {
        Self(vec![0; REPLY_HEADER_BYTES])
    }

    /// The result of a lookup, which the kernel must not cache.
    pub(crate) fn entry(node: u64, file: FileAttributes) -> Self {
        let mut answer = Self::empty();
        answer.u64(node);
        // The generation is 0 because node ids are never reused. Both validity periods are 0.
        answer.0.extend([0; 32]);
        answer.attributes_of(&file);
        answer
    }

    pub(crate) fn attributes(file: FileAttributes) -> Self {
        let mut answer = Self::empty();
        answer.0.extend([0; 16]);
        answer.attributes_of(&file);
        answer
    }

    /// A negative lookup that the kernel can cache: node 0.
    pub(crate) fn no_entry() -> Self {
        Self(vec![0; REPLY_HEADER_BYTES + 128])
    }

    /// Lets the kernel cache an entry and its attributes.
    pub(crate) fn cached_entry(self) -> Self {
        self.cached_at(16).cached_at(24)
    }

    /// Lets the kernel cache attributes.
    pub(crate) fn cached_attributes(self) -> Self {
        self.cached_at(0)
    }

    fn cached_at(mut self, offset: usize) -> Self {
        self.0[REPLY_HEADER_BYTES + offset..][..8].copy_from_slice(&CACHED_SECONDS.to_ne_bytes());
        self
    }

    pub(crate) fn opened_cached(handle: u64) -> Self {
        let mut answer = Self::empty();
        answer.handle(handle, OPEN_KEEP_CACHE);
        answer
    }

    pub(crate) fn opened_folder(handle: u64) -> Self {
        let mut answer = Self::empty();
        answer.handle(handle, 0);
        answer
    }

    pub(crate) fn opened(handle: u64) -> Self {
        Self::empty().and_opened(handle)
    }

    pub(crate) fn and_opened(mut self, handle: u64) -> Self {
        self.handle(handle, OPEN_DIRECT_IO);
        self
    }

    pub(crate) fn written(bytes: usize) -> Self {
        let mut answer = Self::empty();
        answer.u32(bytes as u32);
        answer.u32(0);
        answer
    }

    pub(crate) fn content(bytes: &[u8]) -> Self {
        let mut answer = Self::empty();
        answer.0.extend(bytes);
        answer
    }

    /// Up to `bytes` of a file.
    pub(crate) fn read(file: impl AsFd, offset: u64, bytes: usize) -> Result<Self, Errno> {
        let mut content = Vec::with_capacity(bytes);
        if bytes > 0 {
            pread(file, spare_capacity(&mut content), offset)?;
        }
        content.truncate(bytes);
        Ok(Self::content(&content))
    }

    pub(crate) fn lock(lock: &LockRequest) -> Self {
        let mut answer = Self::empty();
        answer.u64(lock.first);
        answer.u64(lock.last);
        answer.u32(lock.kind as u32);
        answer.u32(lock.pid);
        answer
    }

    pub(crate) fn file_system(figures: &StatVfs) -> Self {
        let counts = [
            figures.f_blocks,
            figures.f_bfree,
            figures.f_bavail,
            figures.f_files,
            figures.f_ffree,
        ];
        Self::capacity(counts, figures.f_bsize, figures.f_frsize)
    }

    /// `counts` has all, free and available blocks, then all and free inodes.
    pub(crate) fn capacity(counts: [u64; 5], transfer_bytes: u64, block_bytes: u64) -> Self {
        let mut answer = Self::empty();
        for number in counts {
            answer.u64(number);
        }
        answer.u32(transfer_bytes as u32);
        answer.u32(NAME_BYTES_MAX as u32);
        answer.u32(block_bytes as u32);
        answer.0.extend([0; 28]);
        answer
    }

    /// Appends a directory entry, or returns false if the reply would exceed `bytes_max`. `next` is
    /// the offset of the following entry.
    pub(crate) fn add_entry(
        &mut self,
        inode: u64,
        next: u64,
        file_type: FileType,
        name: &[u8],
        bytes_max: usize,
    ) -> bool {
        let bytes = (24 + name.len()).next_multiple_of(8);
        let end = self.0.len() + bytes;
        if end > REPLY_HEADER_BYTES + bytes_max {
            return false;
        }
        self.u64(inode);
        self.u64(next);
        self.u32(name.len() as u32);
        self.u32(match file_type {
            // With `DT_UNKNOWN`, the guest calls stat on the file.
            FileType::Unknown => 0,
            known => known.as_raw_mode() >> 12,
        });
        self.0.extend(name);
        self.0.resize(end, 0);
        true
    }

    fn attributes_of(&mut self, file: &FileAttributes) {
        for number in [file.inode, file.size, file.sectors]
            .into_iter()
            .chain(file.seconds)
        {
            self.u64(number);
        }
        let ((uid, gid), device, flags) = (file.owner, 0, 0);
        let rest = [
            file.mode,
            file.links,
            uid,
            gid,
            device,
            file.block_bytes,
            flags,
        ];
        for number in file.nanoseconds.into_iter().chain(rest) {
            self.u32(number);
        }
    }

    pub(crate) fn handle(&mut self, handle: u64, flags: u32) {
        self.u64(handle);
        self.u32(flags);
        self.u32(0);
    }

    fn u32(&mut self, number: u32) {
        self.0.extend(number.to_ne_bytes());
    }

    fn u64(&mut self, number: u64) {
        self.0.extend(number.to_ne_bytes());
    }
}

/// Encodes the reply to the request `unique`.
pub(crate) fn message(unique: u64, answer: Result<FuseReply, Errno>) -> Vec<u8> {
    let (FuseReply(mut message), error) = match answer {
        Ok(answer) => (answer, 0),
        Err(errno) => (FuseReply::empty(), -errno.raw_os_error()),
    };
    let length = message.len() as u32;
    message[..4].copy_from_slice(&length.to_ne_bytes());
    message[4..8].copy_from_slice(&error.to_ne_bytes());
    message[8..16].copy_from_slice(&unique.to_ne_bytes());
    message
}
