//! Checkpoints: consistent snapshots of all machines in a lab. A checkpoint can be restored in the
//! same run or a later one, or forked into several labs.
//!
//! ```text
//! save                                           restore
//! agents:   disconnect cleanly                   switch:   is recreated, holding its frames
//! switch:   holds frames for machines            machines: load their state, paused
//! machines: read delivered frames, then pause    machines: resume together
//! switch:   drains the frames they sent          agents:   reconnect, reseed, set the clock
//! machines: seal disks, save state and memory    switch:   releases its frames
//! ```
//!
//! Connections between machines survive, because no time passes for either side. Monotonic clocks
//! continue from their saved values. Wall clocks either continue or are set to the host's time
//! ([`WallClock`]).
//!
//! A checkpoint is a sealed folder in the cache. A name refers to the latest checkpoint taken under
//! it with the same topology, images and host.

mod restore;

mod memory;
mod save;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_recursion::async_recursion as boxed;
use mvm_agent::client::AgentError;
use mvm_fabric::{CaptureError, RestoreError, Stopped};
use mvm_machine_core::{
    cache::{Cache, ContentKey, Lease},
    data_disk::DataDisk,
    files::FileError,
    machine::{BootError, LoadError},
    qmp::QmpError,
    snapshot::{StaleError, sealed},
};
use mvm_topology::{MemoryPlan, Rules, Topology, VerdictSection};
use serde_json::Value;

use crate::{
    checkpoint_format::CheckpointManifest,
    environment::Environment,
    lab::{Lab, LabError},
    machine::MachineError,
    wall_time::WallTime,
};

pub use crate::checkpoint_format::{Checkpoint, attachment};
pub use crate::storage::CHECKPOINTS;
pub use mvm_topology::WallClock;

/// The name and metadata under which a checkpoint is stored in the cache.
pub(crate) struct CheckpointLabel {
    /// The name in events and errors.
    pub(crate) name: String,
    /// The file that holds the key of the latest checkpoint with this label.
    pub(crate) pointer: PathBuf,
    /// Data that is sealed with a new checkpoint.
    pub(crate) attachment: Value,
}

