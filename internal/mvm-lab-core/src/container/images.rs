//! Container images in the cache, and the digests that a run has used.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    time::{Duration, Instant},
};

use mvm_machine_core::{
    cache::{Cache, Entry, Freed},
    container::{ROOTS, Root, RootError},
    status::Status,
};
use mvm_oci::{Options, SourceError, Store};
use mvm_text::listed;
use mvm_topology::{Build, ContainerImage};
use parking_lot::Mutex;

pub use crate::run_folder::DIGESTS;
pub use mvm_oci::{Image, Source};

/// The cache's folder for names, manifests and downloads.
const STORE_FOLDER: &str = "container-images";
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// An image could not be obtained.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The name is not valid.
    #[error(transparent)]
    Name(#[from] SourceError),
    /// The image could not be found or pulled.
    #[error(transparent)]
    Pull(#[from] mvm_oci::Error),
    /// A compose file builds the image, and it does not exist yet.
    #[error(
        "{place}: the image {image} is not built, and mvm-ci builds none. Run `docker compose build` first, or set `image` to archive:FILE or oci:DIR"
    )]
    NotBuilt {
        /// The file and line.
        place: String,
        /// The name of the image.
        image: String,
    },
    /// An image of a compose file could not be found or pulled.
    #[error("{place}: {source}")]
    At {
        /// The file and line.
        place: String,
        /// The cause.
        source: mvm_oci::Error,
    },
    /// Its root file system could not be imported.
    #[error(transparent)]
    Root(#[from] RootError),
    /// The runtime for pulling did not start.
    #[error("could not start the thread that pulls images: {0}")]
    Runtime(#[source] io::Error),
}

impl ImageError {
    /// Returns whether the image itself is the cause, and neither the host nor the network.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Name(_) | Self::NotBuilt { .. } => true,
            Self::Pull(source) | Self::At { source, .. } => source.is_permanent(),
            Self::Root(RootError::Stream(error)) => error
                .get_ref()
                .and_then(|cause| cause.downcast_ref())
                .is_some_and(mvm_oci::Error::is_permanent),
            Self::Root(_) | Self::Runtime(_) => false,
        }
    }
}

/// Whether a name that was resolved before is resolved again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Uses the earlier result.
    Cached,
    /// Queries the source again.
    Newest,
}

/// Finds the image of a container and its root in the cache, or pulls it. Blocks.
pub fn obtain(
    cache: &Cache,
    container: &ContainerImage,
    freshness: Freshness,
) -> Result<(Image, Root), ImageError> {
    let source: Source = container.image.parse()?;
    let status = Status::new(format_args!("looking for the image {source}"));
    let mut options = Options::from_env();
    options.is_local_only = container.build == Build::Unnamed;
    let logged = Mutex::new(Instant::now());
    let store =
        Store::with_options(cache.root().join(STORE_FOLDER), options).on_progress(move |text| {
            status.set(text);
            // For logs without a terminal.
            let mut logged = logged.lock();
            if logged.elapsed() > PROGRESS_LOG_INTERVAL {
                tracing::info!("{text}");
                *logged = Instant::now();
            }
        });
    // Use a separate runtime, because the run's runtime shuts down if the run is interrupted.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(ImageError::Runtime)?;
    let image = runtime.block_on(async {
        match (&container.digest, freshness) {
            (Some(digest), _) => store.resolve_digest(&source, digest).await,
            (None, Freshness::Cached) => store.resolve(&source).await,
            (None, Freshness::Newest) => store.refresh(&source).await,
        }
    });
    let image = image.map_err(|error| explain(error, container))?;
    let root = Root::obtain(cache, &image.root_key(), |stream| {
        tracing::info!("importing {source} (first use only)");
        runtime
            .block_on(store.write_root(&image, stream))
            .map_err(|error| {
                if error.is_output() {
                    io::ErrorKind::BrokenPipe.into()
                } else {
                    io::Error::other(error)
                }
            })
    })?;
    Ok((image, root))
}

fn explain(error: mvm_oci::Error, container: &ContainerImage) -> ImageError {
    let Some(place) = container.place.clone() else {
        return error.into();
    };
    if container.build != Build::No && error.is_missing() {
        ImageError::NotBuilt {
            place,
            image: container.image.clone(),
        }
    } else {
        ImageError::At {
            place,
            source: error,
        }
    }
}

/// Lists the images whose root is this entry of the cache.
pub fn of_entry<'i>(entry: &Entry, images: &'i [Image]) -> impl Iterator<Item = &'i Image> {
    images
        .iter()
        .filter(|image| entry.shelf == ROOTS && Root::key(&image.root_key()) == entry.key)
}

/// Lists the images that have been resolved.
pub fn list(cache: &Cache) -> Result<Vec<Image>, ImageError> {
    Ok(Store::new(cache.root().join(STORE_FOLDER)).list()?)
}

/// Removes the `named` images, or all if the list is empty, except those in use. A root file system
/// is kept while another image shares it.
pub fn remove(cache: &Cache, named: &[Source]) -> Result<Freed, ImageError> {
    let (images, mut freed) = (list(cache)?, Freed::default());
    let is_selected = |image: &Image| named.is_empty() || named.contains(&image.source);
    let mut in_use = Vec::new();
    for entry in cache.entries(&[ROOTS]) {
        let owners = Vec::from_iter(of_entry(&entry, &images));
        if !named.is_empty() && (owners.is_empty() || !owners.iter().copied().all(is_selected)) {
            continue;
        }
        if cache.remove(ROOTS, &entry.key) {
            freed.entries += 1;
            freed.bytes += entry.bytes;
        } else {
            tracing::warn!(
                "an image is in use, and stays: {}",
                listed(owners.iter().map(|image| &image.source))
            );
            in_use.extend(owners);
        }
    }
    let keep = |image: &Image| {
        !is_selected(image) || in_use.iter().any(|used| used.source == image.source)
    };
    freed.bytes += Store::new(cache.root().join(STORE_FOLDER)).prune(keep)?;
    Ok(freed)
}

/// Reads the digests of a run folder. A run without containers has none.
pub fn read_digests(folder: &Path) -> io::Result<BTreeMap<String, String>> {
    match std::fs::read(folder.join(DIGESTS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}
