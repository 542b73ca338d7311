//! The lab's entries in the cache, and the cache's size limit.

use std::time::Duration;

use mvm_machine_core::{
    cache::{BYTES_MAX_DEFAULT, Cache, Entry, Freed, Shelf},
    container,
    data_disk::DATA_DISKS,
    debian,
    image::IMAGES,
    kernel::GIVEN_KERNELS,
    snapshot::SNAPSHOTS,
};

/// The shelf of checkpoints, which are large and can be recreated by rerunning their test.
pub const CHECKPOINTS: Shelf = Shelf {
    name: "checkpoints",
    unused_max: Some(Duration::from_secs(14 * 24 * 3600)),
};
/// The shelf of private caches, each with the recorded images of a run and their snapshots.
pub(crate) const RECORDED: Shelf = Shelf {
    name: "recorded",
    ..CHECKPOINTS
};
/// The shelves whose entries can be rebuilt without network access.
const SHELVES: [Shelf; 6] = [
    RECORDED,
    IMAGES,
    GIVEN_KERNELS,
    DATA_DISKS,
    SNAPSHOTS,
    CHECKPOINTS,
];
/// The variable that overrides the size limit, in GiB.
const SIZE_LIMIT_VARIABLE: &str = "MVM_CI_CACHE_GIB";

/// Lists the cache's entries, least recently used first.
pub fn entries(cache: &Cache) -> Vec<Entry> {
    let shelves: Vec<Shelf> = SHELVES
        .into_iter()
        .chain([debian::ROOTS, container::ROOTS])
        .collect();
    cache.entries(&shelves)
}

/// Returns whether `entry` counts towards the size limit. Debian and container roots do not,
/// because rebuilding them needs network access.
pub fn is_bounded(entry: &Entry) -> bool {
    SHELVES.contains(&entry.shelf)
}

/// Evicts the least recently used entries until at most `bytes_max` remain. Skips entries in use.
pub fn shrink(cache: &Cache, bytes_max: u64) -> Freed {
    cache.shrink(&SHELVES, bytes_max)
}

/// Returns the cache's size limit: `MVM_CI_CACHE_GIB`, or 8 GiB.
pub fn bytes_max() -> u64 {
    let configured = std::env::var(SIZE_LIMIT_VARIABLE).ok();
    match configured.as_deref().map(str::parse::<u32>) {
        Some(Ok(gib)) => u64::from(gib) << 30,
        Some(Err(error)) => {
            tracing::warn!(%error, "{SIZE_LIMIT_VARIABLE} is not a number of GiB and is ignored");
            BYTES_MAX_DEFAULT
        }
        None => BYTES_MAX_DEFAULT,
    }
}

/// Shrinks the cache to its size limit. Call it after adding a large entry.
pub(crate) fn enforce_size_limit(cache: &Cache) {
    let freed = shrink(cache, bytes_max());
    if freed.entries > 0 {
        tracing::info!(
            entries = freed.entries,
            bytes = freed.bytes,
            "removed the least recently used entries from the cache"
        );
    }
}
