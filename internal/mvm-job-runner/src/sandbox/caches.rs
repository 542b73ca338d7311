//! Folders that outlive a sandbox. Each is a file system in a file of the host, which the machine
//! uses copy-on-write.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
};

use mvm_disk::Layer;
use mvm_lab_core::ExitStatus;
use mvm_machine_core::data_disk::DataDisk;

use super::{Sandbox, SandboxError, host_error};

/// A named cache.
pub(crate) struct CacheDisk {
    /// The name of the cache.
    pub(crate) name: String,
    /// The disk image. It need not exist, and must be on the file system of the current directory.
    pub(crate) file: PathBuf,
    /// The size limit. The disk is twice as large, so that old content never takes the space that a
    /// job needs.
    pub(crate) mib: u32,
    /// The absolute path in the machine.
    pub(crate) target: PathBuf,
    /// Whether the machine's changes are discarded.
    pub(crate) is_read_only: bool,
}

impl Sandbox {
    pub(super) fn insert_caches(&mut self) -> Result<(), SandboxError> {
        for (cache, index) in self.plan.caches.iter().zip(1..) {
            let empty = self.disk(index);
            match Layer::raw(&cache.file) {
                Ok(kept) if kept.size_bytes() == empty.bytes => self.insert(index, kept)?,
                _ => {
                    let new = DataDisk::formatted(
                        empty.server(),
                        self.lab.cache(),
                        self.lab.scratch_folder(),
                        empty.name(),
                        empty.bytes,
                    );
                    let (disk, lease) = new.map_err(host_error)?;
                    self.machine().replace_empty_disk(index, disk);
                    self.leases.push(lease);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn mount_caches(&self, owner: &str) -> Result<(), SandboxError> {
        for (cache, index) in self.plan.caches.iter().zip(1..) {
            let words = [
                "mount_cache",
                &device(index),
                &cache.target.to_string_lossy(),
                owner,
            ];
            if self.step(&words).await?.trim() == "damaged" {
                // No command has run yet, so a fork cannot cause this. The file may be new.
                let _ = fs::remove_file(&cache.file);
                return Err(host_error(format_args!(
                    "could not mount the cache {}, which is empty from now on",
                    cache.name
                )));
            }
        }
        Ok(())
    }

    /// Saves the caches if the command succeeded. A cache that exceeds its limit is emptied in any
    /// case.
    pub(crate) async fn close_caches(&self, status: ExitStatus) {
        for (cache, index) in self
            .plan
            .caches
            .iter()
            .zip(1..)
            .filter(|(cache, _)| !cache.is_read_only)
        {
            let closed = match self.step(&["close_cache", &device(index)]).await {
                Ok(state) if state.trim() == "full" => {
                    // The file may not exist yet.
                    let _ = fs::remove_file(&cache.file);
                    Err(host_error(format_args!(
                        "it exceeds its {} MiB, and starts empty next time; raise cache_mib",
                        cache.mib
                    )))
                }
                Ok(_) if status.success() => self.save(cache, index).await,
                other => other.map(drop),
            };
            if let Err(error) = closed {
                tracing::warn!("the cache {} is not saved: {error}", cache.name);
            }
        }
    }

    /// Replaces the cache's file atomically. Machines that use the old file keep it open.
    async fn save(&self, cache: &CacheDisk, index: usize) -> Result<(), SandboxError> {
        let (disk, new, path) = (
            self.disk(index),
            self.machine().scratch_file("cache"),
            cache.file.clone(),
        );
        let saving = mvm_clock::blocking(move || {
            let file = File::create(&new)?;
            disk.seal().map_err(io::Error::other)?.export(&file)?;
            file.sync_all()?;
            fs::create_dir_all(path.with_file_name(""))?;
            fs::rename(new, path)
        });
        saving.await.map_err(host_error)?.map_err(host_error)
    }
}

fn device(index: usize) -> String {
    format!(
        "vd{}",
        ('b'..='z')
            .nth(index)
            .expect("a machine has at most eight such disks")
    )
}
