//! Runs parts one after the other, and records the source tree on which each passed. A single part runs in `execute`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::execute::{Outcome, execute};
use super::parts::Part;
use super::{summary, tree};
use crate::runner::Runner;
use crate::stop::Stop;
use crate::talk;

/// What all parts of a run share.
pub(super) struct Settings {
    /// Holds `NAME.log` for each part, and `NAME.passed` with the fingerprint of the tree if it passed.
    pub(super) folder: PathBuf,
    /// The root of the source tree.
    pub(super) sources: PathBuf,
    /// Its fingerprint before the build; `None` outside a git repository.
    pub(super) tree: Option<String>,
    pub(super) resume: bool,
}

/// A line of the summary.
pub(super) struct Ended {
    pub(super) name: String,
    pub(super) outcome: Outcome,
    pub(super) took: Duration,
    pub(super) log: PathBuf,
}

/// Returns a result for every part. A failure does not end the run; an interrupt does.
pub(super) async fn run(runner: &mut Runner, parts: Vec<Part>, settings: &Settings) -> Vec<Ended> {
    let total = parts.len();
    let mut results = Vec::new();
    for (number, part) in (1..).zip(parts) {
        let (name, start) = (part.name.clone(), Instant::now());
        let file = format!("{}.log", name.replace("::", "-").replace('/', "-"));
        let log = settings.folder.join(file);
        let outcome = if is_interrupted(&results) {
            Outcome::NotRun
        } else if settings.resume && has_passed(&log, settings) {
            Outcome::PassedEarlier
        } else {
            talk::say(format_args!("xtask: part {number} of {total}: {name}"));
            let outcome = run_and_record(runner, part, &log, settings).await;
            let outcome = outcome.unwrap_or_else(Outcome::from);
            talk::say(format_args!("xtask: {name}: {}", summary::word(&outcome)));
            outcome
        };
        results.push(Ended {
            name,
            outcome,
            took: start.elapsed(),
            log,
        });
    }
    results
}

/// Fails unless every part passed.
pub(super) fn verdict(results: &[Ended]) -> Result<(), Stop> {
    if is_interrupted(results) {
        let phase = "test".to_owned();
        return Err(Stop::Interrupted { phase });
    }
    let total = results.len();
    match results.iter().filter(|one| !one.outcome.is_pass()).count() {
        0 => Ok(()),
        failed => Err(Stop::Tests { failed, total }),
    }
}

fn is_interrupted(results: &[Ended]) -> bool {
    let mut outcomes = results.iter().map(|ended| &ended.outcome);
    outcomes.any(|outcome| *outcome == Outcome::Interrupted)
}

fn record(log: &Path) -> PathBuf {
    log.with_extension("passed")
}

fn has_passed(log: &Path, settings: &Settings) -> bool {
    let recorded = fs::read_to_string(record(log)).ok();
    recorded.is_some() && recorded == unchanged_tree(settings)
}

/// The fingerprint of the tree, unless the tree has changed since the build.
fn unchanged_tree(settings: &Settings) -> Option<String> {
    let now = tree::fingerprint(&settings.sources).ok();
    now.filter(|now| settings.tree.as_ref() == Some(now))
}

