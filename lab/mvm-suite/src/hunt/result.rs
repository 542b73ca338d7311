//! The result of a hunt, as a value that a shard saves and a merge adds up. `evidence` derives the
//! conclusion from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mvm_lab_core::{container::images::read_digests, observe::Incident, runner::Report};
use mvm_property::Properties;
use mvm_verdict::{Code, Conclusion, Finding, Policy, Verdict};
use mvm_workload_core::{coverage::Coverage, hunt::Hunt};
use serde::{Deserialize, Serialize};

use super::episode::{Episode, attachment};

/// The episodes of one test that have ended, and their totals.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HuntResult {
    /// The episodes that count.
    pub episodes: Vec<Episode>,
    /// The episodes that the lab spoiled, and that ran again. They add nothing to the totals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeated: Vec<Episode>,
    /// The test's rules. Shards of earlier releases lack them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) policy: Option<Policy>,
    /// The time until the first failure or the end. That of a merge is its longest shard's.
    pub duration_ms: u64,
    /// Whether a signal stopped it.
    pub interrupted: bool,
    /// The faults and operations of all episodes.
    pub coverage: Coverage,
    /// The essential kinds that have not hit a role, such as `kill of db`.
    pub(super) missing_of_roles: BTreeSet<String>,
    /// The number of episodes that began with each leader.
    pub first_leaders: BTreeMap<String, u32>,
    /// The properties of all episodes.
    pub properties: Properties,
    /// Without their log lines. Earlier releases use this and `remarks` in place of evidence.
    pub(super) exits: Vec<Incident>,
    /// The number of episodes with each remark that is not about an exit.
    pub(super) remarks: BTreeMap<String, u32>,
    /// The names and digests of container images.
    pub(super) images: BTreeSet<(String, String)>,
}

impl HuntResult {
    /// Creates the result of a hunt that has not begun.
    pub fn new(policy: Policy) -> HuntResult {
        HuntResult {
            policy: Some(policy),
            ..HuntResult::default()
        }
    }

    /// Adds an episode that counts.
    pub fn add_episode(&mut self, number: u64, took: Duration, report: &Report) {
        let mut findings = report.conclusion.findings().iter();
        let of_exits = [Code::Exit, Code::Panic, Code::ExpectedCrash];
        let remarks = findings
            .clone()
            .filter(|it| it.is_remark() && !of_exits.contains(&it.evidence.code));
        add_counts(
            &mut self.remarks,
            remarks.map(|it| (it.summary(), 1)).collect(),
        );
        let mut exits: Vec<Incident> = attachment(report, "exits");
        exits.iter_mut().for_each(|exit| exit.lines.clear());
        self.exits.extend(exits);
        self.images
            .extend(read_digests(&report.folder).unwrap_or_default());
        self.interrupted |= report.verdict() == Verdict::Interrupted;
        self.episodes.push(Episode::new(number, took, report));
        // The hunt's table would show an unconfirmed violation as a real one.
        if !findings.any(|it| it.evidence.code == Code::NotReproduced) {
            self.properties.merge(&report.properties);
        }
    }

    /// Copies the totals that the planner keeps.
    pub fn update_coverage(&mut self, hunt: &Hunt) {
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
        self.repeated.extend(other.repeated);
        self.policy = self.policy.take().or(other.policy);
        self.duration_ms = self.duration_ms.max(other.duration_ms);
        self.interrupted |= other.interrupted;
        self.coverage.add(&other.coverage);
        add_counts(&mut self.first_leaders, other.first_leaders);
        self.properties.merge(&other.properties);
        self.exits.extend(other.exits);
        add_counts(&mut self.remarks, other.remarks);
        self.images.extend(other.images);
    }

    /// Returns the number of episodes that passed.
    pub fn passed(&self) -> usize {
        let episodes = self.episodes.iter();
        episodes.filter(|it| it.verdict == Verdict::Passed).count()
    }

    pub(super) fn failed(&self) -> usize {
        let episodes = self.episodes.iter();
        episodes.filter(|it| it.verdict == Verdict::Failed).count()
    }

    /// Returns whether an episode failed.
    pub fn has_failed(&self) -> bool {
        self.failed() > 0
    }

    /// Returns the episode with the decisive evidence, or else the first with the same verdict, or
    /// else the first.
    pub fn worst(&self, conclusion: &Conclusion) -> Option<&Episode> {
        let decisive = conclusion.decisive().map(|finding| &finding.evidence);
        let is_decisive = |finding: &Finding| Some(&finding.evidence) == decisive;
        self.episodes.iter().rev().max_by_key(|episode| {
            let has_evidence = episode.conclusion().findings().iter().any(is_decisive);
            (episode.verdict == conclusion.verdict(), has_evidence)
        })
    }

    /// Returns the episodes of each known failure.
    pub fn known_failures(&self) -> BTreeMap<&str, Vec<&Episode>> {
        let mut failures: BTreeMap<&str, Vec<&Episode>> = BTreeMap::new();
        for episode in &self.episodes {
            for name in &episode.known_failures {
                failures.entry(name).or_default().push(episode);
            }
        }
        failures
    }
}

fn add_counts(sums: &mut BTreeMap<String, u32>, counts: BTreeMap<String, u32>) {
    for (name, count) in counts {
        let sum = sums.entry(name).or_default();
        *sum = sum.saturating_add(count);
    }
}
