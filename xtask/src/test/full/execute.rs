//! One part, from its first build to its outcome. The order of parts, and resuming, are in `run`.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::parts::{Expected, Part};
use crate::runner::{Runner, describe};
use crate::test::process;

/// Time for a part to stop its machines before it is killed.
const GRACE: Duration = Duration::from_secs(30);

/// The step of a workload that fails for an anomaly.
const VIOLATION: &str = "NOT OK  check the history";

/// The result of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// It passed in an earlier run on the same source tree.
    PassedEarlier,
    Skipped(String),
    Failed(String),
    Interrupted,
    NotRun,
}

impl Outcome {
    pub(super) fn is_pass(&self) -> bool {
        matches!(self, Self::Passed | Self::PassedEarlier)
    }
}

impl From<io::Error> for Outcome {
    fn from(error: io::Error) -> Self {
        Self::Failed(format!("could not run the part: {error}"))
    }
}

/// Runs a part's builds and its test, with all their output in `log`.
pub(super) async fn execute(runner: &mut Runner, part: Part, log: &Path) -> Outcome {
    let (Ok(outcome) | Err(outcome)) = steps(runner, part, log).await;
    outcome
}

/// An error is the outcome of a part that did not reach the end of its test.
async fn steps(runner: &mut Runner, part: Part, log: &Path) -> Result<Outcome, Outcome> {
    // A process of an earlier run may still write to the old file.
    let _ = fs::remove_file(log);
    let mut options = File::options();
    let mut log = options.read(true).append(true).create(true).open(log)?;
    let deadline = Instant::now() + part.limit;
    for build in part.builds {
        let text = describe(&build);
        let (status, _) = step(runner, build, &mut log, deadline).await?;
        if !status.success() {
            return Err(Outcome::Failed(format!("`{text}` ended with {status}")));
        }
    }
    let (status, output) = step(runner, part.test, &mut log, deadline).await?;
    Ok(outcome(part.expected, status, &output))
}

/// Runs one command in a process group of its own, and returns its status and its output.
async fn step(
    runner: &mut Runner,
    mut command: Command,
    log: &mut File,
    deadline: Instant,
) -> Result<(ExitStatus, String), Outcome> {
    writeln!(log, "$ {}", describe(&command))?;
    let start = log.metadata()?.len();
    command
        // A test that records its snapshots cannot fail.
        .env_remove("UPDATE_EXPECT")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log.try_clone()?)
        .process_group(0);
    let mut child = tokio::process::Command::from(command).spawn()?;
    let waited = timeout_at(deadline, child.wait());
    let outcome = match runner.until_interrupted("test", waited).await {
        Ok(Ok(status)) => return Ok((status?, read_from(log, start)?)),
        Ok(Err(_)) => Outcome::Failed("the time limit was exceeded".to_owned()),
        Err(_) => Outcome::Interrupted,
    };
    process::end(&mut child, GRACE).await?;
    Err(outcome)
}

fn read_from(log: &mut File, start: u64) -> io::Result<String> {
    let length = log.metadata()?.len().saturating_sub(start);
    log.seek(io::SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    log.take(length).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn outcome(expected: Expected, status: ExitStatus, output: &str) -> Outcome {
    let (code, proof) = match expected {
        Expected::AllTests => (0, "xtask: all tests passed;".to_owned()),
        Expected::OneTest => (0, "test result: ok. 1 passed;".to_owned()),
        Expected::TestOf(module) => (0, format!("test {module}")),
        Expected::Verdict(verdict) => (i32::from(verdict == "failed"), format!("{verdict} in ")),
        Expected::PassedHunt => (0, "passed".to_owned()),
        Expected::Violation => (1, "failed in ".to_owned()),
    };
    if status.code() != Some(code) {
        return Outcome::Failed(format!("{status}, expected {code}"));
    }
    if let (Expected::OneTest, (Some(reason), _)) = (expected, process::remarks(output)) {
        return Outcome::Skipped(reason);
    }
    if !output.lines().any(|line| line.starts_with(&proof)) {
        return Outcome::Failed(format!("no test ran: no line begins with `{proof}`"));
    }
    if matches!(expected, Expected::Violation) && !output.contains(VIOLATION) {
        return Outcome::Failed(format!(
            "it failed for another reason: no line has `{VIOLATION}`"
        ));
    }
    Outcome::Passed
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[track_caller]
    fn check(expected: Expected, code: i32, output: &str, is_pass: bool) {
        let outcome = outcome(expected, ExitStatus::from_raw(code << 8), output);
        assert_eq!(outcome.is_pass(), is_pass, "{outcome:?}");
    }

    #[test]
    fn a_scenario_needs_its_verdict_and_its_exit_code() {
        let (passed, failed) = (Expected::Verdict("passed"), Expected::Verdict("failed"));
        check(passed, 0, "booting\npassed in 47.3 s", true);
        check(passed, 0, "", false);
        check(passed, 3, "passed in 47.3 s", false);
        check(failed, 1, "failed in 47.3 s", true);
        check(failed, 1, "could not read the topology", false);
        check(failed, 0, "passed in 47.3 s", false);
    }

    #[test]
    fn only_an_anomaly_is_a_violation() {
        let output = |step: &str| format!("   0.02 s  NOT OK  {step}\nfailed in 47.3 s");
        check(Expected::Violation, 1, &output("check the history"), true);
        check(Expected::Violation, 1, &output("heal and recover"), false);
    }

    #[test]
    fn a_test_that_did_not_run_is_no_pass() {
        let (one, result) = (Expected::OneTest, "test result: ok. 1 passed; 0 failed");
        check(one, 0, result, true);
        check(one, 0, "test result: ok. 0 passed; 0 failed", false);
        let skipped = format!("test a ... skipped: no moon\nok\n{result}");
        check(one, 0, &skipped, false);
        check(Expected::AllTests, 0, result, false);
        check(Expected::TestOf("p2p::"), 0, result, false);
        check(Expected::TestOf("p2p::"), 0, "test p2p::a ... ok", true);
        let all = "xtask: all tests passed; build 1.0 s";
        check(Expected::AllTests, 0, all, true);
    }
}
