//! Reads the files that a workload leaves in the run folder.

use std::path::Path;

use mvm_lab::topology::WorkloadKind;
use mvm_workload_core::record::{self, Record, ViolationKind};
pub use mvm_workload_core::record::{
    HISTORY_FILE as HISTORY, RECORD_FILE as SAVED, RecordError as SavedError, was_valid,
};
use serde::{Deserialize, Serialize};

use crate::{judge::Exercised, kind::kind_of, schedule::Fault};

/// The content of `workload.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    /// The version of the format.
    pub version: u32,
    /// The path of the test.
    pub test: String,
    /// The run's seed.
    pub seed: u64,
    /// The workload.
    pub kind: WorkloadKind,
    /// The number of clients.
    pub clients: u16,
    /// The duration of the fault phase, in milliseconds.
    pub time_ms: u64,
    /// Whether the run continues after a violation. Older files lack this key.
    #[serde(default)]
    pub keep_going: bool,
    /// The faults that happened, as far as [`Fault`] has their kinds.
    pub faults: Vec<Fault>,
    /// The totals, once the run has ended.
    pub exercised: Option<Exercised>,
    /// The kind of violation, if there was one.
    pub broken: Option<Broken>,
}

/// The kind of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Broken {
    /// No correct system produces the history.
    Safety,
    /// The system did not recover after the faults.
    Liveness,
}

impl Saved {
    /// The version of new files.
    pub const VERSION: u32 = record::VERSION;

    /// Reads the file of a run folder.
    ///
    /// # Errors
    ///
    /// If there is none, or one of a later version, or of a workload that [`WorkloadKind`] does not
    /// have, or with a violation that [`Broken`] does not have.
    pub fn read(folder: &Path) -> Result<Saved, SavedError> {
        let record = Record::read(folder)?;
        let kind = record
            .kind
            .model()
            .and_then(kind_of)
            .ok_or_else(|| SavedError::Form {
                path: folder.join(SAVED),
                why: format!("this interface does not have the workload {}", record.kind),
            })?;
        let broken = match record.broken {
            None => None,
            Some(ViolationKind::Safety) => Some(Broken::Safety),
            Some(ViolationKind::Liveness) => Some(Broken::Liveness),
            Some(
                ViolationKind::Crash
                | ViolationKind::Exit
                | ViolationKind::ForbiddenLog
                | ViolationKind::Property,
            ) => {
                return Err(SavedError::Form {
                    path: folder.join(SAVED),
                    why: "this interface does not have failures of services or properties"
                        .to_owned(),
                });
            }
        };
        Ok(Saved {
            version: record.version,
            test: record.test,
            seed: record.seed,
            kind,
            clients: record.clients,
            time_ms: record.time_ms,
            keep_going: record.keep_going,
            faults: record.faults.iter().filter_map(Fault::narrowed).collect(),
            exercised: record.exercised.map(Exercised::from_core),
            broken,
        })
    }
}
