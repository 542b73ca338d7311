//! Finds the directories of shards and runs that earlier commands have left.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use mvm_lab_core::runs_directory::SHARD_FILE;
use mvm_verdict::Verdict;
use serde_json::Value;

/// Returns the canonical directories of shards, at most `depth` levels below `roots`. These
/// include shards that have episodes but have lost their record.
pub fn find_shards(roots: &[PathBuf], depth: usize) -> BTreeSet<PathBuf> {
    let (mut shards, mut without_record) = (BTreeSet::<PathBuf>::new(), Vec::new());
    let roots = roots.iter().flat_map(fs::canonicalize);
    let mut waiting = Vec::from_iter(roots.map(|root| (root, depth)));
    while let Some((path, depth)) = waiting.pop() {
        if path.join(SHARD_FILE).is_file() {
            shards.extend(path.canonicalize());
        } else if depth > 0 && !path.is_symlink() && !is_run(&path) {
            // Links may form cycles, and a run has files that guests wrote.
            if is_named_like_shard(&path) && children(path.clone()).any(|child| child.is_dir()) {
                without_record.push(path.clone());
            }
            waiting.extend(children(path).map(|child| (child, depth - 1)));
        }
    }
    // An artifact that contains a shard may have such a name too.
    for path in without_record.into_iter().rev() {
        if !shards.iter().any(|shard| shard.starts_with(&path)) {
            shards.insert(path);
        }
    }
    shards
}

fn is_named_like_shard(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let words = Vec::from_iter(name.split('-'));
    matches!(words[..], ["shard", _, "of", _, _, ..])
}

/// Returns whether it is the directory of a run that has ended.
pub fn is_run(directory: &Path) -> bool {
    ["events.jsonl", "again.txt"]
        .iter()
        .all(|file| directory.join(file).exists())
}

/// Returns the entries of a directory, or none if it cannot be read.
pub fn children(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Only the verdict counts: a script may expect a violation, or fail without one.
pub fn has_failed(folder: &Path) -> bool {
    read_verdict(folder)["verdict"] == Verdict::Failed.word()
}

/// Returns the content of a run's `verdict.json`, or null.
pub fn read_verdict(folder: &Path) -> Value {
    let text = fs::read(folder.join("verdict.json")).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}
