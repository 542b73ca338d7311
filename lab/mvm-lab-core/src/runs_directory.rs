//! The directory of `--runs`. It has run directories, and shards with run directories of their own.
//! Runs are never renamed, because their paths are printed early. Links tell them apart.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

/// The file that marks the directory of a shard.
pub const SHARD_FILE: &str = "shard.json";

/// The content of `.gitignore`, which also marks the directory as the lab's.
const IGNORE: &str = "# Created by mvm-ci.\n*\n";

/// Creates the directory, and its `.gitignore` unless it is the user's: the working directory, or
/// one with other files and not the default name. Returns whether it is the lab's.
pub fn create(runs: &Path) -> io::Result<bool> {
    fs::create_dir_all(runs)?;
    let ignore = runs.join(".gitignore");
    let is_ours = |path: PathBuf| {
        path.ends_with(".scenarios")
            || !path.is_symlink()
                && ["events.jsonl", SHARD_FILE]
                    .iter()
                    .any(|file| path.join(file).exists())
    };
    let is_own = (runs.ends_with("mvm-ci-runs") || entries(runs).all(is_ours))
        && runs.canonicalize()? != std::env::current_dir()?;
    if is_own && !ignore.exists() {
        fs::write(&ignore, IGNORE)?;
    }
    // A link must not go stale when the user edits that file.
    Ok(is_own
        || runs.join("latest/run").is_symlink()
        || fs::read_to_string(ignore).is_ok_and(|text| text == IGNORE))
}

/// Points `latest/run` to a run that has ended. With a word for its `failure`, it also becomes
/// `latest/failure` and `failed/NAME-FAILURE`. Links to runs that are gone are removed.
///
/// The links are in subdirectories, so that `*/verdict.json` still matches each run once. The
/// runs of shards get none, because the directories of several hosts must fit into one.
pub fn link(run: &Path, failure: Option<&str>) -> io::Result<()> {
    let runs = parents(run).pop().unwrap_or_default();
    if !create(&runs)? || run.with_file_name(SHARD_FILE).is_file() {
        return Ok(());
    }
    let target = Path::new("..").join(run.strip_prefix(&runs).map_err(io::Error::other)?);
    let name = run.file_name().unwrap_or_default().display();
    let latest = [Some("run"), failure.and(Some("failure"))];
    let failed = failure.map(|failure| format!("{name}-{failure}"));
    for (directory, names) in [("latest", &latest[..]), ("failed", &[failed.as_deref()])] {
        let directory = runs.join(directory);
        let new = Vec::from_iter(names.iter().flatten().map(|name| directory.join(name)));
        if new.is_empty() && !directory.exists() {
            continue;
        }
        fs::create_dir_all(&directory)?;
        entries(&directory)
            .filter(|old| old.is_symlink() && (new.contains(old) || !old.exists()))
            .try_for_each(fs::remove_file)?;
        new.iter().try_for_each(|link| symlink(&target, link))?;
        // Scripts take the first entry of `ls -t` for the latest run.
        let earlier = run.metadata()?.modified()? - Duration::from_secs(1);
        fs::File::open(directory)?.set_modified(earlier)?;
    }
    Ok(())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Returns the directories above `run` that grow with other runs, and so must not be inputs of it.
pub(crate) fn parents(run: &Path) -> Vec<PathBuf> {
    let levels = 1 + usize::from(run.with_file_name(SHARD_FILE).is_file());
    run.ancestors()
        .skip(1)
        .take(levels)
        .map(Path::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(runs: &Path, name: &str, failure: Option<&str>) {
        let run = runs.join(name);
        fs::create_dir(&run).unwrap();
        fs::write(run.join("events.jsonl"), "").unwrap();
        link(&run, failure).unwrap();
    }

    #[test]
    fn links_follow_the_runs() {
        let directory = tempfile::tempdir().unwrap();
        let runs = directory.path();
        let target = |link| fs::read_link(runs.join(link)).unwrap_or_default();
        let targets = || ["latest/run", "latest/failure", "failed/a-crash"].map(target);
        add(runs, "a", Some("crash"));
        fs::remove_file(runs.join(".gitignore")).unwrap();
        add(runs, "b", None);
        assert_eq!(targets(), ["../b", "../a", "../a"].map(PathBuf::from));
        fs::remove_dir_all(runs.join("a")).unwrap();
        fs::create_dir(runs.join("shard")).unwrap();
        fs::write(runs.join("shard").join(SHARD_FILE), "").unwrap();
        add(runs, "shard/c", None);
        assert_eq!(targets(), ["../b", "../a", "../a"].map(PathBuf::from));
        add(runs, "d", None);
        assert_eq!(targets(), ["../d", "", ""].map(PathBuf::from));
    }

    #[test]
    fn a_directory_of_the_user_gets_only_the_run() {
        for file in ["main.c", ".gitignore"] {
            let runs = tempfile::tempdir().unwrap();
            fs::write(runs.path().join(file), "").unwrap();
            add(runs.path(), "a", Some("crash"));
            assert_eq!(entries(runs.path()).count(), 2);
            assert_eq!(fs::read(runs.path().join(file)).unwrap(), b"");
        }
    }

    #[test]
    fn the_run_of_a_shard_has_two_parents() {
        let directory = tempfile::tempdir().unwrap();
        let (parent, run) = (directory.path(), directory.path().join("run"));
        assert_eq!(parents(&run), [parent]);
        std::fs::write(parent.join(SHARD_FILE), "").unwrap();
        assert_eq!(parents(&run), [parent, parent.parent().unwrap()]);
    }
}
