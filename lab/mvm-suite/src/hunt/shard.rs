//! The file `shard.json`, which `docs/shards.md` describes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use mvm_lab_core::{run_folder::shell_line, runs_directory::SHARD_FILE};
use mvm_text::{listed, quoted};
use mvm_verdict::Verdict;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::result::HuntResult;

/// Bounds the work of a merge that looks for missing shards.
pub const SHARDS_MAX: u32 = 100_000;

/// The hashes of the files with each name.
pub type Hashes = BTreeMap<String, BTreeSet<String>>;

/// A shard's place in its hunt.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Position {
    /// The index, from 1.
    pub index: u32,
    /// The number of shards.
    pub count: u32,
}

impl Position {
    /// Returns whether both numbers are in range.
    pub fn is_valid(self) -> bool {
        (1..=self.count).contains(&self.index) && self.count <= SHARDS_MAX
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.index, self.count)
    }
}

/// The settings and the results of one shard.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShardRecord {
    /// The version of the format.
    pub version: u32,
    /// Its place in the hunt.
    pub shard: Position,
    /// The ID of the hunt.
    pub hunt_id: Option<String>,
    /// The seed of the whole hunt.
    pub seed: u64,
    /// The version and the hash of mvm-ci.
    pub build: String,
    /// The flags that decide what is tested.
    pub flags: Vec<String>,
    /// The start, which orders attempts.
    pub started_unix_ms: i64,
    /// The tests, in the order of their selection.
    pub tests: Vec<TestRecord>,
}

/// One test of a shard.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TestRecord {
    /// Its name in reports.
    pub name: String,
    /// The test as the command line named it.
    pub argument: String,
    /// Absolute, or relative to the shard if the test is in the runs directory, as examples are.
    pub path: String,
    /// `None` if the test could not be loaded.
    pub files: Option<Hashes>,
    /// Whether its hunt has ended.
    pub ended: bool,
    /// The error that stopped it.
    pub error: Option<String>,
    /// The result so far.
    pub result: HuntResult,
}

impl ShardRecord {
    /// The current version of the format.
    pub const VERSION: u32 = 1;

    /// Reads the shard in `directory`, and points its episodes to their present places.
    pub(super) fn read(directory: &Path) -> io::Result<ShardRecord> {
        let document: Value = serde_json::from_slice(&fs::read(directory.join(SHARD_FILE))?)?;
        let version = &document["version"];
        if *version != Self::VERSION {
            return Err(io::Error::other(format!(
                "its version is {version}, and this mvm-ci reads version {}",
                Self::VERSION
            )));
        }
        let mut record: ShardRecord = serde_json::from_value(document)?;
        if !record.shard.is_valid() || record.tests.is_empty() {
            return Err(io::Error::other("it has no valid index, or no test"));
        }
        for test in &mut record.tests {
            let path = match directory.join(&test.path).canonicalize() {
                Ok(_) if Path::new(&test.path).is_absolute() => None,
                Ok(path) => Some(path),
                Err(_) => Some(PathBuf::from(&test.argument)),
            };
            let result = &mut test.result;
            for episode in result.episodes.iter_mut().chain(&mut result.repeated) {
                episode.directory = directory.join(&episode.directory);
                (episode.shard, episode.test) = (Some(record.shard.index), path.clone());
            }
        }
        Ok(record)
    }

    /// Replaces the file at once, so that a shard that is killed leaves a whole one. Unlike a
    /// temporary file, it has the usual permissions: another user may run the merge.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let path = directory.join(SHARD_FILE);
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.sync_all()?;
        fs::rename(new, path)
    }

    /// Returns why this shard is not of the same hunt as `other`, apart from the hunt's ID.
    pub(super) fn difference(&self, other: &ShardRecord) -> Option<String> {
        let settings = |record: &ShardRecord| {
            [
                ("number of shards is", record.shard.count.to_string()),
                ("seed is", record.seed.to_string()),
                ("flags are", quoted(shell_line(&record.flags)).to_string()),
                ("build of mvm-ci is", record.build.clone()),
                ("number of tests is", record.tests.len().to_string()),
            ]
        };
        let mut pairs = settings(self).into_iter().zip(settings(other));
        if let Some(((what, own), (_, expected))) = pairs.find(|(own, other)| own != other) {
            return Some(format!("its {what} {own}, not {expected}"));
        }
        self.tests
            .iter()
            .zip(&other.tests)
            .find_map(|(test, other)| {
                let (own, other) = (test.files.as_ref()?, other.files.as_ref()?);
                let mut names = BTreeSet::from_iter(own.keys().chain(other.keys()));
                names.retain(|name| own.get(*name) != other.get(*name));
                (!names.is_empty())
                    .then(|| format!("its test {} differs in {}", test.name, listed(names)))
            })
    }
}

impl TestRecord {
    /// Returns why the shard did not run this test to its end, as a predicate.
    pub(super) fn why_unfinished(&self) -> Option<String> {
        let episodes = &self.result.episodes;
        let unfit = episodes
            .iter()
            .find(|episode| episode.verdict == Verdict::Unfit);
        Some(match (&self.error, unfit) {
            (Some(error), _) => format!("could not run: {error}"),
            (_, Some(unfit)) => {
                format!(
                    "had an unfit host: {}",
                    unfit.message.as_deref().unwrap_or_default()
                )
            }
            _ if self.result.interrupted => "was interrupted".to_owned(),
            _ if !self.ended => "was killed, or is still running".to_owned(),
            _ if episodes.is_empty() => "ran no episode".to_owned(),
            _ => return None,
        })
    }
}
