//! The mutable state of a machine, and the gates that order long operations on it.
//!
//! The state has one synchronous lock, which is not reentrant. Never hold it across an await, or
//! while recording an event: listeners may query the machine.

use std::{mem, sync::Arc};

use mvm_agent::client::Agent;
use mvm_gateway::Gateway;
use mvm_machine_core::{
    machine::{MachineSpec, Running},
    process::{Exit, Held},
    qmp::QmpEvent,
};
use tokio::{
    sync::{Mutex, MutexGuard, broadcast},
    task::JoinSet,
};

use super::{
    Machine,
    faults::{CpuLimiter, MachineFaults},
    trace::TraceState,
};

pub(super) struct RuntimeState {
    /// The hardware for the next start.
    pub(super) spec: MachineSpec,
    pub(super) lifecycle: Lifecycle,
    /// The number of unfinished calls of `start`. This is not a phase of the lifecycle: a call
    /// may still wait for a dependency after its machine has crashed and started again.
    pub(super) pending_starts: usize,
    pub(super) faults: MachineFaults,
    pub(super) traces: Vec<Arc<TraceState>>,
    pub(super) limiter: Option<CpuLimiter>,
    /// The gateway of the latest start, if the machine has the public network.
    pub(super) gateway: Option<Gateway>,
    pub(super) connection: Option<AgentConnection>,
    pub(super) private_bytes_max: u64,
    pub(super) reports_crashes: bool,
    pub(super) expects_thread_pauses: bool,
    pub(super) saves_cores: bool,
    /// Whether a fault has taken memory since the machine started.
    pub(super) has_had_pressure: bool,
    /// Whether the private disk is known to fit the current version.
    pub(super) is_disk_adapted: bool,
    /// The number of restores, and of starts since the last one.
    pub(super) restores_and_starts: (u64, u64),
    /// Replaces the run's seed for SDKs until the set-up has ended.
    pub(super) setup_seed: Option<u64>,
}

impl RuntimeState {
    pub(super) fn new(spec: MachineSpec) -> RuntimeState {
        RuntimeState {
            spec,
            lifecycle: Lifecycle::Unused,
            pending_starts: 0,
            faults: MachineFaults::default(),
            traces: Vec::new(),
            limiter: None,
            gateway: None,
            connection: None,
            private_bytes_max: 0,
            reports_crashes: false,
            expects_thread_pauses: false,
            saves_cores: false,
            has_had_pressure: false,
            is_disk_adapted: false,
            restores_and_starts: (0, 0),
            setup_seed: None,
        }
    }

    pub(super) fn agent(&self) -> Option<Agent> {
        Some(self.connection.as_ref()?.agent.clone())
    }
}

pub(super) struct AgentConnection {
    /// Serve the shared folder and watch for disk errors.
    pub(super) _tasks: JoinSet<()>,
    /// Empty without a health check, and while checks are suspended.
    pub(super) health_monitor: JoinSet<()>,
    /// Reads the output of the children that health checks have left.
    pub(super) lingering_checks: JoinSet<()>,
    pub(super) agent: Agent,
    /// QEMU's events since the last [`Machine::check_emulator`].
    pub(super) monitor_events: broadcast::Receiver<QmpEvent>,
}

/// The phase of a machine. Only a [`QemuGuard`] enters and leaves `On`.
///
/// ```text
/// Unused --> On <--> Detached --> Off or Lost --> On
/// ```
pub(super) enum Lifecycle {
    /// The machine has never run: its disks are new, and no peer knows it.
    Unused,
    /// QEMU runs. The handle is shared only with the current [`QemuGuard`].
    On(Arc<Running>, Suspension),
    /// An operation has taken QEMU to stop or save it. The machine counts as off, and stays in
    /// this phase if the operation drops QEMU. The suspension is kept, so that a hanging guest
    /// cannot run just before it is killed.
    Detached(Suspension),
    Off,
    /// QEMU exited unexpectedly, and no caller has received the error yet.
    Lost(Exit),
}

/// The mechanism that keeps a guest from running, if any.
#[derive(Default)]
pub(super) enum Suspension {
    #[default]
    None,
    /// QEMU has stopped the guest's CPUs.
    Paused,
    /// QEMU itself is stopped until the hold is dropped.
    Hanging { _hold: Held },
}

impl Lifecycle {
    pub(super) fn suspension(&self) -> &Suspension {
        match self {
            Self::On(_, suspension) | Self::Detached(suspension) => suspension,
            Self::Unused | Self::Off | Self::Lost(_) => &Suspension::None,
        }
    }

    fn replace_suspension(&mut self, new: Suspension) -> Suspension {
        match self {
            Self::On(_, suspension) | Self::Detached(suspension) => mem::replace(suspension, new),
            Self::Unused | Self::Off | Self::Lost(_) => Suspension::None,
        }
    }
}

