//! Machines that crash, or lose their power at one instant.
//!
//! The disks are cut off first, and then QEMU is killed. Asking QEMU to stop or quit would flush
//! all disks. In between, the guest is asked for its dirty pages, so that counting them does not
//! delay the cut.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_disk::{Cut, DiskId, PowerLoss, Server};
use mvm_fault_core::{Fault, FaultId};
use serde::Serialize;

use super::state::MachineSetting;
use crate::{
    event::{Event, InjectedFault, MachineState, precise_ms},
    ledger,
    machine::{Machine, MachineError, QemuGuard},
};

/// The time for a guest to count its dirty pages, which usually takes milliseconds.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// A line of the run folder's record.
#[derive(Serialize)]
struct PowerLossRecord<'a> {
    /// On the run's clock.
    at_ms: f64,
    machine: &'a str,
    #[serde(flatten)]
    cut: &'a Cut,
}

/// A machine that is losing power. The guard excludes other operations.
struct PowerLossTarget<'a> {
    machine: &'a Machine,
    qemu: QemuGuard<'a>,
}

/// The losses of a machine.
#[derive(Clone, Copy, Default)]
struct Losses {
    /// The writes in the caches of its disks, and those of them that are lost or torn.
    unflushed: usize,
    lost: usize,
    /// The file data that the guest had not written yet, if it was counted.
    dirty_kib: Option<u64>,
}

impl Losses {
    /// Never claims that nothing is lost: no count has the open transaction of a file system.
    fn description(self) -> String {
        let disks = match self.unflushed {
            0 => "the disk cache was empty".to_owned(),
            all => format!("{} of {all} unflushed writes are lost or torn", self.lost),
        };
        match self.dirty_kib {
            Some(0) => format!("{disks}; the guest had no dirty pages"),
            Some(kib) => format!("{disks}; {kib} KiB of the guest's dirty pages are lost"),
            None => format!("{disks}; any dirty pages of the guest are lost (not counted)"),
        }
    }
}

/// Kills the machines and records their losses when it is dropped, so that a cancelled call leaves
/// no guest running without its disks.
struct PendingPowerLoss<'s, 'm> {
    subjects: &'s [PowerLossTarget<'m>],
    id: FaultId,
    writes: PowerLoss,
    /// One for each subject, once the disks are cut off.
    losses: Vec<Losses>,
}

impl PendingPowerLoss<'_, '_> {
    async fn complete(mut self) -> Result<(), MachineError> {
        self.losses = cut(self.subjects, self.writes)?;
        let machines = Vec::from_iter(self.subjects.iter().map(|subject| subject.machine));
        // Such a power loss races with the replication of a write that was just acknowledged.
        if self.writes == PowerLoss::Drop && machines.iter().any(|one| one.has_stalled_disk()) {
            return Ok(());
        }
        // QEMU would notice a closed socket at a time that depends on the host.
        if !mvm_clock::is_simulated() {
            for machine in &machines {
                machine.common.network.disconnect(machine.name());
            }
        }
        let counts = machines
            .iter()
            .map(|machine| mvm_clock::timeout(COUNT_TIMEOUT, machine.dirty_kib()));
        let counts = join_all(Vec::from_iter(counts)).await;
        for (losses, count) in self.losses.iter_mut().zip(counts) {
            losses.dirty_kib = count.ok().flatten();
        }
        Ok(())
    }
}

impl Drop for PendingPowerLoss<'_, '_> {
    fn drop(&mut self) {
        for subject in self.subjects {
            if let Some(running) = subject.qemu.running() {
                running.kill();
            }
        }
        let (id, writes) = (self.id, self.writes);
        for (PowerLossTarget { machine, .. }, losses) in self.subjects.iter().zip(&self.losses) {
            // Each machine has the fault until its own start.
            let machines = vec![machine.name().to_owned()];
            let fault = Fault::PowerLoss { machines, writes };
            let words = format!("{}: {}", fault.description(), losses.description());
            machine.push(&InjectedFault { id, fault }, vec![MachineSetting::Down]);
            machine.record_fault(words, ledger::EventSubject::Lasting(id));
        }
        for subject in self.subjects {
            subject.machine.disconnect_agent();
        }
    }
}

impl Machine {
    /// Returns the size of the guest's pages that wait for a disk, unless it is paused or hangs.
    async fn dirty_kib(&self) -> Option<u64> {
        // Without this, the kernel's counts lag by up to a second.
        self.read_file("/proc/sys/vm/stat_refresh").await.ok()??;
        let meminfo = self.read_file("/proc/meminfo").await.ok()??;
        let kib = |name: &str| {
            let value = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            value.split_ascii_whitespace().next()?.parse::<u64>().ok()
        };
        kib("Dirty:")?.checked_add(kib("Writeback:")?)
    }

