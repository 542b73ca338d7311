//! The configuration of one machine.

use std::collections::BTreeMap;

use mvm_agent::container::{AGENT, MODE, RUN};
use mvm_gateway::Policy;

use crate::{
    card::CardAddress,
    container::Container,
    image::ImageKind,
    limits::{MEMORY_MIB_DEFAULT, SEGMENT_DEFAULT},
    provision::{FileOwner, Provision},
    route::Route,
    service::ServiceSpec,
};

/// One machine as the scenario asks for it.
#[derive(Clone, Debug)]
pub struct MachineConfig {
    /// Its host name.
    pub name: String,
    /// Its function in the topology.
    pub role: MachineRole,
    /// Its memory in MiB.
    pub memory_mib: u32,
    /// How many processors it has.
    pub cpus: u8,
    /// The segments it is on, by number: its cards are `eth1` upward in this order.
    pub segments: Vec<u8>,
    /// Addresses of its cards, by the card's name. They stand for the usual one of their family.
    pub addresses: BTreeMap<String, Vec<CardAddress>>,
    /// Routes by its cards, by the card's name, in force whenever it starts.
    pub routes: BTreeMap<String, Vec<Route>>,
    /// Whether it has a way out to the host's network: a card `eth0`, through QEMU's user network, behind which the
    /// host's loopback is 10.0.2.2. Nobody can reach the machine through it.
    pub gateway: bool,
    /// The destinations that `eth0` reaches through the filtering gateway, if it has one.
    pub public_network: Option<Policy>,
    /// Whether it has a private disk at `/data`, kept across crashes.
    pub data_disk: bool,
    /// The size of the private disk in MiB, if it is not the default.
    pub data_disk_mib: Option<u32>,
    /// More disks by size in MiB, `/dev/vdb` and up in this order: nothing is on them when a run begins, and they are kept across
    /// crashes.
    pub disks_mib: Vec<u32>,
    /// What runs in it.
    pub services: Vec<ServiceSpec>,
    /// The kind of its image, where it is not the topology's.
    pub image: Option<ImageKind>,
    /// The container that it runs instead of `image`; see [`MachineConfig::with_container`].
    pub container: Option<Container>,
    /// Packages beside those of the topology's image, of the same sort.
    pub packages: Vec<String>,
    /// Other names of its units, each with the unit's own.
    pub aliases: BTreeMap<String, String>,
    /// Units of its packages that do not start with it, services with or without `.service`. Only machines with systemd can have any.
    pub disabled_units: Vec<String>,
    /// Owners of its files by path; those of the others are root.
    pub owners: BTreeMap<String, FileOwner>,
    /// What it has beside its image, put there whenever it starts.
    pub provision: Provision,
}

/// The function of a machine in its topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineRole {
    /// A machine that the test declares.
    Host,
    /// Translates addresses from its second segment to its first one.
    NatRouter,
}

impl MachineConfig {
    /// A machine on segment 1, with the usual memory, no way out, no disk and no services.
    pub fn new(name: impl Into<String>) -> MachineConfig {
        MachineConfig {
            name: name.into(),
            role: MachineRole::Host,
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
            image: None,
            container: None,
            packages: Vec::new(),
            aliases: BTreeMap::new(),
            disabled_units: Vec::new(),
            owners: BTreeMap::new(),
            provision: Provision::default(),
        }
    }

    /// Has the machine run a container image, as its service [`Container::SERVICE`].
    #[must_use]
    pub fn with_container(mut self, container: Container) -> MachineConfig {
        self.container = Some(container);
        self.services
            .push(ServiceSpec::new(Container::SERVICE, [AGENT, MODE, RUN]));
        self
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

    /// Connects `eth0` to a gateway that offers DNS, and TCP to the addresses that `policy` permits.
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
        (self.role == MachineRole::NatRouter).then_some(NatSides { outer, inner })
    }
}

/// The segments of a router.
#[derive(Clone, Copy)]
pub(crate) struct NatSides {
    /// On `eth1`.
    pub(crate) outer: u8,
    /// On `eth2`.
    pub(crate) inner: u8,
}
