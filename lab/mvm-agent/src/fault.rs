//! Orders for `mvm-agent fault`, which injects faults into a guest's processes and files, and its answers.
//!
//! The host runs it as a command, with an [`Order`] as JSON in its argument. It prints a `Result<Answer, String>` as JSON.
//! It is a process of its own because it may wait for a disk, and the daemon must not. `daemon::fault` carries orders out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Begins the name of each directory of cores in the shared directory, which the host keeps apart.
pub const CORES_PREFIX: &str = ".mvm-cores-";
/// The most memory that a core contains.
pub const CORE_BYTES_MAX: usize = 64 << 20;
/// The kernel's log has this line when a crash begins to delay the end of a process.
pub const DUMP_BEGINS: &str = "mvm-ci: dump begins";
/// The line at the end of that delay. The number of its directory follows, if there is a core.
pub const DUMP_ENDS: &str = "mvm-ci: dump ends";
/// Begins the line between those two that reports the crash.
pub const CRASH_REPORT: &str = "mvm-ci: fatal signal ";
/// Ends each line that the agent took from a process's buffer. It is older than its place suggests.
pub const BUFFERED: &str = " [buffered]";

/// Returns whether a file in a directory of cores may have this character in its name.
pub fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._+-".contains(character)
}

/// A change of the guest, or a question about it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Sends a signal to the selected processes, and answers with them. Selecting none is an error.
    Signal(Selector, Signal),
    /// The same for a kill or a stop, at the arrival of a byte on standard input. It prints one
    /// empty line when it has found the processes, and another when they no longer run.
    SignalOnCue(Selector, Signal),
    /// Sends a signal to those of these processes that still exist, and answers with them.
    SignalEach(Vec<ProcessId>, Signal),
    /// Logs the buffered output of all processes, and answers with the programs that had any.
    FlushOutput,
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
    /// Answers with the server that listens on a TCP port.
    FindServer {
        /// The port.
        port: u16,
        /// The process group of each service of the agent.
        services: BTreeMap<String, i32>,
    },
    /// Answers with the life of a server.
    Look {
        /// The service or unit of the server.
        owner: Owner,
        /// The server's TCP port.
        port: u16,
    },
    /// Handles a crash. The kernel gives this order, with its core as standard input.
    Crashed(Crash),
    /// Answers with all threads, and with the processes of the test, likely servers first.
    Threads,
    /// Saves in the named directory a core of a running process, of at most so many bytes.
    Core(String, i32, usize),
    /// Adds the program and its libraries to the named directory of a crash.
    CompleteCore(String),
    /// Changes the state of thread pauses, and answers with their number.
    PauseThreads(ThreadPauses),
}

/// The state of thread pauses in a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ThreadPauses {
    /// None will come, so programs need not report their edges.
    Never,
    /// They may come later.
    Off,
    /// Threads pause.
    On {
        /// The longest pause.
        ms: u64,
        /// Chooses the edges.
        seed: u32,
        /// They end after this time at the latest.
        lasts_ms: u64,
    },
}

/// A process that dumps core. `kernel.core_pattern` has the fields as an array, in this order.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Crash {
    /// The level of the lines in the kernel's log.
    pub log_level: u8,
    /// Whether to log a [`CRASH_REPORT`].
    pub is_reported: bool,
    /// Whether to save a core for the host.
    pub is_saved: bool,
    /// The process.
    pub pid: i32,
    /// The signal.
    pub signal: i32,
    /// The process's own limit for a core in its working directory.
    pub limit_bytes: u64,
}

/// The result of an [`Order`]. Each order sets the field that it names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The processes that got the signal.
    pub processes: Vec<ProcessId>,
    /// The types of the file systems that were filled or emptied.
    pub types: BTreeSet<String>,
    /// The programs that had buffered output.
    pub programs: Vec<String>,
    /// The files that were damaged.
    pub files: Vec<String>,
    /// The server that was found.
    pub server: FoundServer,
    /// The life of the server that was looked at.
    pub life: Life,
    /// The state and the kernel stack of each thread, for people.
    pub threads: String,
    /// The number of thread pauses since they last began.
    pub pauses: u64,
}

/// The server of a port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FoundServer {
    /// The name that selects its processes; `None` if only systemd has the socket.
    pub process: Option<String>,
    /// The service or unit that starts it.
    pub service: Option<String>,
    /// Whether systemd has the socket, too.
    pub has_socket_unit: bool,
    /// Its data files, as patterns.
    pub files: Vec<String>,
    /// A service of the agent that listens on the same port at another address, where connections from the host do not reach it.
    pub shadowed: Option<String>,
}

/// A service or a unit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Owner {
    /// A service of the agent, by its process group.
    Group(i32),
    /// A unit of systemd, by its full name.
    Unit(String),
}

/// The state of a server's processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Life {
    /// There are none.
    #[default]
    Gone,
    /// All were killed or are exiting. They may still have their port and their locks.
    Ending,
    /// Some are alive.
    Running,
    /// All are alive, and the port listens.
    Listening,
}

/// Selects processes by name or path. If none matches, it selects those of a service or unit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Selector {
    /// The name, or the absolute path, of a program or script; or `command:LINE` or `port:NUMBER`.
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
