//! Makes a test of kept inputs. The manifest may be a stranger's, so its paths only name places in
//! a private directory, and its images get a cache of their own.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Permissions},
    io::{self, Read as _},
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use mvm_inputs::{Blob, Index, RUN_BYTES_MAX, Store};
use mvm_machine_core::{
    cache::{Cache, ContentKey, Lease},
    files::FileError,
    process::PathGuard,
    recorded,
};
use mvm_text::quoted;
use mvm_topology::PathRole;
use serde::{Deserialize, de::DeserializeOwned};

use super::manifest::{
    CachedFile, Kept, KeptFiles, Machines, Manifest, TestFiles, Tools, has_content, is_of_git,
    remove_builds,
};
use crate::{
    environment::{RecordedHost, UnfitError, find_qemu},
    scratch,
    storage::RECORDED,
};

/// The limit for a manifest or an exported file system, which are read into memory.
const READ_BYTES_MAX: u64 = 256 << 20;
const SOURCES: &str = "sources";
const COPIES: &str = "copies";
const DISK: &str = "an empty disk";

/// The recorded inputs of a run cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum InputsError {
    /// The input with this name is not available.
    #[error("could not use the recorded inputs: {} is not kept on this host", quoted(.0))]
    Missing(String),
    /// The images have another agent.
    #[error("could not use the recorded inputs: they need mvm-ci {}, and this is {current}", .recorded.escape_debug())]
    Agent {
        /// The version that recorded them.
        recorded: String,
        /// The version of this program.
        current: String,
    },
    /// The host cannot run a lab.
    #[error(transparent)]
    Unfit(#[from] UnfitError),
    /// They are invalid, or could not be extracted.
    #[error("could not use the recorded inputs: {0}")]
    Io(#[from] io::Error),
}

impl From<FileError> for InputsError {
    fn from(error: FileError) -> Self {
        InputsError::Unfit(error.into())
    }
}

/// The extracted inputs of a run. Dropping them removes the files.
pub struct RecordedInputs {
    test: TestFiles,
    pub(super) index: Index,
    pub(super) host: Arc<RecordedHost>,
    working_directory: PathBuf,
    sources: KeptFiles,
    pub(super) tree: PathGuard,
    _leases: Vec<Lease>,
}

impl RecordedInputs {
    /// Extracts the inputs of a run directory, unless it has kept none. Warns if mvm-ci or QEMU
    /// differ from the run's. Blocks.
    pub fn open(run: &Path, is_trusted: bool) -> Result<Option<RecordedInputs>, InputsError> {
        let Some(mut index) = Index::read(run)? else {
            return Ok(None);
        };
        index.is_untrusted = !is_trusted || mvm_inputs::is_untrusted(run)?;
        let (cache, qemu) = find_qemu()?;
        let reader = Reader::new(&cache, &index, !index.is_untrusted);
        reader.check_tools(&Tools::of_host(
            &cache,
            &qemu.path,
            &qemu.version.to_string(),
        )?)?;
        let Manifest {
            mut test,
            working_directory,
            sources,
            copies,
            machines,
            clients,
            ..
        } = reader.manifest()?;
        let tree = scratch::folder_in(&cache)?;
        reader.extract_test(&mut test, &sources, &copies, tree.path())?;
        for (path, entry) in &clients {
            if let Some(blob) = entry.blob().filter(|_| !is_trusted) {
                reader.stored(path, blob)?;
            }
        }
        let (own_cache, leases) = reader.cache_for(&machines)?;
        let file = |(path, blob): &CachedFile| match &own_cache {
            Some(cache) => cache.root().join(blob.key().as_str()),
            None => path.clone(),
        };
        let kernel = recorded::kernel(file(&machines.kernel), machines.release);
        let mut images = BTreeMap::new();
        for (name, kept) in machines.images {
            let disks = kept.disks.map(|disk| disk.as_ref().map(file));
            let image = recorded::image(
                &kernel,
                file(&kept.initramfs),
                disks,
                kept.key.key().clone(),
            );
            images.insert(name, (Arc::new(image), kept.container.map(Arc::new)));
        }
        let root = tree.path().join(COPIES);
        let access = copies
            .iter()
            .map(|(path, (access, _))| (within(&root, path), *access));
        let host = Arc::new(RecordedHost {
            cache: own_cache.unwrap_or(cache),
            kernel,
            images,
            mke2fs: machines.mke2fs,
            access: Arc::new(access.collect()),
            clients,
            is_trusted,
        });
        Ok(Some(RecordedInputs {
            test,
            index,
            host,
            working_directory,
            sources,
            tree,
            _leases: leases,
        }))
    }

    /// Returns the test. It has no builds, and all of its paths are in the private directory.
    pub const fn test(&self) -> &TestFiles {
        &self.test
    }

    /// Returns the kept file for a path that a script has named, possibly from another directory.
    pub(super) fn find(&self, path: &Path) -> Option<PathBuf> {
        let here = std::env::current_dir().ok()?;
        let moved = self
            .working_directory
            .join(path.strip_prefix(here).unwrap_or(path));
        let kept = [path, &moved]
            .into_iter()
            .find(|it| self.sources.contains_key(*it))?;
        Some(within(&self.tree.path().join(SOURCES), kept))
    }
}

/// Finds the content of an index.
pub(super) struct Reader<'a> {
    cache: &'a Cache,
    manifest: Blob,
    /// A pack must not get at other blobs of the store by their hashes.
    blobs: BTreeSet<Blob>,
    /// Whether this user made the run, so that its paths may be used on the host.
    is_own: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(cache: &'a Cache, index: &Index, is_own: bool) -> Reader<'a> {
        let blobs = index.blobs().map(|(_, blob)| blob.clone()).collect();
        Reader {
            cache,
            manifest: index.manifest.clone(),
            blobs,
            is_own,
        }
    }

    pub(super) fn manifest<T: DeserializeOwned>(&self) -> Result<T, InputsError> {
        let text = self.read("the test", &self.manifest)?;
        Ok(serde_json::from_slice(&text).map_err(io::Error::from)?)
    }

    pub(super) fn check_tools(&self, now: &Tools) -> Result<(), InputsError> {
        #[derive(Deserialize)]
        struct Header {
            tools: Tools,
        }
        let Header { tools } = self.manifest()?;
        if tools.agent != now.agent {
            let (recorded, current) = (tools.mvm_ci, now.mvm_ci.clone());
            return Err(InputsError::Agent { recorded, current });
        }
        for (name, then, now) in [
            ("mvm-ci", tools.mvm_ci, &now.mvm_ci),
            ("QEMU", tools.qemu, &now.qemu),
        ] {
            if then != *now {
                let then = then.escape_debug();
                tracing::warn!("{name} differs: the run used {then}, and this is {now}");
            }
        }
        Ok(())
    }

    /// Writes the files below `tree`, and moves all paths of `test` there.
    pub(super) fn extract_test(
        &self,
        test: &mut TestFiles,
        sources: &KeptFiles,
        copies: &KeptFiles,
        tree: &Path,
    ) -> Result<(), InputsError> {
        let [of_sources, of_copies, absent] = [SOURCES, COPIES, "absent"].map(|it| tree.join(it));
        self.extract(sources, &of_sources)?;
        self.extract(copies, &of_copies)?;
        // Links come last, and their parents exist, so nothing is written through one.
        for (path, (_, kept)) in copies {
            if let Kept::Link(target) = kept {
                symlink(target, within(&of_copies, path))?;
            }
        }
        let real = tree.canonicalize()?.join(COPIES);
        let mut missing = test.definitions.is_empty().then(|| "the test".to_owned());
        for definition in &mut test.definitions {
            remove_builds(definition);
            definition.visit_paths(&mut |role, path| {
                let root = match role {
                    PathRole::Copied => &of_copies,
                    PathRole::Script if sources.contains_key(path) => &of_sources,
                    PathRole::ClientDirectory => &of_sources,
                    PathRole::Script | PathRole::Image | PathRole::Unused => &absent,
                };
                let place = within(root, path);
                // A run follows the links in this path, but none below it.
                if role == PathRole::Copied
                    && place.canonicalize().ok() != Some(within(&real, path))
                    || role == PathRole::ClientDirectory && fs::create_dir_all(&place).is_err()
                {
                    missing = Some(path.display().to_string());
                }
                *path = place;
            });
        }
        missing.map_or(Ok(()), |name| Err(InputsError::Missing(name)))?;
        for file in &mut test.files {
            *file = within(&of_sources, file);
        }
        if self.is_own {
            link_neighbors(sources, &of_sources);
        }
        let valid = test.definitions.iter().try_for_each(|it| it.validate());
        Ok(valid.map_err(io::Error::other)?)
    }

    /// Writes all but the links.
    fn extract(&self, files: &KeptFiles, root: &Path) -> Result<(), InputsError> {
        fs::create_dir(root)?;
        let mut bytes = 0;
        for (path, (access, kept)) in files {
            let place = within(root, path);
            fs::create_dir_all(place.parent().unwrap_or(root))?;
            let owners_bits = match kept {
                Kept::Directory => fs::create_dir_all(&place).map(|()| 0o700)?,
                Kept::File(blob) if !place.exists() => {
                    let blob = blob.as_ref().ok_or_else(|| missing(path));
                    match blob.and_then(|blob| self.locate(path, blob)) {
                        Err(_) if is_of_git(path) => continue,
                        content => bytes += fs::copy(content?, &place)?,
                    }
                    0o400
                }
                Kept::File(_) | Kept::Link(_) => continue,
            };
            fs::set_permissions(
                place,
                Permissions::from_mode(access.mode & 0o777 | owners_bits),
            )?;
            self.check_size(bytes)?;
        }
        Ok(())
    }

    /// A manifest can name one blob any number of times.
    fn check_size(&self, bytes: u64) -> io::Result<()> {
        let fits = self.is_own || bytes <= RUN_BYTES_MAX;
        Ok(fits.then_some(()).ok_or(io::ErrorKind::FileTooLarge)?)
    }

    /// Returns a cache for these machines alone, whose key follows from their content. The user's
    /// own run needs none while the user's cache has its files, and with them its snapshots.
    fn cache_for(&self, machines: &Machines) -> Result<(Option<Cache>, Vec<Lease>), InputsError> {
        let images = machines.images.values();
        let files = images.flat_map(|it| it.disks.iter().flatten().chain([&it.initramfs]));
        let files = files
            .chain([&machines.kernel])
            .map(|(path, blob)| (path, blob));
        let files = BTreeSet::from_iter(files);
        let lease = |(path, blob): &(&PathBuf, &Blob)| {
            self.cache
                .lease_around(path)
                .filter(|_| has_content(self.cache, path, blob))
        };
        let is_same = |(bytes, blob): (&u64, &Blob)| {
            recorded::export_file_system(self.cache, *bytes)
                .is_ok_and(|now| self.read(DISK, blob).is_ok_and(|then| then == now))
        };
        if self.is_own
            && let Some(leases) = files.iter().map(lease).collect()
            && machines.file_systems.iter().all(is_same)
        {
            return Ok((None, leases));
        }
        let mut contents = BTreeMap::new();
        for (path, blob) in files {
            contents.insert(blob.key().as_str(), self.locate(path, blob)?);
        }
        let text = serde_json::to_vec(machines).map_err(io::Error::from)?;
        let key = ContentKey::of("recorded machines").bytes(&text).finish();
        let lease = self.cache.lease_entry(RECORDED, &key, |place| {
            for (name, content) in &contents {
                let file = place.join(name);
                fs::hard_link(content, &file).or_else(|_| fs::copy(content, &file).map(drop))?;
            }
            Ok::<_, InputsError>(())
        })?;
        let cache = Cache::at(lease.path())?;
        let mut written = 0;
        for (bytes, blob) in &machines.file_systems {
            let blocks = self.read(DISK, blob)?;
            written += blocks.len() as u64;
            self.check_size(written)?;
            recorded::import_file_system(&cache, *bytes, &blocks)?;
        }
        Ok((Some(cache), vec![lease]))
    }

    fn locate(&self, path: &Path, blob: &Blob) -> Result<PathBuf, InputsError> {
        match self.stored(path, blob) {
            Err(_) if self.is_own && has_content(self.cache, path, blob) => Ok(path.to_owned()),
            stored => stored,
        }
    }

    fn stored(&self, name: &Path, blob: &Blob) -> Result<PathBuf, InputsError> {
        let store = Store::new(self.cache.clone());
        let found = self.blobs.get(blob).and_then(|blob| store.path(blob).ok());
        found.ok_or_else(|| missing(name))
    }

    fn read(&self, name: &str, blob: &Blob) -> Result<Vec<u8>, InputsError> {
        let (file, mut bytes) = (File::open(self.stored(name.as_ref(), blob)?)?, Vec::new());
        file.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

/// Lets a script or a client on the host find the files around it that were not kept, such as a
/// virtual environment.
fn link_neighbors(sources: &KeptFiles, root: &Path) {
    let parents = sources.keys().flat_map(|path| path.ancestors().skip(1));
    let is_partial = |path: &&Path| !sources.contains_key(*path) && !path.ends_with("..");
    let parents = BTreeSet::from_iter(parents.filter(is_partial));
    // A directory that is not in the tree yet would be reached through one of the new links.
    let places = parents.iter().map(|parent| (parent, within(root, parent)));
    for (parent, place) in Vec::from_iter(places.filter(|(_, place)| place.is_dir())) {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if place != root && entry.file_name() != "__pycache__" {
                // It fails for the names that were kept.
                let _ = symlink(entry.path(), place.join(entry.file_name()));
            }
        }
    }
}

fn missing(name: &Path) -> InputsError {
    InputsError::Missing(name.display().to_string())
}

/// Returns the place of `path` if `root` were the root directory.
fn within(root: &Path, path: &Path) -> PathBuf {
    let mut place = root.to_owned();
    for component in path.components() {
        match component {
            Component::Normal(name) => place.push(name),
            Component::ParentDir if place != root => _ = place.pop(),
            _ => {}
        }
    }
    place
}
