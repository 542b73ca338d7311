//! A resolved image.

use crate::config::Config;
use crate::digest::Digest;
use crate::manifest::{Contents, Descriptor};
use crate::merge;
use crate::source::Source;

/// One version of an image. Its layers may not have been downloaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The name that was resolved.
    pub source: Source,
    /// `sha256:...` of the index or manifest that the name pointed to. For Docker archives and local images, it is the image's ID.
    pub digest: String,
    /// How to run the image.
    pub config: Config,
    pub(crate) diff_ids: Vec<Digest>,
    pub(crate) blobs: Option<Vec<Descriptor>>,
}

impl Image {
    pub(crate) fn new(source: &Source, digest: &Digest, contents: Contents) -> Self {
        Self {
            source: source.clone(),
            digest: digest.to_string(),
            config: contents.config,
            diff_ids: contents.diff_ids,
            blobs: contents.blobs,
        }
    }

    /// A cache key in hexadecimal. Images with the same key have the same root, whatever their source, compression and configuration.
    pub fn root_key(&self) -> String {
        let layers: String = self.diff_ids.iter().map(Digest::hex).collect();
        let key = format!("merger {}\n{layers}", merge::VERSION);
        Digest::of(key.as_bytes()).hex().to_owned()
    }
}
