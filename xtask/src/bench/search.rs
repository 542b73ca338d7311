//! `cargo xtask bench search`: the CPU time until guided search, random branching and a normal hunt
//! find bugs of `mvm-yardstick`.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::run;
use super::watch::{self, Progress};
use super::workload::read_lines;
use super::yardstick::Yardstick;
use crate::cli::{BenchOptions, Method};
use crate::runner::Runner;
use crate::samples::{Summary, table};
use crate::talk;

const BENCH: &str = "search";
const VARIABLE: &str = "MVM_BENCH_SEARCH";

/// The result of one hunt, and a line of the results file.
#[derive(Debug, Serialize, Deserialize)]
struct Trial {
    bug: String,
    method: Method,
    seed: u32,
    cpu_seconds: f64,
    episodes: usize,
    /// The message of the failing episode. Without one, the time is only a lower bound.
    failure: Option<String>,
}

pub(super) async fn search(runner: &mut Runner, options: &BenchOptions) -> anyhow::Result<()> {
    let (bugs, search) = (&options.hunt.bugs, &options.search);
    ensure!(!bugs.is_empty(), "`bench search` needs --bug");
    ensure!(
        options.json.is_none(),
        "`bench search` takes --results instead of --json"
    );
    let path = search
        .results
        .as_deref()
        .context("`bench search` needs --results")?;
    let file = File::options().create(true).append(true).open(path);
    let mut file = file.with_context(|| format!("could not open {}", path.display()))?;
    let yardstick = Yardstick::find(runner, options.program.as_deref()).await?;
    // Several processes may share the results, each with other bugs.
    let init =
        |bug: &String| yardstick.init(&run::empty_folder(BENCH, &format!("{bug}/test"))?, bug);
    let tests = bugs.iter().map(init).collect::<anyhow::Result<Vec<_>>>()?;
    let program = run::program(runner, options.program.as_deref()).await?;
    let limit = 60.0 * f64::from(search.cpu_minutes.get());
    let mut warm = Vec::new();
    // Seeds change last, so that an unfinished benchmark has compared all methods.
    for seed in 1..=search.seeds.get() {
        for (bug, test) in bugs.iter().zip(&tests) {
            for &method in &search.methods {
                let is_done = |old: &Trial| (&old.bug, old.method, old.seed) == (bug, method, seed);
                if read_lines::<Trial>(path)?.iter().any(is_done) {
                    continue;
                }
                let hunt = || command(&program, test, method, seed);
                let cache = (bug, method == Method::Normal);
                if !warm.contains(&cache) {
                    watch::warm_up(runner, hunt(), &format!("{BENCH}/{bug}")).await?;
                    warm.push(cache);
                }
                let trial = measure(runner, hunt(), (bug, method, seed), limit).await?;
                let line = serde_json::to_string(&trial)? + "\n";
                talk::say(line.trim_end());
                file.write_all(line.as_bytes())?;
            }
        }
    }
    Ok(talk::data(&render(read_lines(path)?))?)
}

const fn name(method: Method) -> &'static str {
    match method {
        Method::Guided => "guided",
        Method::Random => "random",
        Method::Deterministic => "deterministic",
        Method::Normal => "normal",
    }
}

fn command(program: &Path, test: &Path, method: Method, seed: u32) -> Command {
    let mut command = watch::hunt(program, test, seed, 1);
    command.args((method != Method::Normal).then_some("--deterministic"));
    match method {
        Method::Guided | Method::Random => command.env(VARIABLE, name(method)),
        Method::Deterministic | Method::Normal => command.env_remove(VARIABLE),
    };
    command
}

/// Stops at the end of the first failing episode, before the replay that confirms it.
async fn measure(
    runner: &mut Runner,
    command: Command,
    (bug, method, seed): (&String, Method, u32),
    limit: f64,
) -> anyhow::Result<Trial> {
    let name = format!("{bug}/{}-{seed}", name(method));
    let folder = run::empty_folder(BENCH, &name)?;
    let is_over = |progress: &Progress| progress.has_failed || progress.spent.cpu.total >= limit;
    let (run, progress) = watch::until(runner, &name, command, folder, is_over).await?;
    if !is_over(&progress) {
        let error = run.error("the hunt ended early");
        // A hunt gives up after some unknown verdicts, and has then not found the bug.
        if run.status.code() != Some(3) {
            return Err(error);
        }
        talk::say(format_args!("warning: {error}"));
    }
    let message = run.files("verdict.json").iter().find_map(|file| {
        let file: Value = serde_json::from_str(&run::read(file).ok()?).ok()?;
        let message = file["message"].as_str().map(str::to_owned);
        message.filter(|_| file["exit_code"] == 1)
    });
    Ok(Trial {
        bug: bug.clone(),
        method,
        seed,
        cpu_seconds: progress.spent.cpu.total,
        episodes: progress
            .events
            .iter()
            .filter(|(_, event)| event["event"] == "run_started")
            .count(),
        failure: progress.has_failed.then(|| message.unwrap_or_default()),
    })
}

fn render(mut trials: Vec<Trial>) -> String {
    trials.sort_by_key(|trial| (trial.bug.clone(), trial.method, trial.seed));
    let mut rows = vec![["bug", "method", "median", "by seed"].map(str::to_owned)];
    for group in trials.chunk_by(|one, other| one.bug == other.bug && one.method == other.method) {
        let times = Vec::from_iter(
            group
                .iter()
                .map(|trial| (trial.cpu_seconds, trial.failure.is_some())),
        );
        let each = Vec::from_iter(times.iter().map(|time| median(&[*time])));
        let Trial { bug, method, .. } = &group[0];
        rows.push([
            bug.clone(),
            name(*method).to_owned(),
            median(&times),
            each.join(", "),
        ]);
    }
    table(&rows) + "\nCPU seconds until the first failing episode; > marks a lower bound.\n"
}

/// Takes times, each with whether the bug was found. Marks a median that longer hunts could raise.
fn median(times: &[(f64, bool)]) -> String {
    let [lower, upper] = [0.0, f64::INFINITY].map(|more| {
        let times = times
            .iter()
            .map(|&(time, found)| if found { time } else { time + more });
        Summary::of(&Vec::from_iter(times)).map_or(0.0, |summary| summary.median)
    });
    format!("{}{lower:.0}", if upper > lower { ">" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::median;

    #[test]
    fn a_median_is_a_bound_only_if_a_longer_hunt_could_raise_it() {
        assert_eq!(median(&[(900.0, false), (10.0, true), (20.0, true)]), "20");
        assert_eq!(
            median(&[(900.0, false), (10.0, true), (900.0, false)]),
            ">900"
        );
        assert_eq!(median(&[(5.0, false), (10.0, true), (20.0, true)]), ">10");
        assert_eq!(median(&[(900.0, false), (100.0, true)]), ">500");
    }
}
