//! `simulation.json`: the input hashes and the final state of a deterministic run.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_machine_core::stepping::Change;
use mvm_text::quoted;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::trace::STEPS;
use crate::{client_setup::ClientSetup, run_folder::RunFolderError, seed::Seed};

/// The file's name. Only the folder of a deterministic run has it.
pub const RECORD: &str = "simulation.json";
/// Version 1 has no path, and its runs drew all random numbers from one stream.
pub(super) const VERSION: u32 = 2;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SimulationRecord {
    pub(super) version: u32,
    pub(super) seed: u64,
    pub(super) test: Value,
    #[serde(default)]
    pub(super) path: Vec<Change>,
    /// When each change was applied. The run ended before any further ones.
    #[serde(default)]
    pub(super) applied_ns: Vec<u64>,
    /// Whether its machines were copies from a saved state.
    #[serde(default)]
    pub(super) resumed: bool,
    /// Present if it had a client program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) client_setup: Option<ClientSetup>,
    /// Hashes by input name, such as "QEMU", "the image of n1" or "the file test.py".
    pub(super) inputs: BTreeMap<String, String>,
    /// The last running hash of each machine.
    pub(super) machines: BTreeMap<String, String>,
    /// Absent if the run was killed.
    pub(super) end: Option<RunEnd>,
    /// For a replay, whether it was exact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) exact: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunEnd {
    /// In virtual time.
    pub(super) at_ns: u64,
    pub(super) verdict: String,
    /// The last line of the failure, without paths. A script can fail differently even if the
    /// machines took the same steps.
    pub(super) failure: Option<String>,
}

impl SimulationRecord {
    pub(super) fn write(&self, folder: &Path) -> Result<(), RunFolderError> {
        let (path, part) = (folder.join(RECORD), folder.join(format!("{RECORD}.part")));
        let text = serde_json::to_string_pretty(self).expect("records serialize");
        let written =
            std::fs::write(&part, text + "\n").and_then(|()| std::fs::rename(part, &path));
        written.map_err(|source| RunFolderError { path, source })
    }
}

/// The folder of a deterministic run cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("could not read {}: {source}", quoted(.path.display()))]
pub struct OriginalRunError {
    path: PathBuf,
    source: io::Error,
}

/// A deterministic run that has ended.
#[derive(Clone, Debug)]
pub struct OriginalRun {
    pub(super) record: SimulationRecord,
    pub(super) steps: PathBuf,
}

impl OriginalRun {
    /// Reads a run folder. Returns `None` if the run was not deterministic.
    pub fn read(folder: &Path) -> Result<Option<OriginalRun>, OriginalRunError> {
        let failed = |name| {
            let path = folder.join(name);
            |source| OriginalRunError { path, source }
        };
        if !folder.join(RECORD).exists() {
            return Ok(None);
        }
        let record = std::fs::read(folder.join(RECORD)).and_then(|text| parse(&text));
        let record = record.map_err(failed(RECORD))?;
        let steps = folder.join(STEPS);
        std::fs::File::open(&steps).map_err(failed(STEPS))?;
        Ok(Some(OriginalRun { record, steps }))
    }

    /// Returns the run's seed.
    pub const fn seed(&self) -> Seed {
        Seed(self.record.seed)
    }

    /// Returns its [`Plan::test`](super::Plan::test).
    pub const fn test(&self) -> &Value {
        &self.record.test
    }

    /// Returns how it started its client program.
    pub const fn client_setup(&self) -> Option<&ClientSetup> {
        self.record.client_setup.as_ref()
    }

    /// Returns its path.
    pub fn path(&self) -> &[Change] {
        &self.record.path
    }

    /// Returns the changes that were applied at or before a virtual time.
    pub fn path_until(&self, at: Duration) -> Vec<Change> {
        let applied = self.record.path.iter().zip(&self.record.applied_ns);
        let early = applied.take_while(|(_, ns)| Duration::from_nanos(**ns) <= at);
        early.map(|(change, _)| change.clone()).collect()
    }

    /// Returns whether it started from a saved state.
    pub const fn was_resumed(&self) -> bool {
        self.record.resumed
    }

    /// Returns whether it was exact, if it is a replay.
    pub const fn is_exact(&self) -> Option<bool> {
        self.record.exact
    }

    /// Returns the last line of its failure, without paths.
    pub fn failure(&self) -> Option<&str> {
        self.record.end.as_ref()?.failure.as_deref()
    }

    /// Returns whether it took the same steps to the same end as `other`, whatever its inputs.
    pub fn has_course_of(&self, other: &OriginalRun) -> bool {
        self.record.machines == other.record.machines && self.record.end == other.record.end
    }

    /// Returns whether the inputs that both runs used are the same.
    pub fn has_inputs_of(&self, other: &OriginalRun) -> bool {
        let (mut own, others) = (self.record.inputs.iter(), &other.record.inputs);
        own.all(|(name, hash)| others.get(name).is_none_or(|other| other == hash))
    }

    /// Returns the virtual time at which it ended, unless it was killed.
    pub fn duration(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.record.end.as_ref()?.at_ns))
    }
}

fn parse(text: &[u8]) -> io::Result<SimulationRecord> {
    let record: Value = serde_json::from_slice(text)?;
    match record["version"].as_u64() {
        Some(version) if !(1..=u64::from(VERSION)).contains(&version) => Err(io::Error::other(
            format!("it has version {version}, and this program reads 1 to {VERSION}"),
        )),
        _ => Ok(serde_json::from_value(record)?),
    }
}
