//! The files that a run leaves in its folder, and the released view of `workload.json`. `record` has all of that file.

use std::{io, path::Path};

use mvm_check_core::checkers::Validity;
use mvm_lab_core::topology::{WorkloadKind, WorkloadSection};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    judge::{Exercised, Judged},
    record::{self, Record},
    schedule::Fault,
};

/// The schedule and what belongs to it.
pub const SAVED: &str = "workload.json";
/// The clients' history.
pub const HISTORY: &str = "history.jsonl";
const VERDICT: &str = "verdict.json";

/// How a run failed. A smaller schedule must fail in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Broken {
    /// Clients saw what no correct system shows.
    Safety,
    /// Not all clients were served again when all faults were over.
    Liveness,
}

/// The file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    /// Of this form.
    pub version: u32,
    /// The path of the test.
    pub test: String,
    /// The run's seed.
    pub seed: u64,
    /// What the system was used as.
    pub kind: WorkloadKind,
    /// How many clients there were.
    pub clients: u16,
    /// For how long faults were made, in milliseconds.
    pub time_ms: u64,
    /// Whether the run was to go on when a promise was broken. Older files do not say so.
    #[serde(default)]
    pub keep_going: bool,
    /// The faults that happened, as far as [`Fault`] has their kinds.
    pub faults: Vec<Fault>,
    /// What was exercised, when the run was over.
    pub exercised: Option<Exercised>,
    /// What was broken.
    pub broken: Option<Broken>,
}

/// Why a run cannot be repeated.
#[derive(Debug, thiserror::Error)]
pub enum SavedError {
    /// There is no such file, or it cannot be read.
    #[error(
        "could not read {path}: {source}; only runs of a workload that got as far as its faults have this file", path = mvm_text::quoted(path.display()))]
    Read {
        /// The file.
        path: std::path::PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// It is of another form.
    #[error("could not read {path}: {why}", path = mvm_text::quoted(path.display()))]
    Form {
        /// The file.
        path: std::path::PathBuf,
        /// What is wrong.
        why: String,
    },
}

impl Saved {
    /// The version of new files.
    pub const VERSION: u32 = record::VERSION;

    /// Reads the file of a run folder.
    ///
    /// # Errors
    ///
    /// If there is none, or one of a later version, or of a workload that [`WorkloadKind`] does not have.
    pub fn read(folder: &Path) -> Result<Saved, SavedError> {
        let record = Record::read(folder)?;
        let kind = WorkloadSection::released_kind(record.kind).ok_or_else(|| SavedError::Form {
            path: folder.join(SAVED),
            why: format!("this interface does not have the workload {}", record.kind),
        })?;
        Ok(Saved {
            version: record.version,
            test: record.test,
            seed: record.seed,
            kind,
            clients: record.clients,
            time_ms: record.time_ms,
            keep_going: record.keep_going,
            faults: record.faults.iter().filter_map(Fault::narrowed).collect(),
            exercised: record.exercised,
            broken: record.broken,
        })
    }
}

/// Whether the judge of a run found nothing wrong, whatever its script made of that.
pub fn was_valid(folder: &Path) -> bool {
    let verdict = std::fs::read(folder.join(VERDICT)).unwrap_or_default();
    let verdict: Value = serde_json::from_slice(&verdict).unwrap_or_default();
    verdict["validity"] == Validity::Valid.to_string()
}

/// Writes what the judge says to where the runner adds its own verdict.
pub(crate) fn write_judged(folder: &Path, judged: &Judged, findings: &Value) -> io::Result<()> {
    let mut verdict = json!({
        "validity": judged.validity.to_string(),
        "reason": judged.reason,
        "operations": judged.operations,
        "explanation": judged.explanation,
    });
    if !findings.is_null() {
        verdict["findings"] = findings.clone();
    }
    std::fs::write(folder.join(VERDICT), format!("{verdict:#}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_judge_said_can_be_asked_for() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!was_valid(folder.path()));
        for (validity, expected) in [
            (Validity::Valid, true),
            (Validity::Unknown, false),
            (Validity::Invalid, false),
        ] {
            let judged = Judged {
                validity,
                ..Judged::unknown("?".to_owned())
            };
            write_judged(folder.path(), &judged, &Value::Null).unwrap();
            assert_eq!(was_valid(folder.path()), expected);
        }
    }
}
