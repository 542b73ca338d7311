//! Upgrades and downgrades: a machine stops, and starts with other software on the same disks.
//!
//! `mvm-topology` defines the versions, and `disk` adapts the private disk to them.

mod disk;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_machine_core::snapshot::Snapshot;
use mvm_text::listed;
use mvm_topology::{Container, Member};

use super::{Machine, MachineContainer, MachineError, Server, StartBy, server::STOP_GRACE};
use crate::{activity::Activity, environment::Environment, event::Event};

const CHANGE: &str = "change the version of";
/// Only a hang takes this long: systemd gives up on a service after three times 90 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The software of a machine at one version.
pub(super) struct Version {
    pub(super) member: Member,
    pub(super) container: Option<MachineContainer>,
}

impl Version {
    pub(super) fn all(first: &Member, environment: &Environment) -> Vec<Version> {
        let images = first
            .versions()
            .filter_map(|member| environment.container(&member.image));
        // Data in a volume that only one image declares would vanish under the others.
        let volumes = BTreeSet::from_iter(images.flat_map(|image| &image.config.volumes));
        let container = |member: &Member| {
            let mut image = Arc::clone(environment.container(&member.image)?);
            if !first.upgrades.is_empty() {
                Arc::make_mut(&mut image).config.volumes =
                    volumes.iter().copied().cloned().collect();
            }
            Some(MachineContainer::new(
                member.config.container.clone()?,
                image,
            ))
        };
        let versions = first.versions().map(|member| Version {
            member: member.clone(),
            container: container(member),
        });
        versions.collect()
    }
}

impl Machine {
    /// Returns the index of the version that the machine runs, or with which it will start.
    pub fn version(&self) -> usize {
        self.version.load(Relaxed)
    }

    /// Returns the name of that version, if the machine has upgrades.
    pub fn version_name(&self) -> Option<&str> {
        self.member()
            .config
            .version_names()
            .get(self.version())
            .copied()
    }

    /// Shuts the machine down cleanly unless it is off. Each later start boots `version`, an index
    /// into the machine's `version_names`, on the same disks. Like the topology's units, `servers`
    /// are stopped while the journal can still show their crashes.
    ///
    /// # Errors
    ///
    /// If there is no such version, or it is the current one; if the machine has never run, or is
    /// starting, paused or hanging; if a disk stalls; as [`Machine::shutdown`]. The version is
    /// unchanged then.
    #[boxed]
    pub async fn stop_for_version(
        &self,
        version: usize,
        servers: &[&Server],
    ) -> Result<(), MachineError> {
        let name = self.check_version(version)?;
        self.check_can_stop(CHANGE)?;
        if self.is_on().await {
            self.check_awake()?;
            self.publish(Activity::ShuttingDown);
            self.stop_own_services().await;
            self.watch_shutdown(servers, STOP_GRACE).await;
            self.shutdown(SHUTDOWN_TIMEOUT).await?;
        }
        let qemu = self.qemu().await;
        if qemu.running().is_some() {
            return Err(self.impossible(CHANGE, "it was started meanwhile".to_owned()));
        }
        self.select_version(version);
        let text = format!("{}: changes to version {name}", self.name());
        self.recorder().record(Event::Note { text });
        Ok(())
    }

    /// Returns the name of `version`, if the machine can change to it.
    fn check_version(&self, version: usize) -> Result<&str, MachineError> {
        let names = self.member().config.version_names();
        let why = match names.get(version).copied() {
            None if names.is_empty() => "the topology gives it no upgrades".to_owned(),
            None => format!("it has only the versions {}", listed(&names)),
            Some(name) if version == self.version() => format!("it has version {name} already"),
            // The commands of the first start would run the first version's programs.
            Some(_) if !self.has_been_up() => "it has never run; start it first".to_owned(),
            Some(name) => return Ok(name),
        };
        Err(self.impossible(CHANGE, why))
    }

    /// Stops the services to which a shutdown would give only two seconds.
    async fn stop_own_services(&self) {
        let mut stops = Vec::new();
        for service in &self.member().config.services {
            if self.container().is_none() || service.name != Container::SERVICE {
                stops.push(self.stop_service(&service.name, STOP_GRACE));
            }
        }
        // A stop fails only for a service that does not run.
        join_all(stops).await;
    }

    /// Sets the version of a machine that is off.
    pub(crate) fn select_version(&self, version: usize) {
        let image = self
            .common
            .environment
            .image(&self.versions[version].member.image);
        let mut state = self.state.lock();
        state.spec.image = Arc::clone(image);
        state.is_disk_adapted = false;
        self.version.store(version, Relaxed);
    }

    /// Builds the snapshots of later versions, which would otherwise prolong the first upgrade and
    /// starve the other machines. A deterministic run stops its clock for that anyway.
    pub(crate) async fn prepare_versions(&self) {
        if self.common.start == StartBy::ColdBoot || mvm_clock::is_simulated() {
            return;
        }
        let environment = &self.common.environment;
        let (cache, unfrozen) = (&environment.cache, &environment.unfrozen);
        for version in &self.versions[1..] {
            let mut spec = self.next_spec();
            spec.image = Arc::clone(environment.image(&version.member.image));
            // The start of this version reports a failure, and boots cold.
            let _ = Snapshot::obtain_unless(unfrozen, cache, &spec, self.boot_timeout()).await;
        }
    }

    pub(super) fn current(&self) -> &Version {
        &self.versions[self.version()]
    }
}
