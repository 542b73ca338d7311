//! The configuration of one machine.

use std::{collections::BTreeMap, iter::once};

use mvm_agent::container::{AGENT, MODE, RUN};
use mvm_gateway::Policy;
use serde::{Deserialize, Serialize};

use crate::{
    card::CardAddress,
    container::Container,
    image::{ImageChanges, ImageKind},
    limits::{MEMORY_MIB_DEFAULT, SEGMENT_DEFAULT},
    provision::{FileOwner, Provision},
    route::Route,
    service::{FirstStart, ServiceSpec, is_same_service},
};

/// The configuration of a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MachineConfig {
    /// The host name.
    pub name: String,
    /// The table with a `count`, or the compose service, that defines it.
    pub group: Option<String>,
    /// Whether it translates addresses from its second segment to its first one.
    pub is_router: bool,
    /// The memory size in MiB.
    pub memory_mib: u32,
    /// The number of CPUs.
    pub cpus: u8,
    /// The segment number of each network interface, from `eth1` upward.
    pub segments: Vec<u8>,
    /// Addresses by interface name. They replace the default address of their family.
    pub addresses: BTreeMap<String, Vec<CardAddress>>,
    /// Routes by interface name, added at every start.
    pub routes: BTreeMap<String, Vec<Route>>,
    /// Whether `eth0` connects to the host's network through QEMU's user networking, where the
    /// host's loopback is 10.0.2.2. Inbound connections are not possible.
    pub gateway: bool,
    /// The destinations that `eth0` reaches through the filtering gateway, if it has one.
    pub public_network: Option<Policy>,
    /// Whether it has a private disk at `/data`, kept across crashes.
    pub data_disk: bool,
    /// The size of the private disk in MiB, if it is not the default.
    pub data_disk_mib: Option<u32>,
    /// The sizes in MiB of additional disks, from `/dev/vdb` upward. They are empty when a run
    /// begins, and are kept across crashes.
    pub disks_mib: Vec<u32>,
    /// The services that the agent runs.
    pub services: Vec<ServiceSpec>,
    /// The commands of its first start.
    pub first_start: FirstStart,
    /// Overrides the topology's image kind.
    pub image: Option<ImageKind>,
    /// The container that it runs instead of `image`; see [`MachineConfig::with_container`].
    pub container: Option<Container>,
    /// Packages in addition to those of the topology's image.
    pub packages: Vec<String>,
    /// Maps alternative unit names to the real ones.
    pub aliases: BTreeMap<String, String>,
    /// Packaged units that must not start at boot. The suffix `.service` is optional. Requires
    /// systemd.
    pub disabled_units: Vec<String>,
    /// File owners by path. Unlisted files belong to root.
    pub owners: BTreeMap<String, FileOwner>,
    /// Files, units, users and variables that are installed at every start.
    pub provision: Provision,
    /// Absolute paths or shell patterns of the files that a failed run copies out of it.
    pub collect: Vec<String>,
    /// The name of its first version, if it is not the default.
    pub version: Option<String>,
    /// Its later versions, in order.
    pub upgrades: Vec<Upgrade>,
}

/// A later version of a machine, which includes the changes of all earlier ones.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Upgrade {
    /// The version's name.
    pub version: String,
    /// The machine at this version. Only its services, container, provision and owners apply.
    pub config: MachineConfig,
    pub(crate) image: ImageChanges,
}

impl MachineConfig {
    /// Creates a machine on segment 1 with the default memory, and no gateway, disk or services.
    pub fn new(name: impl Into<String>) -> MachineConfig {
        MachineConfig {
            name: name.into(),
            group: None,
            is_router: false,
            memory_mib: MEMORY_MIB_DEFAULT,
            cpus: 1,
            segments: vec![SEGMENT_DEFAULT],
            addresses: BTreeMap::new(),
            routes: BTreeMap::new(),
            gateway: false,
            public_network: None,
            data_disk: false,
            data_disk_mib: None,
            disks_mib: Vec::new(),
            services: Vec::new(),
            first_start: FirstStart::default(),
            image: None,
            container: None,
            packages: Vec::new(),
            aliases: BTreeMap::new(),
            disabled_units: Vec::new(),
            owners: BTreeMap::new(),
            provision: Provision::default(),
            collect: Vec::new(),
            version: None,
            upgrades: Vec::new(),
        }
    }

