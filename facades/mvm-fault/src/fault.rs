//! The released [`Fault`], whose method `kind` returns a [`FaultKind`].

use std::{
    fmt::{self, Display, Formatter},
    slice,
    time::Duration,
};

use mvm_fault_core::{InvalidFault, PowerLoss, seconds};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{FaultKind, NetworkFault, convert::same_variants};

/// A fault and its target.
///
/// In JSON, durations are seconds:
/// `{"disk_slow": {"machine": "n1", "disk": "data", "latency": 0.05}}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Fault {
    /// A fault of the links on one `segment`, or on all segments.
    Network {
        fault: NetworkFault,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        segment: Option<u8>,
    },
    /// Unplugs the cable of `eth1`. The guest sees that its link is down.
    Unplug { machine: String },
    /// Kills the machine. Its disks keep every write that reached them.
    Crash { machine: String },
    /// Kills the machines at one instant. Their disks may lose writes that were not flushed.
    PowerLoss {
        machines: Vec<String>,
        #[serde(default)]
        writes: PowerLoss,
    },
    /// Stops the machine and its clocks.
    Pause { machine: String },
    /// Stops the machine while its clocks continue.
    Hang { machine: String },
    /// Moves the wall clock ahead by `seconds`, or back.
    ClockJump { machine: String, seconds: f64 },
    /// Makes the wall clock and the monotonic clock run fast by `ppm`, or slow.
    ClockDrift { machine: String, ppm: f64 },
    /// Moves the wall clock by `seconds` and back again, once in `every` interval.
    ClockStrobe {
        machine: String,
        seconds: f64,
        #[serde(with = "seconds")]
        #[schemars(with = "f64")]
        every: Duration,
    },
    /// Limits the machine to a share of one processor, from 0.01 to 1 (no limit).
    CpuLimit { machine: String, limit: f64 },
    /// Takes `mib` MiB of memory from the machine's programs.
    MemoryPressure { machine: String, mib: u32 },
    /// Sends `SIGKILL` to processes. `process` is a name, an absolute path, a service or a unit.
    Kill { machine: String, process: String },
    /// Sends `SIGSTOP` to processes, which are selected as for `Kill`. Reverting sends `SIGCONT`.
    StopProcess { machine: String, process: String },
    /// Restarts a service of the topology, or a unit of systemd.
    RestartService { machine: String, service: String },
    /// Fails reads, writes and flushes, each with its probability. With `bytes` (start and end), only reads and writes
    /// that touch this part of the disk fail.
    DiskErrors {
        machine: String,
        disk: String,
        #[serde(default)]
        read: f64,
        #[serde(default)]
        write: f64,
        #[serde(default)]
        flush: f64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bytes: Option<(u64, u64)>,
    },
    /// Delays each request by `latency`, and by up to `jitter` more.
    DiskSlow {
        machine: String,
        disk: String,
        #[serde(with = "seconds")]
        #[schemars(with = "f64")]
        latency: Duration,
        #[serde(default, with = "seconds")]
        #[schemars(with = "f64")]
        jitter: Duration,
    },
    /// Holds back all responses of the disk.
    DiskStall { machine: String, disk: String },
    /// Acknowledges flushes without doing them, so that a power loss also takes flushed writes.
    DiskLie { machine: String, disk: String },
    /// Flips one bit of a read, with this `probability`. The stored data does not change.
    DiskFlipBits {
        machine: String,
        disk: String,
        probability: f64,
    },
    /// Fills the file systems on the disk.
    DiskFull { machine: String, disk: String },
    /// Flips `bits` different bits in each file that matches `path`. They lie within `bytes` (start and end), or else
    /// anywhere up to the file's last byte that is not zero.
    CorruptFiles {
        machine: String,
        path: String,
        bits: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bytes: Option<(u64, u64)>,
    },
    /// Shortens each file that matches `path` `by` so many bytes, or else at a random place before its last byte that is
    /// not zero.
    TruncateFiles {
        machine: String,
        path: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<u64>,
    },
    #[doc(hidden)]
    #[serde(skip)]
    NonExhaustive(std::convert::Infallible),
}

