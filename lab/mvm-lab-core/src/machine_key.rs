//! Hashes of one version of a machine, with the content of host files in the place of their paths.

use mvm_machine_core::{
    cache::{Cache, ContentKey},
    files::FileError,
};
use mvm_topology::{Build, GuestContent, MachineConfig, Member};

/// Hashes a configuration, without its image and its upgrades. Blocks.
pub(crate) fn machine_key(
    cache: &Cache,
    mut config: MachineConfig,
) -> Result<ContentKey, FileError> {
    config.upgrades.clear();
    // A replay that collects more files is still the same run.
    config.collect.clear();
    for file in config.provision.files.values_mut() {
        if let GuestContent::Host(path) = &mut file.content {
            *path = cache.file_key(path)?.as_str().into();
        }
    }
    if let Some(container) = &mut config.container {
        // Neither affects the machine: a replay pins the same image by digest, and adding a comment
        // changes the line number.
        (container.digest, container.place) = (None, None);
        // The key has the digest of their result.
        container.builds.clear();
    }
    let key = ContentKey::of("machine");
    // Debug format: a key in the cache.
    Ok(key.text(&format!("{config:?}")).finish())
}

/// Like [`machine_key`], but the same for an image or a program under another name. Blocks.
pub(crate) fn software_key(cache: &Cache, member: &Member) -> Result<ContentKey, FileError> {
    let mut config = member.config.clone();
    if let Some(container) = &mut config.container {
        (container.image, container.build) = (String::new(), Build::No);
    }
    let services = config.services.iter_mut();
    for program in services.filter_map(|service| service.command.first_mut()) {
        let mut installed = member.image.renamed_programs.iter();
        if let Some((host, _)) = installed.find(|(_, guest)| *guest == *program)
            && host.is_file()
        {
            *program = cache.file_key(host)?.as_str().to_owned();
        }
    }
    machine_key(cache, config)
}
