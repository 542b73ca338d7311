//! A machine that runs a container image, as a topology describes it. [`crate::container`] runs it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    time::Duration,
};

use mvm_agent::container::{AGENT, LIMITS, MODE, Options, RUN};
use mvm_oci::Source;
use serde::{Deserialize, Serialize};

use super::{BadWord, MachineConfig, Member, Topology, error::nearest};
use crate::service::ServiceSpec;

/// What a machine runs instead of a minimal or Debian image. Fields that are `None` have the image's value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
    /// The image that `image` named in an earlier run.
    pub(crate) digest: Option<String>,
    /// Where a compose file names the image.
    pub(crate) place: Option<String>,
    pub(crate) build: Build,
    /// `None` removes a variable of the image.
    pub(crate) environment: BTreeMap<String, Option<String>>,
    pub(crate) groups: Vec<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) domain: Option<String>,
    /// More names of the machine, each for one segment or for all.
    pub(crate) names: Vec<(String, Option<u8>)>,
    /// Names that only this machine knows, each with another machine.
    pub(crate) links: Vec<(String, String)>,
    pub(crate) hosts: Vec<(IpAddr, String)>,
    /// Whether its network is that of Compose: it begins at `eth0`, and has only the names on its own segments.
    pub(crate) is_of_compose: bool,
    /// The ports that it is declared to listen on.
    pub(crate) ports: Vec<Port>,
    pub(crate) mounts: Vec<Mount>,
    /// Whether `/tmp/shared` is missing, which an entrypoint that clears `/tmp` would stumble over.
    pub(crate) lacks_shared_folder: bool,
    /// Whether it is the machine of a [`crate::sandbox`].
    #[serde(default)]
    pub(crate) is_sandbox: bool,
    pub(crate) health: Health,
    pub(crate) stop_signal: Option<String>,
    pub(crate) stop_grace: Option<Duration>,
    pub(crate) options: Options,
    pub(crate) post_start: Vec<Hook>,
    /// Whether it must exit with 0.
    pub(crate) is_one_shot: bool,
    /// Whether it runs only at the machine's first start.
    pub(crate) runs_once: bool,
}

/// What a container waits for in another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Condition {
    /// The entrypoint was started.
    Started,
    /// The health check has passed.
    Healthy,
    /// The entrypoint has exited with 0.
    Completed,
}

/// Whether a compose file builds the image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Build {
    #[default]
    No,
    /// Under a name that a registry may have too.
    Named,
    /// Under a name that Compose makes up. An image of this name in a registry is someone else's.
    Unnamed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Port {
    pub(crate) number: u16,
    pub(crate) is_udp: bool,
    /// The host's port under `mvm-ci up`; 0 for any.
    pub(crate) published: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mount {
    pub(crate) target: String,
    pub(crate) read_only: bool,
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    Volume {
        name: Option<String>,
        is_empty: bool,
    },
    /// A copy of a file or folder of the host.
    Host(PathBuf),
    /// A folder that the host lacks, and that Compose would create there.
    NewFolder(PathBuf),
    Text {
        text: String,
        mode: u32,
        owner: (u32, u32),
    },
    Memory {
        bytes: Option<u64>,
        mode: Option<u32>,
    },
}

/// Overrides the image's health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Health {
    /// An empty one disables the check.
    pub(crate) command: Option<Vec<String>>,
    pub(crate) interval: Option<Duration>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) start_period: Option<Duration>,
    pub(crate) start_interval: Option<Duration>,
    pub(crate) retries: Option<u32>,
}

/// A command beside the entrypoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hook {
    pub(crate) command: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) working_dir: Option<String>,
    pub(crate) environment: BTreeMap<String, String>,
}

impl Container {
    /// The name of the service that runs the entrypoint.
    pub const SERVICE: &str = "main";
    /// The default memory of its machine in files: enough for a JVM.
    pub const MEMORY_MIB: u32 = 1024;

