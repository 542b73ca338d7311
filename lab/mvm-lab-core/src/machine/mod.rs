//! A machine of the lab, and the operations that a scenario performs on it.
//!
//! `state` defines its lifecycle and locking, and `start`, `shutdown` and `exit` make the
//! transitions. `mvm-machine-core` runs QEMU, and [`crate::lab`] operates on several machines.

mod client_port;
mod commands;
mod container;
mod crash_reports;
mod error;
mod etc_settings;
mod exit;
mod faults;
mod first_start;
mod journal_sync;
mod program_check;
mod provision;
mod public_network;
mod server;
mod services;
mod shortage;
mod shutdown;
mod start;
mod state;
mod terminal;
mod trace;
mod units;
mod versions;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, AtomicUsize},
    },
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::{Agent, AgentError};
use mvm_clock::Watched;
use mvm_fault_core::FaultId;
use mvm_machine_core::{
    data_disk::DataDisk,
    machine::{MachineSpec, MemoryUse, Running},
    process::PathGuard,
    qmp::{QmpError, QmpEvent},
};
use mvm_topology::{Member, MemoryPlan};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, broadcast},
    task::JoinSet,
};

use self::{
    client_port::ClientLink,
    services::ServiceTable,
    state::{AgentConnection, Lifecycle, OperationGates, RuntimeState},
    versions::Version,
};
use crate::{
    activity::Activity,
    environment::Environment,
    event::{Event, MachineState, Recorder},
    ledger::EventSubject,
    network::Network,
    run_folder::RunFolder,
    scheduler_times::{self, SchedulerTimes},
    wall_time::WallTime,
};

pub use mvm_agent::fault::ThreadPauses;
pub use mvm_agent::trace::{FileCall, FilePoint, TraceFrom, TraceReport, TraceTarget};

pub use self::{
    client_port::{ClientCut, ClientPort, Lost, PortCounter, PortState},
    container::MachineContainer,
    crash_reports::CrashReport,
    error::{ContainerError, MachineError, is_refused_fault, is_refused_start},
    faults::{Clock, Disk, Errors, Guard, Hit},
    server::Server,
    start::StartBy,
    terminal::{Terminal, TerminalInput, TerminalOptions, WindowSize},
    trace::Trace,
    units::UnitState,
};
pub(crate) use self::{
    container::{DependencyWait, Readiness},
    error::START,
    faults::{Cue, SavedFaults, inject},
    shortage::{MemoryDenial, is_out_of_memory},
    start::copy_memory,
    state::QemuGuard,
};

/// The configuration and resources that the machines of a lab share.
pub(crate) struct Common {
    pub(crate) environment: Arc<Environment>,
    pub(crate) network: Network,
    pub(crate) members: BTreeMap<String, Member>,
    /// All machines, for containers that wait for their dependencies.
    pub(crate) machines: OnceLock<Vec<Weak<Machine>>>,
    /// Empty if the machines share no volumes.
    pub(crate) volumes: OnceLock<Arc<mvm_share::SharedVolumes>>,
    pub(crate) folder: RunFolder,
    pub(crate) recorder: Recorder,
    pub(crate) boot_timeout: Duration,
    pub(crate) start: StartBy,
    pub(crate) memory: MemoryPlan,
    pub(crate) wall_time: Mutex<WallTime>,
    /// The number of random choices made about disks so far.
    pub(crate) choices: AtomicU64,
    /// The folder for the machines' memory files and private disks.
    pub(crate) scratch: PathGuard,
    /// Cores wait here for the verdict, since CI publishes the run directory and the cache.
    pub(crate) cores: Option<PathGuard>,
    /// Limits the machines that are resumed and configured at once. Like booting, this is
    /// CPU-bound, but it is too short to coordinate with other processes.
    pub(crate) resuming: Semaphore,
}

/// A machine of a running lab.
pub struct Machine {
    /// The first version, and then the upgrades.
    versions: Vec<Version>,
    /// The index of the current version. It changes only while the machine is off, and is not part
    /// of `state` because it is read under that lock.
    version: AtomicUsize,
    common: Arc<Common>,
    /// Forwarded ports refer to this weakly, to find the agent after a restart.
    state: Arc<Mutex<RuntimeState>>,
    client_link: Arc<Watched<ClientLink>>,
    services: ServiceTable,
    gates: OperationGates,
    /// Turns a shutdown in progress into a kill.
    shutdown_abort: Notify,
}

