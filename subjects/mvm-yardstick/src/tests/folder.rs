//! A simulated folder, with a page cache that a power loss drops in part.

use std::collections::BTreeMap;

use fastrand::Rng;

use crate::journal::{FILE, Step};

const SECTOR_BYTES: usize = 512;

#[derive(Default)]
pub(super) struct Folder {
    /// The last is the open one.
    files: Vec<File>,
    open_name: &'static str,
    names: BTreeMap<&'static str, usize>,
    synced_names: BTreeMap<&'static str, usize>,
}

#[derive(Default)]
struct File {
    cached: Vec<u8>,
    synced: Vec<u8>,
}

impl Folder {
    pub(super) fn journal(&self) -> &[u8] {
        self.names
            .get(FILE)
            .map_or(&[], |file| &self.files[*file].cached)
    }

    pub(super) fn perform(&mut self, step: Step) {
        match step {
            Step::Create(name) => {
                // A truncated file has its old content on the disk until the next sync.
                let old = self.names.insert(name, self.files.len());
                let synced = old
                    .map(|old| self.files[old].synced.clone())
                    .unwrap_or_default();
                for file in self
                    .synced_names
                    .values_mut()
                    .filter(|file| Some(**file) == old)
                {
                    *file = self.files.len();
                }
                self.files.push(File {
                    cached: Vec::new(),
                    synced,
                });
                self.open_name = name;
            }
            Step::Write { offset, bytes } => {
                let cached = &mut self.files.last_mut().unwrap().cached;
                let end = offset + bytes.len();
                if end > cached.len() {
                    cached.extend_from_slice(&vec![0; end - cached.len()]);
                }
                cached[offset..end].copy_from_slice(&bytes);
            }
            Step::Sync | Step::SyncInBackground => {
                let file = self.files.last_mut().unwrap();
                file.synced.clone_from(&file.cached);
            }
            Step::Rename => {
                let file = self.names.remove(self.open_name).unwrap();
                self.names.insert(FILE, file);
            }
            Step::SyncFolder => self.synced_names.clone_from(&self.names),
        }
    }

    /// Keeps a random part of the sectors and names that were not synced.
    pub(super) fn lose_power(&mut self, random: &mut Rng) {
        let survival = random.f64();
        for file in &mut self.files {
            let (sectors, _) = file.cached.as_chunks::<SECTOR_BYTES>();
            for (cached, synced) in sectors.iter().zip(file.synced.as_chunks_mut().0) {
                if random.f64() < survival {
                    *synced = *cached;
                }
            }
            file.cached.clone_from(&file.synced);
        }
        if random.f64() < survival {
            self.synced_names.clone_from(&self.names);
        }
        self.names.clone_from(&self.synced_names);
    }
}
