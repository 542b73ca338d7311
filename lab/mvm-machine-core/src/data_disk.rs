//! A machine's private disk: copy-on-write over a cached, empty ext4 file system that all disks of its size share. Or over
//! nothing, for guests that make of it what they want.
//!
//! It is served over a socket by `mvm-disk`, so that it can lose power and fail, and nothing lies above that server: what a
//! guest writes would pass it by. How disks are kept in folders is in [`crate::kept_disk`].

mod qcow2;

use std::{
    fmt, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use mvm_agent::{
    boot::{Mount, MountSource},
    protocol::Layers,
};
use mvm_disk::{Chain, Disk, DiskId, Layer, LayerError, Server, ServerError};

use crate::{
    cache::{Cache, ContentKey, Lease, Shelf},
    descriptors,
    elf::find_program,
    files::{self, FileError, Naming},
    stepping::Conductor,
};

/// Empty file systems, by size.
pub const DATA_DISKS: Shelf = Shelf {
    name: "data-disks",
    unused_max: Some(Duration::from_secs(14 * 24 * 3600)),
};
const FIXED_UUID: &str = "6d766d2d-6369-4000-8000-000000000001";
pub(crate) const TEMPLATE_NAME: &str = "ext4.img";
/// The serial number by which a guest finds its private disk.
const DATA_SERIAL: &str = "data";
/// What QEMU calls that disk.
pub(crate) const DATA_DRIVE: &str = DATA_SERIAL;
/// Where a guest finds its private disk.
pub(crate) const MOUNT_POINT: &str = "/data";
/// Where one with a root of its own has the disk's file system, which holds the layers of its folders.
pub const LAYERS_MOUNT_POINT: &str = "/run/mvm/disk";
/// What such a machine keeps across crashes. Most else lies below `/var` in it.
const OWN_FOLDERS: &[&str] = &["/etc", "/var"];
/// What lies on the disk as it is, so that it can be exported by NFS.
const PLAIN_FOLDERS: &[&str] = &["/data", "/home", "/srv"];

/// A data disk could not be made.
#[derive(Debug, thiserror::Error)]
pub enum DataDiskError {
    /// The host has no mke2fs.
    #[error("could not find mke2fs, which formats data disks; install the package e2fsprogs")]
    NoFormatter,
    /// mke2fs failed.
    #[error("could not format a data disk: mke2fs gave {evidence}")]
    Format {
        /// How it ended and what it said.
        evidence: String,
    },
    /// The files that hold what guests write could not be used.
    #[error("could not {0}")]
    Overlay(#[from] LayerError),
    /// The server of the disks refused.
    #[error("could not {0}")]
    Server(#[from] ServerError),
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
}

/// A private disk. It is there, with what was written to it, as long as a clone of this is.
#[derive(Clone)]
pub struct DataDisk {
    /// Its folder and its name. No file has this path: the disk's layers lie beside it.
    pub path: PathBuf,
    /// The size the guest sees.
    pub bytes: u64,
    served: Arc<Served>,
}

struct Served {
    server: Server,
    id: DiskId,
    name: String,
    folder: PathBuf,
}

impl Drop for Served {
    fn drop(&mut self) {
        // With its files.
        drop(self.server.remove(self.id));
    }
}

/// Starts a server for disks, and makes room for the files that it will have open. It ends with its last disk.
///
/// On virtual time, it returns the conductor's server.
pub fn serve() -> Result<Server, DataDiskError> {
    descriptors::make_room();
    Ok(match Conductor::current() {
        Some(conductor) => conductor.disks()?,
        None => Server::start()?,
    })
}

impl DataDisk {
    /// Makes a new disk with an empty ext4 file system and a server of its own. What is written to it lies beside `path`,
    /// after whose file it is named. It takes the space that the guest will write, not more, and reads through to the cache
    /// while the lease lives. Blocks.
    pub fn create(
        cache: &Cache,
        path: &Path,
        bytes: u64,
    ) -> Result<(DataDisk, Lease), DataDiskError> {
        let (folder, name) = place(path);
        DataDisk::formatted(&serve()?, cache, folder, &name, bytes)
    }

    /// Makes a new disk with nothing on it, else as [`DataDisk::create`] does.
    pub fn empty(path: &Path, bytes: u64) -> Result<DataDisk, DataDiskError> {
        let (folder, name) = place(path);
        DataDisk::over(&serve()?, folder, &name, Chain::empty(bytes))
    }

    /// Makes a new disk with an empty ext4 file system that `server` serves under `name`. What is written to it lies in
    /// `folder`. Blocks.
    pub fn formatted(
        server: &Server,
        cache: &Cache,
        folder: &Path,
        name: &str,
        bytes: u64,
    ) -> Result<(DataDisk, Lease), DataDiskError> {
        let lease = template(cache, bytes, server.is_stepped())?;
        let template = Layer::raw(&lease.path().join(TEMPLATE_NAME))?;
        let chain = Chain::new(bytes, vec![template])?;
        let disk = DataDisk::over(server, folder, name, chain)?;
        Ok((disk, lease))
    }

    /// Makes a new disk that begins with what `chain` holds, which does not change.
    pub fn over(
        server: &Server,
        folder: &Path,
        name: &str,
        chain: Chain,
    ) -> Result<DataDisk, DataDiskError> {
        DataDisk::served(server, name, Disk::new(chain, folder)?)
    }

    /// Makes another disk of the same server that begins with what this one holds. It lies beside `path`, after whose file it
    /// is named. Blocks.
    pub fn overlay(&self, path: &Path) -> Result<DataDisk, DataDiskError> {
        let (folder, name) = place(path);
        DataDisk::over(self.server(), folder, &name, self.seal()?)
    }

    /// Makes another disk of the same server, with the same name, that begins with what `chain` holds.
    pub fn with_content(&self, chain: Chain) -> Result<DataDisk, DataDiskError> {
        let Served {
            server,
            name,
            folder,
            ..
        } = &*self.served;
        DataDisk::over(server, folder, name, chain)
    }

    /// Serves a disk under `name`.
    pub fn served(server: &Server, name: &str, disk: Disk) -> Result<DataDisk, DataDiskError> {
        let (bytes, folder) = (disk.size_bytes(), disk.folder().to_owned());
        let (id, path) = (server.add(name, disk)?, folder.join(name));
        let served = Arc::new(Served {
            server: server.clone(),
            id,
            name: name.to_owned(),
            folder,
        });
        Ok(DataDisk {
            path,
            bytes,
            served,
        })
    }

    /// The name under which it is served.
    pub fn name(&self) -> &str {
        &self.served.name
    }

    /// Who serves it.
    pub fn server(&self) -> &Server {
        &self.served.server
    }

    /// By what its server knows it.
    pub fn id(&self) -> DiskId {
        self.served.id
    }

    /// Freezes what it holds, with all that was written; it goes on above that. Blocks.
    pub fn seal(&self) -> Result<Chain, DataDiskError> {
        Ok(self.server().seal(self.id())?)
    }

    /// Has the machine that uses `other` use this disk from now on, which has the same size. The machine does not notice, so
    /// it must stand still or have the disk unmounted.
    pub fn take_machine_of(&self, other: &DataDisk) -> Result<(), DataDiskError> {
        Ok(other
            .server()
            .pass_on(other.id(), self.server(), self.id())?)
    }

    /// Makes the socket through which a new QEMU reads and writes it, unless another one does.
    pub(crate) fn connect(&self) -> io::Result<OwnedFd> {
        self.server().connect(self.id()).map_err(io::Error::other)
    }

    /// How a guest mounts its private disk.
    pub fn mount() -> Mount {
        Mount {
            source: MountSource::Disk {
                serial: DATA_SERIAL.to_owned(),
            },
            target: MOUNT_POINT.to_owned(),
            filesystem: "ext4".to_owned(),
            read_only: false,
            optional: false,
        }
    }

    /// How a guest with a root of its own keeps its changes on its private disk.
    pub fn layers() -> Layers {
        Layers {
            disk: Mount {
                target: LAYERS_MOUNT_POINT.to_owned(),
                ..DataDisk::mount()
            },
            folders: owned(OWN_FOLDERS),
            plain: owned(PLAIN_FOLDERS),
        }
    }

    /// How a container machine keeps all changes of its root on its private disk.
    #[doc(hidden)]
    pub fn container_layers() -> Layers {
        Layers {
            folders: owned(&[mvm_agent::container::WHOLE_ROOT]),
            plain: Vec::new(),
            ..DataDisk::layers()
        }
    }
}

impl PartialEq for DataDisk {
    /// Whether both are the same disk, not whether they hold the same.
    fn eq(&self, other: &DataDisk) -> bool {
        Arc::ptr_eq(&self.served, &other.served)
    }
}

impl Eq for DataDisk {}

impl fmt::Debug for DataDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DataDisk")
            .field("name", &self.served.name)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

fn owned(folders: &[&str]) -> Vec<String> {
    folders.iter().map(|folder| (*folder).to_owned()).collect()
}

/// The folder and the name of a file.
fn place(path: &Path) -> (&Path, String) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    (folder.unwrap_or(Path::new(".")), name.into_owned())
}

/// Finds or formats the empty file system of a size.
pub(crate) fn template(cache: &Cache, bytes: u64, is_fixed: bool) -> Result<Lease, DataDiskError> {
    cache.lease_entry(DATA_DISKS, &template_key(bytes, is_fixed), |place| {
        format(&place.join(TEMPLATE_NAME), bytes, is_fixed)
    })
}

pub(crate) fn template_key(bytes: u64, is_fixed: bool) -> ContentKey {
    let kind = match is_fixed {
        true => "fixed ext4 template 1",
        false => "ext4 template 1",
    };
    ContentKey::of(kind).number(bytes).finish()
}

/// With `is_fixed`, the same mke2fs writes the same bytes each time.
fn format(path: &Path, bytes: u64, is_fixed: bool) -> Result<(), DataDiskError> {
    let formatter: PathBuf = find_program("mke2fs").map_err(|_| DataDiskError::NoFormatter)?;
    files::create(path)?.set_len(bytes).naming("size", path)?;
    let mut command = Command::new(formatter);
    // Tables are initialised lazily so that the image stays sparse.
    let mut extended = "lazy_itable_init=1,lazy_journal_init=1".to_owned();
    if is_fixed {
        let time = mvm_clock::EPOCH.as_secs().to_string();
        command
            .args(["-U", FIXED_UUID])
            .env("E2FSPROGS_FAKE_TIME", time);
        // Whether the host's file system can discard would otherwise show in the result.
        extended += &format!(",nodiscard,hash_seed={FIXED_UUID}");
    }
    let output = command
        // Without reserved blocks.
        .args(["-q", "-t", "ext4", "-m", "0", "-E", &extended, "-L", "data"])
        .arg(path)
        .output()
        .naming("run mke2fs on", path)?;
    if output.status.success() {
        return Ok(());
    }
    let evidence = format!(
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Err(DataDiskError::Format { evidence })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn used_bytes(folder: &Path) -> u64 {
        let files = std::fs::read_dir(folder).unwrap();
        files
            .map(|file| file.unwrap().metadata().unwrap().blocks() * 512)
            .sum()
    }

    #[test]
    fn an_overlay_begins_with_what_the_disk_below_holds() {
        let folder = tempfile::tempdir().unwrap();
        let mut written = Disk::new(Chain::empty(1 << 20), folder.path()).unwrap();
        written.write(4096, vec![1; 512]).unwrap();
        let below = DataDisk::served(&serve().unwrap(), "below", written).unwrap();
        let over = below.overlay(&folder.path().join("over")).unwrap();
        assert_eq!((over.name(), over.bytes), ("over", 1 << 20));
        drop(below);
        let held = Disk::new(over.seal().unwrap(), folder.path()).unwrap();
        let mut found = [0; 512];
        held.read(4096, &mut found).unwrap();
        assert_eq!(found, [1; 512]);
    }

    #[test]
    fn a_disk_is_small_until_written_and_its_base_is_a_whole_file_system() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache::at(folder.path().join("cache")).unwrap();
        let disks = folder.path().join("disks");
        std::fs::create_dir(&disks).unwrap();
        let (disk, lease) = DataDisk::create(&cache, &disks.join("data"), 256 << 20).unwrap();
        assert_eq!((disk.name(), disk.bytes), ("data", 256 << 20));
        assert!(used_bytes(&disks) < 1 << 20);
        let base = lease.path().join(TEMPLATE_NAME);
        let metadata = std::fs::metadata(&base).unwrap();
        assert_eq!(metadata.len(), 256 << 20);
        assert!(
            metadata.blocks() * 512 < 32 << 20,
            "{} blocks are used",
            metadata.blocks()
        );
        let checked = Command::new(find_program("e2fsck").unwrap())
            .args(["-fn"])
            .arg(&base)
            .output()
            .unwrap();
        assert!(checked.status.success(), "{checked:?}");
        let clone = disk.clone();
        assert_eq!(clone, disk);
        drop(disk);
        assert_eq!(std::fs::read_dir(&disks).unwrap().count(), 1);
        drop(clone);
        assert_eq!(std::fs::read_dir(&disks).unwrap().count(), 0);
    }
}
