//! Starts a machine, from a snapshot or by a cold boot, and gives it its identity.

use std::{io, os::fd::OwnedFd, path::PathBuf};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::{Identity, Interface};
use mvm_clock::{Instant, on_host};
use mvm_machine_core::{
    boot_tokens,
    cache::ContentKey,
    data_disk::DataDisk,
    files,
    machine::{BootError, Booting, Gateway, LoadError, MacAddress, MachineSpec, Memory, Running},
    pool::Warm,
    snapshot::{Obtained, Snapshot, SnapshotError},
};
use mvm_topology::{Container, MemoryPlan, ServiceStart};

use super::{
    ContainerError, DependencyWait, Machine, MachineError, QemuGuard, error::START,
    is_refused_fault, state::Suspension,
};
use crate::event::{Event, EventDetails, MachineState, StartMethod, precise_ms};

/// The method for starting machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartBy {
    /// Resume a snapshot of an equivalent machine, and fall back to a cold boot.
    Snapshot,
    /// Boot the kernel.
    ColdBoot,
}

/// A failure to resume a snapshot. A cold boot may still work.
#[derive(Debug, thiserror::Error)]
enum ResumeError {
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Boot(#[from] Box<BootError>),
    #[error(transparent)]
    Node(#[from] MachineError),
}

/// Counts a start while it is under way.
struct PendingStart<'a>(&'a Machine);

impl PendingStart<'_> {
    fn new(machine: &Machine) -> PendingStart<'_> {
        machine.state.lock().pending_starts += 1;
        PendingStart(machine)
    }
}

impl Drop for PendingStart<'_> {
    fn drop(&mut self) {
        self.0.state.lock().pending_starts -= 1;
    }
}

impl Machine {
    /// Starts the machine, gives it its identity, provisions it, and starts its services.
    ///
    /// The lab tries the warm pool, then a snapshot, then a cold boot. Disks keep their contents
    /// across restarts.
    ///
    /// Errors, delays and stalls of disks wait until the lab has mounted the disks and provisioned
    /// the machine, and apply from just before its services start. If the start fails nevertheless,
    /// the error names them and the machine is off.
    ///
    /// The first start of a container machine includes the wait for its dependencies.
    #[boxed]
    pub async fn start(&self) -> Result<(), MachineError> {
        Ok(self.start_with(DependencyWait::FirstStart).await?)
    }

    #[boxed]
    pub(crate) async fn start_with(&self, ordering: DependencyWait) -> Result<(), ContainerError> {
        let ended = self.gates.shutdown.lock().await;
        let mut qemu = self.qemu().await;
        drop(ended);
        if qemu.running().is_some() {
            return Err(MachineError::On {
                machine: self.name().to_owned(),
            }
            .into());
        }
        self.take_lost();
        self.state.lock().has_had_pressure = false;
        self.leave_volumes();
        self.check_disk_responds()?;
        let starting = PendingStart::new(self);
        let began = Instant::now();
        let turn = match self.common.start {
            StartBy::Snapshot => self.common.resuming.acquire().await.ok(),
            StartBy::ColdBoot => None,
        };
        let suspended_faults = self.suspend_disk_faults();
        let (running, way) = self.bring_up().await?;
        let (agent, pid) = (running.agent().clone(), running.pid());
        if self.container().is_some() {
            // The shared folder must be mounted before the root changes, as it is in a snapshot.
            agent
                .mount_shared()
                .await
                .map_err(|source| self.agent_error(source))?;
        }
        self.adapt_layers(&agent).await?;
        agent
            .configure_seeded(self.identity(), Some(self.next_sdk_seed(way)))
            .await
            .map_err(|source| self.agent_error(source))?;
        self.set_clock(&agent).await?;
        drop(turn);
        let was_on = self.has_been_up();
        self.mark_on(&mut qemu, running, way, began);
        drop(qemu);
        let mut is_refused = false;
        let started = async {
            self.rescan_disks().await?;
            self.free_disks().await?;
            self.set_up_container(was_on, ordering).await?;
            self.adapt_files(was_on).await?;
            self.provision(was_on).await?;
            if !was_on {
                self.run_first_start().await?;
            }
            self.resume_crash_reports().await?;
            if self.state.lock().expects_thread_pauses {
                // Only pauses that have happened count as coverage.
                let _ = self.set_thread_pauses(super::ThreadPauses::Off).await;
            }
            let applied = self.apply_before_services().await;
            is_refused = applied.as_ref().is_err_and(is_refused_fault);
            applied?;
            drop(suspended_faults);
            self.start_services(was_on, ordering).await
        };
        let started = started.await;
        drop(starting);
        match started {
            Ok(()) => Ok(self.apply_faults().await?),
            Err(error) => Err(self.blame_faults(error, is_refused, pid).await),
        }
    }

