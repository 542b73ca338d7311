//! Finds the shards of a hunt, sets foreign and replaced ones apart, and adds up the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use mvm_lab_core::runs_directory::SHARD_FILE;
use mvm_text::{counted, listed, quoted};
use mvm_verdict::Verdict;

use super::{episode::Episode, result::HuntResult, shard::ShardRecord};
use crate::directories::{children, find_shards, has_failed};

/// A message lists this many missing shards.
const MISSING_MAX: usize = 50;

/// One execution of a shard.
struct Attempt {
    /// Canonical.
    directory: PathBuf,
    record: ShardRecord,
}

impl Attempt {
    fn has_finished(&self) -> bool {
        self.record
            .tests
            .iter()
            .all(|test| test.why_unfinished().is_none())
    }

    fn episodes(&self) -> impl Iterator<Item = &Episode> {
        self.record
            .tests
            .iter()
            .flat_map(|test| &test.result.episodes)
    }

    /// Describes a failed run that the record lacks. A deterministic failure is recorded only after
    /// its replay, and the retry of a shard that was killed meanwhile must not hide it.
    fn unrecorded_failure(&self) -> Option<String> {
        if self.has_finished() {
            return None;
        }
        let recorded = BTreeSet::from_iter(self.episodes().map(|episode| &episode.directory));
        let runs = children(self.directory.clone());
        let run = runs
            .filter(|run| !recorded.contains(run) && has_failed(run))
            .min()?;
        Some(format!(
            "shard {} has an unconfirmed failure; replay {}",
            self.record.shard,
            run.display()
        ))
    }
}

/// All that was found in the directories of a merge.
#[derive(Default)]
pub struct Shards {
    /// The hunt's own attempts by index, the oldest first.
    own: BTreeMap<u32, Vec<Attempt>>,
    /// The problems that concern all tests.
    problems: Vec<String>,
}

/// The sum of all shards for one test.
pub struct Sum {
    /// The test's name.
    pub name: String,
    /// The sum of the attempts that count.
    pub result: HuntResult,
    /// The reasons why the sum may not be the whole hunt.
    pub problems: Vec<String>,
}

impl Shards {
    /// Reads all shards below `roots`. Without `hunt_id`, the newest shard determines the hunt.
    pub fn read(roots: &[PathBuf], hunt_id: Option<&str>) -> Shards {
        let mut shards = Shards::default();
        for root in roots {
            if let Err(error) = fs::read_dir(root) {
                shards.note_unreadable(root, &error);
            }
        }
        let mut attempts = Vec::new();
        for directory in find_shards(roots, usize::MAX) {
            match ShardRecord::read(&directory) {
                Ok(record) => attempts.push(Attempt { directory, record }),
                Err(error) => shards.note_unreadable(&directory.join(SHARD_FILE), &error),
            }
        }
        attempts.sort_by_key(|attempt| attempt.record.started_unix_ms);
        for (difference, attempt) in differences(&attempts, hunt_id).into_iter().zip(attempts) {
            let (position, directory) = (attempt.record.shard, attempt.directory.display());
            if let Some(mut why) = difference {
                if let Some(failed) = attempt
                    .episodes()
                    .find(|one| one.verdict == Verdict::Failed)
                {
                    why += &format!("; it has a failure in {}", failed.directory.display());
                }
                shards
                    .problems
                    .push(format!("shard {position} in {directory} is foreign: {why}"));
            } else {
                shards.problems.extend(attempt.unrecorded_failure());
                shards.own.entry(position.index).or_default().push(attempt);
            }
        }
        if shards.own.is_empty() {
            let roots = listed(roots.iter().map(|root| quoted(root.display())));
            shards
                .problems
                .push(format!("found no shard of the hunt in {roots}"));
        }
        shards.problems.extend(shards.missing());
        shards.problems.extend(
            shards
                .own
                .values()
                .filter_map(|attempts| repeated(attempts)),
        );
        shards
    }

    /// Returns a record with the settings of the hunt.
    pub fn first(&self) -> Option<&ShardRecord> {
        self.own
            .values()
            .flatten()
            .next()
            .map(|attempt| &attempt.record)
    }

    /// Returns the sum of each test, or an empty one if there is no shard.
    pub fn sums(&self) -> Vec<Sum> {
        let Some(first) = self.first() else {
            return vec![self.sum(0, "mvm-ci merge")];
        };
        let tests = first.tests.iter().enumerate();
        tests
            .map(|(number, test)| self.sum(number, &test.name))
            .collect()
    }