    /// Runs a container image as the machine's service [`Container::SERVICE`].
    #[must_use]
    pub fn with_container(mut self, container: Container) -> MachineConfig {
        self.container = Some(container);
        self.services
            .push(ServiceSpec::new(Container::SERVICE, [AGENT, MODE, RUN]));
        self
    }

    /// Returns the names of its versions in order, or none if it has no upgrades.
    pub fn version_names(&self) -> Vec<&str> {
        if self.upgrades.is_empty() {
            return Vec::new();
        }
        let later = self.upgrades.iter().map(|upgrade| upgrade.version.as_str());
        once(self.version.as_deref().unwrap_or("initial"))
            .chain(later)
            .collect()
    }

    /// Returns this configuration, and then that of each upgrade.
    pub fn versions(&self) -> impl Iterator<Item = &MachineConfig> {
        once(self).chain(self.upgrades.iter().map(|upgrade| &upgrade.config))
    }

    pub(crate) fn change_versions(&mut self, mut change: impl FnMut(&mut MachineConfig)) {
        change(self);
        for upgrade in &mut self.upgrades {
            change(&mut upgrade.config);
        }
    }

    /// Returns the name of its group, or else its own.
    pub fn role(&self) -> &str {
        self.group.as_ref().unwrap_or(&self.name)
    }

    /// Returns whether `name` is its own name or that of its group.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name == name || self.role() == name
    }

    /// Returns whether the topology declares this service or unit for it.
    pub(crate) fn declares(&self, service: &str) -> bool {
        let services = self.services.iter().map(|service| &service.name);
        services
            .chain(self.provision.units.keys())
            .any(|name| is_same_service(name, service))
    }

    /// Returns whether it runs a container that is meant to end.
    pub fn is_one_shot(&self) -> bool {
        self.container
            .as_ref()
            .is_some_and(|container| container.is_one_shot)
    }

    /// Returns whether it is part of the running system: neither a NAT router nor a one-shot.
    pub(crate) fn is_under_test(&self) -> bool {
        !self.is_nat_router() && !self.is_one_shot()
    }

    /// Returns whether it is the machine of a job.
    pub fn is_sandbox(&self) -> bool {
        self.container
            .as_ref()
            .is_some_and(|container| container.is_sandbox)
    }

    /// Gives the machine a private disk of this size.
    #[must_use]
    pub fn with_data_disk_mib(mut self, mib: u32) -> MachineConfig {
        self.data_disk = true;
        self.data_disk_mib = Some(mib);
        self
    }

    /// Connects `eth0` to a gateway that offers DNS, and TCP to the addresses that `policy`
    /// permits.
    ///
    /// The machine cannot have [`MachineConfig::gateway`] too, or be part of a deterministic run.
    #[must_use]
    pub fn with_public_network(mut self, policy: Policy) -> MachineConfig {
        self.public_network = Some(policy);
        self
    }

    /// Returns whether `eth0` has a default route and a name server, from either kind of gateway.
    pub fn has_uplink(&self) -> bool {
        self.gateway || self.public_network.is_some()
    }

    /// Returns whether this is a router that [`crate::Topology::with_nat`] added.
    pub fn is_nat_router(&self) -> bool {
        self.nat_sides().is_some()
    }

    pub(crate) fn is_router_of(&self, segment: u8) -> bool {
        self.nat_sides().is_some_and(|sides| sides.inner == segment)
    }

    pub(crate) fn nat_sides(&self) -> Option<NatSides> {
        let [outer, inner] = self.segments[..] else {
            return None;
        };
        self.is_router.then_some(NatSides { outer, inner })
    }
}

/// The segments of a router.
#[derive(Clone, Copy)]
pub(crate) struct NatSides {
    /// The public segment, on `eth1`.
    pub(crate) outer: u8,
    /// The private segment, on `eth2`.
    pub(crate) inner: u8,
}
