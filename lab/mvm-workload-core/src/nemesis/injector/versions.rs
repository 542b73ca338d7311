//! Changes the versions of machines in a rolling order, and finds their services again.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_lab_core::{
    fault::NemesisKind::{self, Upgrade},
    machine::{Machine, Server},
    operation::RecordedOperation,
};
use mvm_text::listed;
use mvm_verdict::{Code, Evidence};

use super::{FaultInjector, Injection, Services};
use crate::{
    faults::{PlannedFault, Site},
    nemesis::operator::FIND_SERVER,
};

/// Reads only the start of the executable, which has its build ID: a whole one is slow under
/// emulation. Process 1 may only hold the server's socket.
const FINGERPRINT: &str = r#"test "$MVM_SERVER_PID" -gt 1 && cd "/proc/$MVM_SERVER_PID" &&
stat -Lc %s exe && head -c 65536 exe | md5sum && cat cmdline"#;
const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(5);

impl FaultInjector<'_> {
    /// Returns the number of upgrades until each machine has its last version.
    pub(crate) fn upgrades_left(&self) -> usize {
        let left = |site: &Site| site.upgrades.saturating_sub(self.version(site));
        self.upgradable().map(left).sum()
    }

    /// Returns the version that a fault of `kind` gives a machine, if it is that machine's turn.
    pub(crate) fn next_version(&self, kind: NemesisKind, site: &Site) -> Option<usize> {
        let (own, peers) = (self.version(site), self.upgradable());
        let peers = Vec::from_iter(peers.filter(|peer| peer.role == site.role));
        if !site.kinds.contains(&kind) || peers.iter().all(|peer| peer.machine != site.machine) {
            return None;
        }
        let is_ahead = peers
            .iter()
            .any(|peer| self.version(peer) < own.min(peer.upgrades));
        if kind == Upgrade {
            (!is_ahead && own < site.upgrades).then_some(own + 1)
        } else {
            // Many clusters switch to new formats once all members have the new version.
            own.checked_sub(1).filter(|_| is_ahead || peers.len() == 1)
        }
    }

    /// Returns whether no machine of its role has a later version. Without its last old member, a
    /// cluster may finish its upgrade, and rightly refuse that member's return.
    pub(crate) fn has_newest_version(&self, site: &Site) -> bool {
        self.upgradable()
            .all(|peer| peer.role != site.role || self.version(peer) <= self.version(site))
    }

    fn upgradable(&self) -> impl Iterator<Item = &Site> {
        let unbootable = self.state.lock().unbootable.clone();
        self.sites.machines().filter(move |site| {
            site.kinds.contains(&Upgrade) && !unbootable.contains(&site.machine)
        })
    }

    fn version(&self, site: &Site) -> usize {
        self.run.machine(&site.machine).version()
    }

    /// Shuts the fault's machine down. It boots the other version when the fault ends.
    #[boxed]
    pub(super) async fn change_version(&self, fault: &PlannedFault) -> Result<Injection, String> {
        let (kind, name) = (fault.action.kind(), &fault.machines[0]);
        let version = self
            .sites
            .machine(name)
            .and_then(|site| self.next_version(kind, site));
        let version = version.ok_or("the machine has no such version")?;
        let machine = self.run.machine(name);
        self.compare_server(name).await;
        let band = RecordedOperation::begin(machine.recorder(), kind.name(), &fault.machines);
        let services = self.services(name);
        let servers = Vec::from_iter(services.supervised());
        let stopped = machine.stop_for_version(version, &servers).await;
        if let Err(why) = stopped.map_err(|error| error.to_string()) {
            band.fail(&why);
            band.end();
            self.end(fault, &[])
                .await
                .map_err(|failure| failure.message)?;
            return Err(why);
        }
        self.state.lock().outdated.insert(name.clone());
        self.state.lock().version_change = Some(band);
        Ok(Injection::default())
    }

    /// Compares a machine's server with that of its previous version, if both can be examined.
    #[boxed]
    async fn compare_server(&self, name: &str) -> Option<()> {
        let (machine, port) = (self.run.machine(name), self.services(name).port?);
        let script = format!("export MVM_PORT={port}\n{FIND_SERVER}{FINGERPRINT}");
        let output = machine.execute_within(&script, FINGERPRINT_TIMEOUT).await;
        let output = output.ok().filter(|output| output.success())?;
        let new = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut state = self.state.lock();
        let (version, old) = state
            .fingerprints
            .insert(name.to_owned(), (machine.version(), new.clone()))?;
        if version != machine.version() && old == new {
            state.unchanged.insert(name.to_owned());
        }
        Some(())
    }

    /// Names the servers that an upgrade may have missed. An interpreter rightly stays the same,
    /// and an upgrade that changes nothing at all is refused before the run.
    pub(crate) async fn report_unchanged_servers(&self) {
        let examined = self.state.lock().fingerprints.clone();
        for name in examined.keys() {
            self.compare_server(name).await;
        }
        let unchanged = self.state.lock().unchanged.clone();
        if !unchanged.is_empty() {
            let text = format!(
                "an upgrade left the server's executable and command line unchanged on {}",
                listed(unchanged)
            );
            self.run
                .report(Evidence::new(Code::PartialCoverage, text).about(Upgrade.name()));
        }
    }

    pub(super) fn is_outdated(&self, machine: &str) -> bool {
        self.state.lock().outdated.contains(machine)
    }

    /// Finds the services of a machine's new version, once its server listens.
    #[boxed]
    pub(super) async fn update_services(&self, name: &str) {
        let Some(site) = self
            .spec
            .sites
            .machine(name)
            .filter(|_| self.is_outdated(name))
        else {
            return;
        };
        let (machine, port) = (self.run.machine(name), self.services(name).port);
        if !self.listens(name, port.as_slice()).await {
            return;
        }
        let mut found = Services::find(machine, site, self.spec).await;
        if found.main.is_err() {
            return;
        }
        if let Some(programs) = machine.report_crashes().await {
            self.run.observer().set_programs(name, programs);
        }
        found.inherit(&self.services(name), machine);
        self.run.observer().set_servers(name, found.supervised());
        *self.services[name].lock() = Arc::new(found);
        self.state.lock().outdated.remove(name);
    }
}

/// Returns false for a service of the topology that a machine's current version lacks.
pub(super) fn may_have(machine: &Machine, server: &Server) -> bool {
    server.service.as_ref().is_some_and(|name| {
        let is_unit = name.ends_with(".service") || name.ends_with(".socket");
        is_unit
            || machine
                .member()
                .config
                .services
                .iter()
                .any(|service| service.name == *name)
    })
}
