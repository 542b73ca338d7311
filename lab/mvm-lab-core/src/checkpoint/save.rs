//! Stops all machines together and saves them as a checkpoint.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use futures_util::future::{join_all, try_join_all};
use mvm_fabric::SwitchState;
use mvm_machine_core::{
    cache::ContentKey,
    data_disk::DataDisk,
    files,
    kept_disk::KeptDisk,
    machine::{Memory, Parted},
    qmp::StateMemory,
    snapshot::sealed,
};
use mvm_property::Properties;

use super::{
    CHECKPOINTS, Checkpoint, CheckpointError, CheckpointLabel, blocking, memory, read_pointer,
    transfer_volumes,
};
use crate::{
    checkpoint_format::{
        CheckpointManifest, DiskContent, MachineContent, RunningContent, disk_files, memory_file,
        state_file,
    },
    event::{Event, milliseconds, precise_ms},
    lab::Lab,
    ledger::LedgerSnapshot,
    machine::{Machine, QemuGuard},
    network::LinkSetting,
    storage,
    wall_time::WallTime,
};

/// Machines read pending frames within milliseconds. One that hangs loses them, as a real machine
/// would.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// The switch drains stopped machines in one pass, unless a QEMU is in the middle of a frame.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// QEMU sends the rest of a frame as soon as the socket has room. But it may have discarded the
/// rest when it stopped.
const PARTIAL_FRAME_TIMEOUT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// An agent responds in milliseconds. A longer boot timeout extends this.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// Loading all memory from a stream takes a second. A longer boot timeout extends this.
const CONVERT_TIMEOUT: Duration = Duration::from_secs(60);

/// The fate of the machines after a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterSave {
    /// They continue, and their memory files are copied.
    Resume,
    /// They exit, and their memory files move into the checkpoint.
    End,
}

/// A machine that is being saved. The guard excludes other operations.
struct CheckpointTarget<'a> {
    machine: &'a Machine,
    qemu: QemuGuard<'a>,
    parted: Option<Parted>,
    positions: BTreeMap<String, u64>,
}

/// The saved state of the cluster, apart from its files.
struct ClusterState {
    machines: BTreeMap<String, MachineContent>,
    switch: SwitchState,
    link_faults: LedgerSnapshot<LinkSetting>,
    properties: Properties,
    clock_ms: f64,
    taken_unix_ms: u64,
    wall_time_us: i64,
}

pub(super) async fn save_all(
    lab: &Lab,
    label: &CheckpointLabel,
    after: AfterSave,
) -> Result<Checkpoint, CheckpointError> {
    super::check_host_time()?;
    let name = &label.name;
    let environment = &lab.common.environment;
    let cache = environment.cache.clone();
    let key = ContentKey::of("checkpoint 2")
        .text(name)
        .number(nanoseconds_now())
        .number(std::process::id().into())
        .finish();
    let workspace = blocking({
        let (cache, key) = (cache.clone(), key.clone());
        move || cache.workspace(CHECKPOINTS, &key)
    })
    .await?;
    let mut kept = freeze(lab, name, workspace.path(), after).await?;
    // One after the other: the machines run again, and need the processors.
    for (name, machine) in &mut kept.machines {
        separate_memory(lab.machine(name), machine, workspace.path()).await?;
    }
    let content = CheckpointManifest {
        image: environment.images_key(),
        qemu: environment.qemu_key(),
        accelerator: environment.accelerator.accelerator.to_string(),
        machines: kept.machines,
        switch: kept.switch,
        link_faults: kept.link_faults,
        clock_ms: kept.clock_ms,
        properties: kept.properties,
        taken_unix_ms: kept.taken_unix_ms,
        wall_time_us: Some(kept.wall_time_us),
        attachment: label.attachment.clone(),
    };
    let pointer = label.pointer.clone();
    let (environment, name) = (lab.common.environment.clone(), name.to_owned());
    blocking(move || {
        sealed::seal(workspace.path(), &content)?;
        let lease = cache.publish(CHECKPOINTS, &key, workspace)?;
        let earlier = read_pointer(&pointer);
        let text = serde_json::to_vec(&key).expect("keys serialize");
        files::replace(&pointer, &text)?;
        // The earlier checkpoint is unreachable, and its users hold leases. Another run may replace
        // ours in the same way.
        if let Some(earlier) = earlier {
            cache.remove(CHECKPOINTS, &earlier);
        }
        storage::enforce_size_limit(&cache);
        Checkpoint::open(key, lease, &name, &environment)
    })
    .await
}

