//! Finds the run that `replay` and `shrink` are asked for, if it is not named in full.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mvm_lab::run_folder::shell_line;
use mvm_text::quoted;
use mvm_workload::{record::Record, saved::SAVED};

use super::run;
use crate::cli::{LATEST, RunArgs};

/// A folder of runs has none to repeat.
#[derive(Debug, thiserror::Error)]
#[error("could not find a failed run of a workload in {}; name a run folder", quoted(.0.display()))]
pub(super) struct NoRun(PathBuf);

/// Returns `named`, unless that is [`LATEST`] or a folder of runs. Then it is the latest failed run there, which is printed.
pub(super) fn run_folder(named: &Path, arguments: &RunArgs, json: bool) -> anyhow::Result<PathBuf> {
    let runs = if named == LATEST && !named.exists() {
        &arguments.runs.runs
    } else if !named.join(SAVED).exists() && !workload_runs(named).is_empty() {
        named
    } else {
        return Ok(named.to_owned());
    };
    let has_failed = |folder: &PathBuf| Record::read(folder).is_ok_and(|run| run.broken.is_some());
    let latest = workload_runs(runs).into_iter().rfind(has_failed);
    let latest = latest.ok_or_else(|| NoRun(runs.to_owned()))?;
    let name = shell_line(&[latest.to_string_lossy().into_owned()]);
    run::tell(json, &format!("the latest failed run: {name}\n"))?;
    Ok(latest)
}

/// Returns the runs of workloads in a folder, the oldest first.
fn workload_runs(runs: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(runs).into_iter().flatten().flatten();
    let mut found = Vec::from_iter(entries.filter_map(|entry| {
        let saved = fs::metadata(entry.path().join(SAVED)).ok()?;
        Some((saved.modified().ok()?, entry.path()))
    }));
    found.sort();
    Vec::from_iter(found.into_iter().map(|(_, folder)| folder))
}
