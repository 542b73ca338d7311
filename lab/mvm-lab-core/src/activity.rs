//! A live feed of what happens in machines, for code that must react to it during a run.
//!
//! Unlike events, activity is not recorded. A fault is announced before it takes effect, so that an
//! observer always learns of a cause before its consequences.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use mvm_agent::client::ExitStatus;
use mvm_fault_core::{Fault, FaultId};
use parking_lot::Mutex;

/// Something that happens in one machine.
#[derive(Clone, Copy, Debug)]
pub enum Activity<'a> {
    /// Its agent has connected, after a start or a checkpoint.
    Connected,
    /// A line of its console, which includes systemd's journal.
    ConsoleLine(&'a str),
    /// A service of the topology is about to start.
    ServiceStarting(&'a str),
    /// A service, and a line of its output.
    ServiceLine(&'a str, &'a str),
    /// A service or its entrypoint has exited, and all of its output was published.
    ServiceExited(&'a str, ExitStatus),
    /// The lab is about to kill the processes with this selector.
    Killing(&'a str),
    /// The lab is about to ask this service or unit to stop.
    Stopping(&'a str),
    /// A tracer is about to attach.
    Tracing,
    /// A tracer has detached, or has frozen its processes.
    Traced,
    /// The lab is about to shut it down.
    ShuttingDown,
    /// A fault takes this much of its memory from now on, in MiB.
    MemoryTaken(u32),
    /// The lab is about to damage its data.
    Damaging,
    /// The lab is about to fill one of its disks.
    FillingDisk,
    /// No fault fills its disks any more.
    DisksFreed,
    /// The lab is about to cut its power.
    LosingPower,
    /// The guest has powered off or rebooted by itself.
    PoweredOff,
    /// QEMU has died or has stopped the guest. Lines after the first are from its log.
    Lost(&'a str),
}

/// Called with a machine's name and its activity, from any thread. It must not use the lab.
pub type Observer = dyn Fn(&str, Activity<'_>) + Send + Sync;

/// Passes the activity of a run's machines to its observers.
#[derive(Default)]
pub struct ActivityFeed(Mutex<FeedState>);

#[derive(Default)]
struct FeedState {
    observers: Vec<Weak<Observer>>,
    damaged: BTreeSet<String>,
    /// The machine of each fault that fills a disk.
    filled: BTreeMap<FaultId, String>,
}

impl ActivityFeed {
    /// Calls `observer` until the result is dropped, first with earlier damage and full disks.
    #[must_use]
    pub fn subscribe(
        &self,
        observer: impl Fn(&str, Activity<'_>) + Send + Sync + 'static,
    ) -> Arc<Observer> {
        let mut state = self.0.lock();
        for machine in &state.damaged {
            observer(machine, Activity::Damaging);
        }
        for machine in state.filled.values() {
            observer(machine, Activity::FillingDisk);
        }
        let observer: Arc<Observer> = Arc::new(observer);
        state.observers.retain(|old| old.strong_count() > 0);
        state.observers.push(Arc::downgrade(&observer));
        observer
    }

    pub(crate) fn publish(&self, machine: &str, activity: Activity<'_>) {
        self.0.lock().publish(machine, activity);
    }

    /// Announces a fault, if it may end a process.
    pub(crate) fn announce(&self, id: FaultId, fault: &Fault) {
        let mut state = self.0.lock();
        let activity = match fault {
            Fault::Kill { process, .. } => Activity::Killing(process),
            Fault::RestartService { service, .. } => Activity::Stopping(service),
            Fault::PowerLoss { .. } => Activity::LosingPower,
            Fault::DiskFull { machine, .. } => {
                state.filled.insert(id, machine.clone());
                Activity::FillingDisk
            }
            Fault::DiskErrors { machine, .. }
            | Fault::DiskLie { machine, .. }
            | Fault::DiskFlipBits { machine, .. }
            | Fault::CorruptFiles { machine, .. }
            | Fault::TruncateFiles { machine, .. } => {
                state.damaged.insert(machine.clone());
                Activity::Damaging
            }
            Fault::Network { .. }
            | Fault::Unplug { .. }
            | Fault::Crash { .. }
            | Fault::Pause { .. }
            | Fault::Hang { .. }
            | Fault::ClockJump { .. }
            | Fault::ClockDrift { .. }
            | Fault::ClockStrobe { .. }
            | Fault::CpuLimit { .. }
            | Fault::MemoryPressure { .. }
            | Fault::StopProcess { .. }
            | Fault::DiskSlow { .. }
            | Fault::DiskStall { .. } => return,
        };
        for machine in fault.machines() {
            state.publish(machine, activity);
        }
    }

    pub(crate) fn fault_ended(&self, id: FaultId) {
        let mut state = self.0.lock();
        if let Some(machine) = state.filled.remove(&id)
            && !state.filled.values().any(|other| *other == machine)
        {
            state.publish(&machine, Activity::DisksFreed);
        }
    }
}

impl FeedState {
    fn publish(&self, machine: &str, activity: Activity<'_>) {
        for observer in self.observers.iter().filter_map(Weak::upgrade) {
            observer(machine, activity);
        }
    }
}
