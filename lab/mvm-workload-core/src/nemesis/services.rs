//! The services that run in a machine before the faults, and the fault kinds that they rule out.

use mvm_lab_core::{
    fault::NemesisKind::{self, Corrupt, DiskFull, Kill, Stop},
    machine::{Machine, Server},
};
use mvm_topology::FaultMachines;

use crate::{
    faults::{PlannedFault, Site},
    spec::Spec,
};

pub(super) struct Services {
    /// The server that clients use, or else the first one; or why none was found.
    pub(super) main: Result<Server, String>,
    further: Vec<Server>,
    /// The services that no fault aims at. They may still end when others do.
    pub(super) bystanders: Vec<Server>,
    /// The topology's units that should run.
    units: Vec<String>,
    /// The TCP port of `main`. That of the clients is known even if its process was not found.
    pub(super) port: Option<u16>,
    /// Whether the machine only set the system up, or only forwards packets.
    is_auxiliary: bool,
}

impl Services {
    pub(super) async fn find(machine: &Machine, site: &Site, spec: &Spec) -> Services {
        let client = spec.section.client().filter(|_| site.is_server);
        let mut port = client.map(|client| client.port);
        let mut main = match port {
            Some(port) => machine
                .server(port)
                .await
                .map_err(|error| error.to_string()),
            None => Err("no service runs there".to_owned()),
        };
        let (mut further, mut bystanders, mut is_auxiliary) = (Vec::new(), Vec::new(), false);
        // Test commands may end a server, which the recovery must then know.
        if !site.kinds.is_empty() || site.is_server && client.is_none() {
            match machine.servers_besides(main.as_ref().ok()).await {
                Ok(found) if client.is_some() => further = found,
                Ok(found) if found.is_empty() => {
                    let config = &machine.member().config;
                    is_auxiliary = !config.services.is_empty() || config.segments.len() > 1;
                }
                Ok(mut found) => {
                    port = found[0].port;
                    (main, further) = (Ok(found.remove(0)), found);
                }
                Err(error) => main = main.map_err(|_| error.to_string()),
            }
        } else if !spec.faults.kinds.kinds.is_empty() {
            let found = machine.servers_besides(main.as_ref().ok()).await;
            bystanders = found.unwrap_or_default();
            // Beside test commands, a service without a port may be the workload itself.
            bystanders.retain(|server| server.port.is_some() || spec.section.client().is_some());
        }
        Services {
            main,
            further,
            bystanders,
            units: machine.declared_units(),
            port,
            is_auxiliary,
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Server> {
        self.main.iter().chain(&self.further)
    }

    pub(super) fn supervised(&self) -> impl Iterator<Item = &Server> {
        self.all().chain(&self.bystanders)
    }

    /// Keeps the declared services of the `previous` version that do not run yet, or never will.
    pub(super) fn inherit(&mut self, previous: &Services, machine: &Machine) {
        let declared = machine.member().config.services.iter().map(|it| &it.name);
        for name in declared.chain(&self.units) {
            let has_name = |server: &&Server| server.service.as_ref() == Some(name);
            if !self.supervised().any(|server| has_name(&server))
                && let Some(mut server) = previous.supervised().find(has_name).cloned()
            {
                // This version may have another port.
                server.port = None;
                self.bystanders.push(server);
            }
        }
    }

    /// Returns a further service by its name, or else the main server.
    pub(super) fn get(&self, service: Option<&str>) -> Option<&Server> {
        match service {
            Some(_) => self
                .further
                .iter()
                .find(|server| server.service.as_deref() == service),
            None => self.main.as_ref().ok(),
        }
    }

    /// Returns the ports that listen again once the machine has recovered from a fault. A proxy may
    /// listen long before the store beside it.
    pub(super) fn ports_after(&self, fault: &PlannedFault) -> Vec<u16> {
        let has_ended = |server: &&Server| {
            server.service.is_some() && (fault.action.reboots() || server.service == fault.service)
        };
        let further = self
            .further
            .iter()
            .filter(has_ended)
            .filter_map(|server| server.port);
        further.chain(self.port).collect()
    }

    /// Returns the machine's site with the kinds that remain, and a site for each further service.
    pub(super) fn sites(&self, machine: &Site, spec: &Spec) -> Vec<Site> {
        // A topology that only names `servers` has its faults hit what clients use.
        let hits_further = spec.section.servers.is_empty()
            || spec.section.client().is_none()
            || spec.faults.machines != FaultMachines::Servers;
        let further = self
            .further
            .iter()
            .filter(|server| server.service.is_some())
            .map(|server| {
                let mut kinds = machine.kinds.clone();
                kinds.retain(|kind| hits_further && matches!(kind, Kill | Stop));
                Site {
                    service: server.service.clone(),
                    is_target: hits_further,
                    kinds,
                    omitted: [].into(),
                    ..machine.clone()
                }
            });
        let mut sites = Vec::from_iter(std::iter::once(machine.clone()).chain(further));
        for site in &mut sites {
            let server = self.get(site.service.as_deref());
            site.rule_out(|kind| self.why_not(kind, &machine.machine, server, spec));
        }
        let is_idle = |unit: &&String| {
            !machine.kinds.is_empty()
                && self
                    .all()
                    .all(|server| server.service.as_ref() != Some(unit))
        };
        sites.extend(self.units.iter().filter(is_idle).map(|unit| Site {
            service: Some(unit.clone()),
            kinds: Vec::new(),
            omitted: [(Kill, format!("{unit} was not running"))].into(),
            ..machine.clone()
        }));
        sites
    }

    fn why_not(
        &self,
        kind: NemesisKind,
        machine: &str,
        server: Option<&Server>,
        spec: &Spec,
    ) -> Option<String> {
        if kind.is_operator_fault() {
            let restarts = kind.changes_members() || spec.faults.declared.is_outage(kind);
            let has_service = server.is_some_and(|server| server.service.is_some());
            return (restarts && !has_service).then(|| {
                format!(
                    "the server of {machine} does not run in the foreground of a service or unit"
                )
            });
        }
        if self.is_auxiliary {
            return Some(format!("no service runs in {machine}"));
        }
        if let (Kill | Stop | Corrupt, None, Err(why)) = (kind, server, &self.main) {
            return Some(format!("the server of {machine} was not found: {why}"));
        }
        // A daemon that has left its service comes back with its machine, unless it was the script
        // that started it.
        let may_stay_down = spec.request.has_script
            && !spec.faults.kinds.named.contains(&kind)
            && self.all().any(|server| server.service.is_none());
        let why = match (kind, &server?.service) {
            (Kill | Stop, Some(service)) if !spec.faults.allows_service(kind, service) => {
                return Some(format!("faults.only limits the kinds for {service}"));
            }
            (Kill | DiskFull, None) => "does not run in the foreground of a service or unit",
            _ if kind.reboots() && may_stay_down => {
                "is not a service or unit; name these kinds if it starts with its machine"
            }
            (Corrupt, _) if self.all().all(|server| server.files.is_empty()) => {
                "has no data file open"
            }
            _ => return None,
        };
        Some(format!("the server of {machine} {why}"))
    }
}
