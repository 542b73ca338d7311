//! A machine that runs a container image, as a topology describes it. The lab runs it.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use mvm_agent::container::Options;
pub use mvm_compose::Build as BuildRecipe;
use serde::{Deserialize, Serialize};

/// A container that a machine runs instead of a minimal or Debian image. Fields that are `None`
/// default to the image's value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// A name such as `postgres:17`, `oci:DIR` or `archive:FILE`.
    pub image: String,
    /// Replaces the image's entrypoint, and drops its command.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's command.
    pub command: Option<Vec<String>>,
    /// `USER` or `USER:GROUP`, by name or number.
    pub user: Option<String>,
    /// The entrypoint's working directory.
    pub working_dir: Option<String>,
    /// The machines that it waits for before its entrypoint first starts.
    pub depends_on: BTreeMap<String, Condition>,
    /// The digest that `image` resolved to in an earlier run.
    pub digest: Option<String>,
    /// The location of the image's name in a compose file.
    pub place: Option<String>,
    /// Whether a compose file builds the image.
    pub build: Build,
    /// The builds that make the image, in order. The last is its own.
    #[serde(default)]
    pub builds: Vec<BuildRecipe>,
    /// `None` removes a variable of the image.
    pub environment: BTreeMap<String, Option<String>>,
    /// The user's supplementary groups.
    pub groups: Vec<String>,
    /// The host name, if it is not the machine's name.
    pub hostname: Option<String>,
    /// The domain of the host name.
    pub domain: Option<String>,
    /// Additional host names, each valid on one segment or on all (`None`).
    pub names: Vec<(String, Option<u8>)>,
    /// Aliases that only this machine resolves, as `(alias, machine)`.
    pub links: Vec<(String, String)>,
    /// Additional lines of its hosts file.
    pub hosts: Vec<(IpAddr, String)>,
    /// Whether networking follows Compose: interfaces start at `eth0`, and only names on the
    /// machine's own segments resolve.
    pub is_of_compose: bool,
    /// The next hop of the default route on its first segment. No machine has this address.
    #[serde(default)]
    pub default_gateway: Option<IpAddr>,
    /// The ports that it is declared to listen on.
    pub ports: Vec<Port>,
    /// Its volumes, copies and temporary file systems.
    pub mounts: Vec<Mount>,
    /// The mounts whose files other machines use too, by target.
    #[serde(default)]
    pub shared_mounts: BTreeMap<String, SharedMount>,
    /// Whether to omit `/tmp/shared`, which would break an entrypoint that clears `/tmp`.
    pub lacks_shared_folder: bool,
    /// Whether to omit the library and the variables of Antithesis SDKs, outside a test.
    #[serde(default)]
    pub lacks_sdk: bool,
    /// Whether it is the machine of a job, or of one of its services.
    #[serde(default)]
    pub is_sandbox: bool,
    /// Overrides the image's health check.
    pub health: HealthOverrides,
    /// The signal that stops the entrypoint.
    pub stop_signal: Option<String>,
    /// The time between that signal and `SIGKILL`.
    pub stop_grace: Option<Duration>,
    /// The settings that the agent applies.
    pub options: Options,
    /// Commands that run after the entrypoint has started.
    pub post_start: Vec<Hook>,
    /// Whether it must exit with 0.
    pub is_one_shot: bool,
    /// Whether it runs only at the machine's first start.
    pub runs_once: bool,
    /// Whether the writes of its first start stay unflushed, so that a power loss tests its set-up.
    #[serde(default)]
    pub skips_flush: bool,
}

/// What a container waits for in another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The entrypoint was started.
    Started,
    /// The health check has passed.
    Healthy,
    /// The entrypoint has exited with 0.
    Completed,
}

/// Whether a compose file builds the image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Build {
    /// The image is only pulled.
    #[default]
    No,
    /// The image is built under an explicit name, which may also exist in a registry.
    Named,
    /// The image is built under a name that Compose generates. A registry image with this name is
    /// unrelated.
    Unnamed,
}

/// A declared port of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The port in the machine.
    pub number: u16,
    /// Whether the protocol is UDP instead of TCP.
    pub is_udp: bool,
    /// The host's port under `mvm-ci up`; 0 for any.
    pub published: Option<u16>,
}

/// A file or folder that is mounted in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The path in the container.
    pub target: String,
    /// Whether writes are refused.
    pub read_only: bool,
    /// The source.
    pub content: Content,
}

/// The place of a mount's files in the lab's shared volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedMount {
    /// The number of a volume, followed by a path if the source is inside another mount's source.
    pub path: String,
    /// Whether the machine gets a copy on its private disk, because the other services that would
    /// notice have finished before it starts.
    pub is_copy: bool,
    /// The machine's place in the order in which images fill an empty volume.
    pub fill_order: usize,
}

