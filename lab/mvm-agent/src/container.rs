//! What host and guest agree on for a machine that runs a container image.
//!
//! With its identity, the agent makes the image its root, under an overlay on the private disk. The host then sends a [`Plan`], and starts
//! the entrypoint as a service. Each of these steps is the agent's program in the mode [`MODE`]:
//!
//! | arguments | what it does |
//! |---|---|
//! | [`JOIN`] | reads the plan, fills empty shared volumes from the image, and prints the entrypoint's `[UID,GID]` |
//! | [`SET_UP`] | reads the plan from standard input and mounts its volumes; or prints the keys of the copies that the disk lacks |
//! | [`COPY`] `KEY` | stores a copy, which standard input has as a tar archive with the one top entry [`CONTENT`] |
//! | [`RUN`] | runs the entrypoint as PID 1 of new namespaces, and restarts it as the plan says |
//! | [`INTERLEAVE`] | does [`RUN`], and prints its output as frames: the byte 1 for stdout or 2 for stderr, the length as a little-endian `u32`, the content |
//! | [`EXEC`] `[PROCESS]` | becomes the entrypoint, or another [`Process`], in the current namespaces |

mod socket_message;
mod volume_link;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::socket_message::{BootId, SOCKET_ALIAS, SocketEvent, SocketMessage};
pub use self::volume_link::{VolumeLink, invalidation};

/// Reports an exit that the restart policy hides. It travels as JSON in the service's output,
/// which keeps it in order with the entrypoint's last lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartRecord {
    /// The entrypoint's exit code.
    pub restart_after_exit_code: u8,
}

impl RestartRecord {
    /// Splits a line into the entrypoint's output, which may have lacked a line end, and a record.
    pub fn split_off(line: &str) -> (&str, Option<RestartRecord>) {
        let parts = line.rsplit_once(OWN_LINE_PREFIX);
        parts
            .and_then(|(output, json)| Some((output, Some(serde_json::from_str(json).ok()?))))
            .unwrap_or((line, None))
    }
}

/// Begins the agent's own lines in a container's output.
pub const OWN_LINE_PREFIX: &str = "mvm-ci: ";
/// The initramfs, as seen from the image's root.
pub const OURS: &str = "/.mvm";
/// The agent's program.
pub const AGENT: &str = "/.mvm/init";
/// Static BusyBox commands and bash, which come last in the `PATH` of commands.
pub const TOOLS: &str = "/.mvm/tools";
/// The static bash.
pub const BASH: &str = "/.mvm/tools/bash";
/// The mount point of the private disk.
pub const DISK: &str = "/.mvm/run/mvm/disk";
/// The mount point of the volumes that the lab serves.
pub const SHARED_VOLUMES: &str = "/.mvm/run/volumes";
/// Holds the process id of the entrypoint while it runs.
pub const PID_FILE: &str = "/.mvm/run/container.pid";
/// Names a copy of shared files that the machine had changed before its renewal.
pub const DIVERGED_FILE: &str = "/.mvm/run/diverged";
/// Where the boot plan mounts the image.
pub const IMAGE_MOUNT_POINT: &str = "/run/mvm/lower";
/// The only folder of the [`Layers`](crate::protocol::Layers) of such a machine.
pub const WHOLE_ROOT: &str = "/";
/// The address of the DNS server, as in Docker.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

pub const MODE: &str = "container";
pub const JOIN: &str = "join";
pub const SET_UP: &str = "set-up";
pub const COPY: &str = "copy";
pub const RUN: &str = "run";
pub const INTERLEAVE: &str = "interleave";
pub const EXEC: &str = "exec";
pub const CONTENT: &str = "content";

/// The image's configuration with all overrides applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub entrypoint: Process,
    pub options: Options,
    /// Outer ones first.
    pub mounts: Vec<Mount>,
    pub stop_signal: i32,
    /// The time between the stop signal and `SIGKILL`.
    pub stop_grace: Duration,
    /// Whether [`RESOLVER`] answers from `/etc/hosts` and `records`.
    pub has_resolver: bool,
    /// The names of several machines. The hosts file lacks them, since glibc would take only their first lines.
    pub records: Vec<(IpAddr, String)>,
    /// Whether the shared directory is mounted in the image's `/tmp`.
    pub has_shared_folder: bool,
    /// Whether programs get the files and variables of [`crate::sdk`].
    pub has_sdk: bool,
    /// Whether to update the copies of shared files from their sources.
    pub renews_copies: bool,
}

/// The settings that no image has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// Whether PID 1 is a reaper that forwards signals to the entrypoint.
    pub init: bool,
    pub read_only: bool,
    pub tty: bool,
    pub stdin_open: bool,
    pub restart: Restart,
    /// Soft and hard limits by a name of [`LIMITS`]; a negative one is unlimited.
    pub limits: BTreeMap<String, (i64, i64)>,
    pub sysctls: BTreeMap<String, String>,
    pub shm_bytes: Option<u64>,
    /// The memory limit of the container's cgroup.
    #[serde(default)]
    pub memory_bytes: Option<u64>,
    /// The processor time per [`CPU_PERIOD_US`] that the cgroup shows, but does not enforce.
    #[serde(default)]
    pub cpu_quota_us: Option<u64>,
}

/// The period of a processor quota, as in Docker.
pub const CPU_PERIOD_US: u32 = 100_000;

/// The names of resource limits, in the order of their numbers in Linux.
pub const LIMITS: [&str; 16] = [
    "cpu",
    "fsize",
    "data",
    "stack",
    "core",
    "rss",
    "nproc",
    "nofile",
    "memlock",
    "as",
    "locks",
    "sigpending",
    "msgqueue",
    "nice",
    "rtprio",
    "rttime",
];

/// When an entrypoint that has ended is started again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restart {
    #[default]
    Never,
    /// After an error, at most so many times.
    OnFailure(Option<u32>),
    Always,
}

/// A program of the image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub command: Vec<String>,
    /// For other processes than the entrypoint, these are added to its variables.
    pub environment: BTreeMap<String, String>,
    /// `USER` or `USER:GROUP`, by name or number; empty for root.
    pub user: String,
    /// More groups, by name or number.
    pub groups: Vec<String>,
    pub directory: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub target: String,
    pub read_only: bool,
    pub source: Source,
}

/// What is mounted. Mounts with the same key show the same files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A folder on the private disk, which begins as the image's folder unless it `is_empty`.
    Volume { key: String, is_empty: bool },
    /// Files from the host on the private disk. Without an owner, they belong to the entrypoint's user, or keep the host's owners if that is root.
    Copy {
        key: String,
        owner: Option<(u32, u32)>,
    },
    /// Files that the lab serves.
    Shared {
        /// Relative to [`SHARED_VOLUMES`].
        path: String,
        /// Whether it gets the image's files if it is empty.
        is_filled: bool,
        /// The key of a copy on the private disk, which is mounted instead.
        copy: Option<String>,
    },
    Memory {
        bytes: Option<u64>,
        mode: Option<u32>,
    },
}
