//! `cargo xtask bench hunt`: how soon the plain `mvm-ci test` finds each bug of `mvm-yardstick`, and whether it passes the correct version.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{hint, thread};

use anyhow::ensure;
use serde_json::Value;

use super::real_bugs;
use super::run::{self, Run, shorten};
use super::yardstick::{CORRECT, Yardstick};
use crate::cli::BenchOptions;
use crate::runner::Runner;
use crate::talk;

/// A run with all bugs may miss this many, because its seeds are random.
const MISSED_MAX: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Passed,
    Failed,
    Unknown,
}

struct Row {
    bug: String,
    verdict: Verdict,
    elapsed: Duration,
    message: String,
}

pub(super) async fn hunt(runner: &mut Runner, options: &BenchOptions) -> anyhow::Result<()> {
    ensure!(
        options.json.is_none(),
        "`bench hunt` does not support --json"
    );
    if options.hunt.real {
        let known = real_bugs::names();
        return real_bugs::hunt(runner, options, &choose(&known, &options.hunt.bugs)?).await;
    }
    let yardstick = Yardstick::find(runner, options.program.as_deref()).await?;
    let known = yardstick.versions()?;
    let bugs = choose(&known, &options.hunt.bugs)?;
    let program = run::program(runner, options.program.as_deref()).await?;
    if options.hunt.saturate {
        saturate()?;
    }
    let (mut rows, mut correct) = (Vec::new(), Ok(()));
    for bug in bugs {
        let duration = match bug {
            CORRECT => &options.hunt.correct_for,
            _ => &options.hunt.duration,
        };
        let run = test(runner, &program, &yardstick, bug, duration).await?;
        let row = Row::of(bug, &run)?;
        if is_correct(bug) && row.verdict != Verdict::Passed {
            correct = Err(run.error("the version without bugs must pass"));
        }
        talk::say(row.render().trim_end());
        rows.push(row);
    }
    let known = known.lines().filter(|name| !is_correct(name)).count();
    talk::data(&render(&rows, known))?;
    correct?;
    ensure!(meets_goal(&rows, known), "too few bugs were found");
    Ok(())
}

/// Returns whether a version, which is `BUG` or `BUG@LAYOUT`, has no bug.
fn is_correct(version: &str) -> bool {
    version.split('@').next() == Some(CORRECT)
}

/// Returns how many bugs were found, and how many were tried.
fn score(rows: &[Row]) -> (usize, usize) {
    let bugs = rows.iter().filter(|row| !is_correct(&row.bug));
    let found = bugs.clone().filter(|row| row.verdict == Verdict::Failed);
    (found.count(), bugs.count())
}

/// Returns whether enough bugs were found: all but [`MISSED_MAX`], or each of those that were chosen.
fn meets_goal(rows: &[Row], known: usize) -> bool {
    let (found, tried) = score(rows);
    found
        >= if tried < known {
            tried
        } else {
            known - MISSED_MAX
        }
}

/// Returns the chosen names among the `known` lines; all of them if none is chosen.
fn choose<'a>(known: &'a str, chosen: &[String]) -> anyhow::Result<Vec<&'a str>> {
    let mut names: Vec<&str> = known.lines().collect();
    for name in chosen {
        ensure!(
            names.contains(&name.as_str()),
            "unknown bug {name}; choose from {}",
            names.join(", ")
        );
    }
    names.retain(|name| chosen.is_empty() || chosen.iter().any(|chosen| chosen == name));
    Ok(names)
}

/// Starts two busy threads per processor. They end with this process.
fn saturate() -> anyhow::Result<()> {
    for _ in 0..2 * thread::available_parallelism()?.get() {
        thread::spawn(|| {
            loop {
                hint::black_box(());
            }
        });
    }
    Ok(())
}