async fn run_and_record(
    runner: &mut Runner,
    part: Part,
    log: &Path,
    settings: &Settings,
) -> io::Result<Outcome> {
    // An earlier pass must not hide a later failure.
    if record(log).exists() {
        fs::remove_file(record(log))?;
    }
    let before = unchanged_tree(settings);
    let outcome = execute(runner, part, log).await;
    if outcome.is_pass() && settings.tree.is_some() {
        match before.and(unchanged_tree(settings)) {
            Some(tree) => fs::write(record(log), tree)?,
            None => talk::say("xtask: the sources have changed; --resume will run this part again"),
        }
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use expect_test::expect;
    use tempfile::TempDir;

    use super::super::parts::Expected;
    use super::*;

    const PASS: &str = "echo 'test result: ok. 1 passed;'";

    /// A repository with one source file, and an ignored folder for logs.
    struct Sources(TempDir);

    impl Sources {
        fn new() -> Option<Self> {
            if Command::new("git").arg("--version").output().is_err() {
                println!("skipped: this host has no git");
                return None;
            }
            let sources = Self(tempfile::tempdir().unwrap());
            sources.change("git init -q; mkdir logs; echo /logs >.gitignore; echo 1 >a; git add a");
            Some(sources)
        }

        fn shell(&self, script: &str) -> Command {
            let mut command = Command::new("sh");
            command.args(["-ec", script]).current_dir(self.0.path());
            tree::without_hook_variables(&mut command);
            command
        }

        fn change(&self, script: &str) {
            assert!(self.shell(script).status().unwrap().success());
        }

        fn part(&self, name: &str, script: &str) -> Part {
            Part {
                name: name.to_owned(),
                builds: Vec::new(),
                test: self.shell(script),
                expected: Expected::OneTest,
                limit: Duration::from_secs(60),
            }
        }

        async fn run(&self, parts: Vec<Part>, resume: bool) -> Vec<Ended> {
            let settings = Settings {
                folder: self.0.path().join("logs"),
                sources: self.0.path().to_owned(),
                tree: Some(tree::fingerprint(self.0.path()).unwrap()),
                resume,
            };
            run(&mut Runner::new().unwrap(), parts, &settings).await
        }

        async fn resume(&self, script: &str) -> Outcome {
            let parts = vec![self.part("a/b", script)];
            self.run(parts, true).await.remove(0).outcome
        }
    }

    #[tokio::test]
    async fn every_part_runs_and_only_a_pass_counts() {
        let Some(sources) = Sources::new() else {
            return;
        };
        let built = |name, build, test| Part {
            builds: vec![sources.shell(build)],
            ..sources.part(name, test)
        };
        let parts = vec![
            sources.part("fails", "echo why >&2; exit 101"),
            sources.part("skips", &format!("echo 'skipped: no moon'; {PASS}")),
            Part {
                limit: Duration::from_millis(50),
                ..sources.part("hangs", "exec tail -f /dev/null")
            },
            built("unbuilt", "false", PASS),
            built("empty", PASS, "true"),
            built("passes", "true", PASS),
        ];
        let mut results = sources.run(parts, false).await;
        let log = fs::read_to_string(&results[0].log).unwrap();
        assert!(log.ends_with("\nwhy\n"), "{log}");
        assert!(verdict(&results[1..2]).is_err(), "a skip fails the run");
        assert!(verdict(&results[5..]).is_ok());
        for ended in &mut results {
            ended.took = Duration::ZERO;
            ended.log = ended.log.file_name().unwrap().into();
        }
        expect![[r#"
            FAILED             0 s  fails
                exit status: 101, expected 0
                log: fails.log
            SKIPPED            0 s  skips
                no moon
                log: skips.log
            FAILED             0 s  hangs
                the time limit was exceeded
                log: hangs.log
            FAILED             0 s  unbuilt
                `sh -ec false` ended with exit status: 1
                log: unbuilt.log
            FAILED             0 s  empty
                no test ran: no line begins with `test result: ok. 1 passed;`
                log: empty.log
            passed             0 s  passes
            1 of 6 parts passed
            the same command with `--resume` runs the rest; `--part NAME` selects a part
        "#]]
        .assert_eq(&summary::summary(&results));
    }

    #[tokio::test]
    async fn a_pass_counts_only_on_the_same_tree() {
        let Some(sources) = Sources::new() else {
            return;
        };
        for change in ["true", "echo 2 >a", "chmod +x a", ">b", "mv b c", "rm a"] {
            sources.change(change);
            assert_eq!(sources.resume(PASS).await, Outcome::Passed, "{change}");
            assert_eq!(sources.resume("false").await, Outcome::PassedEarlier);
        }
    }

    #[test]
    fn a_moved_file_is_a_change_in_both_places() {
        let Some(sources) = Sources::new() else {
            return;
        };
        sources
            .change(">same; git add same; git update-ref refs/old $(git write-tree); git mv a b");
        let changed = |commit| tree::changed(sources.0.path(), commit);
        assert_eq!(changed("old").unwrap(), ["a", "b"].map(Path::new));
        assert!(changed("absent").is_err());
    }

    #[tokio::test]
    async fn a_failure_replaces_an_earlier_pass() {
        let Some(sources) = Sources::new() else {
            return;
        };
        assert_eq!(sources.resume(PASS).await, Outcome::Passed);
        sources.run(vec![sources.part("a/b", "false")], false).await;
        assert_eq!(sources.resume(PASS).await, Outcome::Passed);
    }

    #[tokio::test]
    async fn a_pass_during_an_edit_is_not_recorded() {
        let Some(sources) = Sources::new() else {
            return;
        };
        let edits = format!("echo 2 >a; {PASS}");
        assert_eq!(sources.resume(&edits).await, Outcome::Passed);
        sources.change("echo 1 >a");
        assert_eq!(sources.resume(PASS).await, Outcome::Passed);
    }
}
