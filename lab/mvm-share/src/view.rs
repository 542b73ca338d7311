//! Filters the metadata that a machine sees. In a deterministic run, it must not depend on the host
//! or the time.

use std::path::Path;

use rustix::fs::{FileType, Stat, StatVfs};

use crate::{host::HostView, nodes::inode};

const BLOCK_BYTES: i64 = 4096;

/// The way in which a machine sees the served folder.
pub enum View {
    /// The folder as it is.
    Live,
    /// The folder with fixed times, inode numbers, free space and order of entries.
    Fixed,
    /// The host's root for the clients' machine: fixed too, read-only, and cached by the guest.
    Host(Box<HostView>),
}

impl View {
    /// Returns [`View::Fixed`] on virtual time, and [`View::Live`] otherwise.
    pub fn of_current_clock() -> View {
        if mvm_clock::is_simulated() {
            View::Fixed
        } else {
            View::Live
        }
    }

    pub(crate) const fn is_live(&self) -> bool {
        matches!(self, View::Live)
    }

    /// Returns the attributes that identify a file. Fixed views omit the inode number, which the
    /// host reuses unpredictably.
    pub(crate) fn identity(&self, mut stat: Stat) -> Stat {
        if !self.is_live() {
            stat.st_ino = 0;
        }
        stat
    }

    /// Returns the attributes that the machine sees for `path`, which is relative to the folder.
    pub(crate) fn attributes(&self, mut stat: Stat, path: &Path) -> Stat {
        if self.is_live() {
            return stat;
        }
        (stat.st_mtime, stat.st_mtime_nsec) = (mvm_clock::EPOCH.as_secs().cast_signed(), 0);
        (stat.st_atime, stat.st_atime_nsec) = (stat.st_mtime, stat.st_mtime_nsec);
        (stat.st_ctime, stat.st_ctime_nsec) = (stat.st_mtime, stat.st_mtime_nsec);
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            stat.st_size = BLOCK_BYTES;
        }
        stat.st_ino = inode(path);
        stat.st_nlink = 1;
        (stat.st_blksize, stat.st_blocks) = (BLOCK_BYTES as _, (stat.st_size + 511) / 512);
        stat
    }

    pub(crate) fn file_system(&self, mut figures: StatVfs) -> StatVfs {
        if !self.is_live() {
            (figures.f_bsize, figures.f_frsize) = (BLOCK_BYTES as u64, BLOCK_BYTES as u64);
            (figures.f_blocks, figures.f_files) = (1 << 25, 1 << 25);
            (figures.f_bfree, figures.f_bavail, figures.f_ffree) = (1 << 24, 1 << 24, 1 << 24);
        }
        figures
    }
}
