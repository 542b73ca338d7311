//! Creates a lab's shared volumes from the host's files. `mvm-share` serves them.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use mvm_share::SharedVolumes;
use mvm_topology::{Container, Content, Member};

use super::copies::{CopyRules, list, with_path};

/// Creates the volumes in `folder`, unless no machine shares any. They are as large as the private
/// disks of their machines together. Blocks.
pub(crate) fn create(
    members: &[&Member],
    folder: &Path,
    rules: impl Fn(&Container) -> CopyRules,
) -> io::Result<Option<SharedVolumes>> {
    let mut users =
        Vec::from_iter(members.iter().filter_map(|member| {
            Some((member.config.container.as_ref()?, member.data_disk_bytes()?))
        }));
    users.retain(|(container, _)| !container.shared_mounts.is_empty());
    if users.is_empty() {
        return Ok(None);
    }
    let volumes = SharedVolumes::create(
        folder,
        members.len(),
        users.iter().map(|(_, bytes)| bytes).sum(),
    )?;
    // A fresh checkout must give the same run.
    let time = mvm_clock::is_simulated().then_some(mvm_clock::EPOCH);
    let mut created = BTreeSet::new();
    for (container, bytes_max) in users {
        for mount in &container.mounts {
            let path = container
                .shared_mounts
                .get(&mount.target)
                .map(|shared| &shared.path);
            let Some(name) = path.filter(|path| !path.contains('/') && created.insert(*path))
            else {
                continue;
            };
            match &mount.content {
                Content::Volume { .. } => volumes.add_volume(name)?,
                Content::Host(source) => {
                    let rules = rules(container);
                    for file in list(source, &rules, bytes_max)? {
                        let access = rules.access(&file.path, &file.metadata);
                        let mut path = PathBuf::from(name);
                        path.extend(file.name.iter().skip(1));
                        volumes
                            .import(
                                &path,
                                &file.path,
                                &file.metadata,
                                (access.mode, access.owner),
                                time,
                            )
                            .map_err(|error| with_path(&file.path, &error))?;
                    }
                }
                // A missing folder is created when it is mounted.
                Content::NewFolder(_) | Content::Text { .. } | Content::Memory { .. } => {}
            }
        }
    }
    Ok(Some(volumes))
}