    /// Runs an image as it is.
    pub fn new(image: impl Into<String>) -> Container {
        Container {
            image: image.into(),
            ..Container::default()
        }
    }

    /// Mounts a copy of a file or folder of the host, which is made at the machine's first start and never written back.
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

    /// Returns the TCP ports that a compose file publishes: the host's, or 0 for any, and the machine's.
    #[doc(hidden)]
    pub fn published_ports(&self) -> Vec<(u16, u16)> {
        let ports = self.ports.iter().filter(|port| !port.is_udp);
        ports
            .filter_map(|port| Some((port.published?, port.number)))
            .collect()
    }

    /// Returns whether it may exit with 0 although it is not known to be one-shot. Ports and a health check are signs of a server.
    pub(crate) fn may_complete(&self) -> bool {
        self.ports.is_empty() && self.health.command.as_ref().is_none_or(Vec::is_empty)
    }

    /// Returns whether it must exit with 0.
    #[doc(hidden)]
    pub fn is_one_shot(&self) -> bool {
        self.is_one_shot
    }

    /// Returns its names beside the machine's own.
    #[doc(hidden)]
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.hostname
            .iter()
            .chain(self.names.iter().map(|(name, _)| name))
    }
}

impl MachineConfig {
    /// Has the machine run a container image, as its service [`Container::SERVICE`].
    #[must_use]
    pub fn with_container(mut self, container: Container) -> MachineConfig {
        self.set_container(container);
        self.services
            .push(ServiceSpec::new(Container::SERVICE, [AGENT, MODE, RUN]));
        self
    }

    /// Returns the container that the machine runs.
    pub fn container(&self) -> Option<Container> {
        self.added().container
    }

    pub(crate) fn is_sandbox(&self) -> bool {
        self.container()
            .is_some_and(|container| container.is_sandbox)
    }

    pub(crate) fn set_container(&mut self, container: Container) {
        self.change_added(|added| added.container = Some(container));
    }
}

impl Topology {
    /// Has container machines run the images with these digests, by the images' names.
    #[doc(hidden)]
    pub fn pin_images(&mut self, digests: &BTreeMap<String, String>) {
        self.change_containers(|container| {
            container.digest = digests.get(&container.image).cloned()
        });
    }

    pub(super) fn change_containers(&mut self, change: impl Fn(&mut Container)) {
        for machine in &mut self.machines {
            if let Some(mut container) = machine.container() {
                change(&mut container);
                machine.set_container(container);
            }
        }
    }
}

/// Returns the hosts file of a container machine. It has only IPv4, as Docker's default networks have.
pub(super) fn hosts(
    of: &Member,
    own: &Container,
    members: &BTreeMap<String, Member>,
) -> Vec<(IpAddr, String)> {
    let address = |member: &Member| Some(IpAddr::from(member.card_for(of)?.ipv4));
    // The first line of a name or an address wins.
    let mut lines = own.hosts.clone();
    let hostname = own.hostname.as_ref().unwrap_or(&of.config.name);
    // As in Docker: the full name, and its first label as an alias.
    let full = own
        .domain
        .as_ref()
        .map_or_else(|| hostname.clone(), |domain| format!("{hostname}.{domain}"));
    let names = match full.split_once('.') {
        Some((short, _)) => format!("{full} {short}"),
        None => full,
    };
    lines.push((address(of).unwrap_or([127, 0, 1, 1].into()), names));
    let links = own.links.iter();
    lines.extend(
        links.filter_map(|(name, machine)| Some((address(members.get(machine)?)?, name.clone()))),
    );
    // A compose file has no routers, and may use a name for different services on different networks.
    let is_near = |member: &Member| {
        member
            .cards
            .iter()
            .any(|card| of.card_on(card.segment).is_some())
    };
    for (machine, member) in members
        .iter()
        .filter(|(_, member)| !own.is_of_compose || is_near(member))
    {
        let container = member.config.container().unwrap_or_default();
        let names = container
            .hostname
            .iter()
            .chain([machine])
            .map(|name| (name.clone(), None));
        for (name, segment) in names.chain(container.names) {
            let found = match segment {
                Some(segment) => of
                    .card_on(segment)
                    .and(member.card_on(segment))
                    .map(|card| card.ipv4.into()),
                None => address(member),
            };
            if let Some(line) = found
                .map(|address| (address, name))
                .filter(|line| !lines.contains(line))
            {
                lines.push(line);
            }
        }
    }
    lines
}

