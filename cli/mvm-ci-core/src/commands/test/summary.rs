//! The conclusion of a hunt, a shard or a merge as text, JSON and JUnit.

use std::{collections::BTreeMap, path::Path, time::Duration};

use mvm_lab_core::{
    event::{Event, TimedEvent},
    report::Junit,
    run_folder::shell_line,
    seed::Seed,
};
use mvm_suite::hunt::{Episode, HuntResult, HuntScope};
use mvm_text::{counted, duration::show, listed, quoted};
use mvm_verdict::{Conclusion, Verdict};
use serde_json::{Value, json};

use super::super::{result::with_conclusion, run};
use crate::command_error::CommandResult;

pub(super) const HUNT_ENDED: &str = "hunt_ended";

/// A result with its conclusion.
pub(super) struct Summary<'a> {
    pub(super) name: &'a str,
    pub(super) result: &'a HuntResult,
    scope: HuntScope<'a>,
    pub(super) conclusion: Conclusion,
    pub(super) worst: Option<&'a Episode>,
}

impl<'a> Summary<'a> {
    pub(super) fn new(name: &'a str, result: &'a HuntResult, scope: HuntScope<'a>) -> Summary<'a> {
        let conclusion = result.conclusion(scope);
        Summary {
            name,
            result,
            scope,
            worst: result.worst(&conclusion),
            conclusion,
        }
    }

    /// Prints the summary as text.
    pub(super) fn print(&self, json: bool, seed: Option<Seed>) -> CommandResult<()> {
        let (totals, conclusion) = (self.totals(seed), &self.conclusion);
        run::print_text(
            json,
            &format!("{totals}{conclusion}\n{}", self.episode_lines()),
        )
    }

    /// Adds the suite `NAME hunt`, with the verdict and the properties.
    pub(super) fn add_to(&self, junit: &Junit) {
        let HuntResult {
            properties,
            duration_ms,
            ..
        } = self.result;
        let mut last = TimedEvent::run_ended(&self.conclusion, properties, *duration_ms);
        if let Event::RunEnded {
            message: Some(message),
            ..
        } = &mut last.event
        {
            *message += &format!("\n{}", self.episode_lines());
        }
        junit.listener(&format!("{} hunt", self.name))(&last);
    }

    /// Returns the episode that shows the verdict. A hunt without shards always names one.
    fn shown_episode(&self) -> Option<&Episode> {
        let verdict = self.conclusion.verdict();
        self.worst.filter(|worst| {
            verdict != Verdict::Passed && (worst.shard.is_none() || worst.verdict == verdict)
        })
    }

    pub(super) fn event(&self) -> Value {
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
            "event": HUNT_ENDED,
            "properties": self.result.properties,
            "known_failures": known,
            "folder": self.shown_episode().map(|episode| lossy(&episode.directory)),
            "replay": self.worst.and_then(|worst| worst.replay(lossy)),
        });
        if let HuntScope::Shard(position) = self.scope {
            event["shard"] = position.to_string().into();
        }
        with_conclusion(event, &self.conclusion)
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
        if let Some(seed) = seed {
            text += &format!(
                "{} of {} passed in {}; seed {seed}\n",
                result.passed(),
                counted(result.episodes.len(), "episode", "episodes"),
                show(Duration::from_secs(result.duration_ms / 1000))
            );
        }
        text
    }

    /// Returns the lines that follow the conclusion.
    fn episode_lines(&self) -> String {
        let mut text = String::new();
        if let Some(episode) = self.shown_episode() {
            let directory = shell_line(&[lossy(&episode.directory)]);
            text += &run::advice(&episode.directory);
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

/// Returns a conclusion as indented lines, for a list of several tests.
pub(super) fn conclusion_lines(conclusion: &Conclusion) -> String {
    format!("    {}\n", conclusion.to_string().replace('\n', "\n    "))
}
