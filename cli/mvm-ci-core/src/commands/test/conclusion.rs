//! The verdict of a hunt, a shard or a merge, and its forms: text, JSON and JUnit.

use std::{cmp::Reverse, collections::BTreeMap, path::Path, time::Duration};

use mvm_lab_core::{
    event::{Event, EventDetails, TimedEvent},
    report::Junit,
    run_folder::shell_line,
    seed::Seed,
};
use mvm_property::{Properties, Status};
use mvm_text::{counted, duration::show, listed, quoted};
use mvm_verdict::Verdict;
use mvm_workload_core::incidents;
use serde_json::{Value, json};

use super::{
    super::run,
    hunt_result::{Episode, HuntResult},
    severity,
    shard::Position,
};
use crate::command_error::CommandResult;

/// The verdict names this many unreached properties, and the table has the others.
const NAMES_MAX: usize = 5;
/// Remarks may contain numbers, so each episode of a long hunt may have new ones.
const REMARKS_MAX: usize = 10;

/// The part of a hunt that a result stands for.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    /// One shard. Others may cover what it has not.
    Shard(Position),
    /// The whole hunt, with the problems of its shards.
    Whole(&'a [String]),
}

/// A result with its verdict.
pub(super) struct Conclusion<'a> {
    pub(super) name: &'a str,
    pub(super) result: &'a HuntResult,
    scope: Scope<'a>,
    pub(super) verdict: Verdict,
    pub(super) message: Option<String>,
    /// The first of the worst episodes.
    pub(super) worst: Option<&'a Episode>,
}

