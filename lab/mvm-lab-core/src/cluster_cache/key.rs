//! The cache key of a formed cluster: a hash of the content, not the paths, of all host inputs that
//! affect its machines.

use std::path::Path;

use mvm_machine_core::{
    cache::{Cache, ContentKey},
    files::FileError,
};
use mvm_topology::{Member, Topology};

use crate::{container::content_key, machine::Common, machine_key::machine_key};

/// This program, even if its file has been replaced.
const PROGRAM: &str = "/proc/self/exe";

/// Returns the key of a lab's machines, after `script` if there is one. Blocks.
///
/// The workload, the faults and all timeouts are left out, because they do not change the machines.
pub(super) fn cluster_key(
    common: &Common,
    topology: &Topology,
    script: Option<&Path>,
) -> Result<ContentKey, FileError> {
    let environment = &common.environment;
    let cache = &environment.cache;
    let mut key = ContentKey::of("formed cluster 1")
        .key(&program_key(cache)?)
        .key(&environment.qemu_key())
        .text(&environment.accelerator.accelerator.to_string())
        // Debug format: a key in the cache.
        .text(&format!("{:?}", topology.segments));
    for member in common.members.values().flat_map(Member::versions) {
        // The image's key covers the kernel.
        key = key
            .key(&environment.image(&member.image).key)
            .key(&machine_key(cache, member.config.clone())?);
        if let Some((container, image)) = member
            .config
            .container
            .as_ref()
            .zip(environment.container(&member.image))
        {
            let (rules, bytes_max) = (
                common.copy_rules(container),
                member.data_disk_bytes().unwrap_or_default(),
            );
            key = key
                .text(&image.digest)
                .key(&content_key(cache, container, &rules, bytes_max)?);
        }
    }
    if let Some(script) = script {
        key = key.key(&cache.file_key(script)?);
    }
    Ok(key.finish())
}

/// Hashes this program. The cache stores hashes by path, so the real path is used to keep different
/// programs from overwriting each other's entry.
fn program_key(cache: &Cache) -> Result<ContentKey, FileError> {
    let path = std::fs::read_link(PROGRAM).unwrap_or_default();
    let key = cache.file_key(&path);
    key.or_else(|_replaced| cache.file_key(Path::new(PROGRAM)))
}
