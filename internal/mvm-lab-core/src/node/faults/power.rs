//! Machines that crash, or lose their power at one instant.
//!
//! First the disks fall silent, then QEMU is killed. It is never told to stop or to end before: both flush all disks.

use std::{
    fs::OpenOptions,
    io::{self, Write},
};

use async_recursion::async_recursion as boxed;
use mvm_disk::{Cut, DiskId, PowerLoss, Server};
use mvm_fault_core::{Fault, FaultId};
use mvm_machine::machine::Running;
use serde::Serialize;
use tokio::sync::MutexGuard;

use super::state::MachineSetting;
use crate::{
    event::{Event, Injected, MachineState, precise_ms},
    ledger,
    node::{Node, NodeError},
};

/// A line of the run folder's record.
#[derive(Serialize)]
struct Line<'a> {
    /// On the run's clock.
    at_ms: f64,
    machine: &'a str,
    #[serde(flatten)]
    cut: &'a Cut,
}

/// A machine under way out; holding the guard keeps everybody else from it.
struct Subject<'a> {
    node: &'a Node,
    machine: MutexGuard<'a, Option<Running>>,
}

impl Node {
    /// Has the machine lose its power. Its memory is gone, and each write to its disks that no flush covered survives or not, as
    /// the run's seed has it; one may survive in part. No effect if it is off.
    ///
    /// [`Node::crash`] kills the machine alone: its disks keep all that it wrote.
    ///
    /// # Errors
    ///
    /// If the host cannot store what survives.
    #[boxed]
    pub async fn power_loss(&self) -> Result<(), NodeError> {
        self.power_loss_with(PowerLoss::default()).await
    }

    /// [`Node::power_loss`], with a say in which writes survive.
    ///
    /// # Errors
    ///
    /// As [`Node::power_loss`].
    #[boxed]
    pub async fn power_loss_with(&self, writes: PowerLoss) -> Result<(), NodeError> {
        let fault = |machine| Fault::PowerLoss {
            machines: vec![machine],
            writes,
        };
        match self.inject(fault).await {
            Ok(_) | Err(NodeError::Off { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Kills the machine at once; its memory is gone, its disks keep all that the guest wrote, flushed or not. No effect if
    /// it is off. [`Node::power_loss`] takes writes without a flush, too.
    #[boxed]
    pub async fn crash(&self) {
        // It fails only if the machine is off.
        let _ = self.inject(|machine| Fault::Crash { machine }).await;
    }

    pub(super) async fn crash_by(&self, new: &Injected) -> Result<(), NodeError> {
        let mut machine = self.machine.lock().await;
        if !self.kill_machine(&mut machine).await {
            return Err(self.off());
        }
        self.push(new, vec![MachineSetting::Down]);
        self.entered_by(MachineState::Crashed, new.id);
        Ok(())
    }
}

/// Cuts the power of machines at one instant. Those that are off stay as they are; it is an error if all are.
///
/// They must be sorted by name: checkpoints lock them in this order, so neither waits for the other.
pub(super) async fn lose_power(
    nodes: &[&Node],
    id: FaultId,
    writes: PowerLoss,
) -> Result<(), NodeError> {
    let mut subjects = Vec::new();
    for &node in nodes {
        if !node.is_on().await {
            continue;
        }
        let machine = node.machine.lock().await;
        if machine.is_some() {
            subjects.push(Subject { node, machine });
        }
    }
    if subjects.is_empty() {
        return Err(nodes[0].off());
    }
    let cut = cut(&subjects, id, writes);
    for subject in &subjects {
        if let Some(running) = &*subject.machine {
            running.kill();
        }
    }
    // All of them are off now. Cleaning up after each takes a moment.
    for subject in &subjects {
        subject.node.talk_to_nobody();
    }
    for Subject { node, mut machine } in subjects {
        if node.kill_machine(&mut machine).await {
            node.entered(MachineState::Crashed);
        }
    }
    cut
}

/// Cuts the disks off, and tells what that cost each machine.
fn cut(subjects: &[Subject<'_>], id: FaultId, writes: PowerLoss) -> Result<(), NodeError> {
    let mut disks = Vec::new();
    for Subject { node, .. } in subjects {
        let own = node.private_disks().into_iter();
        disks.extend(own.map(|(_, disk)| (*node, disk)));
    }
    let ids: Vec<DiskId> = disks.iter().map(|(_, disk)| disk.id()).collect();
    // All disks of a lab have one server.
    let server: Option<Server> = disks.first().map(|(_, disk)| disk.server().clone());
    let cuts = match (server, disks.first()) {
        (Some(server), Some((node, _))) => {
            let cuts = server.cut(&ids, writes, node.next_choice());
            cuts.map_err(|error| node.impossible("cut the power of", error.to_string()))?
        }
        _ => Vec::new(),
    };
    let cuts: Vec<(&Node, Cut)> = disks.iter().map(|(node, _)| *node).zip(cuts).collect();
    for Subject { node, .. } in subjects {
        let own = cuts.iter().filter(|(of, _)| std::ptr::eq(*of, *node));
        let (mut lost, mut unflushed) = (0, 0);
        for (_, cut) in own {
            lost += cut.lost();
            unflushed += cut.writes.len();
        }
        // Each machine has the fault until its own start.
        let machines = vec![node.name().to_owned()];
        let fault = Fault::PowerLoss { machines, writes };
        let effect = match unflushed {
            0 => "no unflushed writes".to_owned(),
            _ => format!("{lost} of {unflushed} unflushed writes are lost or torn"),
        };
        let words = format!("{}: {effect}", fault.description());
        node.push(&Injected { id, fault }, vec![MachineSetting::Down]);
        node.record_fault(words, ledger::Subject::Lasting(id));
    }
    if let Some((node, _)) = cuts.first()
        && let Err(error) = keep(&cuts)
    {
        let text = format!("could not record a power loss in the run folder: {error}");
        node.common.recorder.record(Event::Warning { text });
    }
    Ok(())
}

/// Adds a line for each disk to the record, from which the choice can be made again.
fn keep(cuts: &[(&Node, Cut)]) -> io::Result<()> {
    let mut text = Vec::new();
    for (node, cut) in cuts {
        let line = Line {
            at_ms: precise_ms(node.common.recorder.elapsed()),
            machine: node.name(),
            cut,
        };
        serde_json::to_writer(&mut text, &line)?;
        text.push(b'\n');
    }
    let Some((node, _)) = cuts.first() else {
        return Ok(());
    };
    let file = node.common.folder.power_losses();
    let mut file = OpenOptions::new().create(true).append(true).open(file)?;
    file.write_all(&text)
}
