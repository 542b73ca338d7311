//! `inputs.json`: the list of a run's kept inputs.

use std::{collections::BTreeMap, fs, io, path::Path};

use serde::{Deserialize, Serialize};

use crate::store::{Blob, Store};

/// The file's name in a run directory.
pub const INDEX: &str = "inputs.json";
/// An empty file in a directory that came from a pack.
pub(crate) const UNPACKED: &str = "unpacked-run";

/// The inputs that a run has kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// The lab's description of the inputs, which only the same mvm-ci needs to read.
    pub manifest: Blob,
    /// All other blobs, by their path on the host, or by a name such as "the kernel".
    pub files: BTreeMap<String, Blob>,
    /// The inputs that were not kept, each with the reason.
    pub left_out: Vec<String>,
    /// Whether they came from a pack. `--trust` holds for one command, and does not change this.
    pub is_untrusted: bool,
}

impl Index {
    /// The name of the manifest among the blobs.
    pub const SETTINGS: &str = "the test's settings";

    /// Reads the index of a run directory, if it has one.
    pub fn read(run: &Path) -> io::Result<Option<Index>> {
        match fs::read(run.join(INDEX)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(serde_json::from_slice(&text?)?)),
        }
    }

    /// Writes the index into a run directory.
    pub fn write(&self, run: &Path) -> io::Result<()> {
        let part = run.join(format!("{INDEX}.part"));
        fs::write(&part, serde_json::to_string_pretty(self)? + "\n")?;
        fs::rename(part, run.join(INDEX))
    }

    /// Returns all blobs with their names.
    pub fn blobs(&self) -> impl Iterator<Item = (&str, &Blob)> {
        let files = self.files.iter().map(|(name, blob)| (name.as_str(), blob));
        [(Index::SETTINGS, &self.manifest)].into_iter().chain(files)
    }

    /// Returns the names of the blobs that `store` lacks, and marks the others as used.
    pub fn missing(&self, store: &Store) -> Vec<&str> {
        let missing = self.blobs().filter(|(_, blob)| store.path(blob).is_err());
        missing.map(|(name, _)| name).collect()
    }
}

/// Returns whether a run directory came from a pack, or from a run of one.
pub fn is_untrusted(run: &Path) -> io::Result<bool> {
    let run = run.canonicalize()?;
    let is_unpacked = run.ancestors().any(|it| it.join(UNPACKED).is_file());
    Ok(is_unpacked || Index::read(&run)?.is_some_and(|index| index.is_untrusted))
}
