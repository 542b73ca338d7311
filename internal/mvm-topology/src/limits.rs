//! The defaults and limits of topologies.

use std::time::Duration;

/// Enough for a small service; the guest's own kernel and agent need about 60 MiB.
pub(crate) const MEMORY_MIB_DEFAULT: u32 = 256;

/// Below this the kernel cannot unpack its initramfs.
pub(crate) const MEMORY_MIB_MIN: u32 = 96;

/// More would only take turns on the host's.
pub(crate) const CPUS_MAX: u8 = 16;

/// Host numbers of an IPv4 /24: 254 would be the last, as in the NixOS test driver.
pub(crate) const MACHINES_MAX: usize = 250;

/// A host name label's limit (RFC 1123, section 2.1).
pub(crate) const NAME_BYTES_MAX: usize = 63;

/// Where machines are that are not told otherwise.
pub(crate) const SEGMENT_DEFAULT: u8 = 1;

/// What stands for it in addresses is a byte that is neither all zeros nor all ones.
pub(crate) const SEGMENT_MAX: u8 = 254;

/// As long as the NixOS test driver's.
pub(crate) const SCRIPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3600);

/// As many as a machine has room for beside its other devices.
pub(crate) const CARDS_MAX: usize = 8;

/// As many again.
pub(crate) const DISKS_MAX: usize = 8;

/// A smaller one has no room for its file system's journal and the lab's own files.
pub(crate) const DATA_DISK_MIB_MIN: u32 = 16;

/// More than any test writes; QEMU's format ends at four times that.
pub(crate) const DISK_MIB_MAX: u32 = 1 << 20;

/// Tells whether a machine can have this name. NixOS has the same rule, but for digits that come first.
pub(crate) fn is_host_name(name: &str) -> bool {
    let inside = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.ends_with(|last: char| last.is_ascii_alphanumeric())
        && name.bytes().all(inside)
}