impl<'a> Conclusion<'a> {
    /// Decides the verdict of every hunt: one without shards is the merge of a single shard.
    pub(super) fn of(name: &'a str, result: &'a HuntResult, scope: Scope<'a>) -> Conclusion<'a> {
        // A violation outranks all other verdicts, including an interrupt.
        let worst = result.episodes.iter().min_by_key(|episode| {
            Reverse((
                episode.verdict == Verdict::Failed,
                severity(episode.verdict),
            ))
        });
        let missing = result.coverage.missing_faults();
        let unknown = |message: String| (Verdict::Unknown, Some(message));
        let (verdict, message) = match (worst, scope) {
            (_, Scope::Whole(problems)) if !problems.is_empty() && !result.has_failed() => {
                unknown(problems.join("\n"))
            }
            (Some(worst), _) if worst.verdict != Verdict::Passed => {
                (worst.verdict, worst.message.clone())
            }
            _ if result.interrupted => (Verdict::Interrupted, None),
            (None, _) => unknown("no episode has ended".to_owned()),
            (_, Scope::Shard(_)) => (Verdict::Passed, None),
            _ if !missing.is_empty() => {
                unknown(format!("these faults never happened: {}", listed(missing)))
            }
            _ => unreached(&result.properties).map_or((Verdict::Passed, None), unknown),
        };
        Conclusion {
            name,
            result,
            scope,
            verdict,
            message,
            worst,
        }
    }

    /// Returns the clauses that qualify the verdict.
    pub(super) fn remarks(&self) -> Vec<String> {
        let result = self.result;
        let mut remarks = Vec::new();
        match self.scope {
            Scope::Shard(position) => remarks.push(format!(
                "this is shard {position}: only `mvm-ci merge` checks coverage and unreached properties"
            )),
            Scope::Whole(problems) => {
                remarks.extend(problems.iter().filter(|_| result.has_failed()).cloned());
                remarks.extend(result.coverage.remarks());
                let missed = &result.missing_of_roles;
                if result.count(Verdict::Passed) == result.episodes.len() && !missed.is_empty() {
                    remarks.push(format!("never happened: {}", listed(missed)));
                }
            }
        }
        remarks.extend(incidents::remarks(&result.exits));
        let images = Vec::from_iter(result.images.iter().map(|(name, _)| name));
        for same in images.chunk_by(|one, other| one == other) {
            if let [name, _, ..] = same {
                remarks.push(format!(
                    "the image {name} had {} different digests",
                    same.len()
                ));
            }
        }
        let known = result.known_failures().len();
        remarks.extend((known > 0).then(|| counted(known, "known failure", "known failures")));
        remarks.extend(result.properties.remark());
        remarks
    }

    /// Prints the summary, and with `json` also the event `hunt_ended`.
    pub(super) fn print(&self, json: bool, seed: Option<Seed>) -> CommandResult<()> {
        run::print_text(json, &(self.totals(seed) + &self.verdict_lines()))?;
        if json {
            run::print_text(false, &format!("{}\n", self.event()))?;
        }
        Ok(())
    }

    /// Adds the suite `NAME hunt`, with the verdict and the properties.
    pub(super) fn add_to(&self, junit: &Junit) {
        let duration_ms = self.result.duration_ms;
        let message = self.message.clone();
        junit.listener(&format!("{} hunt", self.name))(&TimedEvent {
            at_ms: duration_ms as f64,
            event: Event::RunEnded {
                verdict: self.verdict,
                message: message.map(|message| format!("{message}\n{}", self.details())),
                duration_ms,
            },
            details: EventDetails {
                properties: self.result.properties.clone(),
                ..EventDetails::default()
            },
        });
    }

    /// Returns the episode that shows the verdict. A hunt without shards always names one.
    fn shown_episode(&self) -> Option<&Episode> {
        self.worst.filter(|worst| {
            self.verdict != Verdict::Passed
                && (worst.shard.is_none() || worst.verdict == self.verdict)
        })
    }

    fn event(&self) -> Value {
        let known = self.result.known_failures().into_iter();
        let known = BTreeMap::from_iter(known.map(|(name, episodes)| {
            let first_run = lossy(&episodes[0].directory);
            (
                name,
                json!({"episodes": episodes.len(), "first_run": first_run}),
            )
        }));
        let mut event = json!({
            "test": self.name,
            "at_ms": self.result.duration_ms,
            "event": "hunt_ended",
            "verdict": self.verdict,
            "message": self.message,
            "properties": self.result.properties,
            "known_failures": known,
            "folder": self.shown_episode().map(|episode| lossy(&episode.directory)),
            "replay": self.worst.and_then(|worst| worst.replay(lossy)),
        });
        if let Scope::Shard(position) = self.scope {
            event["shard"] = position.to_string().into();
        }
        event
    }

    fn totals(&self, seed: Option<Seed>) -> String {
        let result = self.result;
        let mut text = format!("\n{}", result.coverage);
        if !result.first_leaders.is_empty() {
            let leaders = result.first_leaders.iter();
            let leaders = leaders.map(|(leader, count)| format!("{leader} ({count})"));
            text += &format!("first leaders: {}\n", listed(leaders));
        }
        if !result.properties.is_empty() {
            text += &format!("{}\n", result.properties);
        }
        for (name, episodes) in result.known_failures() {
            text += &format!(
                "known failure {} in {}, first in {}\n",
                quoted(name),
                counted(episodes.len(), "episode", "episodes"),
                shell_line(&[lossy(&episodes[0].directory)])
            );
        }
        text += &self.episode_remarks();
        if let Some(seed) = seed {
            text += &format!(
                "{} of {} passed in {}; seed {seed}\n",
                result.count(Verdict::Passed),
                counted(result.episodes.len(), "episode", "episodes"),
                show(Duration::from_secs(result.duration_ms / 1000))
            );
        }
        text
    }

    /// Returns a line for each remark that only episodes have, the most frequent first.
    fn episode_remarks(&self) -> String {
        let shown = self.remarks();
        let mut counts = Vec::from_iter(&self.result.remarks);
        counts.retain(|(remark, _)| !shown.contains(remark));
        counts.sort_by_key(|(_, count)| Reverse(**count));
        let mut lines = String::new();
        for (remark, count) in counts.iter().take(REMARKS_MAX) {
            lines += &format!("in {}: {remark}\n", counted(**count, "episode", "episodes"));
        }
        if counts.len() > REMARKS_MAX {
            lines += "the reports of the episodes have more remarks\n";
        }
        lines
    }

    fn verdict_lines(&self) -> String {
        let word = self.verdict.word();
        let line = match &self.message {
            Some(message) => format!("{word}: {message}"),
            None => [vec![word.to_owned()], self.remarks()].concat().join("; "),
        };
        format!("{line}\n{}", self.details())
    }

    /// Returns the lines that follow the verdict's own.
    fn details(&self) -> String {
        let mut text = String::new();
        if self.message.is_some() {
            let explanation = self.worst.iter().flat_map(|worst| &worst.explanation);
            text.extend(explanation.map(|line| format!("    {line}\n")));
            text.extend(self.remarks().iter().map(|remark| format!("{remark}\n")));
        }
        if let Some(episode) = self.shown_episode() {
            let directory = shell_line(&[lossy(&episode.directory)]);
            text += &if episode.directory.is_dir() {
                format!("run folder: {directory}\n")
            } else {
                format!("the run directory {directory} is missing\n")
            };
            text.extend(
                episode
                    .replay(lossy)
                    .map(|line| format!("run it again: {line}\n")),
            );
        }
        text
    }
}

pub(super) fn lossy(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Returns why the hunt cannot pass, if a property is unreached and not excused.
fn unreached(properties: &Properties) -> Option<String> {
    let unreached = Vec::from_iter(properties.with_status(Status::Unreached));
    let flag = shell_line(&["--excuse".to_owned(), unreached.first()?.name.clone()]);
    let count = counted(unreached.len(), "property was", "properties were");
    let names = unreached.iter().take(NAMES_MAX);
    let names = listed(names.map(|property| quoted(&property.name)));
    let more = if unreached.len() > NAMES_MAX {
        ", ..."
    } else {
        ""
    };
    Some(format!(
        "{count} never reached or never true: {names}{more}; try a longer --for or other --faults, or excuse what this test cannot reach, with {flag} or `excused` in [properties]"
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use mvm_lab_core::runner::Report;
    use mvm_property::{Assertion, Kind, PROPERTIES_FILE, Rules};

    use super::*;

    /// Returns the saved result of a shard with one episode that passed and wrote this file.
    fn shard(file: &str, content: Value) -> HuntResult {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(file), content.to_string()).unwrap();
        let report = Report {
            verdict: Verdict::Passed,
            message: None,
            folder: directory.path().to_owned(),
        };
        let mut result = HuntResult::default();
        result.add_episode(1, Duration::ZERO, report).unwrap();
        serde_json::from_value(json!(result)).unwrap()
    }

    fn asserting(kind: Kind, condition: bool) -> HuntResult {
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
            details: Value::Null,
        };
        table.record("n1", 0, assertion);
        shard(PROPERTIES_FILE, json!(table))
    }

    fn whole(result: &HuntResult) -> Conclusion<'_> {
        Conclusion::of("test", result, Scope::Whole(&[]))
    }

    #[test]
    fn only_the_whole_hunt_must_reach_a_property() {
        let mut sum = HuntResult::default();
        let scope = Scope::Shard(Position { index: 1, count: 3 });
        let doubts = [false, true, false].map(|condition| {
            let shard = asserting(Kind::Sometimes, condition);
            let line = Conclusion::of("test", &shard, scope).verdict_lines();
            assert!(line.starts_with("passed; this is shard 1/3"), "{line}");
            sum.add(shard);
            whole(&sum)
                .message
                .map(|why| why.contains("--excuse 'a b'"))
        });
        assert_eq!(doubts, [Some(true), None, None]);
    }

    #[test]
    fn a_known_failure_is_counted() {
        let mut sum = HuntResult::default();
        for condition in [true, false, false] {
            sum.add(asserting(Kind::Always, condition));
        }
        sum.episodes[1].directory = "r2".into();
        let line = "known failure \"a b\" in 2 episodes, first in r2\n";
        assert!(whole(&sum).totals(None).ends_with(line));
    }

    #[test]
    fn exits_remarks_roles_and_images_add_up() {
        let mut sum = HuntResult::default();
        for kind in ["exit", "exit", "crash"] {
            let exit = json!({"machine": "n1", "service": "db", "kind": kind, "at_ms": 1,
                "status": "exit code 1", "fails": kind == "crash", "count": 1, "lines": []});
            let remarks = [kind, "never happened: kill of db"];
            let mut shard = shard("verdict.json", json!({"exits": [exit], "remarks": remarks}));
            shard.missing_of_roles = ["kill of db", kind].map(str::to_owned).into();
            shard.images.insert(("db".to_owned(), kind.to_owned()));
            sum.add(shard);
        }
        assert_eq!(
            whole(&sum).verdict_lines(),
            "passed; never happened: kill of db; db on n1 exited by itself 2 times (exit code 1); \
             the image db had 2 different digests\n"
        );
        assert_eq!(
            whole(&sum).episode_remarks(),
            "in 2 episodes: exit\nin 1 episode: crash\n"
        );
    }
}
