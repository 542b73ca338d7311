//! The part of a host's file system that a run saw.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::store::Blob;

/// Entries by their absolute paths on the host that recorded them.
pub type FileTree = BTreeMap<PathBuf, Entry>;

/// The recorded state of a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A directory.
    Directory,
    /// A directory that was listed, with the type bits of each name's mode.
    Listing(BTreeMap<String, u32>),
    /// Nothing.
    Absent,
    /// A special file or one without read permission, with the type bits of its mode.
    Unreadable(u32),
    /// A symbolic link, with its target.
    Link(PathBuf),
    /// A regular file.
    File {
        /// Its permissions.
        mode: u32,
        /// Its length in bytes.
        size: u64,
        /// The time of its last change, in seconds since 1970.
        mtime: i64,
        /// Its content, if that was kept.
        blob: Option<Blob>,
    },
}

impl Entry {
    /// Returns the content of a file, if that was kept.
    pub const fn blob(&self) -> Option<&Blob> {
        match self {
            Entry::File { blob, .. } => blob.as_ref(),
            _ => None,
        }
    }
}