same_variants! {
    Fault:
    Network { fault, segment },
    Unplug { machine },
    Crash { machine },
    PowerLoss { machines, writes },
    Pause { machine },
    Hang { machine },
    ClockJump { machine, seconds },
    ClockDrift { machine, ppm },
    ClockStrobe { machine, seconds, every },
    CpuLimit { machine, limit },
    MemoryPressure { machine, mib },
    Kill { machine, process },
    StopProcess { machine, process },
    RestartService { machine, service },
    DiskErrors { machine, disk, read, write, flush, bytes },
    DiskSlow { machine, disk, latency, jitter },
    DiskStall { machine, disk },
    DiskLie { machine, disk },
    DiskFlipBits { machine, disk, probability },
    DiskFull { machine, disk },
    CorruptFiles { machine, path, bits, bytes },
    TruncateFiles { machine, path, by },
}

impl Fault {
    /// Returns the machines that the fault happens in. A fault of the network happens in none.
    pub fn machines(&self) -> &[String] {
        match self {
            Fault::Network { .. } => &[],
            Fault::PowerLoss { machines, .. } => machines,
            Fault::Unplug { machine }
            | Fault::Crash { machine }
            | Fault::Pause { machine }
            | Fault::Hang { machine }
            | Fault::ClockJump { machine, .. }
            | Fault::ClockDrift { machine, .. }
            | Fault::ClockStrobe { machine, .. }
            | Fault::CpuLimit { machine, .. }
            | Fault::MemoryPressure { machine, .. }
            | Fault::Kill { machine, .. }
            | Fault::StopProcess { machine, .. }
            | Fault::RestartService { machine, .. }
            | Fault::DiskErrors { machine, .. }
            | Fault::DiskSlow { machine, .. }
            | Fault::DiskStall { machine, .. }
            | Fault::DiskLie { machine, .. }
            | Fault::DiskFlipBits { machine, .. }
            | Fault::DiskFull { machine, .. }
            | Fault::CorruptFiles { machine, .. }
            | Fault::TruncateFiles { machine, .. } => slice::from_ref(machine),
            Fault::NonExhaustive(never) => match *never {},
        }
    }

    /// Returns the kind that topologies and flags name this fault by, if they have one for it.
    pub fn kind(&self) -> Option<FaultKind> {
        match self {
            Fault::Network { fault, .. } => fault.kind(),
            Fault::Unplug { .. } => Some(FaultKind::Partition),
            Fault::Crash { .. } => Some(FaultKind::Crash),
            Fault::PowerLoss { .. } => Some(FaultKind::Power),
            Fault::Pause { .. } | Fault::Hang { .. } => Some(FaultKind::Pause),
            Fault::ClockJump { .. } | Fault::ClockDrift { .. } | Fault::ClockStrobe { .. } => {
                Some(FaultKind::Clock)
            }
            Fault::CpuLimit { .. }
            | Fault::MemoryPressure { .. }
            | Fault::Kill { .. }
            | Fault::StopProcess { .. }
            | Fault::RestartService { .. }
            | Fault::DiskErrors { .. }
            | Fault::DiskSlow { .. }
            | Fault::DiskStall { .. }
            | Fault::DiskLie { .. }
            | Fault::DiskFlipBits { .. }
            | Fault::DiskFull { .. }
            | Fault::CorruptFiles { .. }
            | Fault::TruncateFiles { .. } => None,
            Fault::NonExhaustive(never) => match *never {},
        }
    }

    /// Checks the fault's values. Only the lab can check that its machines, disks and processes
    /// exist.
    ///
    /// # Errors
    ///
    /// If a value is out of range, or a list or name is empty.
    pub fn validate(&self) -> Result<(), InvalidFault> {
        mvm_fault_core::Fault::from(self.clone()).validate()
    }

    /// Describes the fault without the machines that it happens in: `clock jumps by +30 s`.
    pub fn description(&self) -> impl Display {
        let fault = mvm_fault_core::Fault::from(self.clone());
        fmt::from_fn(move |formatter| fault.description().fmt(formatter))
    }
}

impl Display for Fault {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        mvm_fault_core::Fault::from(self.clone()).fmt(formatter)
    }
}

/// A fault of the network on all segments.
impl From<NetworkFault> for Fault {
    fn from(fault: NetworkFault) -> Fault {
        Fault::Network {
            fault,
            segment: None,
        }
    }
}
