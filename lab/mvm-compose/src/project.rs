//! The values that a loaded project consists of. Fields have the names of the Compose Specification where it has one.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Place, Placed, Problem};

/// The merged, interpolated and checked content of compose files.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Project {
    /// From `COMPOSE_PROJECT_NAME`, the key `name` or the directory's name.
    pub name: String,
    /// The absolute path of the first file's folder.
    pub directory: PathBuf,
    /// The compose files, as the options name them.
    pub files: Vec<PathBuf>,
    /// The files that were read, including `.env` and those of `env_file`, `include` and `extends`.
    pub inputs: Vec<PathBuf>,
    /// The enabled services, in file order. There is at least one.
    pub services: Vec<Service>,
    /// The networks that enabled services use, including `default`.
    pub networks: Vec<Network>,
    /// The top-level `x-mvm-ci`.
    pub extension: Option<Placed<serde_json::Value>>,
    /// Likely mistakes that Compose accepts too, such as unset variables.
    pub warnings: Vec<Problem>,
}

/// A network that services attach to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Network {
    /// The key under `networks`.
    pub name: String,
    /// The name that Docker would use, such as `PROJECT_default`.
    pub full_name: String,
    /// The IPv4 subnet under `ipam`, as `ADDRESS/LENGTH`.
    pub subnet: Option<Placed<String>>,
    /// The IPv4 gateway under `ipam`.
    pub gateway: Option<Ipv4Addr>,
    /// The definition, or the first service that uses an implicit `default`.
    pub place: Place,
}

/// One service. `None` leaves a setting to the image or the default.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Service {
    /// The key under `services`.
    pub name: String,
    /// The line of that key.
    pub place: Place,
    /// The image; `PROJECT-SERVICE` for `build` without `image`.
    pub image: Placed<String>,
    /// The line of `build`.
    pub build: Option<Place>,
    /// The builds that make the image, in order: those of its base images, and its own last. A
    /// service without `build` has them too if another service builds its image.
    pub builds: Vec<Build>,
    /// The architecture that `platform` names: `amd64` or `arm64`.
    pub architecture: Option<Placed<String>>,
    /// From `scale` or `deploy.replicas`; may be 0.
    pub replicas: u32,
    /// Replaces the image's entrypoint and drops its command, even if empty.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's command.
    pub command: Option<Vec<String>>,
    /// From `env_file`, then `environment`. `None` unsets the image's variable.
    pub environment: BTreeMap<String, Option<String>>,
    /// `USER` or `USER:GROUP`, as names or numbers.
    pub user: Option<String>,
    /// Supplementary groups, as names or numbers.
    pub group_add: Vec<String>,
    /// The entrypoint's working directory.
    pub working_dir: Option<String>,
    /// The host name.
    pub hostname: Option<String>,
    /// The domain name.
    pub domainname: Option<String>,
    /// A further name, unique in the project.
    pub container_name: Option<String>,
    /// Further entries of `/etc/hosts`.
    pub extra_hosts: Vec<(String, IpAddr)>,
    /// Empty for `network_mode: none`.
    pub networks: Vec<Attachment>,
    /// Pairs of a service and the name that this service knows it by. Each is in `depends_on` too.
    pub links: Vec<(String, String)>,
    /// The ports, with ranges expanded.
    pub ports: Vec<Port>,
    /// The exposed ports, with ranges expanded.
    pub expose: Vec<u16>,
    /// From `volumes`, `tmpfs`, `configs` and `secrets`. Targets are unique.
    pub mounts: Vec<Placed<Mount>>,
    /// Dependencies on enabled services, without cycles.
    pub depends_on: Vec<Placed<Dependency>>,
    /// Changes to the image's health check.
    pub healthcheck: Option<Healthcheck>,
    /// From `deploy.restart_policy` or `restart`.
    pub restart: Restart,
    /// Whether an init process runs as PID 1.
    pub init: bool,
    /// Whether the root file system is read-only.
    pub read_only: bool,
    /// Whether the entrypoint gets a terminal.
    pub tty: bool,
    /// Whether standard input stays open.
    pub stdin_open: bool,
    /// The signal that stops the service, as written.
    pub stop_signal: Option<String>,
    /// The time between the stop signal and `SIGKILL`.
    pub stop_grace_period: Option<Duration>,
    /// Resource limits.
    pub ulimits: Vec<Ulimit>,
    /// Kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,
    /// Bytes, from `mem_limit` or `deploy.resources.limits.memory`.
    pub memory: Option<u64>,
    /// From `cpus` or `deploy.resources.limits.cpus`; positive.
    pub cpus: Option<f64>,
    /// Commands to run after each start.
    pub post_start: Vec<Hook>,
    /// From `labels` and `label_file`.
    pub labels: BTreeMap<String, Placed<String>>,
    /// The service's `x-mvm-ci`.
    pub extension: Option<Placed<serde_json::Value>>,
}

