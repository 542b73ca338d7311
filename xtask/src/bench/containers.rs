//! `cargo xtask bench containers`: how soon the entrypoint of a cached image runs, beside the service of a minimal machine; and the first import of
//! a large image, beside `umoci unpack`. The images are those of `scenarios/containers`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use serde_json::Value;

use super::Sample;
use super::memory::with_peak_mib;
use super::run::{self, Run};
use super::workload::{read_lines, sample};
use crate::cargo::{in_root, target};
use crate::cli::BenchOptions;
use crate::runner::Runner;
use crate::setup::{self, Purpose};

/// Both kinds of machine run this. The file shows that the program itself has begun.
const COMMAND: &str = r#"["sh", "-c", ": >/tmp/started; exec sleep 600"]"#;
const SCRIPT: &str =
    "start_all()\nmachines[0].succeed('until [ -e /tmp/started ]; do sleep 0.01; done')\n";

/// Times from the start of `mvm-ci test`. The program begins between the two.
struct Start {
    /// Until the agent reports the process of [`COMMAND`].
    started_ms: f64,
    /// Until the script has seen its file, which includes starting the script's own command.
    seen_ms: f64,
}

pub(super) async fn samples(
    runner: &mut Runner,
    options: &BenchOptions,
) -> anyhow::Result<Vec<Sample>> {
    let program = run::program(runner, options.program.as_deref()).await?;
    setup::install(runner, &[Purpose::ContainersBench], &[]).await?;
    let layout = images(runner).await?;
    let minimal = format!("[machines.a]\nmemory_mib = 256\nservices.main.command = {COMMAND}\n");
    let image = Value::from(format!("oci:{}:redis", layout.display()));
    let container = format!(
        "x-mvm-ci: {{memory_mib: 256}}\nservices:\n  a:\n    image: {image}\n    entrypoint: {COMMAND}\n"
    );
    let mut samples = Vec::new();
    // Repetition 0 only warms the cache. The two sides alternate, so that changes of the host's load affect both.
    for repetition in 0..=options.repetitions.get() {
        let minimal = start(runner, &program, "topology.toml", &minimal).await?;
        let container = start(runner, &program, "compose.yaml", &container).await?;
        if repetition > 0 {
            samples.extend(compare(
                "process started",
                minimal.started_ms,
                container.started_ms,
            ));
            samples.extend(compare("file seen", minimal.seen_ms, container.seen_ms));
        }
    }
    for _ in 0..options.repetitions.get() {
        samples.extend(import(runner, &program, &layout).await?);
    }
    Ok(samples)
}

fn compare(moment: &str, minimal: f64, container: f64) -> [Sample; 3] {
    let sample = |name: &str, value| sample(&format!("{moment}: {name}"), "ms", value);
    [
        sample("minimal machine", minimal),
        sample("cached image", container),
        Sample {
            at_most: Some(500.0),
            ..sample("difference", container - minimal)
        },
    ]
}

/// Returns the OCI layout, which is made if it is missing.
async fn images(runner: &mut Runner) -> anyhow::Result<PathBuf> {
    let folder = target().join("containers");
    let layout = folder.join("layout");
    if !layout.exists() {
        let mut build = in_root("scenarios/containers/images/build.sh");
        build.arg(folder);
        runner.run("images", build).await?;
    }
    Ok(layout)
}

/// Runs [`SCRIPT`] on the machine that `text` describes.
async fn start(
    runner: &mut Runner,
    program: &Path,
    file: &str,
    text: &str,
) -> anyhow::Result<Start> {
    let folder = run::empty_folder("containers", file.split('.').next().unwrap_or(file))?;
    let test = folder.join("test");
    fs::create_dir(&test)?;
    fs::write(test.join(file), text)?;
    fs::write(test.join("test.py"), SCRIPT)?;
    let mut command = Command::new(program);
    command.arg("test").arg(test);
    let run = Run::of(runner, "bench containers, start", command, folder).await?;
    let files = run.files("events.jsonl");
    let ([events], true) = (&files[..], run.status.success()) else {
        return Err(run.error("expected one passing run"));
    };
    let events: Vec<Value> = read_lines(events)?;
    let first = |event: &str, key: &str| {
        let found = events.iter().find(|line| line["event"] == event);
        let number = found.and_then(|line| line[key].as_f64());
        number.ok_or_else(|| run.error(&format!("expected an event `{event}` with `{key}`")))
    };
    // Events count from the start of the run, which is later than that of the process.
    let process_start = run.started.duration_since(SystemTime::UNIX_EPOCH)?;
    let offset = first("run_started", "unix_ms")? - milliseconds(process_start);
    Ok(Start {
        started_ms: offset + first("service", "at_ms")?,
        seen_ms: offset + first("command", "at_ms")?,
    })
}

/// Imports the large image into an empty cache, and unpacks it with umoci.
async fn import(runner: &mut Runner, program: &Path, layout: &Path) -> anyhow::Result<[Sample; 6]> {
    let image = format!("{}:large", layout.display());

    let folder = run::empty_folder("containers", "import")?;
    let mut pull = Command::new(program);
    pull.args(["image", "pull", &format!("oci:{image}")]);
    pull.env("MVM_CI_CACHE", folder.join("cache"));
    let (ours, our_mib) = with_peak_mib(runner.run("bench containers, import", pull)).await?;

    let bundle = run::empty_folder("containers", "umoci")?.join("bundle");
    let mut unpack = Command::new("umoci");
    unpack.args(["unpack", "--rootless", "--image", &image]);
    unpack.arg(&bundle);
    let (theirs, their_mib) = with_peak_mib(runner.run("bench containers, umoci", unpack)).await?;

    let bytes = file_bytes(&bundle.join("rootfs")).context("could not measure the image")?;
    Ok([
        sample("files of the large image", "MB", bytes as f64 / 1e6),
        sample("first import", "ms", milliseconds(ours)),
        sample("umoci unpack", "ms", milliseconds(theirs)),
        Sample {
            at_most: Some(100.0),
            ..sample(
                "first import, relative to umoci",
                "%",
                100.0 * ours.div_duration_f64(theirs),
            )
        },
        Sample {
            at_most: Some(256.0),
            ..sample("first import, peak memory", "MiB", our_mib)
        },
        sample("umoci unpack, peak memory", "MiB", their_mib),
    ])
}

fn file_bytes(path: &Path) -> std::io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    let entries = fs::read_dir(path)?;
    entries.map(|entry| file_bytes(&entry?.path())).sum()
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}
