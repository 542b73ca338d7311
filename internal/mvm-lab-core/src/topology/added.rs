//! Settings that the released [`MachineConfig`] and [`ImageContents`] have no fields for.
//!
//! They are kept as JSON in fields that exist, so every clone and every key of the cache covers them.

use mvm_gateway::Policy;
use serde::{Deserialize, Serialize};

use super::{Container, GuestContent, GuestFile, ImageContents, MachineConfig, Member};

/// The entry of [`Provision::files`](super::Provision::files) that holds them. No machine gets this file.
pub(crate) const ADDED_PATH: &str = "/.mvm/machine.json";
/// Sparse, so a disk costs what the guest writes.
const DATA_DISK_MIB: u32 = 1024;
const ROOT_DISK_MIB: u32 = 4096;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Added {
    pub(super) container: Option<Container>,
    pub(super) data_disk_mib: Option<u32>,
    pub(super) public_network: Option<Policy>,
}

impl MachineConfig {
    /// Gives the machine a private disk of this size.
    #[must_use]
    pub fn with_data_disk_mib(mut self, mib: u32) -> MachineConfig {
        self.data_disk = true;
        self.change_added(|added| added.data_disk_mib = Some(mib));
        self
    }

    pub(super) fn added(&self) -> Added {
        match self
            .provision
            .files
            .get(ADDED_PATH)
            .map(|file| &file.content)
        {
            Some(GuestContent::Text(text)) => serde_json::from_str(text).unwrap_or_default(),
            Some(GuestContent::Host(_)) | None => Added::default(),
        }
    }

    pub(super) fn change_added(&mut self, change: impl FnOnce(&mut Added)) {
        let mut added = self.added();
        change(&mut added);
        let content =
            GuestContent::Text(serde_json::to_string(&added).expect("settings serialize"));
        self.provision
            .files
            .insert(ADDED_PATH.to_owned(), GuestFile { content, mode: 0 });
    }
}

impl Member {
    /// Returns the size of its private disk, if it has one.
    pub(crate) fn data_disk_bytes(&self) -> Option<u64> {
        let usual = match self.image.has_root_disk() {
            true => Some(ROOT_DISK_MIB),
            false => self.config.data_disk.then_some(DATA_DISK_MIB),
        };
        Some(u64::from(self.config.added().data_disk_mib.or(usual)?) << 20)
    }
}

impl ImageContents {
    /// Returns what the machine of a container boots. Its only package is what the container says about its image.
    pub(super) fn of_container(&self, container: &Container) -> ImageContents {
        let image = Container {
            digest: container.digest.clone(),
            place: container.place.clone(),
            build: container.build,
            ..Container::new(&container.image)
        };
        ImageContents {
            packages: vec![serde_json::to_string(&image).expect("containers serialize")],
            modules: self.modules.clone(),
            ..ImageContents::default()
        }
    }

    /// Returns the image of a container machine.
    #[doc(hidden)]
    pub fn container(&self) -> Option<Container> {
        serde_json::from_str(self.packages.first()?).ok()
    }

    /// Returns whether it is that of a container machine.
    pub(crate) fn is_container(&self) -> bool {
        self.packages
            .first()
            .is_some_and(|package| package.starts_with('{'))
    }

    /// Returns whether its machines keep changes of their root on their private disk.
    pub(crate) fn has_root_disk(&self) -> bool {
        self.kind.has_root_disk() || self.is_container()
    }
}
