//! The properties of all episodes of a hunt.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use mvm_lab_core::run_folder::shell_line;
use mvm_property::{Properties, Status};
use mvm_text::{counted, listed, quoted};
use serde::Serialize;

/// The verdict names this many unreached properties, and the table has the others.
const NAMES_MAX: usize = 5;

#[derive(Default)]
pub(super) struct HuntProperties {
    pub(super) table: Properties,
    /// By the name of their property.
    pub(super) known_failures: BTreeMap<String, KnownFailure>,
}

#[derive(Serialize)]
pub(super) struct KnownFailure {
    episodes: usize,
    /// The directory of the first of them.
    first_run: String,
}

impl HuntProperties {
    /// Adds the properties of the episode in `directory`.
    pub(super) fn add(&mut self, episode: &Properties, directory: &Path) {
        self.table.merge(episode);
        let known = episode.with_status(Status::KnownFailure);
        for name in BTreeSet::from_iter(known.map(|property| property.name.clone())) {
            let failure = self
                .known_failures
                .entry(name)
                .or_insert_with(|| KnownFailure {
                    episodes: 0,
                    first_run: directory.to_string_lossy().into_owned(),
                });
            failure.episodes += 1;
        }
    }

    /// Returns why the hunt cannot pass, if a property is unreached and not excused.
    pub(super) fn doubt(&self) -> Option<String> {
        let unreached = Vec::from_iter(self.table.with_status(Status::Unreached));
        let flag = shell_line(&["--excuse".to_owned(), unreached.first()?.name.clone()]);
        let count = counted(unreached.len(), "property was", "properties were");
        let names = listed(
            unreached
                .iter()
                .take(NAMES_MAX)
                .map(|property| quoted(&property.name)),
        );
        let more = if unreached.len() > NAMES_MAX {
            ", ..."
        } else {
            ""
        };
        Some(format!(
            "{count} never reached or never true: {names}{more}; try a longer --for or other --faults, or excuse what this test cannot reach, with {flag} or `excused` in [properties]"
        ))
    }

    /// Returns the table, and a line for each known failure.
    pub(super) fn lines(&self) -> String {
        if self.table.is_empty() {
            return String::new();
        }
        let mut lines = format!("{}\n", self.table);
        for (name, failure) in &self.known_failures {
            lines += &format!(
                "known failure {} in {}, first in {}\n",
                quoted(name),
                counted(failure.episodes, "episode", "episodes"),
                shell_line(std::slice::from_ref(&failure.first_run))
            );
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use mvm_property::{Assertion, Kind, Rules};

    use super::*;

    fn episode(kind: Kind, condition: bool) -> Properties {
        let mut table = Properties::default();
        table.add_rules(&Rules {
            known_failures: vec!["a*".to_owned()],
            ..Rules::default()
        });
        let assertion = Assertion {
            name: "a b".to_owned(),
            kind,
            location: None,
            condition: Some(condition),
            details: serde_json::Value::Null,
        };
        table.record("n1", 0, assertion);
        table
    }

    #[test]
    fn one_episode_is_enough_to_reach_a_property() {
        let mut hunt = HuntProperties::default();
        let doubts = [false, true, false].map(|condition| {
            hunt.add(&episode(Kind::Sometimes, condition), Path::new("run"));
            hunt.doubt().map(|why| why.contains("--excuse 'a b'"))
        });
        assert_eq!(doubts, [Some(true), None, None]);
    }

    #[test]
    fn a_known_failure_is_counted() {
        let mut hunt = HuntProperties::default();
        for (condition, run) in [(true, "r1"), (false, "r2"), (false, "r3")] {
            hunt.add(&episode(Kind::Always, condition), Path::new(run));
        }
        assert!(
            hunt.lines()
                .ends_with("known failure \"a b\" in 2 episodes, first in r2\n")
        );
    }
}
