//! The result of a hunt, as a value that a shard saves and a merge adds up. `conclusion` derives
//! the verdict from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_lab_core::{
    container::images::read_digests, event::milliseconds, run_folder::shell_line, runner::Report,
};
use mvm_property::{Properties, Status};
use mvm_verdict::Verdict;
use mvm_workload_core::{
    coverage::Coverage,
    hunt::Hunt,
    incidents::{self, Incident},
    record::{RecordError, excerpt, read_properties},
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::{Value, json};

/// The episodes of one test that have ended, and their totals.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct HuntResult {
    pub(super) episodes: Vec<Episode>,
    /// The time until the first failure or the end. That of a merge is its longest shard's.
    pub(super) duration_ms: u64,
    pub(super) interrupted: bool,
    pub(super) coverage: Coverage,
    /// The essential kinds that have not hit a role, such as `kill of db`.
    pub(super) missing_of_roles: BTreeSet<String>,
    pub(super) first_leaders: BTreeMap<String, u32>,
    pub(super) properties: Properties,
    /// Without their log lines.
    pub(super) exits: Vec<Incident>,
    /// The number of episodes with each remark that is not about an exit.
    pub(super) remarks: BTreeMap<String, u32>,
    /// The names and digests of container images.
    pub(super) images: BTreeSet<(String, String)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Episode {
    pub(super) number: u64,
    #[serde(deserialize_with = "verdict")]
    pub(super) verdict: Verdict,
    pub(super) message: Option<String>,
    pub(super) duration_ms: u64,
    /// Absolute, except in `shard.json`.
    pub(super) directory: PathBuf,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) explanation: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) known_failures: BTreeSet<String>,
    /// In a merge, the index of its shard.
    #[serde(skip)]
    pub(super) shard: Option<u32>,
    /// In a merge, the path of its test, if the recorded one will not do.
    #[serde(skip)]
    pub(super) test: Option<PathBuf>,
}

/// The keys of an episode's `verdict.json` that its [`Report`] lacks.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    explanation: Vec<String>,
    findings: Value,
    remarks: Vec<String>,
    exits: Vec<Incident>,
}

impl HuntResult {
    /// Adds an episode from its run directory, also if its properties cannot be read.
    pub(super) fn add_episode(
        &mut self,
        number: u64,
        took: Duration,
        report: Report,
    ) -> Result<(), RecordError> {
        // An episode that could not write its verdict has no details.
        let bytes = std::fs::read(report.folder.join("verdict.json")).unwrap_or_default();
        let mut details: Details = serde_json::from_slice(&bytes).unwrap_or_default();
        let of_exits = incidents::remarks(&details.exits);
        details.remarks.retain(|remark| !of_exits.contains(remark));
        let remarks = details.remarks.into_iter().map(|remark| (remark, 1));
        add_counts(&mut self.remarks, remarks.collect());
        details.exits.iter_mut().for_each(|exit| exit.lines.clear());
        self.exits.extend(details.exits);
        self.images
            .extend(read_digests(&report.folder).unwrap_or_default());

        let message = report.conclusion.message().unwrap_or_default();
        let mut explanation = excerpt(&details.explanation, &details.findings, usize::MAX);
        explanation.retain(|line| {
            report.verdict() == Verdict::Failed
                && !message.lines().any(|shown| shown.trim() == line.trim())
        });
        let properties = read_properties(&report.folder);
        let known_failures = properties
            .iter()
            .flat_map(|table| table.with_status(Status::KnownFailure))
            .map(|property| property.name.clone())
            .collect();
        self.interrupted |= report.verdict() == Verdict::Interrupted;
        self.episodes.push(Episode {
            number,
            verdict: report.verdict(),
            message: report.conclusion.message(),
            duration_ms: milliseconds(took),
            directory: report.folder,
            explanation,
            known_failures,
            shard: None,
            test: None,
        });
        self.properties.merge(&properties?);
        Ok(())
    }

    /// Copies the totals that the planner keeps.
    pub(super) fn update_coverage(&mut self, hunt: &Hunt) {
        self.coverage = hunt.coverage();
        self.missing_of_roles = hunt.missing_of_roles();
        self.first_leaders = hunt.first_leaders();
    }

    /// Adds the result of another shard.
    pub(super) fn add(&mut self, other: HuntResult) {
        if self.episodes.is_empty() {
            self.missing_of_roles = other.missing_of_roles;
        } else if !other.episodes.is_empty() {
            self.missing_of_roles = &self.missing_of_roles & &other.missing_of_roles;
        }
        self.episodes.extend(other.episodes);
        self.duration_ms = self.duration_ms.max(other.duration_ms);
        self.interrupted |= other.interrupted;
        self.coverage.add(&other.coverage);
        add_counts(&mut self.first_leaders, other.first_leaders);
        self.properties.merge(&other.properties);
        self.exits.extend(other.exits);
        add_counts(&mut self.remarks, other.remarks);
        self.images.extend(other.images);
    }

    pub(super) fn count(&self, verdict: Verdict) -> usize {
        let episodes = self.episodes.iter();
        episodes
            .filter(|episode| episode.verdict == verdict)
            .count()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.count(Verdict::Failed) > 0
    }

    /// Returns the episodes of each known failure.
    pub(super) fn known_failures(&self) -> BTreeMap<&str, Vec<&Episode>> {
        let mut failures: BTreeMap<&str, Vec<&Episode>> = BTreeMap::new();
        for episode in &self.episodes {
            for name in &episode.known_failures {
                failures.entry(name).or_default().push(episode);
            }
        }
        failures
    }
}

impl Episode {
    pub(super) fn name(&self) -> String {
        match self.shard {
            Some(shard) => format!("shard {shard}, episode {}", self.number),
            None => format!("episode {}", self.number),
        }
    }

    /// Returns the command that replays a failure whose directory exists. `show` formats paths.
    pub(super) fn replay(&self, show: impl Fn(&Path) -> String) -> Option<String> {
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

fn add_counts(sums: &mut BTreeMap<String, u32>, counts: BTreeMap<String, u32>) {
    for (name, count) in counts {
        let sum = sums.entry(name).or_default();
        *sum = sum.saturating_add(count);
    }
}

fn verdict<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Verdict, D::Error> {
    use Verdict::{Failed, Interrupted, Passed, Unfit, Unknown};
    let name = Value::deserialize(deserializer)?;
    [Passed, Failed, Unknown, Unfit, Interrupted]
        .into_iter()
        .find(|verdict| json!(verdict) == name)
        .ok_or_else(|| D::Error::custom(format!("{name} is not a verdict")))
}