/// The source of a mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A folder on the machine's private disk.
    Volume {
        /// `None` for an anonymous volume.
        name: Option<String>,
        /// Whether it starts without the image's files at the target.
        is_empty: bool,
    },
    /// A copy of a file or folder of the host.
    Host(PathBuf),
    /// A folder that the host lacks, and that Compose would create there.
    NewFolder(PathBuf),
    /// A file with inline content.
    Text {
        /// The content.
        text: String,
        /// The permission bits.
        mode: u32,
        /// The ids of the user and the group.
        owner: (u32, u32),
    },
    /// A tmpfs.
    Memory {
        /// The size limit.
        bytes: Option<u64>,
        /// The permission bits.
        mode: Option<u32>,
    },
}

/// Overrides the image's health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthOverrides {
    /// The command to run. An empty list disables the check.
    pub command: Option<Vec<String>>,
    /// The time between checks.
    pub interval: Option<Duration>,
    /// The time limit of one check.
    pub timeout: Option<Duration>,
    /// The initial period in which failures do not count.
    pub start_period: Option<Duration>,
    /// The time between checks in that period.
    pub start_interval: Option<Duration>,
    /// The number of consecutive failures that make it unhealthy.
    pub retries: Option<u32>,
}

/// A command that runs alongside the entrypoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Overrides the container's user.
    pub user: Option<String>,
    /// Overrides the container's working directory.
    pub working_dir: Option<String>,
    /// Additional environment variables.
    pub environment: BTreeMap<String, String>,
}

impl Container {
    /// The name of the service that runs the entrypoint.
    pub const SERVICE: &str = "main";
    /// The usual default memory of a container machine: enough for a JVM with a heap of 1 GiB.
    pub const MEMORY_MIB: u32 = 2048;

    /// Returns [`Container::MEMORY_MIB`], or half of it if the host is too small to map that much.
    pub fn default_memory_mib() -> u32 {
        default_memory_mib(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default())
    }

    /// Creates a container that runs `image` with its default settings.
    pub fn new(image: impl Into<String>) -> Container {
        Container {
            image: image.into(),
            ..Container::default()
        }
    }

    /// Mounts a copy of a file or folder of the host, which is made at the machine's first start
    /// and never written back.
    #[must_use]
    pub fn with_copy(mut self, host: impl Into<PathBuf>, target: impl Into<String>) -> Container {
        self.mounts.push(Mount {
            target: target.into(),
            read_only: false,
            content: Content::Host(host.into()),
        });
        self
    }

    /// Runs the entrypoint under a PID 1 that reaps orphans and forwards signals.
    #[must_use]
    pub fn with_init(mut self) -> Container {
        self.options.init = true;
        self
    }

    /// Returns the published TCP ports as `(host, guest)`. A host port of 0 means any free port.
    pub fn published_ports(&self) -> Vec<(u16, u16)> {
        let ports = self.ports.iter().filter(|port| !port.is_udp);
        ports
            .filter_map(|port| Some((port.published?, port.number)))
            .collect()
    }

    /// Returns whether the container may exit with 0 without being declared one-shot. Ports or a
    /// health check indicate a server, which may not.
    pub fn may_complete(&self) -> bool {
        self.ports.is_empty() && self.health.command.as_ref().is_none_or(Vec::is_empty)
    }

    /// Returns the container's host names, other than the machine name.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.hostname
            .iter()
            .chain(self.names.iter().map(|(name, _)| name))
    }
}

fn default_memory_mib(meminfo: &str) -> u32 {
    let mut words = meminfo.split_ascii_whitespace();
    let total = words.find(|word| *word == "MemTotal:").and(words.next());
    match total.and_then(|kib| kib.parse::<u64>().ok()) {
        Some(kib) if kib >> 10 <= Container::MEMORY_MIB.into() => Container::MEMORY_MIB / 2,
        _ => Container::MEMORY_MIB,
    }
}

/// The part of a [`Container`] that identifies its image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContainerImage {
    /// See [`Container::image`].
    pub image: String,
    /// See [`Container::digest`].
    pub digest: Option<String>,
    /// See [`Container::place`].
    pub place: Option<String>,
    /// See [`Container::build`].
    pub build: Build,
    /// See [`Container::builds`].
    pub builds: Vec<BuildRecipe>,
    /// See [`Container::is_sandbox`].
    pub is_sandbox: bool,
}

impl From<&Container> for ContainerImage {
    fn from(container: &Container) -> ContainerImage {
        ContainerImage {
            image: container.image.clone(),
            digest: container.digest.clone(),
            place: container.place.clone(),
            build: container.build,
            builds: container.builds.clone(),
            is_sandbox: container.is_sandbox,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_memory_fits_into_the_host() {
        let hosts = ["MemTotal: 2027236 kB", "MemTotal: 4027236 kB", ""];
        assert_eq!(hosts.map(default_memory_mib), [1024, 2048, 2048]);
    }
}
