//! Brings the checkout and the artifacts of other jobs into a sandbox. The guest merges the two, so
//! the host never follows a link of the checkout.

use std::{
    fs::{self, File},
    io,
};

use mvm_disk::Layer;
use mvm_lab_core::container;
use mvm_topology::Content;

use super::{Sandbox, SandboxError, host_error};
use crate::output::print_status;

/// The place of the inputs until the caches are mounted. No commit can have this path.
pub(super) const STAGED_INPUTS: &str = ".git/mvm-ci-inputs";

impl Sandbox {
    /// Makes the inputs a part of the source, and returns whether they are in [`STAGED_INPUTS`].
    /// The caches must be inserted.
    pub(super) fn stage_inputs(&mut self) -> io::Result<bool> {
        let Some(inputs) = &self.plan.inputs else {
            return Ok(false);
        };
        let Some(source) = &self.plan.source else {
            self.plan.source = Some(inputs.clone());
            return Ok(false);
        };
        // A later job would take these inputs for its own.
        for cache in &mut self.plan.caches {
            let path = cache.target.strip_prefix(&self.plan.workspace);
            if path.is_ok_and(|path| inputs.join(path).exists()) && cache.own.take().is_some() {
                print_status(&format!(
                    "the cache {} will not be saved, because it gets artifacts of needed jobs",
                    cache.name
                ));
            }
        }
        if inputs.join(".git").is_dir() {
            tracing::warn!("the artifact .git of a needed job does not replace this checkout's");
            fs::remove_dir_all(inputs.join(".git"))?;
        }
        fs::rename(inputs, source.join(STAGED_INPUTS)).map(|()| true)
    }

    /// Packs the source onto the first disk, and returns the size of the archive.
    pub(super) async fn insert_source(&self) -> Result<u64, SandboxError> {
        let Some(source) = self.plan.source.clone() else {
            return Ok(0);
        };
        let path = self.machine().scratch_file("source");
        let file = File::create(&path).map_err(host_error)?;
        let packing = mvm_clock::blocking(move || {
            container::archive(
                &Content::Host(source.clone()),
                &container::CopyRules::default(),
                u64::MAX,
                None,
                io::BufWriter::new(file),
            )?;
            fs::remove_dir_all(source)
        });
        packing
            .await
            .map_err(host_error)?
            .map_err(|error| host_error(format_args!("could not pack the source: {error}")))?;
        let archive = Layer::raw(&path).map_err(host_error)?;
        let bytes = archive.size_bytes();
        if bytes > self.disk(0).bytes {
            return Err(SandboxError::Invalid(format!(
                "the source, with its history and inputs, is larger than the machine's disk of {} MiB",
                self.plan.disk_mib
            )));
        }
        self.insert(0, archive).map(|()| bytes)
    }
}
