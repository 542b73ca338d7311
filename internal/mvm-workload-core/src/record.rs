//! `workload.json`: what a run did, for people, the report, `mvm-ci replay` and `mvm-ci shrink`.
//!
//! Version 2 only adds keys, fault names and workloads to version 1, so one type reads both.

use std::{collections::BTreeMap, io, path::Path};

use mvm_check_core::checkers::DataModel;
use mvm_lab_core::{
    container::images,
    fault::NemesisKind,
    topology::{Selection, WorkloadSection},
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

use crate::{
    coverage::Coverage,
    faults::Planned,
    judge::Exercised,
    saved::{Broken, SAVED, SavedError},
    schedule::Target,
};

pub(crate) const VERSION: u32 = 2;

/// The file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub version: u32,
    /// The path of the test.
    pub test: String,
    /// What the command line has added to that path.
    #[serde(default, skip_serializing_if = "is_default")]
    pub selection: Selection,
    /// The digests of its container images, which the run folder has in a file of their own.
    #[serde(skip)]
    pub digests: BTreeMap<String, String>,
    pub seed: u64,
    #[serde(deserialize_with = "kind")]
    pub kind: DataModel,
    pub clients: u16,
    /// The duration of the fault phase, on the schedule's clock.
    pub time_ms: u64,
    #[serde(default)]
    pub keep_going: bool,
    /// The fault that replaced the leader before the clients began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_change: Option<NemesisKind>,
    /// The leader when the clients began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_leader: Option<String>,
    /// The faults that happened.
    pub faults: Vec<Planned>,
    pub exercised: Option<Exercised>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    pub broken: Option<Broken>,
    /// The number of acknowledged writes that the final reads miss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
}

fn is_default(selection: &Selection) -> bool {
    *selection == Selection::default()
}

/// What every version has.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl Record {
    /// Reads the file of a run folder.
    ///
    /// # Errors
    ///
    /// If there is none, or one of a later version.
    pub fn read(folder: &Path) -> Result<Record, SavedError> {
        let path = folder.join(SAVED);
        let record = match std::fs::read(&path) {
            Ok(text) => Record::parse(&text).map_err(|why| SavedError::Form { path, why })?,
            Err(source) => return Err(SavedError::Read { path, source }),
        };
        let digests = images::read_digests(folder).map_err(|error| SavedError::Form {
            path: folder.join(images::DIGESTS),
            why: error.to_string(),
        })?;
        Ok(Record { digests, ..record })
    }

    fn parse(text: &[u8]) -> Result<Record, String> {
        let Versioned { version } =
            serde_json::from_slice(text).map_err(|error| error.to_string())?;
        if !(1..=VERSION).contains(&version) {
            return Err(format!(
                "it has version {version}, and this program reads 1 to {VERSION}"
            ));
        }
        let mut record: Record = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        for fault in &mut record.faults {
            let first = fault.machines.first().ok_or("a fault has no machines")?;
            // Version 1 knows the leader only from the target.
            if fault.target == Target::Leader {
                fault.leader = Some(first.clone());
            }
        }
        // Version 1 has them in the order in which their injection ended.
        record.faults.sort_by_key(|fault| fault.at_ms);
        Ok(record)
    }

    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::other)?;
        // A reader never finds half of it.
        let part = folder.join(format!("{SAVED}.part"));
        std::fs::write(&part, text)?;
        std::fs::rename(part, folder.join(SAVED))
    }
}

fn kind<'de, D: Deserializer<'de>>(deserializer: D) -> Result<DataModel, D::Error> {
    let name = String::deserialize(deserializer)?;
    let unknown = || D::Error::unknown_variant(&name, WorkloadSection::KIND_NAMES);
    WorkloadSection::kind_named(&name).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{faults::Action, saved::Saved};

    const VERSION_1: &str = r#"{
        "version": 1, "test": "t", "seed": 18446744073709551615, "kind": "set", "clients": 3, "time_ms": 9000,
        "faults": [
            {"at_ms": 900, "lasts_ms": 10, "fault": "power", "target": "leader", "machines": ["n2"]},
            {"at_ms": 500, "lasts_ms": 10, "fault": "strobe", "seconds": -4.5, "every_ms": 257, "target": "one", "machines": ["n1"]}
        ],
        "exercised": null, "broken": "liveness"
    }"#;

    #[test]
    fn both_versions_are_read_by_both_types() {
        let folder = tempfile::tempdir().unwrap();
        let error = Record::read(folder.path()).unwrap_err().to_string();
        assert!(error.contains("only runs of a workload"), "{error}");
        std::fs::write(folder.path().join(SAVED), VERSION_1).unwrap();
        let mut record = Record::read(folder.path()).unwrap();
        assert_eq!(record.faults[1].to_string(), "n2 (leader): power for 0.0 s");
        let saved = Saved::read(folder.path()).unwrap();
        assert_eq!(
            (saved.faults.len(), saved.keep_going, saved.seed),
            (2, false, u64::MAX)
        );

        (record.version, record.faults[0].action) = (VERSION, Action::Kill);
        record.write(folder.path()).unwrap();
        assert_eq!(Record::read(folder.path()).unwrap(), record);
        assert_eq!(
            Saved::read(folder.path()).unwrap().faults,
            saved.faults[1..]
        );

        let later = VERSION_1
            .replace("\"version\": 1", "\"version\": 9")
            .replace("power", "flood");
        assert_eq!(
            Record::parse(later.as_bytes()).unwrap_err(),
            "it has version 9, and this program reads 1 to 2"
        );
    }
}