/// A service's membership in a network.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attachment {
    /// The [`Network::name`].
    pub network: String,
    /// Further names of the service in this network.
    pub aliases: Vec<String>,
    /// A fixed address.
    pub ipv4_address: Option<Placed<Ipv4Addr>>,
}

/// One entry of `ports`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    /// The port in the container.
    pub target: u16,
    /// The port on the host; the first, if Docker may choose from a range.
    pub published: Option<u16>,
    /// Whether the protocol is UDP.
    pub is_udp: bool,
}

/// A file or folder that is mounted into a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// An absolute path without `.`, `..` or a slash at its end.
    pub target: String,
    /// Whether writes fail.
    pub read_only: bool,
    /// The source.
    pub kind: MountKind,
}

/// The source of a [`Mount`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountKind {
    /// A volume.
    Volume {
        /// The key under `volumes`; `None` for an anonymous volume.
        name: Option<String>,
        /// Whether the volume starts empty, instead of as a copy of the image's folder.
        nocopy: bool,
    },
    /// A file or folder of the host, which may not exist.
    Bind {
        /// An absolute path.
        source: PathBuf,
        /// Whether Compose would create a missing source as a folder.
        create: bool,
    },
    /// A file system in memory.
    Tmpfs {
        /// The size in bytes.
        size: Option<u64>,
        /// The permissions of its root.
        mode: Option<u32>,
    },
    /// A config or secret from `content` or `environment`.
    Content {
        /// The file's content.
        text: String,
        /// The file's permissions.
        mode: u32,
        /// The file's owner.
        uid: u32,
        /// The file's group.
        gid: u32,
    },
}

/// A service that must be ready before another starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The service to wait for.
    pub service: String,
    /// The state to wait for.
    pub condition: Condition,
}

/// The state that a [`Dependency`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// `service_started`.
    Started,
    /// `service_healthy`.
    Healthy,
    /// `service_completed_successfully`.
    Completed,
}

/// A service's `healthcheck`. `None` keeps the image's setting; so does a zero in the file, as in Docker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Healthcheck {
    /// Whether the image's check is turned off.
    pub disabled: bool,
    /// The program and its arguments; the shell form becomes `/bin/sh -c`.
    pub command: Option<Vec<String>>,
    /// The time between checks.
    pub interval: Option<Duration>,
    /// The time limit of one check.
    pub timeout: Option<Duration>,
    /// The time after a start in which failures do not count.
    pub start_period: Option<Duration>,
    /// The time between checks in the start period.
    pub start_interval: Option<Duration>,
    /// The number of consecutive failures that make the service unhealthy.
    pub retries: Option<u32>,
}

/// The policy for an entrypoint that exits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Restart {
    /// It is not restarted.
    #[default]
    No,
    /// It is restarted after a failure, at most so many times.
    OnFailure(Option<u32>),
    /// `always` or `unless-stopped`.
    Always,
}

/// A resource limit; -1 is unlimited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ulimit {
    /// A name that Docker knows, such as `nofile`.
    pub name: String,
    /// The soft limit.
    pub soft: i64,
    /// The hard limit.
    pub hard: i64,
}

/// One command of `post_start`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hook {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Replaces the service's user.
    pub user: Option<String>,
    /// Replaces the service's working directory.
    pub working_dir: Option<String>,
    /// Variables in addition to the service's.
    pub environment: BTreeMap<String, String>,
}

/// An image that a container engine builds. Its files need not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Build {
    /// The image's names: `image`, or else `PROJECT-SERVICE` and `PROJECT_SERVICE`; then `tags`.
    pub names: Vec<String>,
    /// Whether the service has no `image`.
    pub has_generated_name: bool,
    /// An absolute path or a URL.
    pub context: String,
    /// The path of the Dockerfile, from the context.
    pub dockerfile: Option<PathBuf>,
    /// The text of the Dockerfile.
    pub dockerfile_inline: Option<String>,
    /// The other keys, as flags of `docker build` with their values.
    pub flags: Vec<(String, Option<String>)>,
    /// The secret variables that `flags` refer to.
    pub environment: BTreeMap<String, String>,
}
