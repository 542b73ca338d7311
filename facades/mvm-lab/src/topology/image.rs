//! The released form of the contents of an image.

use std::path::PathBuf;

use mvm_topology as internal;

use super::carrier::to_json;
use crate::topology::ImageKind;

/// What an image holds besides what all of its kind have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageContents {
    /// What it is made of.
    pub kind: ImageKind,
    /// The Debian suite; of no account in a minimal image.
    pub suite: String,
    /// Kernel modules by name, loaded at boot, beyond those that booting needs.
    pub modules: Vec<String>,
    /// Host programs by name or path, brought with the shared libraries they need.
    pub programs: Vec<String>,
    /// Host programs under a name of the guest's own: the host's path, then the guest's.
    pub renamed_programs: Vec<(PathBuf, String)>,
    /// Packages: in a minimal image those of the host whose whole file list is brought, for programs with plug-ins or
    /// tables; in a Debian image those of the suite that are installed.
    pub packages: Vec<String>,
    /// Whether guests can filter, translate and delay packets themselves.
    pub firewall: bool,
}

impl Default for ImageContents {
    fn default() -> ImageContents {
        internal::ImageContents::default().into()
    }
}

impl ImageContents {
    /// Adds what guests need to filter, translate and delay packets themselves: `iptables`, `ip6tables`, `nft`, `tc` and
    /// `ip`, and the kernel modules behind them. For minimal images the host has to have the packages `iptables`,
    /// `nftables` and `iproute2`.
    pub fn firewall(self) -> ImageContents {
        ImageContents {
            firewall: true,
            ..self
        }
    }
}

impl From<ImageContents> for internal::ImageContents {
    fn from(image: ImageContents) -> Self {
        Self {
            kind: image.kind,
            suite: image.suite,
            modules: image.modules,
            programs: image.programs,
            renamed_programs: image.renamed_programs,
            packages: image.packages,
            firewall: image.firewall,
            container: None,
        }
    }
}

/// The image of a container machine has its container in JSON as its only package. Such images
/// are only results, so no package is ever read as a container.
impl From<internal::ImageContents> for ImageContents {
    fn from(image: internal::ImageContents) -> Self {
        let container = image.container.map(|image| {
            to_json(&internal::Container {
                digest: image.digest,
                place: image.place,
                build: image.build,
                ..internal::Container::new(image.image)
            })
        });
        Self {
            kind: image.kind,
            suite: image.suite,
            modules: image.modules,
            programs: image.programs,
            renamed_programs: image.renamed_programs,
            packages: container.into_iter().chain(image.packages).collect(),
            firewall: image.firewall,
        }
    }
}
