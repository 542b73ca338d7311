//! Puts the inputs of a run into the store.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use mvm_inputs::{Blob, FileTree, Index, RUN_BYTES_MAX, Store};
use mvm_machine_core::{cache::Cache, image::Image, recorded::export_file_system};
use mvm_topology::{Content, Member};

use super::{
    capture::{Capture, HeldFile},
    manifest::{CachedFile, Kept, KeptFiles, KeptImage, Machines, Manifest, Tools, is_of_git},
};
use crate::{
    container::Access,
    environment::{CLIENTS, Environment, named_versions},
};

/// Keeps the inputs, and returns their index. Only a deterministic run has `clients`. Blocks.
pub(super) fn keep(
    capture: &Capture,
    environment: &Environment,
    members: &BTreeMap<String, Member>,
    clients: Option<FileTree>,
) -> io::Result<Index> {
    let cache = &environment.cache;
    let mut writer = Writer::new(cache, RUN_BYTES_MAX);
    // These come first, because they are the least likely to be found again.
    let (sources, copies) = (
        writer.files(&capture.sources)?,
        writer.files(&capture.copies)?,
    );
    for (path, entry) in clients.iter().flatten() {
        if let Some(blob) = entry.blob() {
            writer.stored(path.display().to_string(), blob);
        }
    }
    let (mut images, mut file_systems) = (BTreeMap::new(), BTreeMap::new());
    if clients.is_some() {
        let image = environment.client_image().map_err(io::Error::other)?;
        images.insert(CLIENTS.to_owned(), writer.image(CLIENTS, &image)?);
    }
    for (name, member) in named_versions(members) {
        let mut image = writer.image(&name, environment.image(&member.image))?;
        image.container = environment
            .container(&member.image)
            .map(|it| (**it).clone());
        images.insert(name, image);
        // `mvm-ci pack` warns of such a name.
        for mount in member.config.container.iter().flat_map(|it| &it.mounts) {
            if let Content::Host(path) = &mount.content
                && mount.target.starts_with("/run/secrets/")
                && let Ok(name) = path.canonicalize().map(|it| it.display().to_string())
                && let Some(blob) = writer.files.remove(&name)
            {
                writer.files.insert(format!("{name}, a secret"), blob);
            }
        }
    }
    for bytes in BTreeSet::from_iter(members.values().filter_map(Member::data_disk_bytes)) {
        let blob = writer.store.add(&export_file_system(cache, bytes)?[..])?;
        writer.stored(format!("an empty disk of {} MiB", bytes >> 20), &blob);
        file_systems.insert(bytes, blob);
    }
    let manifest = Manifest {
        tools: Tools::of_host(cache, &environment.qemu, &environment.qemu_version)?,
        test: capture.test.clone(),
        working_directory: std::env::current_dir()?,
        sources,
        copies,
        machines: Machines {
            kernel: writer.cached("the kernel".to_owned(), environment.kernel.elf())?,
            release: environment.kernel.release().to_owned(),
            images,
            file_systems,
            mke2fs: environment.mke2fs_key(),
        },
        clients: clients.unwrap_or_default(),
    };
    writer.finish(&serde_json::to_vec(&manifest)?)
}

/// Builds an index within a size limit. A file that it leaves out still has its hash in the
/// manifest, so this host can use the original while that is unchanged.
pub(super) struct Writer<'a> {
    cache: &'a Cache,
    store: Store,
    bytes_left: u64,
    counted: BTreeSet<Blob>,
    files: BTreeMap<String, Blob>,
    left_out: BTreeSet<String>,
}

impl Writer<'_> {
    pub(super) fn new(cache: &Cache, bytes_left: u64) -> Writer<'_> {
        Writer {
            cache,
            store: Store::new(cache.clone()),
            bytes_left,
            counted: BTreeSet::new(),
            files: BTreeMap::new(),
            left_out: BTreeSet::new(),
        }
    }

    pub(super) fn files(&mut self, files: &BTreeMap<PathBuf, HeldFile>) -> io::Result<KeptFiles> {
        let mut kept = KeptFiles::new();
        for (path, held) in files {
            let content = if held.metadata.is_dir() {
                Kept::Directory
            } else if held.metadata.is_symlink() {
                Kept::Link(fs::read_link(path)?)
            } else {
                let blob = if is_of_git(path) {
                    self.left_out
                        .insert(".git: it may have credentials".to_owned());
                    None
                } else {
                    // A file that the store has already is not written again.
                    let add = |store: &Store| match held.is_at(path).then(|| store.add_file(path)) {
                        Some(Ok(blob)) if held.is_at(path) => Ok(blob),
                        _ => store.add(held.content(path)?),
                    };
                    self.add(path.display().to_string(), held.metadata.len(), add)
                };
                Kept::File(blob.or_else(|| held.is_at(path).then(|| self.hash(path).ok())?))
            };
            kept.insert(path.clone(), (Access::of(&held.metadata), content));
        }
        Ok(kept)
    }

    pub(super) fn finish(self, manifest: &[u8]) -> io::Result<Index> {
        let manifest = self.store.add(manifest)?;
        self.store.enforce_limit();
        Ok(Index {
            manifest,
            files: self.files,
            left_out: Vec::from_iter(self.left_out),
            is_untrusted: false,
        })
    }

    fn image(&mut self, machine: &str, image: &Image) -> io::Result<KeptImage> {
        let mut part = |part, path| self.cached(format!("the {part} of {machine}"), path);
        let initramfs = part("initramfs", &image.initramfs)?;
        let shared = image.shared.as_deref().map(|it| part("programs", it));
        let root = image.root.as_deref().map(|it| part("root disk", it));
        let mut disks = [shared.transpose()?, None, None];
        disks[if image.has_systemd() { 1 } else { 2 }] = root.transpose()?;
        Ok(KeptImage {
            key: image.key.clone().try_into()?,
            initramfs,
            disks,
            container: None,
        })
    }

    fn cached(&mut self, name: String, path: &Path) -> io::Result<CachedFile> {
        let blob = self.hash(path)?;
        if !self.counted.contains(&blob) {
            self.add(name, path.metadata()?.len(), |store| store.add_file(path));
        }
        Ok((path.to_owned(), blob))
    }

    fn stored(&mut self, name: String, blob: &Blob) {
        let path = Store::provisional(self.cache.clone()).path(blob);
        let bytes = path.iter().flat_map(fs::metadata).map(|it| it.len()).sum();
        self.add(name, bytes, |store| store.add_file(&path?));
    }

    fn add(
        &mut self,
        mut name: String,
        bytes: u64,
        add: impl FnOnce(&Store) -> io::Result<Blob>,
    ) -> Option<Blob> {
        let added = if bytes <= self.bytes_left {
            add(&self.store).map_err(|error| error.to_string())
        } else {
            Err(format!("a run keeps at most {} GiB", RUN_BYTES_MAX >> 30))
        };
        let blob = added
            .map_err(|why| self.left_out.insert(format!("{name}: {why}")))
            .ok()?;
        if self.counted.insert(blob.clone()) {
            self.bytes_left -= bytes;
        }
        while self.files.get(&name).is_some_and(|other| *other != blob) {
            name += " (changed)";
        }
        self.files.insert(name, blob.clone());
        Some(blob)
    }

    fn hash(&self, path: &Path) -> io::Result<Blob> {
        self.cache
            .file_key(path)
            .map_err(io::Error::other)?
            .try_into()
    }
}
