//! Starts and stops machines for a script. Most requests start their machine implicitly.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mvm_clock::Instant;
use mvm_lab_core::{machine::Machine, wait::POLL_INTERVAL};
use mvm_text::{listed, quoted};
use mvm_topology::dependencies;
use mvm_verdict::{Code, Evidence};
use serde_json::Value;

use crate::{
    machine::{FAILED_START_GRACE, ScriptMachine},
    session::ScriptSession,
    wire::{RequestError, RequestResult},
};

/// The NixOS test driver has no limit, so only a hang may reach this one. systemd waits 90 s for a
/// service to stop, 90 s after killing it, and 90 s for the remaining processes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The sequel of a shutdown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterShutdown {
    StayOff,
    Start,
    /// Starts the version with this index.
    StartVersion(usize),
}

impl ScriptSession<'_> {
    /// Completes once another machine's start has failed and its grace period is over. A request to
    /// `machine` might otherwise wait for that machine forever.
    pub(crate) async fn another_start_failed(&self, machine: &Arc<ScriptMachine>) -> RequestError {
        let began = Instant::now();
        mvm_clock::sleep(FAILED_START_GRACE).await;
        loop {
            let others = self.machines.values();
            let missing = others
                .filter(|other| !Arc::ptr_eq(other, machine))
                .find_map(|other| Some((other.inner.name(), other.missing(began)?)));
            if let Some((other, why)) = missing {
                let message = format!(
                    "stopped waiting on {}, because another machine is missing: {why}",
                    machine.inner.name()
                );
                return Evidence::new(Code::NotStarted, message).on(other).into();
            }
            mvm_clock::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the machine is up, and starts it if it is not.
    pub(crate) async fn ensure_up<'m>(
        &self,
        machine: &'m Arc<ScriptMachine>,
    ) -> Result<&'m Arc<Machine>, RequestError> {
        if !self.starts_on_demand {
            machine.running().await?.check_awake()?;
        }
        self.start_unless_up(machine).await
    }

    /// Like [`Self::ensure_up`], but also in a session that starts no machine on demand.
    pub(crate) async fn start_unless_up<'m>(
        &self,
        machine: &'m Arc<ScriptMachine>,
    ) -> Result<&'m Arc<Machine>, RequestError> {
        let turn = machine.lock_after_start().await?;
        if !machine.is_up().await {
            if let Some(error) = machine.inner.take_lost() {
                return Err(error.into());
            }
            self.start_dependencies(machine).await?;
            let starting = Arc::clone(machine);
            self.finish(async move {
                let _turn = turn;
                starting.start().await.map_err(RequestError::of_start)
            })
            .await?;
        }
        machine
            .is_unused_since_reboot
            .store(false, Ordering::Relaxed);
        Ok(&machine.inner)
    }

    /// Returns the machine once its QEMU runs, though its services may not be started yet; starts
    /// it if it is off.
    pub(crate) async fn ensure_qemu_runs<'m>(
        &self,
        machine: &'m Arc<ScriptMachine>,
    ) -> Result<&'m Arc<Machine>, RequestError> {
        while machine.turn.try_lock().is_err() {
            if machine.inner.is_on().await {
                return Ok(&machine.inner);
            }
            mvm_clock::sleep(POLL_INTERVAL).await;
        }
        self.ensure_up(machine).await
    }

    /// Restarts a machine with the version `name`.
    pub(crate) async fn switch_version(
        &self,
        machine: &Arc<ScriptMachine>,
        name: &str,
    ) -> RequestResult {
        let names = machine.inner.member().config.version_names();
        let Some(version) = names.iter().position(|known| *known == name) else {
            return Err(RequestError::value(format!(
                "machine {} has no version {}; it has {}",
                machine.inner.name(),
                quoted(name),
                listed(&names)
            )));
        };
        self.shutdown(machine, AfterShutdown::StartVersion(version))
            .await
    }

    /// Shuts a machine down cleanly.
    pub(crate) async fn shutdown(
        &self,
        machine: &Arc<ScriptMachine>,
        after: AfterShutdown,
    ) -> RequestResult {
        let reboots = after != AfterShutdown::StayOff;
        let turn = machine.turn().await;
        if reboots && !machine.reboot_followers.is_closed() {
            // The shutdown ends the task that follows guest reboots, so spawn its successor.
            let follower = machine.reboot_followers.subscribe();
            let machine = Arc::clone(machine);
            self.run.background.spawn(async move {
                // Wait until the machine is up again.
                drop(machine.turn().await);
                machine.follow_reboots(follower).await;
            });
        }
        let machine = Arc::clone(machine);
        self.finish(async move {
            let _turn = turn;
            if let AfterShutdown::StartVersion(version) = after {
                machine.inner.stop_for_version(version, &[]).await?;
            } else {
                machine.inner.shutdown(SHUTDOWN_TIMEOUT).await?;
            }
            if reboots {
                machine.start().await.map_err(RequestError::of_start)?;
                // This start supersedes an earlier one that failed.
                machine.take_start_error();
            }
            Ok(())
        })
        .await?;
        Ok(Value::Null)
    }

    /// Runs a state change in the background and waits for it, so that Ctrl-C cancels only the
    /// wait.
    async fn finish(
        &self,
        change: impl Future<Output = Result<(), RequestError>> + Send + 'static,
    ) -> Result<(), RequestError> {
        match self.run.background.finish(change).await {
            Some(changed) => changed,
            None => Err(RequestError::machine("the run is over")),
        }
    }

    /// Starts a machine in the background, unless it is up or starting. With `allow_reboot`, it is
    /// restarted whenever its guest reboots.
    pub(crate) async fn start(
        &self,
        machine: &Arc<ScriptMachine>,
        allow_reboot: bool,
    ) -> RequestResult {
        let Ok(turn) = Arc::clone(&machine.turn).try_lock_owned() else {
            return Ok(Value::Null);
        };
        if let Some(error) = machine.take_start_error() {
            return Err(RequestError::of_start(error));
        }
        if machine.is_up().await {
            return Ok(Value::Null);
        }
        machine.begin().await;
        let follower = allow_reboot.then(|| machine.reboot_followers.subscribe());
        let machine = Arc::clone(machine);
        self.run.background.spawn(async move {
            if let Err(error) = machine.come_up().await {
                // The next holder of the lock reports the error.
                return machine.note_failure(error);
            }
            drop(turn);
            if let Some(follower) = follower {
                machine.follow_reboots(follower).await;
            }
        });
        Ok(Value::Null)
    }

    /// Starts the machines that a container waits for at its first start, as `docker compose up`
    /// does.
    pub(crate) async fn start_dependencies(
        &self,
        machine: &ScriptMachine,
    ) -> Result<(), RequestError> {
        let inner = &machine.inner;
        if inner.container().is_some() && !inner.has_been_up() {
            for name in dependencies(inner.name(), inner.lab_members()) {
                self.start(&self.machines[&name], false).await?;
            }
        }
        Ok(())
    }
}
