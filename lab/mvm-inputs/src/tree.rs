//! The part of a host's file system that a run saw.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::store::Blob;

/// Entries by their absolute paths on the host that recorded them.
pub type FileTree = BTreeMap<PathBuf, Entry>;

/// What a path was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A directory.
    Directory,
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
