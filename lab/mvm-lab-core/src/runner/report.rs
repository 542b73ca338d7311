//! The result of a run as a value, and its files.

use std::path::PathBuf;

use mvm_property::{PROPERTIES_FILE, Properties};
use mvm_report::LikelyCause;
use mvm_verdict::{Conclusion, Verdict};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::run_folder::{RunFolder, RunFolderError, VerdictFile};

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The test's name.
    pub scenario: String,
    /// The verdict and its evidence.
    pub conclusion: Conclusion,
    /// The properties that programs reported.
    pub properties: Properties,
    /// Further keys for `verdict.json`, such as the checker's findings.
    pub attachments: Map<String, Value>,
    /// The duration.
    pub duration_ms: u64,
    /// The command line that runs it again.
    pub command: Vec<String>,
    /// The run directory.
    pub folder: PathBuf,
}

#[derive(Serialize)]
struct FurtherKeys<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remarks: Vec<String>,
    #[serde(skip_serializing_if = "Conclusion::is_empty")]
    evidence: &'a Conclusion,
    #[serde(skip_serializing_if = "Properties::is_empty")]
    properties: &'a Properties,
    #[serde(skip_serializing_if = "Option::is_none")]
    likely_cause: Option<LikelyCause>,
    #[serde(flatten)]
    attachments: &'a Map<String, Value>,
}

impl Report {
    /// Returns the verdict.
    pub fn verdict(&self) -> Verdict {
        self.conclusion.verdict()
    }

    /// Writes `verdict.json`, the properties, `again.txt` and `report.html`.
    pub fn save(&self) -> Result<(), RunFolderError> {
        let (verdict, message) = (self.verdict(), self.conclusion.message());
        let file = VerdictFile {
            scenario: &self.scenario,
            verdict,
            exit_code: verdict.exit_code(),
            message: message.as_deref(),
            duration_ms: self.duration_ms,
            command: &self.command,
        };
        let mut further = FurtherKeys {
            remarks: self.conclusion.remarks(),
            evidence: &self.conclusion,
            properties: &self.properties,
            likely_cause: None,
            attachments: &self.attachments,
        };
        let folder = RunFolder::open(self.folder.clone());
        folder.conclude_with(&file, &further)?;
        if verdict == Verdict::Failed {
            // It is found from the files, as the report is.
            further.likely_cause = mvm_report::likely_cause(&self.folder);
            folder.conclude_with(&file, &further)?;
        }
        if !self.properties.is_empty() {
            folder.write_json(PROPERTIES_FILE, &self.properties)?;
        }
        // A missing page does not affect the verdict.
        if let Err(error) = mvm_report::write(&self.folder) {
            tracing::warn!("the run has no report: {error}");
        }
        Ok(())
    }
}
