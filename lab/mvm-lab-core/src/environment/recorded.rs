//! The recorded part of an environment, and the names under which it has images.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use mvm_inputs::FileTree;
use mvm_machine_core::{
    cache::{Cache, ContentKey},
    image::Image,
    kernel::Kernel,
};
use mvm_topology::Member;

use crate::container::{Access, ImageSettings};

/// The name of the clients' machine. No machine of a topology can have it.
pub(crate) const CLIENTS: &str = "(clients)";

/// The recorded resources of an earlier run, which replace those of this host.
pub(crate) struct RecordedHost {
    pub(crate) cache: Cache,
    pub(crate) kernel: Kernel,
    /// By the names of [`named_versions`], and [`CLIENTS`].
    pub(crate) images: BTreeMap<String, (Arc<Image>, Option<Arc<ImageSettings>>)>,
    pub(crate) mke2fs: ContentKey,
    pub(crate) access: Arc<BTreeMap<PathBuf, Access>>,
    pub(crate) clients: FileTree,
    pub(crate) is_trusted: bool,
}

impl RecordedHost {
    /// Returns the image of [`CLIENTS`], which every deterministic run keeps. It also suits probes.
    pub(crate) fn client_image(&self) -> Option<Image> {
        Some((*self.images.get(CLIENTS)?.0).clone())
    }
}

/// Returns each version of each machine, with its name among the inputs.
pub(crate) fn named_versions(members: &BTreeMap<String, Member>) -> Vec<(String, &Member)> {
    let mut versions = Vec::new();
    for (name, member) in members {
        versions.push((name.clone(), member));
        for (upgrade, later) in member.config.upgrades.iter().zip(&member.upgrades) {
            versions.push((format!("{name} at version {}", upgrade.version), later));
        }
    }
    versions
}