    /// Cuts the machine's power. The run's seed decides which unflushed writes survive, and a write
    /// may be torn. Does nothing if the machine is off.
    ///
    /// [`Machine::crash`] kills the machine alone: its disks keep all that it wrote.
    ///
    /// # Errors
    ///
    /// If the host cannot store what survives.
    #[boxed]
    pub async fn power_loss(&self) -> Result<(), MachineError> {
        self.power_loss_with(PowerLoss::default()).await
    }

    /// Like [`Machine::power_loss`], with a policy for the writes that survive.
    ///
    /// # Errors
    ///
    /// As [`Machine::power_loss`].
    #[boxed]
    pub async fn power_loss_with(&self, writes: PowerLoss) -> Result<(), MachineError> {
        let fault = |machine| Fault::PowerLoss {
            machines: vec![machine],
            writes,
        };
        match self.inject(fault).await {
            Ok(_) | Err(MachineError::Off { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Kills the machine at once; its memory is gone, its disks keep all that the guest wrote,
    /// flushed or not. No effect if it is off. [`Machine::power_loss`] takes writes without a
    /// flush, too.
    #[boxed]
    pub async fn crash(&self) {
        // It fails only if the machine is off.
        let _ = self.inject(|machine| Fault::Crash { machine }).await;
    }

    pub(super) async fn crash_by(&self, new: &InjectedFault) -> Result<(), MachineError> {
        let mut qemu = self.qemu().await;
        if !self.kill_machine(&mut qemu).await {
            return Err(self.off());
        }
        self.push(new, vec![MachineSetting::Down]);
        self.record_fault_state(MachineState::Crashed, new.id);
        Ok(())
    }
}

/// Cuts the power of machines at one instant. Those that are off stay as they are; it is an error
/// if all are.
///
/// They must be sorted by name: checkpoints lock them in this order, so neither waits for the
/// other.
pub(super) async fn lose_power(
    machines: &[&Machine],
    id: FaultId,
    writes: PowerLoss,
) -> Result<(), MachineError> {
    let mut subjects = Vec::new();
    for &machine in machines {
        if !machine.is_on().await {
            continue;
        }
        let qemu = machine.qemu().await;
        if qemu.running().is_some() {
            subjects.push(PowerLossTarget { machine, qemu });
        }
    }
    if subjects.is_empty() {
        return Err(machines[0].off());
    }
    let pending = PendingPowerLoss {
        subjects: &subjects,
        id,
        writes,
        losses: Vec::new(),
    };
    let cut = pending.complete().await;
    // All of them are off now. Cleaning up after each takes a moment.
    for PowerLossTarget { machine, mut qemu } in subjects {
        if machine.kill_machine(&mut qemu).await {
            machine.record_state(MachineState::Crashed);
        }
    }
    cut
}

/// Cuts the disks off, and returns each machine's lost writes.
fn cut(subjects: &[PowerLossTarget<'_>], writes: PowerLoss) -> Result<Vec<Losses>, MachineError> {
    let mut disks = Vec::new();
    for PowerLossTarget { machine, .. } in subjects {
        let own = machine.private_disks().into_iter();
        disks.extend(own.map(|(_, disk)| (*machine, disk)));
    }
    let ids: Vec<DiskId> = disks.iter().map(|(_, disk)| disk.id()).collect();
    // All disks of a lab have one server.
    let server: Option<Server> = disks.first().map(|(_, disk)| disk.server().clone());
    let cuts = match (server, disks.first()) {
        (Some(server), Some((machine, _))) => {
            let cuts = server.cut(&ids, writes, machine.next_choice());
            cuts.map_err(|error| machine.impossible("cut the power of", error.to_string()))?
        }
        _ => Vec::new(),
    };
    let cuts: Vec<(&Machine, Cut)> = disks
        .iter()
        .map(|(machine, _)| *machine)
        .zip(cuts)
        .collect();
    let mut all = vec![Losses::default(); subjects.len()];
    for (PowerLossTarget { machine, .. }, losses) in subjects.iter().zip(&mut all) {
        for (_, cut) in cuts.iter().filter(|(of, _)| std::ptr::eq(*of, *machine)) {
            losses.lost += cut.lost();
            losses.unflushed += cut.writes.len();
        }
    }
    if let Some((machine, _)) = cuts.first()
        && let Err(error) = append_records(&cuts)
    {
        let text = format!("could not record a power loss in the run directory: {error}");
        machine.common.recorder.record(Event::Warning { text });
    }
    Ok(all)
}

/// Adds a line for each disk to the record, from which the choice can be made again.
fn append_records(cuts: &[(&Machine, Cut)]) -> io::Result<()> {
    let mut text = Vec::new();
    for (machine, cut) in cuts {
        let line = PowerLossRecord {
            at_ms: precise_ms(machine.common.recorder.elapsed()),
            machine: machine.name(),
            cut,
        };
        serde_json::to_writer(&mut text, &line)?;
        text.push(b'\n');
    }
    let Some((machine, _)) = cuts.first() else {
        return Ok(());
    };
    let file = machine.common.folder.power_losses();
    let mut file = OpenOptions::new().create(true).append(true).open(file)?;
    file.write_all(&text)
}
