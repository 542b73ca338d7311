//! The defaults and limits of topologies.

use std::{ops::RangeInclusive, time::Duration};

/// Enough for a small service; the guest's own kernel and agent need about 60 MiB.
pub(crate) const MEMORY_MIB_DEFAULT: u32 = 256;

/// Below this the kernel cannot unpack its initramfs.
pub const MEMORY_MIB_MIN: u32 = 96;

/// More virtual CPUs would only compete for the host's cores.
pub(crate) const CPUS_MAX: u8 = 16;

/// Machine numbers are host numbers in an IPv4 /24, as in the NixOS test driver, so they cannot
/// exceed 254.
pub(crate) const MACHINES_MAX: usize = 250;

/// A host name label's limit (RFC 1123, section 2.1).
pub(crate) const NAME_BYTES_MAX: usize = 63;

/// The segment of machines that specify none.
pub(crate) const SEGMENT_DEFAULT: u8 = 1;

/// The segment number becomes a byte of addresses, which must be neither 0 nor 255.
pub(crate) const SEGMENT_MAX: u8 = 254;

/// The same default as in the NixOS test driver.
pub(crate) const DEFAULT_SCRIPT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Limited by the device slots that a machine has left.
pub(crate) const CARDS_MAX: usize = 8;

/// Limited by device slots, like [`CARDS_MAX`].
pub(crate) const DISKS_MAX: usize = 8;

/// A smaller disk has no room for the file system's journal and the lab's own files.
pub(crate) const DATA_DISK_MIB_MIN: u32 = 16;

/// More than any test writes, and a quarter of the limit of QEMU's image format.
pub(crate) const DISK_MIB_MAX: u32 = 1 << 20;

pub(crate) const FAULT_INTERVAL_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(3600);
pub(crate) const RECORDS_MAX: u32 = 10_000_000;
pub(crate) const VALUE_BYTES_MIN: u32 = 16;
pub(crate) const VALUE_BYTES_MAX: u32 = 524_288;

/// Returns whether `name` is a valid machine name. NixOS has the same rule, except that it allows a
/// leading digit.
pub(crate) fn is_host_name(name: &str) -> bool {
    let inside = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.ends_with(|last: char| last.is_ascii_alphanumeric())
        && name.bytes().all(inside)
}