    /// Describes what each shard has contributed to a test.
    pub fn describe(&self, test: usize) -> Vec<String> {
        let lines = self.own.values().map(|attempts| {
            let record = &counted_attempt(attempts, test).record;
            let result = &record.tests[test].result;
            let mut line = format!(
                "shard {}: {} of {} passed",
                record.shard,
                result.passed(),
                counted(result.episodes.len(), "episode", "episodes")
            );
            if result.has_failed() {
                line += &format!(", {} failed", result.failed());
            }
            if attempts.len() > 1 {
                line += &format!(" (one of {} attempts)", attempts.len());
            }
            line
        });
        lines.collect()
    }

    fn sum(&self, test: usize, name: &str) -> Sum {
        let (mut result, mut problems) = (HuntResult::default(), self.problems.clone());
        for attempts in self.own.values() {
            let record = &counted_attempt(attempts, test).record;
            let why = record.tests[test].why_unfinished();
            problems.extend(why.map(|why| format!("shard {} {why}", record.shard)));
            result.add(record.tests[test].result.clone());
        }
        Sum {
            name: name.to_owned(),
            result,
            problems,
        }
    }

    fn missing(&self) -> Option<String> {
        let count = self.first()?.shard.count;
        let missing = Vec::from_iter((1..=count).filter(|index| !self.own.contains_key(index)));
        let names = listed(
            missing
                .iter()
                .take(MISSING_MAX)
                .map(|index| format!("{index}/{count}")),
        );
        match missing.len() {
            0 => None,
            1 => Some(format!("shard {names} is missing")),
            2..=MISSING_MAX => Some(format!("shards {names} are missing")),
            all => Some(format!(
                "shards {names} and {} more are missing",
                all - MISSING_MAX
            )),
        }
    }

    fn note_unreadable(&mut self, path: &Path, error: &std::io::Error) {
        self.problems.push(format!(
            "could not read {}: {error}",
            quoted(path.display())
        ));
    }
}

/// Returns the latest attempt, unless an earlier one failed: a retry must not hide a failure.
fn counted_attempt(attempts: &[Attempt], test: usize) -> &Attempt {
    attempts
        .iter()
        .max_by_key(|attempt| attempt.record.tests[test].result.has_failed())
        .expect("each index has an attempt")
}

/// Describes a shard that has another attempt after it had finished.
fn repeated(attempts: &[Attempt]) -> Option<String> {
    let (last, earlier) = attempts.split_last()?;
    earlier.iter().any(Attempt::has_finished).then(|| {
        let directories = listed(attempts.iter().map(|attempt| attempt.directory.display()));
        format!("shard {} is repeated, in {directories}", last.record.shard)
    })
}

/// Returns why each attempt is foreign, if it is. They are sorted by their start.
///
/// The hunt has the given ID, or else the newest one, however many shards an earlier hunt has left.
/// Among the shards with that ID, the majority decides the settings, and in a tie the newest.
fn differences(attempts: &[Attempt], hunt_id: Option<&str>) -> Vec<Option<String>> {
    let records = || attempts.iter().map(|attempt| &attempt.record);
    let hunt_id = hunt_id.or_else(|| attempts.last()?.record.hunt_id.as_deref());
    let mut candidates =
        Vec::from_iter(records().filter(|record| record.hunt_id.as_deref() == hunt_id));
    // A test that could not be loaded matches any other, so it must not define a group.
    candidates.sort_by_key(|record| {
        record
            .tests
            .iter()
            .filter(|test| test.files.is_some())
            .count()
    });
    let mut groups: Vec<(&ShardRecord, BTreeSet<u32>)> = Vec::new();
    for record in candidates.into_iter().rev() {
        match groups
            .iter_mut()
            .find(|(first, _)| record.difference(first).is_none())
        {
            Some((_, indexes)) => indexes.extend([record.shard.index]),
            None => groups.push((record, [record.shard.index].into())),
        }
    }
    let largest = groups.iter().rev().max_by_key(|(_, indexes)| indexes.len());
    let show = |id: Option<&str>| listed(id.map(quoted));
    let difference = |record: &ShardRecord| match record.hunt_id.as_deref() {
        own if own == hunt_id => record.difference(largest?.0),
        own => Some(format!(
            "its hunt ID is {}, not {}",
            show(own),
            show(hunt_id)
        )),
    };
    records().map(difference).collect()
}