impl Machine {
    pub(crate) fn new(common: &Arc<Common>, member: Member, spec: MachineSpec) -> Machine {
        Machine {
            versions: Version::all(&member, &common.environment),
            version: AtomicUsize::new(0),
            common: Arc::clone(common),
            state: Arc::new(Mutex::new(RuntimeState::new(spec))),
            client_link: Arc::default(),
            services: ServiceTable::default(),
            gates: OperationGates::default(),
            shutdown_abort: Notify::new(),
        }
    }

    /// Returns a function that finds the current agent, without keeping the machine alive.
    fn agent_source(&self) -> impl Fn() -> Option<Agent> + use<> {
        let state = Arc::downgrade(&self.state);
        move || state.upgrade()?.lock().agent()
    }

    /// Returns whether an operation, such as a start or a checkpoint, is using QEMU.
    pub fn is_busy(&self) -> bool {
        self.try_qemu().is_none()
    }

    /// Returns the highest private memory use that was measured.
    pub(crate) fn private_bytes_max(&self) -> u64 {
        self.state.lock().private_bytes_max
    }

    /// Returns the machine's name.
    pub fn name(&self) -> &str {
        &self.member().config.name
    }

    /// Returns the machine's number, addresses and configuration, at its current version.
    pub fn member(&self) -> &Member {
        &self.current().member
    }

    /// Returns the members of the machine's lab, by name.
    pub fn lab_members(&self) -> &BTreeMap<String, Member> {
        &self.common.members
    }

    /// Returns the machine's container, if it has one.
    pub fn container(&self) -> Option<&MachineContainer> {
        self.current().container.as_ref()
    }

    /// Returns the recorder of the machine's run.
    pub fn recorder(&self) -> &Recorder {
        &self.common.recorder
    }

    /// Returns the time limit of a boot.
    pub fn boot_timeout(&self) -> Duration {
        self.common.boot_timeout
    }

    /// Returns the disk at `index` of the machine's `disks_mib`.
    pub fn empty_disk(&self, index: usize) -> DataDisk {
        self.state.lock().spec.empty_disks[index].clone()
    }

    /// Replaces the disk at `index` of the machine's `disks_mib`, from its next start on.
    pub fn replace_empty_disk(&self, index: usize, disk: DataDisk) {
        self.state.lock().spec.empty_disks[index] = disk;
    }

    /// Calls `inspect` with the running QEMU, or returns `None` if the machine is off. Waits for a
    /// start or a checkpoint that is in progress.
    pub async fn with_running<T>(&self, inspect: impl FnOnce(&Running) -> T) -> Option<T> {
        self.qemu().await.running().map(inspect)
    }

    /// Runs a command in QEMU's human monitor and returns its output, including error messages.
    pub async fn monitor_command(&self, command: &str) -> Result<String, MachineError> {
        let qemu = self.qemu().await;
        let running = qemu.running().ok_or_else(|| self.off())?;
        let printed = running.monitor_command(command).await;
        printed.map_err(|source| self.monitor_error(source))
    }

    /// Subscribes to QEMU's events. The stream closes when the machine exits.
    pub async fn monitor_events(&self) -> Result<broadcast::Receiver<QmpEvent>, MachineError> {
        let qemu = self.qemu().await;
        let running = qemu.running().ok_or_else(|| self.off())?;
        Ok(running.monitor_events())
    }

