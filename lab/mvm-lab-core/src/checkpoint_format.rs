//! The versioned metadata of a checkpoint, and the names of its memory, state and disk files.

use std::collections::BTreeMap;

use mvm_disk::Chain;
use mvm_fabric::SwitchState;
use mvm_machine_core::{
    cache::{ContentKey, Lease},
    kept_disk::KeptDisk,
    qmp::StateMemory,
};
use mvm_property::Properties;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    environment::Environment, ledger::LedgerSnapshot, machine::SavedFaults, network::LinkSetting,
};

/// A checkpoint in the cache. It cannot be evicted while this value exists.
#[derive(Debug)]
pub struct Checkpoint {
    pub(crate) name: String,
    pub(crate) key: ContentKey,
    pub(crate) lease: Lease,
    pub(crate) content: CheckpointManifest,
    /// Disk contents by machine and disk name, shared by all labs restored from this checkpoint.
    pub(crate) disks: BTreeMap<(String, String), Chain>,
}

impl Checkpoint {
    /// Returns the checkpoint's name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// Returns the attachment of the label that `checkpoint` was taken with.
pub fn attachment(checkpoint: &Checkpoint) -> &Value {
    &checkpoint.content.attachment
}

/// The metadata of a checkpoint. Memory, device state and disks are in separate files.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CheckpointManifest {
    /// The images that the machines booted.
    pub(crate) image: ContentKey,
    /// The QEMU that saved them.
    pub(crate) qemu: ContentKey,
    pub(crate) accelerator: String,
    pub(crate) machines: BTreeMap<String, MachineContent>,
    pub(crate) switch: SwitchState,
    /// The network faults.
    #[serde(default)]
    pub(crate) link_faults: LedgerSnapshot<LinkSetting>,
    /// The run's clock, in milliseconds.
    pub(crate) clock_ms: f64,
    pub(crate) taken_unix_ms: u64,
    /// The lab's wall time when the machines stopped. Earlier versions did not save it.
    pub(crate) wall_time_us: Option<i64>,
    #[serde(default)]
    pub(crate) attachment: Value,
    /// The results so far, which processes report only once.
    #[serde(default)]
    pub(crate) properties: Properties,
}

/// One machine of a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MachineContent {
    /// Absent for a machine that was off.
    pub(crate) running: Option<RunningContent>,
    /// Whether its first start was still to come.
    #[serde(default)]
    pub(crate) is_unused: bool,
    /// The index of its version.
    #[serde(default)]
    pub(crate) version: usize,
    /// The disks by name. They are saved even if the machine was off.
    pub(crate) disks: BTreeMap<String, DiskContent>,
    /// The faults of the machine and its disks.
    #[serde(default)]
    pub(crate) machine_faults: SavedFaults,
}

/// One disk of a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DiskContent {
    pub(crate) kept: KeptDisk,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunningContent {
    pub(crate) memory: StateMemory,
    /// The number of output bytes logged for each service. For a service that has ended, this is
    /// its entire output.
    pub(crate) services: BTreeMap<String, u64>,
}

impl CheckpointManifest {
    /// Checks that the images, QEMU and accelerator match `environment`. The error names the
    /// mismatch.
    pub(crate) fn fits(&self, environment: &Environment) -> Result<(), &'static str> {
        if self.image != environment.images_key() {
            return Err("different images");
        }
        if self.accelerator != environment.accelerator.accelerator.to_string() {
            return Err("a different accelerator");
        }
        if self.qemu != environment.qemu_key() {
            return Err("a different QEMU or CPU");
        }
        Ok(())
    }
}

/// Returns the name of a machine's memory file in the checkpoint folder.
pub(crate) fn memory_file(machine: &str) -> String {
    format!("{machine}.ram")
}

pub(crate) fn state_file(machine: &str) -> String {
    format!("{machine}.state")
}

/// Returns the common prefix of a disk's file names.
pub(crate) fn disk_files(machine: &str, disk: &str) -> String {
    format!("{machine}.{disk}")
}
