//! The [`Fault`] enum, with the target, valid values and wording of each variant.
//!
//! Network faults are in `network`. No code parses the wording.

use std::{
    fmt::{self, Display, Formatter},
    slice,
    time::Duration,
};

use mvm_text::{counted, duration::show};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    InvalidFault, NetworkFault, range, seconds,
    words::{percent, within},
};

/// A fault and its target.
///
/// Later releases add variants, so a `match` needs a wildcard arm. In JSON, durations are seconds:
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
    /// Limits the machine to a share of one CPU, from 0.01 to 1 (no limit).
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
}

impl Fault {
    /// Returns the target machines. The list is empty for a network fault.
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
        }
    }

    /// Checks the fault's values. Only the lab can check that its machines, disks and processes
    /// exist.
    ///
    /// # Errors
    ///
    /// If a value is out of range, or a list or name is empty.
    pub fn validate(&self) -> Result<(), InvalidFault> {
        match self {
            Fault::Network { fault, .. } => fault.validate(),
            Fault::PowerLoss { machines, .. } => range::not_empty("machine", machines),
            Fault::ClockJump { seconds, .. } => range::jump(*seconds),
            Fault::ClockDrift { ppm, .. } => range::number("drift", *ppm, " ppm", range::DRIFT_PPM),
            Fault::ClockStrobe { seconds, every, .. } => {
                range::duration("strobe interval", *every, range::STROBE_EVERY)?;
                range::jump(*seconds)
            }
            Fault::CpuLimit { limit, .. } => range::number("limit", *limit, "", range::CPU_LIMIT),
            Fault::Kill { process, .. } | Fault::StopProcess { process, .. } => {
                range::not_empty("process", process.as_bytes())
            }
            Fault::RestartService { service, .. } => {
                range::not_empty("service", service.as_bytes())
            }
            Fault::DiskErrors {
                read,
                write,
                flush,
                bytes,
                ..
            } => {
                range::probabilities([*read, *write, *flush])?;
                range::bytes(*bytes)
            }
            Fault::DiskSlow {
                latency, jitter, ..
            } => {
                range::duration("latency", *latency, range::DELAY)?;
                range::duration("jitter", *jitter, range::DELAY)
            }
            Fault::DiskFlipBits { probability, .. } => range::probabilities([*probability]),
            Fault::CorruptFiles {
                path, bits, bytes, ..
            } => {
                range::not_empty("path", path.as_bytes())?;
                range::number("number of bits", f64::from(*bits), "", 1.0..=1e6)?;
                range::bytes(*bytes)
            }
            Fault::TruncateFiles { path, by, .. } => {
                range::not_empty("path", path.as_bytes())?;
                by.map_or(Ok(()), |by| range::positive("number of bytes", by))
            }
            Fault::Unplug { .. }
            | Fault::Crash { .. }
            | Fault::Pause { .. }
            | Fault::Hang { .. }
            | Fault::MemoryPressure { .. }
            | Fault::DiskStall { .. }
            | Fault::DiskLie { .. }
            | Fault::DiskFull { .. } => Ok(()),
        }
    }
}

/// Formats the target machines, followed by the description: `n1: clock jumps by +30 s`.
impl Display for Fault {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        if !self.machines().is_empty() {
            write!(formatter, "{}: ", self.machines().join(", "))?;
        }
        describe(self, formatter)
    }
}

impl Fault {
    /// Describes the fault without its target machines: `clock jumps by +30 s`.
    pub fn description(&self) -> impl Display {
        fmt::from_fn(|formatter| describe(self, formatter))
    }
}

fn describe(fault: &Fault, out: &mut Formatter<'_>) -> fmt::Result {
    match fault {
        Fault::Network { fault, segment } => {
            write!(out, "{fault}")?;
            segment.map_or(Ok(()), |segment| write!(out, " on segment {segment}"))
        }
        Fault::Unplug { .. } => write!(out, "eth1 is unplugged"),
        Fault::Crash { .. } => write!(out, "crash"),
        Fault::PowerLoss { .. } => write!(out, "power loss"),
        Fault::Pause { .. } => write!(out, "pause"),
        Fault::Hang { .. } => write!(out, "hang"),
        Fault::ClockJump { seconds, .. } => write!(out, "clock jumps by {seconds:+} s"),
        Fault::ClockDrift { ppm, .. } => write!(out, "clock drifts by {ppm:+} ppm"),
        Fault::ClockStrobe { seconds, every, .. } => {
            let every = show(*every);
            write!(out, "clock jumps by {seconds:+} s and back every {every}")
        }
        Fault::CpuLimit { limit, .. } => write!(out, "CPU limit of {}", percent(*limit)),
        Fault::MemoryPressure { mib, .. } => write!(out, "memory pressure of {mib} MiB"),
        Fault::Kill { process, .. } => write!(out, "kill {process}"),
        Fault::StopProcess { process, .. } => write!(out, "stop {process}"),
        Fault::RestartService { service, .. } => write!(out, "restart service {service}"),
        Fault::DiskErrors {
            disk,
            read,
            write,
            flush,
            bytes,
            ..
        } => {
            let requests = [(read, "reads"), (write, "writes"), (flush, "flushes")];
            let failing = requests.iter().filter(|(share, _)| **share > 0.0);
            let failing = failing.map(|(share, name)| format!("{} of {name}", percent(**share)));
            match failing.collect::<Vec<_>>().join(", ").as_str() {
                "" => write!(out, "disk {disk} fails no requests"),
                failing => write!(out, "disk {disk} fails {failing}{}", within(*bytes)),
            }
        }
        Fault::DiskSlow {
            disk,
            latency,
            jitter,
            ..
        } => {
            write!(out, "disk {disk} has a latency of {}", show(*latency))?;
            if jitter.is_zero() {
                Ok(())
            } else {
                write!(out, " to {}", show(latency.saturating_add(*jitter)))
            }
        }
        Fault::DiskStall { disk, .. } => write!(out, "disk {disk} stalls"),
        Fault::DiskLie { disk, .. } => write!(out, "disk {disk} ignores flushes"),
        Fault::DiskFlipBits {
            disk, probability, ..
        } => {
            let share = percent(*probability);
            write!(out, "disk {disk} flips a bit in {share} of reads")
        }
        Fault::DiskFull { disk, .. } => write!(out, "disk {disk} is full"),
        Fault::CorruptFiles {
            path, bits, bytes, ..
        } => {
            let bits = counted(*bits, "bit", "bits");
            write!(out, "flip {bits} in {path}{}", within(*bytes))
        }
        Fault::TruncateFiles { path, by, .. } => {
            write!(out, "truncate {path}")?;
            by.map_or(Ok(()), |by| {
                write!(out, " by {}", counted(by, "byte", "bytes"))
            })
        }
    }
}

/// Applies the network fault to all segments.
impl From<NetworkFault> for Fault {
    fn from(fault: NetworkFault) -> Fault {
        Fault::Network {
            fault,
            segment: None,
        }
    }
}

/// Identifies one injection of a fault within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FaultId(pub u64);

impl Display for FaultId {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// How a power loss treats writes that were not flushed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerLoss {
    /// The seed decides which writes survive. One may survive in part.
    #[default]
    Draw,
    /// All writes survive.
    Keep,
    /// No write survives.
    Drop,
    /// The seed chooses one write, and only the writes before it survive.
    Prefix,
}