/// Returns the names that several machines have in common, as replicas do, unless this machine overrides them.
pub(crate) fn shared_names(
    own: &Container,
    members: &BTreeMap<String, Member>,
) -> BTreeSet<String> {
    let (mut seen, mut shared) = (BTreeSet::new(), BTreeSet::new());
    for container in members
        .values()
        .filter_map(|member| member.config.container())
    {
        let names = BTreeSet::from_iter(container.names().cloned());
        shared.extend(names.intersection(&seen).cloned());
        seen.extend(names);
    }
    let overridden = own
        .hosts
        .iter()
        .map(|(_, name)| name)
        .chain(own.links.iter().map(|(name, _)| name));
    for name in overridden.chain(&own.hostname) {
        shared.remove(name);
    }
    shared
}

/// Finds what a machine cannot have because it is a container machine.
pub(super) fn bad_word(member: &Member, members: &BTreeMap<String, Member>) -> Option<BadWord> {
    let container = member.config.container()?;
    let bad = |key, what, word: &str, rule, known: &[&str]| {
        let meant = nearest(word, known.iter().copied());
        Some(BadWord {
            key,
            what,
            word: word.to_owned(),
            rule,
            meant,
        })
    };
    if container.image.parse::<Source>().is_err() {
        return bad(
            "image",
            "the image",
            &container.image,
            "it must be a name such as postgres:17, oci:DIR or archive:FILE",
            &[],
        );
    }
    if let Some(package) = member.config.packages.first() {
        return bad(
            "packages",
            "the package",
            package,
            "a container has only what its image has",
            &[],
        );
    }
    let services = member.config.services.iter();
    if services
        .filter(|service| service.name == Container::SERVICE)
        .count()
        > 1
    {
        return bad(
            "services",
            "the service",
            Container::SERVICE,
            "this name is reserved for the entrypoint",
            &[],
        );
    }
    if let Some(limit) = container
        .options
        .limits
        .keys()
        .find(|name| !LIMITS.contains(&name.as_str()))
    {
        return bad(
            "ulimits",
            "the limit",
            limit,
            "Linux has no limit of this name",
            &LIMITS,
        );
    }
    let is_name = |name: &String| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && byte != b'#')
    };
    if let Some(name) = container.names().find(|name| !is_name(name)) {
        return bad(
            "names",
            "the name",
            name,
            "a host name has letters, digits, ., - and _",
            &[],
        );
    }
    let known = members
        .values()
        .filter(|other| other.config.container().is_some());
    let known = Vec::from_iter(known.map(|other| other.config.name.as_str()));
    container.depends_on.keys().find_map(|other| {
        if !known.contains(&other.as_str()) {
            return bad(
                "depends_on",
                "the dependency",
                other,
                "it must be a container machine of the topology",
                &known,
            );
        }
        let is_cycle = dependencies(other, members).contains(&member.config.name);
        bad(
            "depends_on",
            "the dependency",
            other,
            "the dependencies form a cycle",
            &[],
        )
        .filter(|_| is_cycle)
    })
}

/// Returns all machines that one waits for, directly or not.
pub(crate) fn dependencies(machine: &str, members: &BTreeMap<String, Member>) -> Vec<String> {
    let (mut found, mut open) = (Vec::new(), vec![machine.to_owned()]);
    while let Some(next) = open.pop() {
        let container = members
            .get(&next)
            .and_then(|member| member.config.container());
        for other in container.unwrap_or_default().depends_on.into_keys() {
            if !found.contains(&other) {
                found.push(other.clone());
                open.push(other);
            }
        }
    }
    found
}
