//! Finds the run for a command if no run folder is named.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
};

use mvm_lab_core::{run_folder::shell_line, simulation::RECORD};
use mvm_suite::directories::{children, find_shards, has_failed, is_run};
use mvm_text::quoted;
use mvm_workload_core::record::RECORD_FILE;
use serde_json::Value;

use super::run;
use crate::{
    cli::LATEST,
    command_error::{CommandResult, exit_code},
};

/// An empty file in the runs of `shrink`, except its result. They may have failed by chance, or in
/// another way.
pub(super) const CANDIDATE: &str = "shrink-candidate";

/// Enough for `ARTIFACT/RUNS/SHARD`, and a wrong directory is still refused quickly.
const SHARD_DEPTH_MAX: usize = 3;

/// No failed run was found.
#[derive(Debug, thiserror::Error)]
#[error("could not find a failed run in {} that this command can use; name a run directory", quoted(.0.display()))]
struct NoRun(PathBuf);

exit_code!(USAGE for NoRun);

/// Returns `named`, unless that is [`LATEST`] or a folder of runs. Then it prints and returns the
/// latest failed run there that `fits`.
pub(super) fn run_folder(
    named: &Path,
    runs: &Path,
    json: bool,
    fits: impl Fn(&Path) -> bool,
) -> CommandResult<PathBuf> {
    let runs = match named {
        // The directories in a run may be the work of guests.
        _ if is_run(named) || can_be_replayed(named) => return Ok(resolved(named.to_owned())),
        _ if named == LATEST => runs,
        _ if runs_in(named).next().is_some() => named,
        _ => return Ok(named.to_owned()),
    };
    let latest = latest_failed(runs, fits).ok_or_else(|| NoRun(runs.to_owned()))?;
    let name = shell_line(&[latest.to_string_lossy().into_owned()]);
    run::print_text(json, &format!("the latest failed run: {name}\n"))?;
    Ok(latest)
}

fn latest_failed(runs: &Path, fits: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    runs_in(runs)
        .filter(|folder| has_failed(folder) && fits(folder) && !folder.join(CANDIDATE).exists())
        .max_by_key(|folder| (start_ms(folder), folder.clone()))
        .map(resolved)
}

/// Follows a link such as `latest/run`, which the command's own runs would change.
fn resolved(folder: PathBuf) -> PathBuf {
    match folder.canonicalize() {
        // A trailing slash would hide the link.
        Ok(target) if folder.components().as_path().is_symlink() => target,
        _ => folder,
    }
}

fn runs_in(runs: &Path) -> impl Iterator<Item = PathBuf> {
    let roots = [runs.to_owned()];
    let parents = find_shards(&roots, SHARD_DEPTH_MAX)
        .into_iter()
        .chain(roots);
    parents
        .flat_map(children)
        .filter(|folder| is_run(folder) || can_be_replayed(folder))
}

pub(super) fn can_be_replayed(folder: &Path) -> bool {
    folder.join(RECORD_FILE).exists() || folder.join(RECORD).exists()
}

/// Reads the start time from the first event, since copying a folder changes its file times.
fn start_ms(folder: &Path) -> Option<u64> {
    let events = BufReader::new(File::open(folder.join("events.jsonl")).ok()?);
    let first: Value = serde_json::from_str(&events.lines().next()?.ok()?).ok()?;
    first["unix_ms"].as_u64()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_verdict_and_the_start_decide() {
        let runs = tempfile::tempdir().unwrap();
        let add = |name: &str, start_ms: u64, verdict: &str, file: &str| {
            let folder = runs.path().join(name);
            let write = |name: &str, text: String| fs::write(folder.join(name), text).unwrap();
            fs::create_dir(&folder).unwrap();
            write("events.jsonl", format!("{{\"unix_ms\":{start_ms}}}\n"));
            write("verdict.json", format!("{{\"verdict\":\"{verdict}\"}}"));
            write(file, r#"{"broken":"safety"}"#.to_owned());
            folder
        };
        add("expected-violation", 9, "passed", RECORD_FILE);
        add("script", 9, "failed", "test.log");
        fs::write(
            add("candidate", 9, "failed", RECORD_FILE).join(CANDIDATE),
            "",
        )
        .unwrap();
        assert_eq!(latest_failed(runs.path(), |_| true), None);
        let latest = add("a", 5, "failed", RECORD_FILE);
        let older = add("copied-later", 4, "failed", RECORD_FILE);
        assert_eq!(latest_failed(runs.path(), |_| true), Some(latest));
        std::os::unix::fs::symlink(&older, runs.path().join("b")).unwrap();
        assert!(resolved(runs.path().join("b/")).ends_with("copied-later"));
        let fits = |folder: &Path| !folder.ends_with("a");
        assert_eq!(latest_failed(runs.path(), fits), Some(older));
    }
}
