//! The result of one episode, as a hunt keeps it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_lab_core::{event::milliseconds, run_folder::shell_line, runner::Report};
use mvm_property::Status;
use mvm_verdict::{Conclusion, Evidence, Verdict};
use mvm_workload_core::record::excerpt;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// An episode that has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Episode {
    pub(super) number: u64,
    /// The verdict.
    pub verdict: Verdict,
    pub(super) message: Option<String>,
    #[serde(default, skip_serializing_if = "Conclusion::is_empty")]
    evidence: Conclusion,
    /// The duration on the host.
    pub duration_ms: u64,
    /// The run directory. It is absolute, except in `shard.json`.
    pub directory: PathBuf,
    /// The checker's lines about a failure, except those in its message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub explanation: Vec<String>,
    /// The names of the known failures that it had.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub known_failures: BTreeSet<String>,
    /// In a merge, the index of its shard.
    #[serde(skip)]
    pub shard: Option<u32>,
    /// In a merge, the path of its test, if the recorded one will not do.
    #[serde(skip)]
    pub(super) test: Option<PathBuf>,
}

impl Episode {
    /// Takes from a report what a hunt shows.
    pub fn new(number: u64, took: Duration, report: &Report) -> Episode {
        let (verdict, message) = (report.verdict(), report.conclusion.message());
        let lines: Vec<String> = attachment(report, "explanation");
        let mut explanation = excerpt(&lines, &attachment(report, "findings"), usize::MAX);
        explanation
            .retain(|line| verdict == Verdict::Failed && !has_line(message.as_slice(), line));
        // No output shows the details of remarks, and a shard saves each episode.
        let mut findings = report.conclusion.findings().to_vec();
        for remark in findings.iter_mut().filter(|finding| finding.is_remark()) {
            remark.evidence.details.clear();
        }
        let known = report.properties.with_status(Status::KnownFailure);
        Episode {
            number,
            verdict,
            message,
            evidence: findings.into(),
            duration_ms: milliseconds(took),
            directory: report.folder.clone(),
            explanation,
            known_failures: known.map(|property| property.name.clone()).collect(),
            shard: None,
            test: None,
        }
    }

    /// Returns its conclusion, with the explanation among the details.
    pub fn conclusion(&self) -> Conclusion {
        let mut findings = Vec::new();
        if self.evidence.verdict() == self.verdict {
            findings.extend_from_slice(self.evidence.findings());
        } else if self.verdict != Verdict::Passed {
            // Shards of earlier releases have no evidence.
            let message = self.message.clone().unwrap_or_default();
            let conclusion = Evidence::of_released(self.verdict, message).conclusion();
            findings.extend_from_slice(conclusion.findings());
        }
        let mut lines = self.explanation.clone();
        lines.retain(|line| {
            !findings
                .iter()
                .any(|it| has_line(&it.evidence.details, line))
        });
        if let Some(decisive) = findings.first_mut() {
            decisive.evidence.details.extend(lines);
        }
        findings.into()
    }

    /// Returns its name in reports.
    pub fn name(&self) -> String {
        match self.shard {
            Some(shard) => format!("shard {shard}, episode {}", self.number),
            None => format!("episode {}", self.number),
        }
    }

    /// Returns the command that replays a failure whose directory exists. `show` formats paths.
    pub fn replay(&self, show: impl Fn(&Path) -> String) -> Option<String> {
        if self.verdict != Verdict::Failed || !self.directory.is_dir() {
            return None;
        }
        let mut words = vec![
            "mvm-ci".to_owned(),
            "replay".to_owned(),
            show(&self.directory),
        ];
        if let Some(test) = &self.test {
            words.extend(["--test".to_owned(), show(test)]);
        }
        Some(shell_line(&words))
    }
}

/// Returns a value that the run attached to its report. Only workloads attach most of them.
pub(super) fn attachment<T: DeserializeOwned + Default>(report: &Report, key: &str) -> T {
    let value = report.attachments.get(key);
    value
        .and_then(|value| T::deserialize(value).ok())
        .unwrap_or_default()
}

fn has_line(texts: &[String], line: &str) -> bool {
    let mut lines = texts.iter().flat_map(|text| text.lines());
    lines.any(|shown| shown.trim() == line.trim())
}