/// An error from taking or restoring a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// No checkpoint has this name.
    #[error("could not find the checkpoint {name}; this run has {known}", name = mvm_text::quoted(name), known = mvm_text::listed(known))]
    Unknown {
        /// The requested name.
        name: String,
        /// The names of this run's checkpoints.
        known: Vec<String>,
    },
    /// A machine is paused or hanging, so its agent cannot disconnect.
    #[error("could not take a checkpoint: machine {machine} is paused; resume it first")]
    Paused {
        /// The machine.
        machine: String,
    },
    /// A disk is stalled, so its machine cannot be stopped.
    #[error("could not take a checkpoint: a disk of machine {machine} stalls; clear it first")]
    Stalled {
        /// The machine.
        machine: String,
    },
    /// A checkpoint would interrupt a command, transfer or connection of the agent.
    #[error("could not take a checkpoint: the agent on {machine} refused: {source}")]
    Busy {
        /// The machine.
        machine: String,
        /// The agent's error.
        source: AgentError,
    },
    /// A machine did not stop, or could not be saved.
    #[error("could not take a checkpoint of machine {machine}: {source}")]
    Monitor {
        /// The machine.
        machine: String,
        /// The QMP error.
        source: QmpError,
    },
    /// The switch could not be captured.
    #[error("could not take a checkpoint of the network: {0}")]
    Capture(#[from] CaptureError),
    /// The switch could not be restored.
    #[error("could not restore the network: {0}")]
    Restore(#[from] RestoreError),
    /// The switch has stopped.
    #[error(transparent)]
    Switch(#[from] Stopped),
    /// A machine's saved state did not load.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// A restored machine did not respond.
    #[error(transparent)]
    Boot(#[from] Box<BootError>),
    /// A machine did not resume after the checkpoint.
    #[error("could not resume machine {machine} after a checkpoint: {source}")]
    Resume {
        /// The machine.
        machine: String,
        /// The QMP error.
        source: QmpError,
    },
    /// A machine resumed, but its agent did not reconnect.
    #[error("could not talk to machine {machine} after a checkpoint: {source}")]
    Reconnect {
        /// The machine.
        machine: String,
        /// The agent's error.
        source: AgentError,
    },
    /// The checkpoint's files are missing, damaged or outdated.
    #[error("could not use the checkpoint {name}: {source}", name = mvm_text::quoted(name))]
    Stale {
        /// The checkpoint's name.
        name: String,
        /// The cause.
        source: StaleError,
    },
    /// The checkpoint does not match this lab's machines or environment.
    #[error("could not use the checkpoint {name}: it was taken with {what}", name = mvm_text::quoted(name))]
    Foreign {
        /// The checkpoint's name.
        name: String,
        /// The mismatch, such as "different images".
        what: &'static str,
    },
    /// A disk could not be saved or restored.
    #[error("could not use a disk of machine {machine}: {reason}")]
    Disk {
        /// The machine.
        machine: String,
        /// The cause.
        reason: String,
    },
    /// A machine could not be used.
    #[error(transparent)]
    Node(#[from] MachineError),
    /// A lab for a fork could not be set up.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file system operation failed.
    #[error("could not {what} {path}: {source}", path = mvm_text::quoted(path.display()))]
    Io {
        /// The operation, such as "create".
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

impl Checkpoint {
    /// Opens a checkpoint, verifying that it is intact and matches `environment`. Blocks.
    fn open(
        key: ContentKey,
        lease: Lease,
        name: &str,
        environment: &Environment,
    ) -> Result<Checkpoint, CheckpointError> {
        let content: CheckpointManifest =
            sealed::open(lease.path()).map_err(|source| CheckpointError::Stale {
                name: name.to_owned(),
                source,
            })?;
        let foreign = |what| CheckpointError::Foreign {
            name: name.to_owned(),
            what,
        };
        content.fits(environment).map_err(foreign)?;
        let mut disks = BTreeMap::new();
        for (machine, kept) in &content.machines {
            for (disk, content) in &kept.disks {
                let chain = content.kept.open(lease.path());
                let chain = chain.map_err(|error| CheckpointError::Disk {
                    machine: machine.clone(),
                    reason: error.to_string(),
                })?;
                disks.insert((machine.clone(), disk.clone()), chain);
            }
        }
        Ok(Checkpoint {
            name: name.to_owned(),
            key,
            lease,
            content,
            disks,
        })
    }

    /// Removes the checkpoint from the cache, unless another run uses it. Blocks.
    fn discard(self, cache: &Cache) {
        let Checkpoint { key, lease, .. } = self;
        drop(lease);
        cache.remove(CHECKPOINTS, &key);
    }
}

/// Finds the latest checkpoint with `label`, and removes it if it is stale or damaged. Blocks.
pub(crate) fn find(
    environment: &Environment,
    label: &CheckpointLabel,
) -> Result<Option<Checkpoint>, CheckpointError> {
    let CheckpointLabel { name, pointer, .. } = label;
    let cache = &environment.cache;
    let Some(mut key) = read_pointer(pointer) else {
        return Ok(None);
    };
    let lease = loop {
        if let Some(lease) = cache.lease(CHECKPOINTS, &key) {
            break lease;
        }
        // Another run may have replaced the checkpoint in the meantime.
        match read_pointer(pointer) {
            Some(newer) if newer != key => key = newer,
            Some(_) | None => return Ok(None),
        }
    };
    let opened = Checkpoint::open(key.clone(), lease, name, environment);
    if opened.as_ref().is_err_and(is_permanent) {
        cache.remove(CHECKPOINTS, &key);
    }
    opened.map(Some)
}

/// Returns whether `error` means that the checkpoint can never be opened. Read errors such as
/// `EMFILE` may be transient, and a mismatched checkpoint may suit another accelerator.
fn is_permanent(error: &CheckpointError) -> bool {
    match error {
        CheckpointError::Stale { source, .. } => match source {
            StaleError::File(error) => error.cause.kind() == io::ErrorKind::NotFound,
            _ => true,
        },
        _ => false,
    }
}

/// Reads the checkpoint key from a pointer file.
fn read_pointer(pointer: &Path) -> Option<ContentKey> {
    serde_json::from_slice(&std::fs::read(pointer).ok()?).ok()
}

/// Returns the path of the pointer to the latest checkpoint named `name`.
fn pointer(environment: &Environment, topology: &Topology, name: &str) -> PathBuf {
    let key = ContentKey::of("checkpoint name 2")
        .text(name)
        .key(&topology_key(topology))
        .key(&environment.images_key())
        .key(&environment.qemu_key())
        .finish();
    let file = format!("{}.json", key.short());
    environment.cache.root().join("checkpoint-names").join(file)
}

/// Hashes the whole topology except its memory plan and its rules for the verdict.
pub(crate) fn topology_key(topology: &Topology) -> ContentKey {
    let normalized = Topology {
        memory: MemoryPlan::Shared,
        properties: Rules::default(),
        verdict: VerdictSection::default(),
        ..topology.clone()
    };
    // The key is only compared with keys from the same program, so it need not be stable.
    ContentKey::of("topology")
        // Debug format: a key in the cache.
        .text(&format!("{normalized:?}"))
        .finish()
}

impl Lab {
    /// Returns the topology's choice for wall clocks after a restore, or else the default.
    pub fn wall_clock(&self) -> WallClock {
        self.common.wall_time.lock().choice()
    }

    /// Declares that no client or script on the host takes part, so wall clocks can continue.
    pub fn set_self_contained(&self) {
        self.common.wall_time.lock().is_self_contained = true;
    }

    /// Calls `change` with the host's time, and passes the new offset on to all that depend on it.
    fn change_wall_time<T>(&self, change: impl FnOnce(&mut WallTime, i64) -> T) -> T {
        let mut time = self.common.wall_time.lock();
        let result = change(&mut time, mvm_clock::unix_time().as_micros() as i64);
        if let Some(volumes) = self.common.volumes.get() {
            volumes.set_clock_ahead(time.ahead_us());
        }
        self.common.recorder.evidence.lock().failure_note = time.note();
        result
    }

    /// Takes a checkpoint of all machines under `name`, then resumes them.
    ///
    /// The machines are paused while their memory is copied: for a fraction of a second, or longer
    /// if the host's disk is slow. Without [`MemoryPlan::Own`], the call takes a few more seconds,
    /// during which they run. If a command or transfer is in progress, the checkpoint is refused
    /// without disturbing it. Services keep running.
    ///
    /// # Errors
    ///
    /// Returns [`CheckpointError::Busy`], [`CheckpointError::Paused`] or the underlying error. All
    /// machines keep running, except any that were lost.
    #[boxed]
    pub async fn checkpoint(&self, name: &str) -> Result<(), CheckpointError> {
        let checkpoint = save::save_all(self, &self.label(name), save::AfterSave::Resume).await?;
        let earlier = self
            .checkpoints
            .lock()
            .insert(name.to_owned(), Arc::new(checkpoint));
        // The previous checkpoint is obsolete, unless machines or forks are based on it.
        if let Some(earlier) = earlier.and_then(Arc::into_inner) {
            let cache = self.common.environment.cache.clone();
            blocking(move || earlier.discard(&cache)).await;
        }
        self.merge_layers().await;
        Ok(())
    }

    /// Takes a checkpoint and terminates the machines. This is faster than [`Lab::checkpoint`],
    /// because memory files are moved instead of copied.
    pub(crate) async fn checkpoint_and_end(&self, name: &str) -> Result<(), CheckpointError> {
        let checkpoint = save::save_all(self, &self.label(name), save::AfterSave::End).await?;
        self.checkpoints
            .lock()
            .insert(name.to_owned(), Arc::new(checkpoint));
        Ok(())
    }

    /// Takes a checkpoint that other runs can [`find`] by its label. Returns its cache key.
    pub(crate) async fn checkpoint_as(
        &self,
        label: &CheckpointLabel,
    ) -> Result<ContentKey, CheckpointError> {
        let checkpoint = Arc::new(save::save_all(self, label, save::AfterSave::Resume).await?);
        self.keep_base(&checkpoint);
        Ok(checkpoint.key.clone())
    }

    /// Restores a checkpoint into machines that have never run. After an error they are as before.
    pub(crate) async fn restore_unused(
        &self,
        checkpoint: &Arc<Checkpoint>,
    ) -> Result<(), CheckpointError> {
        let unused: Vec<_> = self
            .machines_and_routers()
            .map(|machine| machine.next_spec())
            .collect();
        let restored = restore::restore_all(self, checkpoint, self.wall_clock()).await;
        if restored.is_err() {
            self.change_wall_time(|time, _| time.reset());
            for (machine, spec) in self.machines_and_routers().zip(&unused) {
                machine.reset_to_unused(spec);
                machine.select_version(0);
            }
            self.common
                .reset_volumes()
                .map_err(|source| LabError::Host {
                    what: "reset the shared volumes",
                    source,
                })?;
        }
        restored
    }

    /// Restores all machines from the checkpoint `name`. If this run has none of that name, uses
    /// the latest one that another run took of the same topology.
    ///
    /// # Errors
    ///
    /// Returns [`CheckpointError::Unknown`] or the underlying error. If restoring had begun, all
    /// machines are off.
    #[boxed]
    pub async fn restore(&self, name: &str, wall: WallClock) -> Result<(), CheckpointError> {
        let checkpoint = self.find_checkpoint(name).await?;
        restore::restore_all(self, &checkpoint, wall).await
    }

    /// Creates `count` labs from a checkpoint, each with its own network. Their files are in the
    /// subfolders `NAME-1` and up of this lab's run folder.
    #[boxed]
    pub async fn fork(
        &self,
        name: &str,
        count: usize,
        wall: WallClock,
    ) -> Result<Vec<Lab>, CheckpointError> {
        let checkpoint = self.find_checkpoint(name).await?;
        let mut forks = Vec::new();
        for _ in 0..count {
            let folder = self.common.folder.for_fork(name);
            let folder = folder.map_err(|error| CheckpointError::Io {
                what: "create the directory",
                path: error.path,
                source: error.source,
            })?;
            let fork = Lab::build(
                &self.topology,
                &self.common.environment,
                self.common.start,
                self.network().seed(),
                &folder,
                &self.common.recorder,
            )
            .await?;
            fork.checkpoints.lock().clone_from(&self.checkpoints.lock());
            restore::restore_all(&fork, &checkpoint, wall).await?;
            forks.push(fork);
        }
        Ok(forks)
    }

    /// Merges the disk layers that checkpoints accumulate, since a read may have to search all of
    /// them.
    async fn merge_layers(&self) {
        let specs = self.machines.values().map(|machine| machine.next_spec());
        let disks: Vec<DataDisk> = specs
            .flat_map(|spec| {
                let disks = spec.private_disks().map(|(_, disk)| disk.clone());
                disks.collect::<Vec<_>>()
            })
            .collect();
        let merged = blocking(move || {
            let mut disks = disks.iter();
            disks.try_for_each(|disk| disk.server().merge(disk.id()))
        });
        if let Err(error) = merged.await {
            tracing::warn!(%error, "could not merge the layers of a disk");
        }
    }

    fn label(&self, name: &str) -> CheckpointLabel {
        CheckpointLabel {
            name: name.to_owned(),
            pointer: pointer(&self.common.environment, &self.topology, name),
            attachment: Value::Null,
        }
    }

    async fn find_checkpoint(&self, name: &str) -> Result<Arc<Checkpoint>, CheckpointError> {
        if let Some(checkpoint) = self.checkpoints.lock().get(name) {
            return Ok(Arc::clone(checkpoint));
        }
        let environment = Arc::clone(&self.common.environment);
        let label = self.label(name);
        let found = blocking(move || find(&environment, &label)).await?;
        let checkpoint = Arc::new(found.ok_or_else(|| CheckpointError::Unknown {
            name: name.to_owned(),
            known: self.checkpoints.lock().keys().cloned().collect(),
        })?);
        self.checkpoints
            .lock()
            .insert(name.to_owned(), Arc::clone(&checkpoint));
        Ok(checkpoint)
    }
}

/// Saves or restores the lab's shared volumes, if it has any.
async fn transfer_volumes(
    lab: &Lab,
    folder: &Path,
    transfer: fn(&mvm_share::SharedVolumes, &Path) -> io::Result<()>,
) -> Result<(), CheckpointError> {
    let Some(volumes) = lab.common.volumes.get().cloned() else {
        return Ok(());
    };
    let (what, path) = ("copy the shared volumes of", folder.to_owned());
    blocking(move || {
        transfer(&volumes, &path).map_err(|source| CheckpointError::Io { what, path, source })
    })
    .await
}

/// Runs `work` on the blocking thread pool, and propagates its panic.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Refuses checkpoints in a deterministic run.
fn check_host_time() -> Result<(), CheckpointError> {
    if mvm_clock::is_simulated() {
        Err(CheckpointError::Io {
            what: "use the checkpoints in",
            path: CHECKPOINTS.name.into(),
            source: std::io::Error::other("a deterministic run has none"),
        })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mvm_topology::{Container, LinkPlan, MachineConfig};

    use super::*;

    #[test]
    fn machines_linked_otherwise_have_other_checkpoints() {
        let mesh = Topology::new(["node1", "node2", "node3"].map(MachineConfig::new).into());
        let line = mesh.clone().linked(LinkPlan::Line);
        assert_eq!(topology_key(&mesh), topology_key(&mesh.clone()));
        assert_ne!(topology_key(&mesh), topology_key(&line));
    }

    #[test]
    fn the_key_leaves_out_the_rules_for_the_verdict() {
        let [plain, excusing] = [
            "[machines.a]",
            "verdict.allow.unreached-property = 'x'\n[machines.a]",
        ]
        .map(|text| Topology::parse(text, "t.toml".as_ref()).unwrap());
        assert!(excusing.properties.is_excused("x"));
        assert_eq!(topology_key(&plain), topology_key(&excusing));
    }

    #[test]
    fn the_key_covers_the_settings_of_machines() {
        let text = "machines.a.files.'/data/a'.text = ''";
        let plain = Topology::parse(text, "t.toml".as_ref()).unwrap();
        let changes: [fn(&mut MachineConfig); 5] = [
            |it| it.container = Some(Container::new("redis")),
            |it| it.data_disk_mib = Some(64),
            |it| it.public_network = Some(mvm_gateway::Policy::default()),
            |it| it.is_router = true,
            |it| it.provision.files.get_mut("/data/a").unwrap().keep_changes = true,
        ];
        for change in changes {
            let mut changed = plain.clone();
            change(&mut changed.machines[0]);
            assert_ne!(topology_key(&plain), topology_key(&changed));
        }
    }

    #[track_caller]
    fn check(source: StaleError, expected: bool) {
        let name = "prepared".to_owned();
        let error = CheckpointError::Stale { name, source };
        assert_eq!(is_permanent(&error), expected, "{error}");
    }

    #[test]
    fn a_checkpoint_that_cannot_be_read_for_a_moment_is_not_stale() {
        let unread = |cause: io::Error| {
            StaleError::File(FileError {
                action: "open",
                path: "node1.ram".into(),
                cause,
            })
        };
        check(unread(rustix::io::Errno::MFILE.into()), false);
        check(unread(io::ErrorKind::PermissionDenied.into()), false);
        check(unread(io::ErrorKind::NotFound.into()), true);
        let name = "node1.ram".to_owned();
        check(StaleError::Changed { name }, true);
    }
}
