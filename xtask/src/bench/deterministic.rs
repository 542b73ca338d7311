//! `cargo xtask bench deterministic`: what virtual time costs beside host time, and how fast idle
//! time passes. `episodes` measures hunts.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use serde_json::Value;

use super::run::{self, Run};
use super::workload::{read_lines, sample};
use super::yardstick::{CORRECT, Yardstick};
use super::{Sample, episodes};
use crate::cargo;
use crate::cli::{BenchOptions, Part};
use crate::runner::Runner;

const BENCH: &str = "deterministic";
const IDLE_TOPOLOGY: &str = "script.timeout = '2h'\n[machines.node]\ncount = 3\n";
const IDLE_SCRIPT: &str = "start_all()
for sleep in [node.exec_async('sleep 3600') for node in machines]:
    assert sleep.wait(timeout=3700)[0] == 0
";

pub(super) async fn samples(
    runner: &mut Runner,
    options: &BenchOptions,
) -> anyhow::Result<Vec<Sample>> {
    let program = run::program(runner, options.program.as_deref()).await?;
    let mut samples = Vec::new();
    for part in &options.deterministic.parts {
        samples.extend(match part {
            Part::Operations => operations(runner, options, &program).await?,
            Part::Idle => idle(runner, options, &program).await?,
            Part::Etcd => {
                let test = run::empty_folder(BENCH, "etcd")?;
                fs::write(test.join("topology.toml"), include_str!("etcd.toml"))?;
                episodes::samples(runner, options, &program, "etcd", &test).await?
            }
            Part::Yardstick => {
                let yardstick = Yardstick::find(runner, options.program.as_deref()).await?;
                let test = yardstick.init(&run::empty_folder(BENCH, "yardstick")?, CORRECT)?;
                episodes::samples(runner, options, &program, "yardstick", &test).await?
            }
        });
    }
    Ok(samples)
}

async fn operations(
    runner: &mut Runner,
    options: &BenchOptions,
    program: &Path,
) -> anyhow::Result<Vec<Sample>> {
    // These only warm the cache.
    for flags in [&[][..], &["--deterministic"]] {
        cost(runner, program, flags, "1s").await?;
    }
    let mut samples = Vec::new();
    for _ in 0..options.repetitions.get() {
        let normal = per_operation(runner, program, &[], "31s").await?;
        let stepped = per_operation(runner, program, &["--deterministic"], "6s").await?;
        samples.extend([
            sample("CPU time per operation, normal", "ms", normal),
            sample("CPU time per operation, deterministic", "ms", stepped),
            Sample {
                at_most: Some(2.0),
                ..sample("deterministic, relative to normal", "x", stepped / normal)
            },
        ]);
    }
    Ok(samples)
}

async fn idle(
    runner: &mut Runner,
    options: &BenchOptions,
    program: &Path,
) -> anyhow::Result<Vec<Sample>> {
    // This only warms the cache.
    idle_hour(runner, program).await?;
    let mut samples = Vec::new();
    for _ in 0..options.repetitions.get() {
        let seconds = idle_hour(runner, program).await?;
        samples.push(Sample {
            at_most: Some(5.0),
            ..sample("an hour of three idle machines", "s", seconds)
        });
    }
    Ok(samples)
}

/// Returns milliseconds. A short run is subtracted from a long one, so that the cluster's start does not count.
async fn per_operation(
    runner: &mut Runner,
    program: &Path,
    flags: &[&str],
    time: &str,
) -> anyhow::Result<f64> {
    let (short_seconds, few) = cost(runner, program, flags, "1s").await?;
    let (long_seconds, many) = cost(runner, program, flags, time).await?;
    Ok(1000.0 * (long_seconds - short_seconds) / (many - few))
}

/// Returns the processor seconds and the successful operations of the etcd workload without faults.
async fn cost(
    runner: &mut Runner,
    program: &Path,
    flags: &[&str],
    time: &str,
) -> anyhow::Result<(f64, f64)> {
    let mut command = Command::new(program);
    command
        .arg("test")
        .arg(cargo::root().join("scenarios/etcd-workload"))
        .args(["--faults", "none", "--seed", "1", "--time", time])
        .args(flags);
    let folder = run::empty_folder(BENCH, &format!("{time}{}", flags.concat()))?;
    let before = seconds_of_children()?;
    let run = Run::of(runner, "bench deterministic, etcd", command, folder).await?;
    let seconds = seconds_of_children()? - before;
    let histories = run.files("history.jsonl");
    let ([history], true) = (&histories[..], run.status.success()) else {
        return Err(run.error("expected one passing run of a workload"));
    };
    let mut operations: Vec<Value> = read_lines(history)?;
    operations.retain(|operation| operation["type"] == "ok");
    Ok((seconds, operations.len() as f64))
}

/// Returns the seconds of the whole command.
async fn idle_hour(runner: &mut Runner, program: &Path) -> anyhow::Result<f64> {
    let folder = run::empty_folder(BENCH, "idle")?;
    fs::write(folder.join("topology.toml"), IDLE_TOPOLOGY)?;
    fs::write(folder.join("test.py"), IDLE_SCRIPT)?;
    let mut command = Command::new(program);
    command.arg("test").arg(&folder).arg("--deterministic");
    let run = Run::of(runner, "bench deterministic, idle", command, folder).await?;
    match run.status.success() {
        true => Ok(run.elapsed.as_secs_f64()),
        false => Err(run.error("expected a passing run")),
    }
}

/// Returns the processor time of all descendants that were waited for.
fn seconds_of_children() -> anyhow::Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = run::read(Path::new("/proc/self/stat"))?;
    let (_, after_name) = stat
        .rsplit_once(')')
        .context("/proc/self/stat has no name")?;
    let user_and_system = after_name.split_whitespace().skip(13).take(2);
    let ticks: Result<f64, _> = user_and_system.map(str::parse::<f64>).sum();
    Ok(ticks? / TICKS_PER_SECOND)
}
