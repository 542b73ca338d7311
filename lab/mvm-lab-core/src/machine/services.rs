//! Starts, stops and tracks the services of a machine. [`crate::service`] follows a single one.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::{ServiceInfo, ServiceState};
use mvm_topology::{Container, JOURNAL, ServiceSpec};
use tokio::sync::Mutex;

use super::{Machine, MachineError};
use crate::{
    activity::Activity,
    journal,
    service::{Service, ServiceContext, ServiceError},
};

/// The services that the lab follows, by name. The table has its own asynchronous lock, because
/// queries must wait while a service starts or its output drains.
#[derive(Default)]
pub(super) struct ServiceTable(Mutex<BTreeMap<String, Service>>);

impl ServiceTable {
    pub(super) async fn contains(&self, name: &str) -> bool {
        self.0.lock().await.contains_key(name)
    }

    pub(super) async fn inspect<T>(&self, name: &str, query: fn(&Service) -> T) -> Option<T> {
        self.0.lock().await.get(name).map(query)
    }

    /// Waits until the remaining output of an ended service is in its log.
    pub(super) async fn drain_output(&self, name: &str) {
        if let Some(service) = self.0.lock().await.get(name) {
            service.lost().await;
        }
    }

    /// Drains and forgets the services of a machine that has exited. Cancel safe.
    pub(super) async fn clear(&self) {
        let mut services = self.0.lock().await;
        for service in services.values() {
            service.lost().await;
        }
        services.clear();
    }
}

impl Machine {
    /// Returns whether queries of services would have to wait for the start or the end of one.
    pub fn are_services_busy(&self) -> bool {
        self.services.0.try_lock().is_err()
    }

    /// Starts a configured service. Its environment variables override the machine's.
    #[boxed]
    pub async fn start_service(&self, name: &str) -> Result<(), MachineError> {
        self.launch_service(self.service_spec(name)?.clone()).await
    }

    pub(super) async fn launch_service(&self, mut spec: ServiceSpec) -> Result<(), MachineError> {
        let name = spec.name.as_str();
        for (name, value) in &self.member().config.provision.environment {
            let own = spec.environment.entry(name.clone());
            own.or_insert_with(|| value.clone());
        }
        // A kill would lose Python's buffer.
        let unbuffered = spec.environment.entry("PYTHONUNBUFFERED".to_owned());
        unbuffered.or_insert_with(|| "1".to_owned());
        let place = self.service_context(name)?;
        let mut services = self.services.0.lock().await;
        let started = Service::start(place, &spec).await;
        let service = started.map_err(|source| self.start_error(&spec, source))?;
        services.insert(name.to_owned(), service);
        drop(services);
        if self.container().is_some() && name == Container::SERVICE {
            self.wait_for_namespaces().await;
        }
        Ok(())
    }

    /// Ends a service with `SIGTERM`, and `SIGKILL` after `grace`; returns how it ended.
    pub async fn stop_service(&self, name: &str, grace: Duration) -> Result<String, MachineError> {
        let service = self.take_service(name).await?;
        self.publish(Activity::Stopping(name));
        Ok(service.stop(grace).await)
    }

    /// Kills a service with `SIGKILL`; returns how it ended.
    pub async fn kill_service(&self, name: &str) -> Result<String, MachineError> {
        let service = self.take_service(name).await?;
        self.publish(Activity::Killing(name));
        Ok(service.kill().await)
    }

    /// Returns how a service ended, `None` while it runs.
    #[boxed]
    pub async fn service_ended(&self, name: &str) -> Option<String> {
        self.services.inspect(name, Service::ended).await.flatten()
    }

    /// Returns whether the guest has reported the service's exit. Unlike
    /// [`Machine::service_ended`], this does not count a lost agent channel. A service that was
    /// stopped or killed through the lab is forgotten, and does not count either.
    pub async fn has_service_exited(&self, name: &str) -> bool {
        self.services.inspect(name, Service::has_exited).await == Some(true)
    }

    /// Asks the guest about the service. If it has ended, waits until that is known here too: the
    /// report comes only after all its output.
    pub async fn refresh_service(&self, name: &str) {
        let Ok(agent) = self.agent() else { return };
        let runs = |info: &ServiceInfo| info.name == name && info.state == ServiceState::Running;
        if !agent.services().await.is_ok_and(|all| all.iter().any(runs))
            && let Some(service) = self.services.0.lock().await.get(name)
        {
            service.wait().await;
        }
    }

    /// Returns whether the service has exited with 0.
    pub async fn has_service_succeeded(&self, name: &str) -> bool {
        self.services.inspect(name, Service::has_succeeded).await == Some(true)
    }

    /// Returns the file a service's output goes to.
    pub fn service_log(&self, name: &str) -> PathBuf {
        self.common.folder.service_log(self.name(), name)
    }

    /// Follows services after a checkpoint, each from its log offset, unless it is known to have
    /// ended.
    pub(crate) async fn follow_services(
        &self,
        positions: &BTreeMap<String, u64>,
    ) -> Result<(), MachineError> {
        let mut services = self.services.0.lock().await;
        for (name, offset) in positions {
            if services.contains_key(name) {
                continue;
            }
            let followed = Service::follow(self.service_context(name)?, name, *offset).await;
            let service = followed.map_err(|source| self.service_error(source))?;
            services.insert(name.clone(), service);
        }
        Ok(())
    }

    /// Stops following services after the agent has disconnected, and returns their log offsets.
    /// Services that have ended stay in the table, with their status.
    pub(crate) async fn unfollow_services(&self) -> BTreeMap<String, u64> {
        let mut services = self.services.0.lock().await;
        let mut positions = BTreeMap::new();
        for (name, service) in std::mem::take(&mut *services) {
            if service.ended().is_some() {
                positions.insert(name.clone(), u64::MAX);
                services.insert(name, service);
            } else {
                positions.insert(name, service.parted().await);
            }
        }
        positions
    }

    pub(super) async fn follow_journal(&self) -> Result<(), MachineError> {
        let spec = ServiceSpec::new(JOURNAL, journal::COMMAND.split(' '));
        let started = Service::start(self.service_context(JOURNAL)?, &spec).await;
        let service = started.map_err(|source| self.service_error(source))?;
        self.services
            .0
            .lock()
            .await
            .insert(JOURNAL.to_owned(), service);
        Ok(())
    }

    fn service_context(&self, name: &str) -> Result<ServiceContext, MachineError> {
        Ok(ServiceContext {
            machine: self.name().to_owned(),
            agent: self.agent()?,
            log: self.service_log(name),
            recorder: self.common.recorder.clone(),
            console: self.console(),
            is_journal: self.has_systemd() && name == JOURNAL,
            is_sandbox: self.member().config.is_sandbox(),
        })
    }

    async fn take_service(&self, name: &str) -> Result<Service, MachineError> {
        self.service_spec(name)?;
        self.services
            .0
            .lock()
            .await
            .remove(name)
            .ok_or_else(|| self.off())
    }

    fn service_spec(&self, name: &str) -> Result<&ServiceSpec, MachineError> {
        let known = &self.member().config.services;
        known
            .iter()
            .find(|service| service.name == name)
            .ok_or_else(|| {
                self.service_error(ServiceError::Unknown {
                    machine: self.name().to_owned(),
                    service: name.to_owned(),
                    known: known.iter().map(|service| service.name.clone()).collect(),
                })
            })
    }

    pub(super) fn service_error(&self, source: ServiceError) -> MachineError {
        MachineError::Service {
            machine: self.name().to_owned(),
            source,
        }
    }
}
