//! The errors of a replica, and the reasons for which it stops.

use std::{io, time::SystemTime};

use super::ENTRY_BYTES_MAX;

/// Why a node cannot take part.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The host refuses, for now.
    #[error("could not open the store: {0}")]
    Host(String),
    /// The log lacks entries that it had promised to keep. The node must come back as one that lost its disk.
    #[error("{0}; the data must be fetched from the other nodes")]
    LogDamaged(String),
    /// The database is missing, broken, or behind what the log still has. It must come from another node.
    #[error("the database is damaged or out of date ({0}); it must be fetched from another node")]
    DatabaseDamaged(String),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => Self::LogDamaged(error.to_string()),
            _ => Self::Host(error.to_string()),
        }
    }
}

/// Why a replica stopped by itself.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Ended {
    /// It was told to stop.
    Stopped,
    /// The host failed it: its disk, most often. Opened again, it goes on where it was.
    Failed(String),
    /// Its disk has given no answer since then, and no error either. Opened again, it goes on where it was once there is one.
    Hangs(SystemTime),
    /// Its database is of no use, or not what the others have. It must come from another node.
    Damaged(String),
}

/// What became of a write that has no answer.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum WriteError {
    /// It is larger than an entry may be, and was not tried.
    #[error("it has {0} bytes; at most {ENTRY_BYTES_MAX} are allowed")]
    TooLarge(usize),
    /// It may be applied, or not.
    #[error("{0}")]
    Unknown(String),
}
