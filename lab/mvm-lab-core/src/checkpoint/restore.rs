//! Restores all machines from a checkpoint.

use std::sync::Arc;

use futures_util::future::try_join_all;
use mvm_clock::Instant;
use mvm_fabric::Switch;
use mvm_machine_core::{
    machine::{Loaded, MachineSpec, Memory, SavedState},
    qmp::StateMemory,
};
use mvm_topology::MemoryPlan;

use super::{Checkpoint, CheckpointError, WallClock, transfer_volumes};
use crate::{
    checkpoint_format::{RunningContent, memory_file, state_file},
    event::{Event, StartMethod, precise_ms},
    lab::Lab,
    machine::{Machine, copy_memory},
};

/// Loading takes 0.1 s, or a hundred times that on a busy host. A longer boot timeout extends this.
const LOAD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// Replaces the machines of `lab` with those of the checkpoint. After an error, all are off.
pub(super) async fn restore_all(
    lab: &Lab,
    checkpoint: &Arc<Checkpoint>,
    wall: WallClock,
) -> Result<(), CheckpointError> {
    super::check_host_time()?;
    let brought = replace_all(lab, checkpoint, wall).await;
    if brought.is_err() {
        end_all(lab).await;
        // The restored switch is still held, and later starts need it. Releasing fails only if the
        // switch has stopped.
        let _ = lab.common.network.switch().release();
    }
    brought
}

async fn end_all(lab: &Lab) {
    for machine in lab.machines.values() {
        machine.end().await;
    }
}

async fn replace_all(
    lab: &Lab,
    checkpoint: &Arc<Checkpoint>,
    wall: WallClock,
) -> Result<(), CheckpointError> {
    let began = Instant::now();
    end_all(lab).await;
    let properties = lab.common.recorder.properties();
    properties.forget_machines();
    transfer_volumes(
        lab,
        checkpoint.lease.path(),
        mvm_share::SharedVolumes::restore,
    )
    .await?;
    let switch = Switch::restore(&checkpoint.content.switch)?;
    lab.common
        .network
        .restore(switch, &checkpoint.content.link_faults)?;
    lab.keep_base(checkpoint);
    let loads = lab
        .machines
        .values()
        .map(|machine| load(lab, machine, checkpoint));
    let loaded = try_join_all(loads).await?;
    let taken_us = checkpoint.content.taken_unix_ms.cast_signed() * 1000;
    let saved_us = checkpoint.content.wall_time_us.unwrap_or(taken_us);
    lab.change_wall_time(|time, host_us| time.restore(wall, saved_us, host_us));
    let going = loaded
        .into_iter()
        .flatten()
        .map(|(machine, running, loaded)| async move {
            Ok::<_, CheckpointError>((machine, running, loaded.go().await?))
        });
    let going = try_join_all(going).await?;
    // All disks are based on it alone now.
    *lab.based_on.lock() = vec![Arc::clone(checkpoint)];
    try_join_all(
        going
            .into_iter()
            .map(|(machine, content, booting)| async move {
                let ready = booting.ready(lab.common.boot_timeout).await;
                let running = ready.map_err(Box::new)?;
                let agent = running.agent();
                let seed = machine.next_sdk_seed(StartMethod::Restored);
                let reseeded = agent.reseed_with(Some(seed)).await;
                reseeded.map_err(|source| machine.agent_error(source))?;
                // Setting a clock that continues could move it back a little.
                if wall == WallClock::Now {
                    machine.set_clock(agent).await?;
                }
                machine.restart_cpu_limiter(&running);
                machine.mark_on(
                    &mut machine.qemu().await,
                    running,
                    StartMethod::Restored,
                    began,
                );
                machine.follow_services(&content.services).await?;
                Ok::<_, CheckpointError>(())
            }),
    )
    .await?;
    // An earlier release would let machines communicate while their clocks differ by the age of the
    // checkpoint.
    lab.common.network.switch().release()?;
    properties.restore(&checkpoint.content.properties);
    lab.common.recorder.record(Event::Restored {
        checkpoint: checkpoint.name.clone(),
        taken_unix_ms: checkpoint.content.taken_unix_ms,
        taken_at_ms: checkpoint.content.clock_ms,
        duration_ms: precise_ms(began.elapsed()),
    });
    Ok(())
}

/// Gives a machine the checkpoint's disks, and loads it if it ran.
async fn load<'a>(
    lab: &Lab,
    machine: &'a Machine,
    checkpoint: &'a Checkpoint,
) -> Result<Option<(&'a Machine, &'a RunningContent, Loaded)>, CheckpointError> {
    let name = machine.name();
    let folder = checkpoint.lease.path();
    let content =
        checkpoint
            .content
            .machines
            .get(name)
            .ok_or_else(|| CheckpointError::Foreign {
                name: checkpoint.name.clone(),
                what: "different machines",
            })?;
    let number = lab.next_number();
    let mut spec = machine.next_spec();
    for (disk_name, disk) in spec.private_disks_mut() {
        let kept = checkpoint.disks.get(&(name.to_owned(), disk_name));
        let kept = kept.filter(|kept| kept.size_bytes() == disk.bytes);
        let kept = kept.ok_or_else(|| CheckpointError::Foreign {
            name: checkpoint.name.clone(),
            what: "different disks",
        })?;
        let made = disk.with_content(kept.clone());
        *disk = made.map_err(|error| CheckpointError::Disk {
            machine: name.to_owned(),
            reason: error.to_string(),
        })?;
    }
    machine.replace_disks(&spec);
    machine.select_version(content.version);
    // An earlier loss of the machine does not matter any more.
    machine.take_lost();
    machine.restore_faults(&content.machine_faults)?;
    machine
        .clear_scratch()
        .map_err(|source| CheckpointError::Io {
            what: "clear",
            path: lab.common.scratch.path().to_owned(),
            source,
        })?;
    let Some(running) = &content.running else {
        // The checkpoint decides whether the next start is the first, not this lab's past.
        if content.is_unused {
            machine.reset_to_unused(&spec);
        } else {
            machine.mark_used();
        }
        return Ok(None);
    };
    let _permit = lab.common.resuming.acquire().await;
    let _suspended_faults = machine.suspend_disk_faults();
    let frozen = folder.join(memory_file(name));
    let memory = match (running.memory, lab.common.memory) {
        (StateMemory::InState, _) => Memory::Anonymous,
        (StateMemory::InSharedFile, MemoryPlan::Shared) => Memory::Frozen(frozen),
        (StateMemory::InSharedFile, MemoryPlan::Own) => {
            let own = machine.scratch_file(&format!("ram-{number}"));
            copy_memory(frozen, own.clone()).await?;
            Memory::Own(own)
        }
    };
    let spec = MachineSpec {
        memory,
        ..machine.next_spec()
    };
    let state = SavedState {
        path: folder.join(state_file(name)),
        memory: running.memory,
    };
    let sockets = machine.plug_in()?;
    let allowed = lab.common.boot_timeout.max(LOAD_TIMEOUT);
    let loaded = Loaded::load(spec, &state, sockets, allowed).await?;
    Ok(Some((machine, running, loaded)))
}