async fn test(
    runner: &mut Runner,
    program: &Path,
    yardstick: &Yardstick,
    bug: &str,
    duration: &str,
) -> anyhow::Result<Run> {
    let folder = run::empty_folder("hunt", bug)?;
    let test = yardstick.init(&folder, bug)?;
    let mut command = Command::new(program);
    command.arg("test").arg(test).args(["--for", duration]);
    if !is_correct(bug) {
        // The benchmark measures what clients see, so an assertion must not end the hunt first.
        command.args(["--known-failure", "invariant:*"]);
    }
    Run::of(runner, &format!("hunt {bug}"), command, folder).await
}

impl Row {
    fn of(bug: &str, run: &Run) -> anyhow::Result<Row> {
        let verdict = match run.status.code() {
            Some(0) => Verdict::Passed,
            Some(1) => Verdict::Failed,
            Some(3) => Verdict::Unknown,
            _ => return Err(run.error("expected a verdict")),
        };
        let message = run.files("verdict.json").iter().find_map(|file| {
            let file: Value = serde_json::from_str(&run::read(file).ok()?).ok()?;
            let message = file["message"].as_str().map(shorten);
            message.filter(|_| file["exit_code"].as_i64() == run.status.code().map(i64::from))
        });
        Ok(Row {
            bug: bug.to_owned(),
            verdict,
            elapsed: run.elapsed,
            message: message.unwrap_or_default(),
        })
    }

    fn render(&self) -> String {
        let Row { bug, message, .. } = self;
        let seconds = self.elapsed.as_secs();
        let time = match (self.verdict, is_correct(bug)) {
            (Verdict::Failed, false) => format!("{seconds} s"),
            (Verdict::Failed, true) => format!("**false alarm** after {seconds} s"),
            (Verdict::Passed, false) => format!("not found in {seconds} s"),
            (Verdict::Passed, true) => format!("passed for {seconds} s"),
            (Verdict::Unknown, _) => format!("unknown after {seconds} s"),
        };
        format!("| `{bug}` | {time} | {message} |\n")
    }
}

fn render(rows: &[Row], known: usize) -> String {
    let table: String = rows.iter().map(Row::render).collect();
    let (found, tried) = score(rows);
    let summary = match tried {
        0 => String::new(),
        _ if tried < known => format!("\nFound {found} of {tried}.\n"),
        _ => format!(
            "\nFound {found} of {tried}; the goal is {}.\n",
            known - MISSED_MAX
        ),
    };
    format!("| bug | time to detection | message |\n|---|---|---|\n{table}{summary}")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn only_a_failed_run_with_a_bug_is_a_detection() {
        let row = |bug: &str, verdict, message| Row {
            bug: bug.to_owned(),
            verdict,
            elapsed: Duration::from_secs(42),
            message: shorten(message),
        };
        let rows = [
            row("a", Verdict::Failed, "not linearizable:\n  read 1 | 2"),
            row("b", Verdict::Passed, ""),
            row("c", Verdict::Unknown, "a client died"),
            row("none@sidecar", Verdict::Failed, "did not recover"),
        ];
        expect![[r"
            | bug | time to detection | message |
            |---|---|---|
            | `a` | 42 s | not linearizable: read 1 \| 2 |
            | `b` | not found in 42 s |  |
            | `c` | unknown after 42 s | a client died |
            | `none@sidecar` | **false alarm** after 42 s | did not recover |

            Found 1 of 3; the goal is 2.
        "]]
        .assert_eq(&render(&rows, 3));
        assert!(meets_goal(&rows[..1], 8));
        assert!(!meets_goal(&rows[1..2], 8));
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        assert_eq!(shorten(&"é".repeat(101)), "é".repeat(100) + "...");
    }

    #[test]
    fn bugs_are_chosen_by_name() {
        assert_eq!(choose("a\nb\nnone\n", &[]).unwrap(), ["a", "b", "none"]);
        assert_eq!(choose("a\nb\nnone\n", &["b".into()]).unwrap(), ["b"]);
        let error = choose("a\nb\nnone\n", &["c".into()]).unwrap_err();
        assert_eq!(error.to_string(), "unknown bug c; choose from a, b, none");
    }
}
