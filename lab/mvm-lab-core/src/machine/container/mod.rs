//! The container of a machine: its start and its health. Images and plans are in
//! [`crate::container`].

mod health;
mod health_monitor;
mod listeners;
mod readiness;
mod start;
mod stopwatch;
mod symptoms;
mod volumes;

use std::{
    net::Ipv6Addr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use mvm_agent::{
    boot::GATEWAY_MAC,
    client::{Identity, Interface},
    container::RESOLVER,
};
use mvm_clock::Watched;
use mvm_machine_core::data_disk::DataDisk;
use mvm_topology::Container;

use self::health::Health;
use crate::container::{
    ImageSettings,
    plan::{self, HealthCheck},
};

pub(crate) use self::{readiness::Readiness, start::DependencyWait};

/// Returns the entry of an identity that frees the name `eth0`, which an interface that leads
/// nowhere has at first.
pub(crate) fn dummy_interface() -> Interface {
    Interface {
        mac: GATEWAY_MAC,
        address: None,
        name: Some("dummy0".to_owned()),
        addresses: Vec::new(),
        gateways: Vec::new(),
        announce: false,
    }
}

/// The container of a machine.
pub struct MachineContainer {
    /// The settings from the topology.
    pub config: Container,
    image: Arc<ImageSettings>,
    health: Arc<Watched<Health>>,
    /// Whether it had no port when its dependents first found it healthy. Such a service may only
    /// prepare files for them, and then exit.
    is_preparatory: AtomicBool,
}

impl MachineContainer {
    pub(crate) fn new(config: Container, image: Arc<ImageSettings>) -> MachineContainer {
        MachineContainer {
            config,
            image,
            health: Arc::default(),
            is_preparatory: AtomicBool::default(),
        }
    }

    fn health_check(&self) -> Option<HealthCheck> {
        plan::check(&self.config, &self.image.config)
    }

    fn is_preparatory(&self) -> bool {
        self.is_preparatory.load(Relaxed)
    }

    /// Returns the user that the image names, which is empty for root.
    pub fn image_user(&self) -> &str {
        &self.image.config.user
    }

    /// Changes the identity of a machine into what an image expects.
    pub(crate) fn identity(&self, mut identity: Identity) -> Identity {
        identity.layers = Some(Box::new(DataDisk::container_layers()));
        identity.machine_id = None;
        if let Some(hostname) = &self.config.hostname {
            identity.hostname.clone_from(hostname);
        }
        let loopback = Ipv6Addr::LOCALHOST.into();
        identity
            .hosts
            .push((loopback, "ip6-localhost ip6-loopback".to_owned()));
        if identity.name_servers.is_empty() {
            identity.name_servers.push(RESOLVER.into());
        }
        if !self.config.is_of_compose || identity.interfaces.is_empty() {
            return identity;
        }
        for (interface, number) in identity.interfaces.iter_mut().zip(0..) {
            interface.name = Some(format!("eth{number}"));
        }
        // Programs find their own address by the default route, which leads nowhere.
        identity.interfaces[0]
            .gateways
            .extend(self.config.default_gateway);
        identity.interfaces.insert(0, dummy_interface());
        identity
    }
}
