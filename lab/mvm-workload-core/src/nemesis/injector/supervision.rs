//! Lists the services that ran before the faults, and starts those that have ended.

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_lab_core::machine::{Machine, MachineError, Server};

use super::FaultInjector;

/// A service of a current member that ran before the faults.
pub(crate) struct SupervisedService {
    pub(crate) machine: String,
    /// `None` if the lab cannot start it.
    pub(crate) name: Option<String>,
    /// The port on which it must listen.
    pub(crate) port: Option<u16>,
    /// The number of times that [`FaultInjector::start_servers`] had to start it.
    pub(crate) restarts: u64,
}

impl FaultInjector<'_> {
    pub(crate) fn supervised(&self) -> Vec<SupervisedService> {
        let mut all = Vec::new();
        for machine in self.services.keys().filter(|name| !self.is_reserved(name)) {
            let services = self.services(machine);
            let found = services.supervised().map(|server| {
                (
                    server.service.clone(),
                    server.port.filter(|_| !self.may_stand_by(machine, server)),
                )
            });
            let not_found = services.port.filter(|_| services.main.is_err());
            for (name, port) in found.chain(not_found.map(|port| (None, Some(port)))) {
                let key = (machine.clone(), name);
                let restarts = self.state.lock().revivals.get(&key).copied().unwrap_or(0);
                let (machine, name) = key;
                all.push(SupervisedService {
                    machine,
                    name,
                    port,
                    restarts,
                });
            }
        }
        all
    }

    /// Returns whether a peer runs the same service without a port. Then only the active one may
    /// listen, and a failover changes which that is.
    fn may_stand_by(&self, machine: &str, server: &Server) -> bool {
        let role = self.sites.machine(machine).map(|site| &site.role);
        let mut peers = self
            .sites
            .machines()
            .filter(|site| Some(&site.role) == role);
        peers.any(|peer| {
            let services = self.services(&peer.machine);
            services
                .supervised()
                .any(|other| other.process == server.process && other.port.is_none())
        })
    }

    /// Starts the machines and servers that have ended by themselves, as a supervisor would.
    #[boxed]
    pub(crate) async fn start_servers(&self) -> Result<(), MachineError> {
        let started = Vec::from_iter(self.services.keys().map(|name| self.start_servers_of(name)));
        join_all(started).await.into_iter().collect()
    }

    async fn start_servers_of(&self, name: &str) -> Result<(), MachineError> {
        let machine = self.run.machine(name);
        let is_involved = self.machines.iter().any(|other| other.name() == name);
        if self.is_reserved(name) || is_involved && !self.ensure_on(machine).await? {
            return Ok(());
        }
        self.update_services(name).await;
        let services = self.services(name);
        for (server, place) in services.all().zip(0..) {
            self.start_if_ended(machine, server, place == 0).await?;
        }
        for server in &services.bystanders {
            // A script may have paused or stopped its machine.
            let _ = self.start_if_ended(machine, server, false).await;
        }
        Ok(())
    }

    async fn start_if_ended(
        &self,
        machine: &Machine,
        server: &Server,
        is_main: bool,
    ) -> Result<(), MachineError> {
        let listens = match server.port {
            Some(port) => machine.is_listening(port).await.unwrap_or(false),
            None => false,
        };
        if listens || !self.start_server(machine, server).await? {
            return Ok(());
        }
        let (machine, service) = (machine.name(), &server.service);
        let name = service
            .as_deref()
            .filter(|_| !is_main)
            .unwrap_or("the server");
        let note = format!("{machine}: {name} was not running, and is started again");
        let key = (machine.to_owned(), service.clone());
        *self.state.lock().revivals.entry(key).or_default() += 1;
        if self.state.lock().reported.insert(note.clone()) {
            self.run.note(note);
        }
        Ok(())
    }
}
