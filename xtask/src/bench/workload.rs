//! `cargo xtask bench workload`: how soon and how densely a plain `mvm-ci test` injects faults, and how many operations succeed meanwhile.
//!
//! It reads only the run folder, so it can also measure an older `mvm-ci` as the baseline.

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use anyhow::Context;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Sample;
use super::faults::{Event, FaultPhase};
use super::run::{self, Run};
use crate::cargo;
use crate::cli::BenchOptions;
use crate::runner::Runner;

const TEST: &str = "scenarios/etcd-workload";

/// The figures of one run. The rates are per minute of the whole command.
struct Figures {
    first_fault_seconds: f64,
    in_force_percent: f64,
    fault_rate: f64,
    operation_rate: f64,
}

pub(super) async fn samples(
    runner: &mut Runner,
    options: &BenchOptions,
) -> anyhow::Result<Vec<Sample>> {
    let program = run::program(runner, options.program.as_deref()).await?;
    let test = options
        .workload
        .test
        .clone()
        .unwrap_or_else(|| cargo::root().join(TEST));
    let mut samples = Vec::new();
    // Repetition 0 only warms the cache. The programs alternate, so that changes of the host's load affect both.
    for repetition in 0..=options.repetitions.get() {
        let ours = measure(runner, &program, &test, &format!("current-{repetition}")).await?;
        let baseline = match &options.baseline {
            Some(baseline) => {
                Some(measure(runner, baseline, &test, &format!("baseline-{repetition}")).await?)
            }
            None => None,
        };
        if repetition > 0 {
            samples.extend(compare(&ours, baseline.as_ref()));
        }
    }
    Ok(samples)
}

async fn measure(
    runner: &mut Runner,
    program: &Path,
    test: &Path,
    name: &str,
) -> anyhow::Result<Figures> {
    let mut command = Command::new(program);
    command.arg("test").arg(test);
    let folder = run::empty_folder("workload", name)?;
    let run = Run::of(runner, &format!("bench workload, {name}"), command, folder).await?;
    let histories = run.files("history.jsonl");
    let ([history], true) = (&histories[..], run.status.success()) else {
        return Err(run.error("expected one passing run of a workload"));
    };
    let events: Vec<Event> = read_lines(&history.with_file_name("events.jsonl"))?;
    let phase = FaultPhase::of(&events).ok_or_else(|| run.error("the run has no faults"))?;
    let operations: Vec<Value> = read_lines(history)?;
    let successes = operations
        .iter()
        .filter(|operation| operation["type"] == "ok")
        .count();
    // Events count from the start of the run, which is later than that of the process.
    let run_start_ms = events
        .iter()
        .find_map(|event| event.unix_ms)
        .context("the events have no start time")?;
    let process_start = run.started.duration_since(SystemTime::UNIX_EPOCH)?;
    let minutes = run.elapsed.as_secs_f64() / 60.0;
    Ok(Figures {
        first_fault_seconds: (run_start_ms + phase.start_ms) / 1000.0 - process_start.as_secs_f64(),
        in_force_percent: 100.0 * phase.in_force_ms / (phase.end_ms - phase.start_ms).max(1.0),
        fault_rate: phase.faults as f64 / minutes,
        operation_rate: successes as f64 / minutes,
    })
}

pub(super) fn read_lines<T: DeserializeOwned>(file: &Path) -> anyhow::Result<Vec<T>> {
    let lines: Result<_, _> = run::read(file)?.lines().map(serde_json::from_str).collect();
    lines.with_context(|| format!("could not parse {}", file.display()))
}

/// The figures with their goals.
fn compare(ours: &Figures, baseline: Option<&Figures>) -> Vec<Sample> {
    let [mut first_fault, mut in_force, faults, operations] = ours.samples("");
    first_fault.at_most = Some(5.0);
    in_force.at_least = Some(200.0 / 3.0);
    let mut samples = vec![first_fault, in_force, faults, operations];
    if let Some(baseline) = baseline {
        let ratio = |name, value, goal| Sample {
            at_least: Some(goal),
            ..sample(name, "x", value)
        };
        samples.extend(baseline.samples("baseline: "));
        samples.extend([
            ratio(
                "faults, relative to the baseline",
                ours.fault_rate / baseline.fault_rate,
                2.0,
            ),
            ratio(
                "operations, relative to the baseline",
                ours.operation_rate / baseline.operation_rate,
                3.0,
            ),
        ]);
    }
    samples
}

impl Figures {
    fn samples(&self, prefix: &str) -> [Sample; 4] {
        [
            ("start to first fault", "s", self.first_fault_seconds),
            (
                "fault phase with a fault in force",
                "%",
                self.in_force_percent,
            ),
            ("faults", "/min", self.fault_rate),
            ("successful operations", "/min", self.operation_rate),
        ]
        .map(|(name, unit, value)| sample(&format!("{prefix}{name}"), unit, value))
    }
}

pub(super) fn sample(name: &str, unit: &str, value: f64) -> Sample {
    Sample {
        name: name.to_owned(),
        unit: unit.to_owned(),
        value,
        at_most: None,
        at_least: None,
    }
}
