//! Orders for `mvm-agent fault`, which injects faults into a guest's processes and files, and its answers.
//!
//! The host runs it as a command, with an [`Order`] as JSON in its argument. It prints a `Result<Answer, String>` as JSON.
//! It is a process of its own because it may wait for a disk, and the daemon must not. `daemon::fault` carries orders out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A change of the guest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Sends a signal to the selected processes, and answers with them. Selecting none is an error.
    Signal(Selector, Signal),
    /// Sends a signal to those of these processes that still exist, and answers with them.
    SignalEach(Vec<ProcessId>, Signal),
    /// Fills the file systems on a disk, and answers with their types.
    Fill(FileSystems),
    /// Removes the files that fill the file systems on a disk, and answers with their types.
    Empty(FileSystems),
    /// Damages the files that match a path or pattern, and answers with their paths.
    Damage {
        /// An absolute path or pattern. A folder stands for all files below it.
        path: String,
        /// What happens to each file.
        damage: Damage,
        /// The seed of all random choices.
        seed: u64,
    },
}

/// The result of an [`Order`]. Each order sets the field that it names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The processes that got the signal.
    pub processes: Vec<ProcessId>,
    /// The types of the file systems that were filled or emptied.
    pub types: BTreeSet<String>,
    /// The files that were damaged.
    pub files: Vec<String>,
}

/// Selects processes by name or path. If none matches, it selects those of a service or unit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Selector {
    /// The name, or the absolute path, of a program or script.
    pub name: String,
    /// The service or unit, with the topology's aliases resolved.
    pub unit: String,
    /// The process group of each service of the agent.
    pub services: BTreeMap<String, i32>,
}

/// Identifies a process, also after the kernel has reused its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProcessId {
    /// The process id.
    pub pid: i32,
    /// The start time, in clock ticks since the boot.
    pub started: u64,
}

/// A signal for processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    /// `SIGKILL`.
    Kill,
    /// `SIGSTOP`.
    Stop,
    /// `SIGCONT`.
    Continue,
    /// No signal: the order only finds processes.
    None,
}

/// The file systems on a disk, its partitions, and the volumes and arrays that use them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileSystems {
    /// The kernel's name of the disk, such as `vdb`.
    pub disk: String,
    /// A file system that is not mounted counts only if it has one of these types.
    pub unmounted: BTreeSet<String>,
}

/// Damage to one file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Damage {
    /// Flips different bits at random.
    FlipBits {
        /// The number of bits.
        bits: u32,
        /// The start and end of the part to damage. The default ends at the last byte that is not zero.
        bytes: Option<(u64, u64)>,
    },
    /// Cuts off the end.
    Truncate {
        /// The number of bytes. The default cuts at a random place before the last byte that is not zero.
        bytes: Option<u64>,
    },
}
