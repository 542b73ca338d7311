//! The hunts of `cargo xtask bench deterministic`: CPU time by phase, the cost of a branch, and the
//! rate of faults. It reads only events and files, so it can measure an older `mvm-ci` too.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use anyhow::Context;
use serde::Deserialize;

use super::Sample;
use super::faults::{Event, FaultPhase};
use super::run::{self, Run};
use super::watch::{self, Progress, Spent};
use super::workload::sample;
use crate::cli::BenchOptions;
use crate::runner::Runner;

const BENCH: &str = "deterministic";
const FLAGS: &str = "--deterministic --faults partition,kill,power --time 10s";
/// The size of an entry of `steps.bin`.
const STEP_BYTES: u64 = 16;

/// Measures hunts of `test`. Each repetition has another seed.
pub(super) async fn samples(
    runner: &mut Runner,
    options: &BenchOptions,
    program: &Path,
    system: &str,
    test: &Path,
) -> anyhow::Result<Vec<Sample>> {
    let mut all_jobs = options.deterministic.jobs.clone();
    if all_jobs.is_empty() {
        all_jobs = vec![NonZeroUsize::MIN, thread::available_parallelism()?];
        all_jobs.dedup();
    }
    let mut programs = vec![("", program)];
    programs.extend(options.baseline.as_deref().map(|old| ("baseline, ", old)));
    for (_, program) in &programs {
        watch::warm_up(runner, command(program, test, 0, 1), BENCH).await?;
    }
    let mut samples = Vec::new();
    for seed in 1..=options.repetitions.get() {
        for jobs in all_jobs.iter().map(|jobs| jobs.get()) {
            let label = format!("{system}, --jobs {jobs}");
            let episodes = jobs * usize::from(options.deterministic.episodes);
            let mut rates = Vec::new();
            for (side, program) in &programs {
                let name = format!("{system}-{jobs}-{seed}-{}", rates.len());
                let command = command(program, test, seed, jobs);
                let (figures, rate) = measure(runner, &name, command, jobs, episodes).await?;
                samples.extend(figures.into_iter().map(|figure| Sample {
                    name: format!("{side}{label}: {}", figure.name),
                    ..figure
                }));
                rates.push(rate);
            }
            if let [ours, baseline] = rates[..] {
                let name = format!("{label}: faults per CPU hour, relative to the baseline");
                samples.push(Sample {
                    at_least: Some(2.0),
                    ..sample(&name, "x", ours / baseline)
                });
            }
        }
    }
    Ok(samples)
}

fn command(program: &Path, test: &Path, seed: u32, jobs: usize) -> Command {
    let mut command = watch::hunt(program, test, seed, jobs);
    command.args(FLAGS.split(' '));
    command
}

/// Returns the figures of one hunt, and its faults per CPU hour: of later episodes, if it has any.
async fn measure(
    runner: &mut Runner,
    name: &str,
    command: Command,
    jobs: usize,
    episodes: usize,
) -> anyhow::Result<(Vec<Sample>, f64)> {
    let folder = run::empty_folder(BENCH, name)?;
    let is_enough = |progress: &Progress| progress.ends.len() >= episodes;
    let (run, progress) = watch::until(runner, name, command, folder, is_enough).await?;
    let mut ends = progress.ends.iter();
    if !is_enough(&progress) || ends.any(|(_, end)| end["verdict"] != "passed") {
        return Err(run.error("expected passing episodes"));
    }
    // The CPU times of concurrent episodes cannot be told apart.
    let mut samples = match jobs {
        1 => phases(&run, &progress)?,
        _ => Vec::new(),
    };
    let (first, last) = (progress.ends[0].0, progress.spent);
    let (cpu, seconds) = (
        last.cpu.total - first.cpu.total,
        last.seconds - first.seconds,
    );
    let (all, later) = (faults(&progress, 0.0)?, faults(&progress, first.seconds)?);
    let mut rate = 3600.0 * all / last.cpu.total;
    samples.extend([
        sample("all episodes, faults", "", all),
        sample("all episodes, faults per CPU hour", "", rate),
    ]);
    if episodes > jobs {
        rate = 3600.0 * later / cpu;
        samples.extend([
            sample("later episodes, faults per CPU hour", "", rate),
            sample(
                "later episodes, faults per hour",
                "",
                3600.0 * later / seconds,
            ),
            sample("later episodes, busy CPUs", "", cpu / seconds),
        ]);
    }
    Ok((samples, rate))
}

/// Counts the faults that began after this many seconds of the hunt.
pub(super) fn faults(progress: &Progress, seconds: f64) -> anyhow::Result<f64> {
    let mut episodes: BTreeMap<_, Vec<Event>> = BTreeMap::new();
    for (_, event) in progress
        .events
        .iter()
        .filter(|(at, _)| at.seconds > seconds)
    {
        let events = episodes.entry(event["test"].as_str()).or_default();
        events.push(Event::deserialize(event)?);
    }
    let phases = episodes
        .values()
        .filter_map(|events| FaultPhase::of(events));
    Ok(phases.map(|phase| phase.faults as f64).sum())
}

/// Returns the costs of the first episode's phases, and of a branch if the hunt had any.
fn phases(run: &Run, progress: &Progress) -> anyhow::Result<Vec<Sample>> {
    // The start of an episode, that of its faults, their end, and its end.
    let bounds = Vec::from_iter(progress.events.iter().filter(|(_, event)| {
        watch::is_of_faults(event)
            || matches!(event["event"].as_str(), Some("run_started" | "run_ended"))
    }));
    let cost = |from: Spent, to: Spent| (to.cpu.total - from.cpu.total, to.cpu.lab - from.cpu.lab);
    let mut samples = Vec::new();
    for (phase, pair) in ["forming", "faults", "recovery"]
        .iter()
        .zip(bounds.windows(2))
    {
        let (total, lab) = cost(pair[0].0, pair[1].0);
        let [from, to] = [0, 1].map(|at| pair[at].1["at_ms"].as_f64().unwrap_or_default());
        let figures = [
            ("virtual time", (to - from) / 1000.0),
            ("CPU time of machines", total - lab),
            ("CPU time of the lab", lab),
        ];
        samples.extend(
            figures.map(|(name, value)| {
                sample(&format!("first episode, {phase}, {name}"), "s", value)
            }),
        );
    }
    let files = run.files("steps.bin");
    let steps = fs::metadata(files.first().context("no episode has steps")?)?.len() / STEP_BYTES;
    samples.push(sample(
        "first episode, steps of all machines",
        "",
        steps as f64,
    ));
    if progress.ends.len() > 1
        && let Some(branch_ms) = branch_ms(&run.output()?)
    {
        let (runs, _) = bounds.as_chunks::<4>();
        let forming = runs.iter().map(|run| cost(run[0].0, run[1].0).1);
        // Some episodes form a new cluster, or change its leader.
        let on_tape = forming.skip(1).fold(f64::INFINITY, f64::min);
        let (live, _) = cost(bounds[0].0, bounds[1].0);
        samples.extend([
            Sample {
                at_most: Some(500.0),
                ..sample("a branch from the formed cluster", "ms", branch_ms)
            },
            Sample {
                at_most: Some(5.0),
                ..sample(
                    "forming, the lab on tape, share of live",
                    "%",
                    100.0 * on_tape / live,
                )
            },
        ]);
    }
    Ok(samples)
}

/// Reads the mean time of a branch from a hunt's summary, which a baseline may lack.
fn branch_ms(output: &str) -> Option<f64> {
    let (before, _) = output.rsplit_once(" ms each")?;
    before.rsplit(' ').next()?.parse().ok()
}
