//! The resources that a run takes from the host: QEMU, a kernel, images and an accelerator.

use std::{path::Path, sync::Arc};

use async_recursion::async_recursion as boxed;
use mvm_lab_core::environment as internal;
use mvm_machine_core::cache::ContentKey;

use crate::topology::{ImageContents, Topology};

pub use mvm_lab_core::environment::{AcceleratorRequest, EnvironmentOptions, UnfitError};

/// A host that can run a lab, and the images that its machines boot.
pub struct Environment(pub(crate) Arc<internal::Environment>);

impl Environment {
    /// Inspects the host and builds or finds the images of a topology's machines. `scratch` takes the accelerator probe's
    /// logs.
    #[boxed]
    pub async fn prepare(
        options: &EnvironmentOptions,
        topology: &Topology,
        scratch: &Path,
    ) -> Result<Environment, UnfitError> {
        let topology = topology.clone().into();
        let environment = internal::Environment::prepare(options, &topology, scratch).await?;
        Ok(Environment(Arc::new(environment)))
    }
}

/// An image that is in the cache, for the machines of a topology.
#[derive(Clone, Debug)]
pub struct ReadyImage {
    /// What it holds.
    pub contents: ImageContents,
    /// The machines that boot it, sorted.
    pub machines: Vec<String>,
    /// Its key on the shelf `IMAGES`.
    pub key: ContentKey,
    /// Whether it was there already.
    pub was_there: bool,
}

impl From<internal::ReadyImage> for ReadyImage {
    fn from(image: internal::ReadyImage) -> Self {
        Self {
            contents: image.contents.into(),
            machines: image.machines,
            key: image.key,
            was_there: image.was_there,
        }
    }
}

/// Builds or finds the images of a topology's machines, each of them once, for runs with the distribution's kernel.
///
/// Dropped, it goes on with the image that it is at.
#[boxed]
pub async fn build_images(topology: &Topology) -> Result<Vec<ReadyImage>, UnfitError> {
    let images = internal::build_images(&topology.clone().into()).await?;
    Ok(images.into_iter().map(Into::into).collect())
}