    async fn start_services(
        &self,
        was_on: bool,
        ordering: DependencyWait,
    ) -> Result<(), ContainerError> {
        if ordering == DependencyWait::NoServices {
            return Ok(());
        }
        self.attach_waiting_tracers().await;
        self.release_units().await?;
        self.apply_clock().await?;
        let services = self.member().config.services.iter();
        for service in services.filter(|service| service.start == ServiceStart::WithMachine) {
            if self.container().is_some() && service.name == Container::SERVICE {
                self.start_container(was_on, ordering).await?;
            } else if was_on {
                self.start_service(&service.name).await?;
            } else {
                self.launch_service(self.with_first_command(service))
                    .await?;
            }
        }
        Ok(())
    }

    /// Refuses to start a machine that would wait for its own programs on a disk that stalls.
    pub(super) fn check_disk_responds(&self) -> Result<(), MachineError> {
        let services = self.member().config.services.iter();
        let mut programs = services
            .filter(|service| service.start == ServiceStart::WithMachine)
            .filter_map(|service| service.command.first());
        let needs_disk = self.member().image.has_root_disk()
            || programs.any(|program| program.starts_with("/data/"));
        if needs_disk && self.data_disk_stalls() {
            let why =
                "disk data stalls, and the machine's programs are on it; clear the disk first";
            return Err(self.impossible(START, why.to_owned()));
        }
        Ok(())
    }

    /// If faults may have caused a start to fail, names them in the error, and turns the machine
    /// off for the next attempt.
    async fn blame_faults(
        &self,
        error: ContainerError,
        is_refused: bool,
        pid: u32,
    ) -> ContainerError {
        let faults = self.disk_faults().join(", ");
        let mut qemu = self.qemu().await;
        // If the machine has crashed meanwhile, that is the cause, and another start may be under
        // way.
        let is_same = qemu.running().is_some_and(|running| running.pid() == pid);
        if !is_same || faults.is_empty() && !is_refused {
            drop(qemu);
            // Faults may have been reverted meanwhile. The first error is the one to report.
            let _ = self.apply_faults().await;
            return error;
        }
        self.kill_machine(&mut qemu).await;
        self.record_state(MachineState::Crashed);
        let why = if is_refused {
            error.to_string()
        } else {
            format!("{faults}; if that is the cause, clear the disk and start again\n  {error}")
        };
        self.impossible(START, why).into()
    }

    async fn bring_up(&self) -> Result<(Running, StartMethod), MachineError> {
        if self.common.start == StartBy::Snapshot {
            if let Some(running) = self.take_warm().await? {
                return Ok((running, StartMethod::Warm));
            }
            match self.resume_snapshot().await {
                Ok(running) => return Ok((running, StartMethod::Resumed)),
                Err(error) if mvm_clock::is_simulated() => {
                    let why = format!(
                        "{error}\n  a cold boot would be another run; --cold asks for that"
                    );
                    return Err(self.impossible(START, why));
                }
                Err(error) => self.common.recorder.record(Event::Warning {
                    text: format!("machine {} is booted cold: {error}", self.name()),
                }),
            }
        }
        Ok((self.boot().await?, StartMethod::Cold))
    }

    /// Takes a machine that is ready, if there is a pool and it has one.
    async fn take_warm(&self) -> Result<Option<Running>, MachineError> {
        let Some(pool) = &self.common.environment.warm else {
            return Ok(None);
        };
        let mut spec = self.next_spec();
        if let Some(file) = self.own_memory().await? {
            spec.memory = Memory::Own(file);
        }
        let Some(Warm {
            running,
            mut switch_ends,
        }) = pool.take(&spec).await
        else {
            return Ok(None);
        };
        self.adopt_gateway(&mut switch_ends)?;
        let adopted = self.common.network.adopt(self.name(), switch_ends);
        adopted.map_err(|source| MachineError::Switch {
            machine: self.name().to_owned(),
            source,
        })?;
        // The pool does not know this topology's boot timeout.
        Ok(Some(running.patient(self.common.boot_timeout)))
    }