async fn freeze(
    lab: &Lab,
    name: &str,
    folder: &Path,
    after: AfterSave,
) -> Result<ClusterState, CheckpointError> {
    let mut subjects = Vec::new();
    for machine in lab.machines.values() {
        // This also detects a machine that has exited by itself.
        machine.is_on().await;
        subjects.push(CheckpointTarget {
            machine,
            qemu: machine.qemu().await,
            parted: None,
            positions: BTreeMap::new(),
        });
    }
    let parted = disconnect_all(&mut subjects).await;
    let frozen = match parted {
        Ok(()) => save_cluster(lab, &mut subjects, folder, after).await,
        Err(error) => Err(error),
    };
    match after {
        AfterSave::End if frozen.is_ok() => {}
        AfterSave::End | AfterSave::Resume => resume_all(lab, &mut subjects).await?,
    }
    let (kept, stood_still) = frozen?;
    lab.common.recorder.record(Event::Checkpointed {
        checkpoint: name.to_owned(),
        stood_still_ms: precise_ms(stood_still),
    });
    Ok(kept)
}

/// Disconnects the agents. If one refuses, the caller must reconnect the others.
async fn disconnect_all(subjects: &mut [CheckpointTarget<'_>]) -> Result<(), CheckpointError> {
    for subject in subjects.iter() {
        if subject.machine.check_awake().is_err() {
            return Err(CheckpointError::Paused {
                machine: subject.machine.name().to_owned(),
            });
        }
        if subject.qemu.running().is_some() && subject.machine.has_stalled_disk() {
            return Err(CheckpointError::Stalled {
                machine: subject.machine.name().to_owned(),
            });
        }
        // A machine whose monitor does not respond would not stop either, so fail before changing
        // anything.
        if let Some(running) = subject.qemu.running() {
            running
                .settle()
                .await
                .map_err(|source| monitor(subject.machine, source))?;
        }
    }
    // An agent does not disconnect while a command runs.
    for subject in subjects.iter() {
        subject.machine.end_traces_without_hit().await;
    }
    let machines = subjects.iter().map(|subject| subject.machine);
    let suspending = Vec::from_iter(machines.map(Machine::suspend_health_checks));
    let _suspensions = join_all(suspending).await;
    for subject in subjects {
        let Some(running) = subject.qemu.detach() else {
            continue;
        };
        subject.machine.record_memory_use(&running);
        match running.part().await {
            Ok(parted) => {
                subject.parted = Some(parted);
                subject.machine.withdraw_agent();
                subject.positions = subject.machine.unfollow_services().await;
            }
            Err((running, source)) => {
                subject.qemu.attach(running);
                return Err(CheckpointError::Busy {
                    machine: subject.machine.name().to_owned(),
                    source,
                });
            }
        }
    }
    Ok(())
}

/// Stops and saves the network and the machines. Also returns the duration of the pause.
async fn save_cluster(
    lab: &Lab,
    subjects: &mut [CheckpointTarget<'_>],
    folder: &Path,
    after: AfterSave,
) -> Result<(ClusterState, Duration), CheckpointError> {
    let switch = lab.common.network.switch();
    switch.hold()?;
    let deadline = Instant::now() + READ_TIMEOUT;
    while Instant::now() < deadline && switch.unread().is_ok_and(|unread| !unread.is_empty()) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let machines = subjects.iter().map(|subject| subject.machine);
    let _suspended_faults: Vec<_> = machines.map(Machine::suspend_disk_faults).collect();
    let stopped = Instant::now();
    let clock_ms = precise_ms(lab.common.recorder.elapsed());
    let wall_time_us = lab.change_wall_time(WallTime::stop);
    try_join_all(parted(subjects).map(|(machine, parted)| async {
        parted
            .stop()
            .await
            .map_err(|source| monitor(machine, source))
    }))
    .await?;
    let (mut state, link_faults) = drain(lab, subjects).await?;
    // A new QEMU does not complete the old one's partial frame.
    state.partial.iter_mut().for_each(Vec::clear);
    transfer_volumes(lab, folder, mvm_share::SharedVolumes::save).await?;
    // A failure must not cancel the other saves: their QEMUs must finish before they can resume.
    let machines = join_all(
        subjects
            .iter_mut()
            .map(|subject| save_machine(subject, folder, after)),
    )
    .await;
    let kept = ClusterState {
        machines: machines.into_iter().collect::<Result<_, _>>()?,
        switch: state,
        link_faults,
        properties: lab.common.recorder.properties().snapshot(),
        clock_ms,
        wall_time_us,
        taken_unix_ms: SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, milliseconds),
    };
    Ok((kept, stopped.elapsed()))
}

/// Reads what stopped machines had sent until nothing more comes, and captures the switch.
async fn drain(
    lab: &Lab,
    subjects: &[CheckpointTarget<'_>],
) -> Result<(SwitchState, LedgerSnapshot<LinkSetting>), CheckpointError> {
    let switch = lab.common.network.switch();
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    let mut last_read = Instant::now();
    loop {
        // A QEMU whose socket was full continues to write as the socket drains.
        for (machine, parted) in parted(subjects) {
            parted
                .settle()
                .await
                .map_err(|source| monitor(machine, source))?;
        }
        let drained = switch.drain()?;
        if drained.bytes > 0 {
            last_read = Instant::now();
        }
        let is_over = last_read.elapsed() > PARTIAL_FRAME_TIMEOUT || Instant::now() > deadline;
        if drained.is_quiet() || is_over {
            return Ok(lab.common.network.save()?);
        }
    }
}

/// Saves a machine's disks and, if it is on, its state and memory.
async fn save_machine(
    subject: &mut CheckpointTarget<'_>,
    folder: &Path,
    after: AfterSave,
) -> Result<(String, MachineContent), CheckpointError> {
    let machine = subject.machine;
    let machine_name = machine.name().to_owned();
    let running = match subject.parted {
        Some(_) => Some(RunningContent {
            memory: save_running(machine, &mut subject.parted, folder, after).await?,
            services: subject.positions.clone(),
        }),
        None => None,
    };
    let mut disks = BTreeMap::new();
    for (name, disk) in machine.next_spec().private_disks() {
        let content = DiskContent {
            kept: save_disk(machine, &name, disk.clone(), folder).await?,
        };
        disks.insert(name, content);
    }
    let content = MachineContent {
        running,
        is_unused: !machine.has_been_up(),
        version: machine.version(),
        disks,
        machine_faults: machine.save_faults(),
    };
    Ok((machine_name, content))
}

/// Saves a paused machine, and ends it if `after` requests that and the state was saved. Returns
/// the location of its memory: in the state, unless it had its own file. [`separate_memory`]
/// changes that later.
async fn save_running(
    machine: &Machine,
    subject: &mut Option<Parted>,
    folder: &Path,
    after: AfterSave,
) -> Result<StateMemory, CheckpointError> {
    let parted = subject.as_mut().expect("a paused machine");
    let memory_kept = folder.join(memory_file(machine.name()));
    let state = create(&folder.join(state_file(machine.name())))?;
    let memory = parted
        .save(&state)
        .await
        .map_err(|source| monitor(machine, source))?;
    match (&parted.spec().memory, after) {
        (Memory::Own(file), AfterSave::Resume) => copy(file.clone(), memory_kept).await?,
        (Memory::Own(file), AfterSave::End) => {
            let file = file.clone();
            end(subject).await;
            take_over(file, memory_kept).await?;
        }
        (Memory::Anonymous | Memory::Frozen(_), AfterSave::Resume) => {}
        (Memory::Anonymous | Memory::Frozen(_), AfterSave::End) => end(subject).await,
    }
    Ok(memory)
}

async fn end(subject: &mut Option<Parted>) {
    if let Some(parted) = subject.take() {
        parted.end(END_TIMEOUT).await;
    }
}

/// Saves an idle disk. The checkpoint shares its layers, so the disk continues with a new one.
async fn save_disk(
    machine: &Machine,
    name: &str,
    disk: DataDisk,
    folder: &Path,
) -> Result<KeptDisk, CheckpointError> {
    let (folder, files) = (folder.to_owned(), disk_files(machine.name(), name));
    blocking(move || KeptDisk::store(&disk.seal()?, &folder, &files))
        .await
        .map_err(|error| disk_error(machine, &error))
}

fn disk_error(machine: &Machine, error: &dyn std::error::Error) -> CheckpointError {
    CheckpointError::Disk {
        machine: machine.name().to_owned(),
        reason: error.to_string(),
    }
}

/// Moves the memory of a machine out of its saved state, where [`memory::separate`] can.
async fn separate_memory(
    machine: &Machine,
    content: &mut MachineContent,
    folder: &Path,
) -> Result<(), CheckpointError> {
    let running = content.running.as_mut();
    let Some(running) = running.filter(|running| running.memory == StateMemory::InState) else {
        return Ok(());
    };
    let mut spec = machine.next_spec();
    for (name, disk) in spec.private_disks_mut() {
        let kept = content.disks[&name].kept.open(folder);
        let same = kept.and_then(|chain| disk.with_content(chain));
        *disk = same.map_err(|error| disk_error(machine, &error))?;
    }
    let allowed = machine.boot_timeout().max(CONVERT_TIMEOUT);
    running.memory = memory::separate(spec, folder, allowed).await?;
    Ok(())
}

/// Resumes the machines and the network, and reconnects the agents. One machine's failure does not
/// affect the others.
async fn resume_all(
    lab: &Lab,
    subjects: &mut [CheckpointTarget<'_>],
) -> Result<(), CheckpointError> {
    lab.change_wall_time(WallTime::resume);
    let resumed = join_all(subjects.iter_mut().map(resume)).await;
    lab.common.network.switch().release()?;
    let talking = join_all(subjects.iter_mut().map(reconnect)).await;
    resumed.into_iter().chain(talking).collect()
}

/// Resumes a machine, or kills it if that fails.
async fn resume(subject: &mut CheckpointTarget<'_>) -> Result<(), CheckpointError> {
    let Some(parted) = &subject.parted else {
        return Ok(());
    };
    let resumed = parted.resume().await;
    resumed.map_err(|source| {
        subject.parted = None;
        CheckpointError::Resume {
            machine: subject.machine.name().to_owned(),
            source,
        }
    })
}

/// Reconnects to a resumed machine, or kills it if it does not respond.
async fn reconnect(subject: &mut CheckpointTarget<'_>) -> Result<(), CheckpointError> {
    let Some(parted) = subject.parted.take() else {
        return Ok(());
    };
    let machine = subject.machine;
    let allowed = machine.boot_timeout().max(RECONNECT_TIMEOUT);
    let reconnected = parted.reconnect(allowed).await;
    let running = reconnected.map_err(|source| CheckpointError::Reconnect {
        machine: machine.name().to_owned(),
        source,
    })?;
    machine.connect_agent(&running);
    machine.restart_cpu_limiter(&running);
    subject.qemu.attach(running);
    machine.follow_services(&subject.positions).await?;
    Ok(())
}

fn parted<'a>(
    subjects: &'a [CheckpointTarget<'_>],
) -> impl Iterator<Item = (&'a Machine, &'a Parted)> {
    subjects
        .iter()
        .filter_map(|subject| Some((subject.machine, subject.parted.as_ref()?)))
}

fn monitor(machine: &Machine, source: mvm_machine_core::qmp::QmpError) -> CheckpointError {
    CheckpointError::Monitor {
        machine: machine.name().to_owned(),
        source,
    }
}

fn create(path: &Path) -> Result<std::fs::File, CheckpointError> {
    std::fs::File::create(path).map_err(|source| CheckpointError::Io {
        what: "create",
        path: path.to_owned(),
        source,
    })
}

async fn copy(source: PathBuf, target: PathBuf) -> Result<(), CheckpointError> {
    Ok(blocking(move || files::copy_sparse(&source, &target)).await?)
}

/// Moves a file of an exited machine into the checkpoint, or copies it across file systems.
async fn take_over(source: PathBuf, target: PathBuf) -> Result<(), CheckpointError> {
    match std::fs::rename(&source, &target) {
        Ok(()) => Ok(()),
        Err(_) => copy(source, target).await,
    }
}

fn nanoseconds_now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |since| {
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    })
}
