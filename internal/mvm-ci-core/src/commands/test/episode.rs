//! Reads the `verdict.json` of a hunt's episodes, and sums up their exits and remarks.

use std::{collections::BTreeMap, path::Path};

use mvm_text::counted;
use mvm_workload_core::incidents::{self, Incident};
use serde::Deserialize;

/// Remarks may contain numbers, so each episode of a long hunt may have new ones.
const REMARKS_MAX: usize = 10;

/// The details of an episode's verdict.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct EpisodeDetails {
    pub(super) explanation: Vec<String>,
    pub(super) findings: serde_json::Value,
    remarks: Vec<String>,
    exits: Vec<Incident>,
}

impl EpisodeDetails {
    /// An episode that could not write its verdict has no details.
    pub(super) fn read(folder: &Path) -> EpisodeDetails {
        let bytes = std::fs::read(folder.join("verdict.json")).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }
}

/// Returns a remark for each service that exited by itself in any episode.
pub(super) fn exits(episodes: &[EpisodeDetails]) -> Vec<String> {
    let exits = episodes.iter().flat_map(|episode| episode.exits.clone());
    incidents::remarks(&Vec::from_iter(exits))
}

/// Returns a line for each remark that is neither an exit nor `shown`, the most frequent first.
pub(super) fn other_remarks(episodes: &[EpisodeDetails], shown: &[String]) -> String {
    let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
    let remarks = episodes.iter().flat_map(|episode| {
        let exits = incidents::remarks(&episode.exits);
        episode
            .remarks
            .iter()
            .filter(move |remark| !exits.contains(remark))
    });
    for remark in remarks.filter(|remark| !shown.contains(remark)) {
        *counts.entry(remark).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut lines = String::new();
    for (remark, count) in counts.iter().take(REMARKS_MAX) {
        lines += &format!("in {}: {remark}\n", counted(*count, "episode", "episodes"));
    }
    if counts.len() > REMARKS_MAX {
        lines += "the reports of the episodes have more remarks\n";
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn exits_and_remarks_of_all_episodes_add_up() {
        let episodes = ["exit", "exit", "crash"].map(|kind| {
            let exit = json!({"machine": "n1", "service": "db", "kind": kind, "at_ms": 1,
                "status": "exit code 1", "fails": kind == "crash", "count": 1, "lines": []});
            let file = json!({"exits": [exit], "remarks": ["spared", kind]});
            serde_json::from_value(file).unwrap()
        });
        assert_eq!(
            exits(&episodes),
            ["db on n1 exited by itself 2 times (exit code 1)"]
        );
        assert_eq!(
            other_remarks(&episodes, &["spared".to_owned()]),
            "in 2 episodes: exit\nin 1 episode: crash\n"
        );
    }
}
