//! One test in a process of its own, from its start to its verdict.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{
    Pid, Signal, kill_process_group, setpriority_process, test_kill_process_group,
};
use tokio::process::Child;
use tokio::sync::watch;
use tokio::time::sleep;

use super::programs::Test;
use crate::cost;

/// Only the end of a longer output is read.
const READ_BYTES_MAX: u64 = 1 << 20;
/// And so many lines of that are shown.
const SHOWN_LINES_MAX: usize = 200;
const NICENESS: i32 = 10;
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// How long a test may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) time: Duration,
    /// What it gets to end by itself when it is asked to.
    pub(super) grace: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Skipped,
    Failed,
    /// We were asked to stop.
    Interrupted,
}

/// A test that is over.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) test: Test,
    pub(super) verdict: Verdict,
    /// Why, unless its output says so.
    pub(super) reason: String,
    pub(super) took: Duration,
    pub(super) cpu_seconds: f64,
    /// What it said of scenarios that it ran twice.
    pub(super) second_tries: Vec<String>,
    /// The last lines that it printed.
    pub(super) output: String,
    /// The file with all that it printed, which stays if the test failed.
    pub(super) log: PathBuf,
}

/// Runs a test until it ends, its time is up, or something is sent to `stop`.
pub(super) async fn run(
    test: Test,
    limits: Limits,
    log: PathBuf,
    mut stop: watch::Receiver<()>,
) -> Ended {
    let begin = Instant::now();
    let (ran, cpu_seconds) = cost::measure(execute(&test, limits, &log, &mut stop)).await;
    let took = begin.elapsed();
    let (mut verdict, mut reason, output) = ran.unwrap_or_else(|error| {
        let reason = format!("could not run it: {error}");
        (Verdict::Failed, reason, String::new())
    });
    let (skipped, second_tries) = remarks(&output);
    if let (Verdict::Passed, Some(why)) = (verdict, skipped) {
        (verdict, reason) = (Verdict::Skipped, why);
    }
    if matches!(verdict, Verdict::Passed | Verdict::Skipped) {
        let _ = fs::remove_file(&log);
    }
    let lines: Vec<&str> = output.trim().lines().collect();
    let shown = &lines[lines.len().saturating_sub(SHOWN_LINES_MAX)..];
    Ended {
        test,
        verdict,
        reason,
        took,
        cpu_seconds,
        second_tries,
        output: shown.join("\n"),
        log,
    }
}

/// Returns the verdict, its reason, and the end of the output.
async fn execute(
    test: &Test,
    limits: Limits,
    log: &Path,
    stop: &mut watch::Receiver<()>,
) -> io::Result<(Verdict, String, String)> {
    // What an earlier run left behind may still write to its own.
    let _ = fs::remove_file(log);
    let output = File::options()
        .read(true)
        .append(true)
        .create(true)
        .open(log)?;
    let mut command = test.program.command();
    command
        .args(["--exact", &test.name, "--nocapture", "--test-threads=1"])
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .process_group(0);
    let mut child = tokio::process::Command::from(command).spawn()?;
    if test.program.name == "lib"
        && let Some(process) = child.id().and_then(|id| Pid::from_raw(id as i32))
    {
        // These compute, many for long. What waits for machines has the processor first.
        let _ = setpriority_process(Some(process), NICENESS);
    }
    let (verdict, reason) = tokio::select! {
        status = child.wait() => judge(status?),
        () = sleep(limits.time) => {
            end(&mut child, limits.grace).await?;
            (Verdict::Failed, format!("it did not end within {:?}", limits.time))
        }
        _ = stop.changed() => {
            end(&mut child, limits.grace).await?;
            (Verdict::Interrupted, String::new())
        }
    };
    Ok((verdict, reason, last_bytes(output)?))
}

fn judge(status: ExitStatus) -> (Verdict, String) {
    match status.code() {
        Some(0) => (Verdict::Passed, String::new()),
        // Test programs end so when a test fails, after its message.
        Some(101) => (Verdict::Failed, String::new()),
        _ => (Verdict::Failed, status.to_string()),
    }
}

/// Ends a test with all that it has started in its process group: asks first, then kills.
pub(super) async fn end(child: &mut Child, grace: Duration) -> io::Result<()> {
    let group = child.id().and_then(|id| i32::try_from(id).ok());
    let Some(group) = group.and_then(Pid::from_raw) else {
        return Ok(());
    };
    let asked = Instant::now();
    let _ = kill_process_group(group, Signal::TERM);
    loop {
        // An ended process belongs to its group until it is awaited.
        child.try_wait()?;
        if test_kill_process_group(group).is_err() {
            return Ok(());
        }
        if asked.elapsed() >= grace {
            let _ = kill_process_group(group, Signal::KILL);
            child.wait().await?;
            return Ok(());
        }
        sleep(LOOK_INTERVAL).await;
    }
}

fn last_bytes(mut output: File) -> io::Result<String> {
    let length = output.metadata()?.len();
    output.seek(SeekFrom::Start(length.saturating_sub(READ_BYTES_MAX)))?;
    let mut bytes = Vec::new();
    // What the test left behind may go on writing.
    output.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Finds why a test was skipped, if it was, and the lines that tell of second tries.
pub(super) fn remarks(output: &str) -> (Option<String>, Vec<String>) {
    let (mut skipped, mut second_tries) = (None, Vec::new());
    for line in output.lines() {
        // The program begins the first line with `test NAME ... `, and ends it with `ignored, REASON` if it does not run the test.
        let begun = line.strip_prefix("test ");
        let said = begun.and_then(|line| line.split_once(" ... "));
        let said = said.map_or(line, |(_, said)| said);
        let mut words = ["skipped: ", "ignored, "].into_iter();
        if let Some(reason) = words.find_map(|word| said.strip_prefix(word)) {
            skipped = Some(reason.to_owned());
        }
        if said.starts_with("SECOND TRY ") {
            second_tries.push(said.to_owned());
        }
    }
    (skipped, second_tries)
}

#[cfg(test)]
mod tests {
    use super::remarks;

    #[test]
    fn ignored_tests_say_why() {
        let output = "\nrunning 1 test\ntest a::hours ... ignored, takes hours\n\ntest result: ok.";
        assert_eq!(remarks(output).0.as_deref(), Some("takes hours"));
        assert_eq!(remarks("test a ... ok\nit was skipped: no"), (None, vec![]));
    }
}
