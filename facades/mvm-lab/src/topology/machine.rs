//! The released form of a machine.

use std::collections::BTreeMap;

use mvm_gateway::Policy;
use mvm_topology as internal;
use serde::{Deserialize, Serialize};

use super::carrier::{self, MACHINE_KEY};
use crate::{
    service::ServiceSpec,
    topology::{
        Card, CardAddress, Container, FileOwner, ImageContents, ImageKind, Provision, Route,
    },
};

/// One machine as the scenario asks for it.
#[derive(Clone, Debug)]
pub struct MachineConfig {
    /// Its host name.
    pub name: String,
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
    /// Whether it has a private disk at `/data`, kept across crashes.
    pub data_disk: bool,
    /// More disks by size in MiB, `/dev/vdb` and up in this order: nothing is on them when a run begins, and they are kept across
    /// crashes.
    pub disks_mib: Vec<u32>,
    /// What runs in it.
    pub services: Vec<ServiceSpec>,
    /// The kind of its image, where it is not the topology's.
    pub image: Option<ImageKind>,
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

impl MachineConfig {
    /// Gives the machine a private disk of this size.
    #[must_use]
    pub fn with_data_disk_mib(self, mib: u32) -> MachineConfig {
        internal::MachineConfig::from(self)
            .with_data_disk_mib(mib)
            .into()
    }

    /// Has the machine run a container image, as its service [`Container::SERVICE`].
    #[must_use]
    pub fn with_container(self, container: Container) -> MachineConfig {
        internal::MachineConfig::from(self)
            .with_container(container.into())
            .into()
    }

    /// Returns the container that the machine runs.
    pub fn container(&self) -> Option<Container> {
        internal::MachineConfig::from(self.clone())
            .container
            .map(Into::into)
    }

    /// A machine on segment 1, with the usual memory, no way out, no disk and no services.
    pub fn new(name: impl Into<String>) -> MachineConfig {
        internal::MachineConfig::new(name).into()
    }

    /// Returns whether this is a router that `Topology::with_nat` added.
    pub fn is_nat_router(&self) -> bool {
        internal::MachineConfig::from(self.clone()).is_nat_router()
    }

    /// Connects `eth0` to a gateway that offers DNS, and TCP to the addresses that `policy` permits.
    ///
    /// The machine cannot have [`MachineConfig::gateway`] too, or be part of a deterministic run.
    #[must_use]
    pub fn with_public_network(self, policy: Policy) -> MachineConfig {
        internal::MachineConfig::from(self)
            .with_public_network(policy)
            .into()
    }
}

/// The settings for which [`MachineConfig`] has no fields.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct MachineExtras {
    container: Option<internal::Container>,
    data_disk_mib: Option<u32>,
    public_network: Option<Policy>,
    is_router: bool,
    group: Option<String>,
    first_start: internal::FirstStart,
    collect: Vec<String>,
}

impl From<MachineConfig> for internal::MachineConfig {
    fn from(mut machine: MachineConfig) -> Self {
        let extras: MachineExtras =
            carrier::remove(&mut machine.provision, MACHINE_KEY).unwrap_or_default();
        Self {
            name: machine.name,
            memory_mib: machine.memory_mib,
            cpus: machine.cpus,
            segments: machine.segments,
            addresses: machine.addresses,
            routes: machine.routes,
            gateway: machine.gateway,
            data_disk: machine.data_disk,
            disks_mib: machine.disks_mib,
            services: machine.services,
            image: machine.image,
            packages: machine.packages,
            aliases: machine.aliases,
            disabled_units: machine.disabled_units,
            owners: machine.owners,
            provision: machine.provision.into(),
            container: extras.container,
            data_disk_mib: extras.data_disk_mib,
            public_network: extras.public_network,
            is_router: extras.is_router,
            group: extras.group,
            first_start: extras.first_start,
            collect: extras.collect,
            // The released interface has only a machine's first version.
            version: None,
            upgrades: Vec::new(),
        }
    }
}

impl From<internal::MachineConfig> for MachineConfig {
    fn from(machine: internal::MachineConfig) -> Self {
        let extras = MachineExtras {
            container: machine.container,
            data_disk_mib: machine.data_disk_mib,
            public_network: machine.public_network,
            is_router: machine.is_router,
            group: machine.group,
            first_start: machine.first_start,
            collect: machine.collect,
        };
        let mut provision = machine.provision.into();
        if extras != MachineExtras::default() {
            carrier::insert(&mut provision, MACHINE_KEY, &extras);
        }
        Self {
            name: machine.name,
            memory_mib: machine.memory_mib,
            cpus: machine.cpus,
            segments: machine.segments,
            addresses: machine.addresses,
            routes: machine.routes,
            gateway: machine.gateway,
            data_disk: machine.data_disk,
            disks_mib: machine.disks_mib,
            services: machine.services,
            image: machine.image,
            packages: machine.packages,
            aliases: machine.aliases,
            disabled_units: machine.disabled_units,
            owners: machine.owners,
            provision,
        }
    }
}

/// A machine with its place in the network.
#[derive(Clone, Debug)]
pub struct Member {
    /// What was asked for, and its routes through NAT routers.
    pub config: MachineConfig,
    /// Its number, from 1, by sorted name; NAT routers come last.
    pub number: u8,
    /// Its cards, `eth1` first.
    pub cards: Vec<Card>,
    /// What it boots.
    pub image: ImageContents,
}

impl Member {
    /// Returns its card on a segment.
    pub fn card_on(&self, segment: u8) -> Option<&Card> {
        self.cards.iter().find(|card| card.segment == segment)
    }

    /// Returns the card by which another machine knows it: on the first of the other's segments that it is on too,
    /// else its first one, to which there may be a route.
    pub fn card_for(&self, other: &Member) -> Option<&Card> {
        let shared = other
            .cards
            .iter()
            .find_map(|card| self.card_on(card.segment));
        shared.or_else(|| self.cards.first())
    }

    /// Returns its machine id (machine-id(5)): the same in every run, and no other machine's of the lab.
    pub fn machine_id(&self) -> String {
        internal::Member::from(self.clone()).machine_id()
    }
}

impl From<Member> for internal::Member {
    fn from(member: Member) -> Self {
        Self {
            config: member.config.into(),
            number: member.number,
            cards: member.cards,
            image: member.image.into(),
            upgrades: Vec::new(),
        }
    }
}

impl From<internal::Member> for Member {
    fn from(member: internal::Member) -> Self {
        Self {
            config: member.config.into(),
            number: member.number,
            cards: member.cards,
            image: member.image.into(),
        }
    }
}
