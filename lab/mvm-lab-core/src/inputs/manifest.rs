//! The description of a run's kept inputs. Only the same mvm-ci needs to read more than its tools.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use mvm_inputs::{Blob, FileTree};
use mvm_machine_core::{
    cache::{Cache, ContentKey},
    recorded::agent_key,
};
use mvm_topology::Definition;
use serde::{Deserialize, Serialize};

use crate::container::{Access, ImageSettings};

/// A test as it was read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TestFiles {
    /// Its definition, followed by any that the loader read for another workload.
    pub definitions: Vec<Definition>,
    /// Its topology or compose files, and its script.
    pub files: Vec<PathBuf>,
}

impl TestFiles {
    pub(super) fn directory(&self) -> &Path {
        let first = self.files.first().and_then(|file| file.parent());
        first.unwrap_or(Path::new("/"))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) tools: Tools,
    pub(super) test: TestFiles,
    pub(super) working_directory: PathBuf,
    /// The files of the script and the client. Links were followed.
    pub(super) sources: KeptFiles,
    /// The files that the topology copies into machines.
    pub(super) copies: KeptFiles,
    pub(super) machines: Machines,
    pub(super) clients: FileTree,
}

pub(super) type KeptFiles = BTreeMap<PathBuf, (Access, Kept)>;

#[derive(Serialize, Deserialize)]
pub(super) enum Kept {
    /// All of its entries are kept too.
    Directory,
    Link(PathBuf),
    /// It has no hash if its content was lost during the run.
    File(Option<Blob>),
}

/// A file's path in the cache that recorded it, and its content.
pub(super) type CachedFile = (PathBuf, Blob);

#[derive(Serialize, Deserialize)]
pub(super) struct Machines {
    pub(super) kernel: CachedFile,
    pub(super) release: String,
    /// By the name of a machine's version.
    pub(super) images: BTreeMap<String, KeptImage>,
    /// Empty file systems, by size.
    pub(super) file_systems: BTreeMap<u64, Blob>,
    pub(super) mke2fs: ContentKey,
}

#[derive(Serialize, Deserialize)]
pub(super) struct KeptImage {
    /// Guests see it at an upgrade, so it must not change.
    pub(super) key: Blob,
    pub(super) initramfs: CachedFile,
    /// The programs, the root of Debian, and the root of a container.
    pub(super) disks: [Option<CachedFile>; 3],
    pub(super) container: Option<ImageSettings>,
}

/// The versions of the programs that are not kept.
#[derive(Serialize, Deserialize)]
pub(super) struct Tools {
    pub(super) mvm_ci: String,
    pub(super) qemu: String,
    pub(super) agent: ContentKey,
}

impl Tools {
    pub(super) fn of_host(cache: &Cache, qemu: &Path, qemu_version: &str) -> io::Result<Tools> {
        let describe = |version: &str, file: &Path| {
            let key = cache.file_key(file).map_err(io::Error::other)?;
            io::Result::Ok(format!("{version} (build {})", key.short()))
        };
        Ok(Tools {
            mvm_ci: describe(env!("CARGO_PKG_VERSION"), Path::new("/proc/self/exe"))?,
            qemu: describe(qemu_version, qemu)?,
            agent: agent_key(),
        })
    }
}

/// Removes the builds, whose settings may have secrets, and the warnings.
pub(super) fn remove_builds(definition: &mut Definition) {
    definition.warnings.clear();
    definition.topology.builds.clear();
    for machine in &mut definition.topology.machines {
        let later = machine
            .upgrades
            .iter_mut()
            .flat_map(|it| &mut it.config.container);
        for container in later.chain(&mut machine.container) {
            container.builds.clear();
        }
    }
}

/// Returns whether a path is in git's own directory, which may have credentials.
pub(super) fn is_of_git(path: &Path) -> bool {
    path.iter().any(|name| name == ".git")
}

pub(super) fn has_content(cache: &Cache, path: &Path, blob: &Blob) -> bool {
    path.is_file() && cache.file_key(path).is_ok_and(|key| key == *blob.key())
}