    /// Boots the machine; waits for one of the host's boot tokens first.
    async fn boot(&self) -> Result<Running, MachineError> {
        self.record_state(MachineState::Waiting);
        // Time is paused while a simulation waits for a token, so its other machines would never
        // give theirs back.
        let _token = if mvm_clock::is_simulated() {
            None
        } else {
            boot_tokens::acquire(&self.common.environment.tokens()).await
        };
        let sockets = self.plug_in()?;
        self.record_state(MachineState::Booting);
        let mut spec = self.next_spec();
        if let Some(file) = self.own_memory().await? {
            spec.memory = Memory::Own(file);
        }
        let ahead = jiff::SignedDuration::from_micros(self.common.wall_time.lock().ahead_us());
        if !ahead.is_zero() && !mvm_clock::is_simulated() {
            // Early units read the clock before the lab sets it.
            let now = jiff::Timestamp::UNIX_EPOCH + mvm_clock::unix_time() + ahead;
            let base = now.strftime("base=%Y-%m-%dT%H:%M:%S").to_string();
            spec.qemu_options.splice(..0, ["-rtc".to_owned(), base]);
        }
        let booting = Booting::launch(spec, sockets).await?;
        booting
            .ready(self.common.boot_timeout)
            .await
            .inspect_err(|_| self.common.environment.distrust_kvm())
            .map_err(|error| MachineError::Boot(Box::new(error)))
    }

    /// Resumes the machine from a snapshot of one like it.
    async fn resume_snapshot(&self) -> Result<Running, ResumeError> {
        self.record_state(MachineState::Booting);
        let mut spec = self.next_spec();
        let environment = &self.common.environment;
        let (cache, unfrozen) = (&environment.cache, &environment.unfrozen);
        let allowed = self.common.boot_timeout;
        let (snapshot, obtained) = Snapshot::obtain_unless(unfrozen, cache, &spec, allowed).await?;
        if let Obtained::Made {
            booted_in,
            saved_in,
        } = obtained
        {
            self.common.recorder.record(Event::Note {
                text: format!(
                    "built the snapshot in {:.1} s (first run only)",
                    (booted_in + saved_in).as_secs_f64()
                ),
            });
        }
        if let (Some(file), Some(frozen)) = (self.own_memory().await?, snapshot.memory_file()) {
            copy_memory(frozen, file.clone()).await?;
            spec.memory = Memory::Own(file);
        }
        let loaded = match snapshot.resume(spec, self.plug_in()?).await {
            Ok(loaded) => loaded,
            Err(error) => {
                if error.blames_state() {
                    snapshot.discard(cache);
                }
                return Err(error.into());
            }
        };
        let booting = loaded.go().await?;
        let ready = booting.ready(self.common.boot_timeout).await;
        Ok(ready.map_err(Box::new)?)
    }

    /// Reconnects the network interfaces and returns the machine's sockets: `eth1` first, the
    /// public network last.
    pub(crate) fn plug_in(&self) -> Result<Vec<OwnedFd>, MachineError> {
        let plugged = self.common.network.plug_in(self.name());
        let mut ends = plugged.map_err(|source| MachineError::Switch {
            machine: self.name().to_owned(),
            source,
        })?;
        ends.extend(self.plug_into_gateway()?);
        Ok(ends)
    }

    /// Returns an unused path for the memory file, if the memory plan needs one.
    async fn own_memory(&self) -> Result<Option<PathBuf>, MachineError> {
        match self.common.memory {
            MemoryPlan::Shared => Ok(None),
            MemoryPlan::Own => {
                let file = self.scratch_file("ram");
                match on_host(tokio::fs::remove_file(&file)).await {
                    Err(source) if source.kind() != io::ErrorKind::NotFound => {
                        Err(MachineError::Memory { file, source })
                    }
                    _ => Ok(Some(file)),
                }
            }
        }
    }

    /// Returns a path for this machine in the run's scratch folder.
    pub fn scratch_file(&self, kind: &str) -> PathBuf {
        let name = format!("{}.{kind}", self.name());
        self.common.scratch.path().join(name)
    }

