//! Follows the events of a running hunt beside its CPU time, and interrupts it when a benchmark has
//! seen enough.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::cpu::{CpuMeter, CpuTime};
use super::run::{self, Run};
use crate::runner::Runner;

/// The resolution of all measurements.
const INTERVAL: Duration = Duration::from_millis(100);

/// The time that a hunt has used.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Spent {
    pub(super) cpu: CpuTime,
    pub(super) seconds: f64,
}

/// The events of a hunt so far, each with the time that was spent before it.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) events: Vec<(Spent, Value)>,
    /// The last event of each episode.
    pub(super) ends: Vec<(Spent, Value)>,
    pub(super) spent: Spent,
}

impl Progress {
    fn add(&mut self, event: Value) {
        if event["event"] == "run_ended" {
            self.ends.push((self.spent, event.clone()));
        }
        self.events.push((self.spent, event));
    }
}

/// Returns the command of a hunt that prints its events, and does not run out of time.
pub(super) fn hunt(program: &Path, test: &Path, seed: u32, jobs: usize) -> Command {
    let mut command = Command::new(program);
    command.arg("test").arg(test);
    command.args(["--json", "--for", "24h"]);
    command.args(["--seed", &seed.to_string(), "--jobs", &jobs.to_string()]);
    command
}

/// Runs a hunt until it begins its faults, so that the cache has its images and snapshots.
pub(super) async fn warm_up(
    runner: &mut Runner,
    command: Command,
    bench: &str,
) -> anyhow::Result<()> {
    let folder = run::empty_folder(bench, "warm-up")?;
    let is_warm = |progress: &Progress| {
        let mut events = progress.events.iter();
        events.any(|(_, event)| is_of_faults(event))
    };
    let (run, progress) = until(runner, "warm up", command, folder, is_warm).await?;
    match is_warm(&progress) {
        true => Ok(()),
        false => Err(run.error("expected the faults to begin")),
    }
}

/// Returns whether an event is the start or the end of a run's fault phase.
pub(super) fn is_of_faults(event: &Value) -> bool {
    event["step"] == "inject faults"
}

/// Runs a hunt until it ends or its progress `is_enough`.
pub(super) async fn until(
    runner: &mut Runner,
    phase: &str,
    mut command: Command,
    folder: PathBuf,
    is_enough: impl Fn(&Progress) -> bool,
) -> anyhow::Result<(Run, Progress)> {
    run::prepare(phase, &mut command, &folder)?;
    let path = folder.join("hunt.jsonl");
    command.stdout(File::create(&path)?);
    let mut lines = BufReader::new(File::open(&path)?);
    let (started, began) = (SystemTime::now(), Instant::now());
    let mut command = tokio::process::Command::from(command);
    let child = command.kill_on_drop(true).spawn();
    let mut child = child.context("could not start mvm-ci")?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let pid = pid.context("mvm-ci has no process id")?;
    let (mut meter, mut progress) = (CpuMeter::new(pid)?, Progress::default());
    let follow = async {
        let mut line = Vec::new();
        loop {
            let ended = tokio::time::timeout(INTERVAL, child.wait()).await;
            progress.spent = Spent {
                cpu: meter.read(),
                seconds: began.elapsed().as_secs_f64(),
            };
            while lines.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
                progress.add(serde_json::from_slice(&line).context("could not parse an event")?);
                line.clear();
            }
            if let Ok(status) = ended {
                return anyhow::Ok(status?);
            }
            if is_enough(&progress) {
                kill_process(pid, Signal::TERM)?;
                return Ok(child.wait().await?);
            }
        }
    };
    let status = runner.until_interrupted(phase, follow).await??;
    let run = Run {
        folder,
        started,
        elapsed: began.elapsed(),
        status,
    };
    Ok((run, progress))
}
