//! The protocol of `mvm-agent trace`, which counts a service's file calls and holds it at one.
//!
//! Its argument is a [`TraceOrder`] as JSON. It prints a [`TraceReport`] on one line when it has
//! attached, at the hit, and at its end. It ends when its input closes, when the held thread dies,
//! or when no thread is left.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::fault::Selector;

/// A class of system calls that change or sync a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileCall {
    /// Opens with `O_CREAT` or `O_TRUNC`, or makes a link.
    Create,
    /// Writes through a descriptor.
    Write,
    /// Syncs a file or a directory.
    Sync,
    /// Truncates or allocates.
    Resize,
    /// Renames. Its point has the new name, and a glob may match either name.
    Rename,
    /// Removes a file or a directory.
    Remove,
    /// Creates a directory.
    Mkdir,
}

impl fmt::Display for FileCall {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(out)
    }
}

/// A call on similar files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FilePoint {
    /// The call.
    pub call: FileCall,
    /// The absolute path, with `*` for each word that looks like a number or random.
    pub file: String,
}

impl FilePoint {
    /// Ends the `file` of the first write after a creation, which is a point of its own.
    pub const NEW: &str = " (new)";
    /// Precedes the call that a write directly follows, if that is a removal, rename or resize.
    pub const AFTER: &str = " (after ";
}

impl fmt::Display for FilePoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.call, self.file)
    }
}

/// The call before which the tracer holds a thread.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceTarget {
    /// The point.
    pub point: FilePoint,
    /// Whether its file is a glob for any path, and not the pattern of a reported point.
    pub is_glob: bool,
    /// The number of the matching call, from 1.
    pub occurrence: u64,
    /// For how long the other threads continue.
    pub hold_ms: u64,
}

/// The processes that a trace begins with. It follows their children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TraceFrom {
    /// Those that run now.
    Now,
    /// Those of the next start of a service or unit.
    NextStart,
}

/// The tracer's argument.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TraceOrder {
    /// The processes.
    pub selector: Selector,
    /// The service of the agent that the selector names, if any.
    pub service: Option<String>,
    /// The beginning.
    pub from: TraceFrom,
    /// Without one, the tracer only counts.
    pub target: Option<TraceTarget>,
}

/// The results of a trace so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceReport {
    /// The points in data files, each with the number of its calls, if one has succeeded.
    pub points: Vec<(FilePoint, u64)>,
    /// The path in the held call. From then on, each other thread stops at its next system call.
    pub hit: Option<String>,
    /// Why the tracer could not attach, or was lost.
    pub error: Option<String>,
}
