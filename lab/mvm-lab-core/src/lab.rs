//! A running lab: its machines, their network and their shared resources.
//!
//! `environment` inspects the host, `scenario` defines the steps of a test, and `checkpoint` saves
//! and restores the lab.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    thread::available_parallelism,
};

use async_recursion::async_recursion as boxed;
use mvm_disk::{Chain, PowerLoss, Server};
use mvm_fault_core::Fault;
use mvm_machine_core::{
    cache::{Cache, Lease},
    console::Console,
    data_disk::{self, DataDisk, DataDiskError},
    machine::{Gateway, MachineSpec, Memory, Nic},
};
use mvm_topology::{Container, MachineConfig, Member, MemoryPlan, Topology, TopologyError};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::JoinSet};

use crate::{
    checkpoint_format::Checkpoint,
    environment::Environment,
    event::{Event, Recorder},
    host_memory::{self, HostMemory, MemoryError, MemoryRequest, PeakMemoryUsage},
    machine::{self, Common, Machine, MachineError},
    network::{Capture, ConnectError, Network, NetworkError},
    observe::LoadHistory,
    run_folder::RunFolder,
    scratch,
    seed::Seed,
    storage,
    wall_time::WallTime,
};

pub use crate::machine::StartBy;

/// An error from setting up a lab.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The topology is invalid.
    #[error("could not build the topology: {0}")]
    Topology(#[from] TopologyError),
    /// The host has too little memory.
    #[error(transparent)]
    Memory(#[from] MemoryError),
    /// The switch did not start or connect.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The network has no such machine.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// Creating a folder or inspecting the host failed.
    #[error("could not {what}: {source}")]
    Host {
        /// The failed operation.
        what: &'static str,
        /// The I/O error.
        source: io::Error,
    },
    /// A disk could not be created.
    #[error("could not create a disk of machine {machine}: {source}")]
    DataDisk {
        /// The machine.
        machine: String,
        /// The cause.
        source: DataDiskError,
    },
}

/// The machines of a run and their network. Dropping it kills the machines and removes all their
/// files except the run folder.
pub struct Lab {
    pub(crate) topology: Topology,
    pub(crate) machines: BTreeMap<String, Arc<Machine>>,
    pub(crate) common: Arc<Common>,
    load: LoadHistory,
    measured: Mutex<PeakMemoryUsage>,
    /// The checkpoints of this lab and of the lab it was forked from, by name.
    pub(crate) checkpoints: Mutex<BTreeMap<String, Arc<Checkpoint>>>,
    /// Empty file systems that machines' disks are based on.
    _leases: Vec<Lease>,
    /// Checkpoints that machines' disks and memories are based on.
    pub(crate) based_on: Mutex<Vec<Arc<Checkpoint>>>,
    /// The packet capture of the whole network, which ends with the lab.
    capture: Mutex<Option<Capture>>,
    /// A counter for unique file names.
    numbers: AtomicU64,
}

impl Lab {
    /// Sets the lab up; no machine is started yet.
    #[boxed]
    pub async fn build(
        topology: &Topology,
        environment: &Arc<Environment>,
        start: StartBy,
        seed: Seed,
        folder: &RunFolder,
        recorder: &Recorder,
    ) -> Result<Lab, LabError> {
        let members = topology.members()?;
        let measured = PeakMemoryUsage::load(environment.cache.root().join("memory-by-kind.json"));
        let host = HostMemory::read().map_err(|source| LabError::Host {
            what: "read the host's memory",
            source,
        })?;
        let requests: Vec<_> = members
            .values()
            .map(|member| MemoryRequest {
                machine: member.config.name.clone(),
                nominal_mib: member.config.memory_mib,
                is_default_container: member.config.container.is_some()
                    && !member.config.is_sandbox()
                    && member.config.memory_mib == Container::default_memory_mib(),
                kind: kind(member, topology.memory),
            })
            .collect();
        host_memory::check(host, &requests, &measured)?;
        if let Some(text) = host_memory::reduced_default(&requests) {
            recorder.record(Event::Note { text });
        }

        // A job's supervisor kills the watcher too, and removes only the job's working directory.
        let is_job = topology.machines.iter().any(MachineConfig::is_sandbox);
        let scratch = if is_job {
            std::env::current_dir().and_then(|here| scratch::guarded(&here))
        } else {
            scratch::folder_in(&environment.cache)
        };
        let scratch = scratch.map_err(|source| LabError::Host {
            what: "create a temporary directory",
            source,
        })?;
        std::fs::create_dir_all(folder.shared()).map_err(|source| LabError::Host {
            what: "create the shared directory",
            source,
        })?;
        let common = Arc::new(Common {
            environment: Arc::clone(environment),
            network: Network::connect(members.values(), &topology.segments, seed, recorder)?,
            members: members.clone(),
            machines: OnceLock::new(),
            volumes: OnceLock::new(),
            folder: folder.clone(),
            recorder: recorder.clone(),
            boot_timeout: topology.boot_timeout,
            start,
            memory: topology.memory,
            wall_time: Mutex::new(WallTime::new(topology.wall_clock)),
            scratch,
            cores: (!is_job).then(scratch::folder).and_then(Result::ok),
            resuming: Semaphore::new(max_concurrent_resumes()),
            choices: AtomicU64::new(0),
        });
        common.reset_volumes().map_err(|source| LabError::Host {
            what: "create the shared volumes",
            source,
        })?;
        let mut disks = DiskFactory {
            common: &common,
            server: None,
            leases: Vec::new(),
        };
        let mut machines = BTreeMap::new();
        for (name, member) in members {
            let data_disk = member
                .data_disk_bytes()
                .map(|bytes| disks.formatted(&name, bytes))
                .transpose()?;
            let empty_disks = disks.empty(&member.config)?;
            let machine = machine(&common, member, data_disk, empty_disks);
            machines.insert(name, Arc::new(machine));
        }
        common
            .machines
            .get_or_init(|| machines.values().map(Arc::downgrade).collect());
        let leases = disks.leases;
        for machine in machines.values() {
            machine.prepare_versions().await;
        }
        Ok(Lab {
            topology: topology.clone(),
            load: LoadHistory::new(machines.values()),
            machines,
            common,
            measured: Mutex::new(measured),
            checkpoints: Mutex::default(),
            _leases: leases,
            based_on: Mutex::default(),
            capture: Mutex::default(),
            numbers: AtomicU64::new(1),
        })
    }

    /// Returns the load of the machines over time.
    pub fn load(&self) -> &LoadHistory {
        &self.load
    }

    /// Returns a number that was not used in this lab yet.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Keeps a checkpoint in the cache while the machines' disks are based on it.
    pub(crate) fn keep_base(&self, checkpoint: &Arc<Checkpoint>) {
        let mut bases = self.based_on.lock();
        if !bases.iter().any(|base| Arc::ptr_eq(base, checkpoint)) {
            bases.push(Arc::clone(checkpoint));
        }
    }

    /// Returns the cache of images, snapshots and checkpoints.
    pub fn cache(&self) -> &Cache {
        &self.common.environment.cache
    }

    /// Returns the temporary folder that holds the memory and private disks of machines.
    pub fn scratch_folder(&self) -> &Path {
        self.common.scratch.path()
    }

    /// Returns a machine by name.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine, which is a bug in the scenario.
    pub fn machine(&self, name: &str) -> &Arc<Machine> {
        self.machines
            .get(name)
            .unwrap_or_else(|| panic!("the topology has no machine {}", mvm_text::quoted(name)))
    }

    /// Returns all machines except NAT routers, sorted by name.
    pub fn machines(&self) -> impl Iterator<Item = &Arc<Machine>> {
        let machines = self.machines_and_routers();
        machines.filter(|machine| !machine.member().config.is_nat_router())
    }

    /// Returns the routers that [`Topology::with_nat`] added, sorted by name.
    pub fn routers(&self) -> impl Iterator<Item = &Arc<Machine>> {
        let machines = self.machines_and_routers();
        machines.filter(|machine| machine.member().config.is_nat_router())
    }

    /// Returns all machines, including NAT routers.
    pub fn machines_and_routers(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.values()
    }

    /// Returns the network.
    pub fn network(&self) -> &Network {
        &self.common.network
    }

    /// Starts every machine, in parallel, and waits until all are up.
    #[boxed]
    pub async fn start_all(&self) -> Result<(), MachineError> {
        let mut starting = JoinSet::new();
        for machine in self.machines.values() {
            let machine = Arc::clone(machine);
            starting.spawn(async move { machine.start().await });
        }
        while let Some(started) = starting.join_next().await {
            // A panic during a start is a bug in the lab, so propagate it.
            started.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        }
        Ok(())
    }

    /// Cuts the power of `machines` simultaneously, as in a rack failure. See
    /// [`Machine::power_loss`].
    ///
    /// # Errors
    ///
    /// If no machine is named, or the host cannot store the surviving writes.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine.
    pub async fn power_loss(&self, machines: &[&str]) -> Result<(), MachineError> {
        self.power_loss_with(machines, PowerLoss::default()).await
    }

    /// Like [`Lab::power_loss`], but `writes` selects the unflushed writes that survive.
    ///
    /// # Errors
    ///
    /// As [`Lab::power_loss`].
    ///
    /// # Panics
    ///
    /// As [`Lab::power_loss`].
    pub async fn power_loss_with(
        &self,
        machines: &[&str],
        writes: PowerLoss,
    ) -> Result<(), MachineError> {
        let machines: BTreeSet<&str> = machines.iter().copied().collect();
        let targets: Vec<&Machine> = machines.iter().map(|name| &**self.machine(name)).collect();
        let machines = machines.into_iter().map(str::to_owned).collect();
        let fault = Fault::PowerLoss { machines, writes };
        fault.validate().map_err(|why| MachineError::Impossible {
            machine: "(none)".to_owned(),
            what: "cut the power of",
            why: why.to_string(),
        })?;
        match machine::inject(&targets, fault, None).await {
            Ok(_) | Err(MachineError::Off { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Captures all network traffic until the lab ends.
    pub(crate) fn capture_all(&self) -> Result<(), NetworkError> {
        let file = self.common.folder.network_capture();
        *self.capture.lock() = Some(self.network().capture(&file)?);
        Ok(())
    }

    /// Returns whether all network traffic is already being captured to `file`.
    pub fn is_captured_to(&self, file: &Path) -> bool {
        self.capture.lock().is_some() && file == self.common.folder.network_capture()
    }

    /// Kills every machine and saves its measured memory usage.
    #[boxed]
    pub async fn end(&self) {
        for machine in self.machines.values() {
            machine.end().await;
            machine.warn_of_waiting_damage();
            let most = machine.private_bytes_max();
            if most > 0 {
                let kind = kind(machine.member(), self.common.memory);
                self.measured.lock().observe(&kind, most);
            }
        }
        drop(self.capture.lock().take());
        if let Err(error) = self.measured.lock().save() {
            tracing::warn!(%error, "could not save the machines' measured memory");
        }
        storage::enforce_size_limit(&self.common.environment.cache);
    }
}

/// Returns the limit on concurrent resumes: one more than the CPU count, since each resume spends
/// some time waiting for the lab. More would thrash the caches.
fn max_concurrent_resumes() -> usize {
    if mvm_clock::is_simulated() {
        // A deterministic run must not depend on the host's CPU count.
        Semaphore::MAX_PERMITS
    } else {
        available_parallelism().map_or(2, usize::from) + 1
    }
}

/// Returns a key for machines with similar memory usage: the same size, image kind, memory plan and
/// commands.
fn kind(member: &Member, memory: MemoryPlan) -> String {
    let services = member.config.services.iter();
    let mut services: Vec<_> = services.map(|service| service.command.join(" ")).collect();
    if let Some(container) = &member.config.container {
        services.extend(
            [container.image.clone()]
                .into_iter()
                .chain(container.command.iter().flatten().cloned()),
        );
    }
    let (mib, image) = (member.config.memory_mib, member.image.kind);
    // Debug format: a key in the cache.
    format!("{mib} MiB, {image:?}, {memory:?}: {services:?}")
}

/// Creates the disks of a lab. They share one server, so that they can lose power simultaneously.
struct DiskFactory<'a> {
    common: &'a Common,
    /// Started for the first disk.
    server: Option<Server>,
    leases: Vec<Lease>,
}

impl DiskFactory<'_> {
    fn formatted(&mut self, machine: &str, bytes: u64) -> Result<DataDisk, LabError> {
        let common = self.common;
        let (cache, folder) = (&common.environment.cache, common.scratch.path());
        let name = format!("{machine}.data");
        let made = self
            .server()
            .and_then(|server| DataDisk::formatted(&server, cache, folder, &name, bytes));
        let (disk, lease) = made.map_err(|source| disk_error(machine, source))?;
        self.leases.push(lease);
        Ok(disk)
    }

    /// Creates a machine's additional, initially empty disks.
    fn empty(&mut self, machine: &MachineConfig) -> Result<Vec<DataDisk>, LabError> {
        let (common, mut disks) = (self.common, Vec::new());
        for (number, mib) in (1..).zip(&machine.disks_mib) {
            let name = format!("{}.disk{number}", machine.name);
            let chain = Chain::empty(u64::from(*mib) << 20);
            let folder = common.scratch.path();
            let made = self
                .server()
                .and_then(|server| DataDisk::over(&server, folder, &name, chain));
            disks.push(made.map_err(|source| disk_error(&machine.name, source))?);
        }
        Ok(disks)
    }

    fn server(&mut self) -> Result<Server, DataDiskError> {
        if let Some(server) = &self.server {
            return Ok(server.clone());
        }
        let server = data_disk::serve()?;
        self.server = Some(server.clone());
        Ok(server)
    }
}

fn disk_error(machine: &str, source: DataDiskError) -> LabError {
    LabError::DataDisk {
        machine: machine.to_owned(),
        source,
    }
}

fn console(common: &Common, machine: &str) -> Console {
    let console = Console::new(common.folder.console(machine), common.recorder.origin());
    let (recorder, machine) = (common.recorder.clone(), machine.to_owned());
    console.with_lines_told(Arc::new(move |text| recorder.console_line(&machine, text)))
}

fn machine(
    common: &Arc<Common>,
    member: Member,
    data_disk: Option<DataDisk>,
    empty_disks: Vec<DataDisk>,
) -> Machine {
    let name = member.config.name.clone();
    let environment = &common.environment;
    let spec = MachineSpec {
        name: name.clone(),
        memory_mib: member.config.memory_mib,
        cpus: member.config.cpus,
        memory: Memory::Anonymous,
        image: Arc::clone(environment.image(&member.image)),
        nics: member
            .cards
            .iter()
            .map(|card| Nic { mtu: card.mtu })
            .chain(
                member
                    .config
                    .public_network
                    .as_ref()
                    .map(|_| Nic::default()),
            )
            .collect(),
        gateway: member.config.gateway.then_some(Gateway),
        data_disk,
        empty_disks,
        accelerator: environment.accelerator.accelerator,
        kernel_parameters: Vec::new(),
        qemu_options: environment.qemu_options.clone(),
        console: console(common, &name),
        qemu: environment.qemu.clone(),
        qemu_log: common.folder.qemu_log(&name),
    };
    Machine::new(common, member, spec)
}