    /// Removes the scratch files of this machine, which must be off. Its disks have other file
    /// names, and remain.
    pub(crate) fn clear_scratch(&self) -> io::Result<()> {
        let ours = format!("{}.", self.name());
        for entry in std::fs::read_dir(self.common.scratch.path())? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.starts_with(&ours) {
                std::fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    pub(crate) fn next_spec(&self) -> MachineSpec {
        self.state.lock().spec.clone()
    }

    /// Marks the machine as on, once its agent responds.
    pub(crate) fn mark_on(
        &self,
        qemu: &mut QemuGuard<'_>,
        running: Running,
        way: StartMethod,
        began: Instant,
    ) {
        self.reset_health();
        self.connect_agent(&running);
        qemu.attach(running);
        self.set_suspension(Suspension::None);
        self.state.lock().faults.machine_came_up();
        self.record_state(MachineState::AgentUp);
        let event = Event::CameUp {
            machine: self.name().to_owned(),
            way,
            duration_ms: precise_ms(began.elapsed()),
        };
        let details = EventDetails {
            machine_version: self.version_name().map(str::to_owned),
            ..EventDetails::default()
        };
        self.common.recorder.record_with(event, details);
    }

    /// Makes the random numbers of SDKs, also after later starts, independent of the machine's
    /// past. A run that took a checkpoint then draws the same ones as a replay that restores it.
    #[boxed]
    pub async fn reset_sdk_seed(&self) {
        self.set_setup_seed(None);
        // No earlier seed has had this count.
        self.state.lock().restores_and_starts = (u32::MAX.into(), 0);
        let seed = self.next_sdk_seed(StartMethod::Restored);
        if let Ok(agent) = self.awake_agent()
            && let Err(error) = agent.reseed_with(Some(seed)).await
        {
            tracing::warn!(%error, "could not seed the SDKs of {}", self.name());
        }
    }

    pub(crate) fn set_setup_seed(&self, seed: Option<u64>) {
        self.state.lock().setup_seed = seed;
    }

    /// Returns the seed for the random numbers of SDKs.
    pub(crate) fn next_sdk_seed(&self, way: StartMethod) -> u64 {
        let seed = self.common.network.seed().latest().0;
        let seed = self.state.lock().setup_seed.unwrap_or(seed);
        let (restores, starts) = &mut self.state.lock().restores_and_starts;
        if way == StartMethod::Restored {
            (*restores, *starts) = (*restores + 1, 0);
        } else {
            *starts += 1;
        }
        let key = ContentKey::of("SDK seed").number(seed).text(self.name());
        let key = key.number(*restores).number(*starts).finish();
        u64::from_str_radix(&key.as_str()[..16], 16).expect("keys are hexadecimal")
    }

    fn identity(&self) -> Identity {
        let known = self.has_been_up();
        let cards = self.member().cards.iter().zip(0..);
        let cards = cards.map(|(card, place)| Interface {
            mac: MacAddress::of_card(place).0,
            address: Some(card.mac.0),
            name: Some(card.name.clone()),
            addresses: card
                .addresses
                .iter()
                .map(|address| (address.address(), address.prefix()))
                .collect(),
            gateways: Vec::new(),
            announce: known,
        });
        let gateway = self.member().config.gateway.then_some(Gateway);
        let (mounts, layers) = if self.member().image.has_root_disk() {
            (None, Some(Box::new(DataDisk::layers())))
        } else {
            (self.member().config.data_disk.then(DataDisk::mount), None)
        };
        let mut identity = Identity {
            hostname: self.name().to_owned(),
            machine_id: Some(self.member().machine_id()),
            interfaces: cards.chain(gateway.map(Gateway::interface)).collect(),
            hosts: self.hosts_and_records().0,
            name_servers: gateway.map(Gateway::name_servers).unwrap_or_default(),
            mounts: mounts.into_iter().collect(),
            layers,
        };
        self.add_public_network(&mut identity);
        match self.container() {
            Some(container) => container.identity(identity),
            None => identity,
        }
    }
}

/// Creates a machine's memory file as a copy of a saved one.
pub(crate) async fn copy_memory(frozen: PathBuf, file: PathBuf) -> Result<(), MachineError> {
    let (source, target) = (frozen, file.clone());
    let copied = mvm_clock::blocking(move || files::copy_sparse(&source, &target)).await;
    let copied = copied.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    copied.map_err(|error| MachineError::Memory {
        file,
        source: io::Error::other(error),
    })
}