/// Asynchronous gates, which serialise long operations in order of arrival and hold no data.
/// `qemu` may be acquired while holding another gate, but never the reverse.
#[derive(Default)]
pub(super) struct OperationGates {
    /// Delays starts during a shutdown, when the machine counts as off but still uses its disks.
    pub(super) shutdown: Mutex<()>,
    /// Held while a fault is applied to the guest.
    pub(super) fault: Mutex<()>,
    /// Held while a disk is filled or emptied, which takes too long for `fault`.
    pub(super) fill: Mutex<()>,
    qemu: Mutex<()>,
}

/// The exclusive right to start, control or stop a machine's QEMU. It may be held across awaits.
pub(crate) struct QemuGuard<'m> {
    machine: &'m Machine,
    // Dropped before the gate opens, so that the next guard can take ownership.
    running: Option<Arc<Running>>,
    _gate: MutexGuard<'m, ()>,
}

impl QemuGuard<'_> {
    /// Returns QEMU, if the machine is on.
    pub(crate) fn running(&self) -> Option<&Running> {
        self.running.as_deref()
    }

    /// Enters [`Lifecycle::On`].
    pub(crate) fn attach(&mut self, running: Running) {
        let running = Arc::new(running);
        // Dropping a previous QEMU blocks, so it must outlive the lock.
        let _previous = self.running.replace(Arc::clone(&running));
        let lifecycle = &mut self.machine.state.lock().lifecycle;
        *lifecycle = Lifecycle::On(running, lifecycle.replace_suspension(Suspension::None));
    }

    /// Enters [`Lifecycle::Detached`] and returns QEMU, if the machine is on.
    pub(crate) fn detach(&mut self) -> Option<Running> {
        let running = self.running.take()?;
        let lifecycle = &mut self.machine.state.lock().lifecycle;
        *lifecycle = Lifecycle::Detached(lifecycle.replace_suspension(Suspension::None));
        Some(Arc::into_inner(running).expect("only the guard shares the handle"))
    }

    /// If QEMU has exited, waits until its logs are complete. Cancel safe.
    pub(super) async fn finish_logs(&mut self) -> Option<Exit> {
        struct Reattach<'g, 'm>(Option<Running>, &'g mut QemuGuard<'m>);

        impl Drop for Reattach<'_, '_> {
            fn drop(&mut self) {
                if let Some(running) = self.0.take() {
                    self.1.attach(running);
                }
            }
        }

        self.running().filter(|running| running.has_ended())?;
        self.machine.disconnect_agent();
        // `ended` needs the only handle.
        let mut detached = Reattach(self.detach(), self);
        Some(detached.0.as_mut()?.ended().await)
    }
}

impl Machine {
    /// Returns whether the machine has ever been on, in this lab or before a restored checkpoint.
    pub fn has_been_up(&self) -> bool {
        !matches!(self.state.lock().lifecycle, Lifecycle::Unused)
    }

    /// Waits until no other operation uses QEMU.
    pub(crate) async fn qemu(&self) -> QemuGuard<'_> {
        self.qemu_guard(self.gates.qemu.lock().await)
    }

    /// Returns `None` while another operation uses QEMU.
    pub(super) fn try_qemu(&self) -> Option<QemuGuard<'_>> {
        Some(self.qemu_guard(self.gates.qemu.try_lock().ok()?))
    }

    fn qemu_guard<'m>(&'m self, gate: MutexGuard<'m, ()>) -> QemuGuard<'m> {
        let running = match &self.state.lock().lifecycle {
            Lifecycle::On(running, _) => Some(Arc::clone(running)),
            Lifecycle::Unused | Lifecycle::Detached(_) | Lifecycle::Off | Lifecycle::Lost(_) => {
                None
            }
        };
        QemuGuard {
            machine: self,
            running,
            _gate: gate,
        }
    }

    pub(super) fn is_starting(&self) -> bool {
        self.state.lock().pending_starts > 0
    }

    /// Returns whether a start, a shutdown or a change of faults is under way.
    pub fn is_changing(&self) -> bool {
        let gates = [&self.gates.shutdown, &self.gates.fault, &self.gates.fill];
        self.is_starting() || gates.iter().any(|gate| gate.try_lock().is_err())
    }

    pub(super) fn set_suspension(&self, new: Suspension) {
        let previous = self.state.lock().lifecycle.replace_suspension(new);
        // Releasing a hold calls into the conductor of a deterministic run, so unlock first.
        drop(previous);
    }

    /// Makes the next start a restart, because the disks come from a checkpoint.
    pub(crate) fn mark_used(&self) {
        if let lifecycle @ Lifecycle::Unused = &mut self.state.lock().lifecycle {
            *lifecycle = Lifecycle::Off;
        }
    }

    /// Uses the disks of `spec` from the next start on.
    pub(crate) fn replace_disks(&self, spec: &MachineSpec) {
        self.state.lock().spec.keep_disks(spec);
    }

    /// Makes the next start the first, with the disks of `spec`.
    pub(crate) fn reset_to_unused(&self, spec: &MachineSpec) {
        let mut state = self.state.lock();
        state.spec.keep_disks(spec);
        if !matches!(state.lifecycle, Lifecycle::On(..)) {
            state.lifecycle = Lifecycle::Unused;
        }
    }
}