    /// Returns the path of the agent's program in the guest.
    pub(crate) fn agent_path(&self) -> &'static str {
        match self.container() {
            Some(_) => mvm_agent::container::AGENT,
            None => mvm_agent::boot::INIT_PATH,
        }
    }

    /// Returns the agent of the running machine.
    pub fn agent(&self) -> Result<Agent, MachineError> {
        self.state.lock().agent().ok_or_else(|| self.off())
    }

    /// Returns the host memory the machine uses.
    #[boxed]
    pub async fn memory_use(&self) -> Result<MemoryUse, MachineError> {
        let qemu = self.qemu().await;
        let running = qemu.running().ok_or_else(|| self.off())?;
        running.memory_use().map_err(|source| MachineError::Memory {
            file: format!("/proc/{}/smaps_rollup", running.pid()).into(),
            source,
        })
    }

    /// Returns the process id of the machine's QEMU.
    pub async fn pid(&self) -> Result<u32, MachineError> {
        let qemu = self.qemu().await;
        Ok(qemu.running().ok_or_else(|| self.off())?.pid())
    }

    /// In a deterministic run, returns for how much virtual time the machine has executed
    /// instructions, unless it is off or starting.
    pub fn virtual_processor_time(&self) -> Option<Duration> {
        let qemu = self.try_qemu().filter(|_| mvm_clock::is_simulated())?;
        qemu.running()?.brake().processor_time().ok()
    }

    /// Returns the times of QEMU's threads, or the virtual time, unless the machine is off.
    pub(crate) fn thread_times(&self) -> Option<BTreeMap<PathBuf, SchedulerTimes>> {
        if mvm_clock::is_simulated() {
            let (ran, waited) = (self.virtual_processor_time()?, Duration::ZERO);
            return Some([(self.name().into(), SchedulerTimes { ran, waited })].into());
        }
        let pid = if let Lifecycle::On(running, _) = &self.state.lock().lifecycle {
            running.pid()
        } else {
            return None;
        };
        Some(scheduler_times::of_threads(pid).collect())
    }

    /// Returns the file the serial console goes to.
    pub fn console_log(&self) -> PathBuf {
        self.common.folder.console(self.name())
    }

    /// Records the machine's current role, such as "leader", for the reports.
    pub fn set_role(&self, role: &str) {
        self.common.recorder.record(Event::Role {
            machine: self.name().to_owned(),
            role: role.to_owned(),
        });
    }

    pub(crate) fn record_memory_use(&self, running: &Running) {
        if let Ok(used) = running.memory_use() {
            let most = &mut self.state.lock().private_bytes_max;
            *most = used.private.max(*most);
        }
    }

    /// Publishes the agent, and starts the tasks that serve the shared folder and watch the disks.
    pub(crate) fn connect_agent(&self, running: &Running) {
        let machine = self.name().to_owned();
        let folder = mvm_share::ServedFolder {
            path: self.common.folder.shared(),
            cores: self.common.cores.as_ref().map(|it| it.path().to_owned()),
        };
        let recorder = self.common.recorder.clone();
        let events = running.monitor_events();
        let disks = self.private_disks();
        let disks = faults::watch(events, machine.clone(), recorder.clone(), disks);
        let mut tasks = JoinSet::new();
        if !self.member().config.is_sandbox() {
            tasks.spawn(mvm_share::serve(
                mvm_share::View::of_current_clock(),
                running.share_stream(),
                machine,
                folder,
                self.connect_volumes(),
                recorder.properties().receiver(self.name()),
                move |text| recorder.record(Event::Warning { text }),
            ));
        }
        tasks.spawn(disks);
        self.publish(Activity::Connected);
        self.announce_memory(0);
        let agent = running.agent().clone();
        self.client_link
            .modify(|link| link.agent = Some(agent.clone()));
        self.state.lock().connection = Some(AgentConnection {
            _tasks: tasks,
            monitor_events: running.monitor_events(),
            health_monitor: JoinSet::new(),
            lingering_checks: JoinSet::new(),
            agent,
        });
        self.start_health_monitor();
    }

    /// Withdraws the agent of a machine that stops.
    pub(crate) fn disconnect_agent(&self) {
        self.withdraw_agent();
        self.leave_volumes();
    }

    /// Withdraws the agent and lifts the CPU limit, before the machine is stopped or saved.
    pub(crate) fn withdraw_agent(&self) {
        self.client_link.modify(|link| link.agent = None);
        let mut state = self.state.lock();
        let tasks = (state.limiter.take(), state.connection.take());
        drop(state);
        drop(tasks);
    }

    fn publish(&self, activity: Activity<'_>) {
        self.recorder().activity().publish(self.name(), activity);
    }

    fn record_state(&self, state: MachineState) {
        self.record(self.state_event(state), EventSubject::None);
    }

    /// Records a state that a fault has caused.
    fn record_fault_state(&self, state: MachineState, fault: FaultId) {
        self.record(self.state_event(state), EventSubject::Lasting(fault));
    }

    fn state_event(&self, state: MachineState) -> Event {
        let machine = self.name().to_owned();
        Event::Machine { machine, state }
    }

    /// Returns the error for an operation that needs the machine to be on.
    pub fn off(&self) -> MachineError {
        MachineError::Off {
            machine: self.name().to_owned(),
        }
    }

    /// Adds the machine's name to an error of its agent.
    pub fn agent_error(&self, source: AgentError) -> MachineError {
        MachineError::Agent {
            machine: self.name().to_owned(),
            source,
        }
    }

    pub(crate) fn monitor_error(&self, source: QmpError) -> MachineError {
        MachineError::Monitor {
            machine: self.name().to_owned(),
            source,
        }
    }
}
