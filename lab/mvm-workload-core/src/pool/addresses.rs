//! The machines' ports as clients reach them, and whether they accept connections.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::select_all;
use mvm_clock::Watched;
use mvm_lab_core::{
    machine::{PortCounter, PortState},
    simulation::ClientMachine,
};

#[derive(Clone, Default)]
pub(crate) struct Addresses {
    /// The servers, in the order of their names.
    pub(crate) servers: Vec<ServerPort>,
    /// From the addresses that machines know of each other to those on the host.
    pub(crate) by_guest: BTreeMap<String, String>,
    /// The machine behind each address on the host, whether it is a server or not.
    pub(crate) machines: BTreeMap<String, String>,
    /// The counter of each port.
    pub(crate) counters: Vec<Arc<PortCounter>>,
    /// The machine in which the clients of a deterministic run have these addresses, instead of the
    /// host.
    pub(crate) valid_in: Option<Arc<ClientMachine>>,
}

/// The workload's port of one machine.
#[derive(Clone)]
pub(crate) struct ServerPort {
    pub(crate) machine: String,
    pub(crate) address: String,
    pub(crate) state: Arc<Watched<PortState>>,
}

impl ServerPort {
    pub(super) fn refuses(&self) -> bool {
        self.state.get() == PortState::Refusing
    }
}

impl Addresses {
    /// Returns the addresses of servers that no lab has, from their names and addresses.
    pub(super) fn of(servers: impl IntoIterator<Item = (String, String)>, port: u16) -> Addresses {
        let mut addresses = Addresses::default();
        for (machine, address) in servers {
            addresses
                .by_guest
                .insert(format!("{machine}:{port}"), address.clone());
            addresses.machines.insert(address.clone(), machine.clone());
            let state = Arc::default();
            addresses.servers.push(ServerPort {
                machine,
                address,
                state,
            });
        }
        addresses
    }

    /// Returns the machine that a client means, by its name or by one of its addresses.
    pub(super) fn machine_at(&self, address: &str) -> Option<&str> {
        fn host_of(address: &str) -> &str {
            address.rsplit_once(':').map_or(address, |(host, _)| host)
        }
        let (host, mut known) = (host_of(address), self.by_guest.iter());
        let known = known.find(|(guest, _)| host_of(guest) == host);
        let local = known.map_or(address, |(_, local)| local.as_str());
        self.machines.get(local).map(String::as_str)
    }
}

/// Waits until one of these ports, of which there is at least one, accepts connections.
pub(super) async fn any_open(servers: &[ServerPort]) {
    let is_open = |state: &PortState| *state != PortState::Refusing;
    select_all(
        servers
            .iter()
            .map(|server| Box::pin(server.state.wait_for(is_open))),
    )
    .await;
}
