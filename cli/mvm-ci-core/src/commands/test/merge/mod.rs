//! `mvm-ci merge`: one verdict, report and JUnit file for the shards of a hunt.

mod shards;

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
    process::ExitCode,
};

use mvm_lab_core::{
    event::{Event, EventDetails, StepOutcome, TimedEvent},
    report::Junit,
    run_folder::shell_line,
    seed::Seed,
};
use mvm_report::REPORT;
use mvm_text::{counted, quoted};
use mvm_verdict::Verdict;
use serde_json::{Value, json};

use self::shards::{Shards, counted_attempt};
use super::{
    conclusion::{Conclusion, Scope, lossy},
    junit_file::JunitFile,
    severity,
};
use crate::{
    cli::MergeArgs,
    command_error::{CommandError, CommandResult},
    commands::{latest::is_run, print_error, run},
    exit_codes::USAGE,
};

/// The report could not be written.
#[derive(Debug, thiserror::Error)]
#[error("could not write the report into {}: {source}", quoted(.path.display()))]
struct OutputError {
    path: PathBuf,
    source: io::Error,
}

impl From<OutputError> for CommandError {
    fn from(error: OutputError) -> Self {
        Self::new(USAGE, error).with_hint(
            "name the directories that contain the shards; --output DIR writes elsewhere",
        )
    }
}

pub(in crate::commands) fn merge(arguments: &MergeArgs) -> CommandResult<ExitCode> {
    let shards = Shards::read(&arguments.directories, arguments.hunt_id.as_deref());
    let sums = shards.sums();
    let conclusions = Vec::from_iter(
        sums.iter()
            .map(|sum| Conclusion::of(&sum.name, &sum.result, Scope::Whole(&sum.problems))),
    );
    let worst = conclusions
        .iter()
        .rev()
        .max_by_key(|conclusion| severity(conclusion.verdict))
        .expect("a merge has a test");

    let junit = arguments.junit.as_ref().map(|path| {
        let junit = Junit::default();
        for conclusion in &conclusions {
            conclusion.add_to(&junit);
            add_episodes(&junit, conclusion);
        }
        JunitFile::create(path)?.write(&junit)
    });
    let output = arguments
        .output
        .as_ref()
        .or_else(|| arguments.directories.iter().find(|path| path.exists()));
    let report = output.map_or(Ok(()), |output| {
        write_report(output, &shards, &conclusions, worst).map_err(|source| OutputError {
            path: output.clone(),
            source,
        })
    });

    let print = |text: String| run::print_text(arguments.json, &text);
    if let (Some(output), Ok(())) = (output, &report) {
        let path = shell_line(&[lossy(&output.join(REPORT))]);
        print(format!("report: {path}\n"))?;
    }
    for (test, conclusion) in conclusions.iter().enumerate() {
        if !shards.own.is_empty() {
            print(format!("\n{}\n", conclusion.name))?;
        }
        for line in shard_lines(&shards, test) {
            print(line + "\n")?;
        }
        conclusion.print(arguments.json, shards.first().map(|first| Seed(first.seed)))?;
    }
    if conclusions.len() > 1 {
        let passed = conclusions
            .iter()
            .filter(|one| one.verdict == Verdict::Passed)
            .count();
        print(format!(
            "\n{}: {passed} of {} tests passed\n",
            worst.verdict.word(),
            conclusions.len()
        ))?;
    }
    let mut exit_code = ExitCode::from(worst.verdict.exit_code());
    let junit_error = junit.and_then(Result::err).map(CommandError::from);
    for error in junit_error
        .into_iter()
        .chain(report.err().map(CommandError::from))
    {
        let of_error = print_error(&error);
        // A file that could not be written must not hide a failure.
        if worst.verdict != Verdict::Failed {
            exit_code = of_error;
        }
    }
    Ok(exit_code)
}

/// Describes what each shard has contributed to a test.
fn shard_lines(shards: &Shards, test: usize) -> Vec<String> {
    let lines = shards.own.values().map(|attempts| {
        let record = &counted_attempt(attempts, test).record;
        let result = &record.tests[test].result;
        let mut line = format!(
            "shard {}: {} of {} passed",
            record.shard,
            result.count(Verdict::Passed),
            counted(result.episodes.len(), "episode", "episodes")
        );
        if result.has_failed() {
            line += &format!(", {} failed", result.count(Verdict::Failed));
        }
        if attempts.len() > 1 {
            line += &format!(" (one of {} attempts)", attempts.len());
        }
        line
    });
    lines.collect()
}

/// Adds the suite `NAME episodes`, with a case for each episode that was not cancelled.
fn add_episodes(junit: &Junit, conclusion: &Conclusion<'_>) {
    let result = conclusion.result;
    if result.count(Verdict::Interrupted) == result.episodes.len() {
        return;
    }
    let mut listener = junit.listener(&format!("{} episodes", conclusion.name));
    let mut send = |event| {
        listener(&TimedEvent {
            at_ms: 0.0,
            event,
            details: EventDetails::default(),
        })
    };
    for episode in &result.episodes {
        let outcome = match episode.verdict {
            Verdict::Interrupted => continue,
            Verdict::Passed => StepOutcome::Passed,
            verdict => {
                let lines = episode
                    .message
                    .clone()
                    .into_iter()
                    .chain(episode.replay(lossy));
                StepOutcome::Failed {
                    verdict,
                    message: Vec::from_iter(lines).join("\n"),
                }
            }
        };
        send(Event::StepEnded {
            step: episode.name(),
            outcome,
            duration_ms: episode.duration_ms,
        });
    }
    // The hunt's own suite has its verdict.
    send(Event::RunEnded {
        verdict: Verdict::Passed,
        message: None,
        duration_ms: result.duration_ms,
    });
}

/// Writes `verdict.json`, and the page that shows it.
fn write_report(
    output: &Path,
    shards: &Shards,
    conclusions: &[Conclusion<'_>],
    worst: &Conclusion<'_>,
) -> io::Result<()> {
    if is_run(output) {
        return Err(io::Error::other(
            "it is a run directory, with a report of its own",
        ));
    }
    if output.is_file() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    fs::create_dir_all(output)?;
    let output = output.canonicalize()?;
    let tests = conclusions.iter().enumerate();
    let tests = tests.map(|(test, one)| test_document(one, &shard_lines(shards, test), &output));
    let first = shards.first();
    let document = json!({
        "verdict": worst.verdict,
        "exit_code": worst.verdict.exit_code(),
        "message": worst.message,
        "hunt_id": first.map(|first| &first.hunt_id),
        "seed": first.map(|first| first.seed),
        "flags": first.map(|first| &first.flags),
        "tests": Vec::from_iter(tests),
    });
    fs::write(output.join("verdict.json"), format!("{document:#}\n"))?;
    fs::write(output.join(REPORT), mvm_report::render_hunt(&document))
}

fn test_document(conclusion: &Conclusion<'_>, shards: &[String], output: &Path) -> Value {
    let show = |path: &Path| lossy(&relative(path, output));
    let episodes = conclusion.result.episodes.iter().map(|episode| {
        let report = episode.directory.join(REPORT);
        json!({
            "name": episode.name(),
            "verdict": episode.verdict,
            "message": episode.message,
            "duration_ms": episode.duration_ms,
            "known_failures": episode.known_failures,
            "report": report.is_file().then(|| show(&report)),
        })
    });
    json!({
        "name": conclusion.name,
        "verdict": conclusion.verdict,
        "message": conclusion.message,
        "explanation": conclusion.worst.map(|worst| &worst.explanation),
        "replay": conclusion.worst.and_then(|worst| worst.replay(show)),
        "remarks": conclusion.remarks(),
        "coverage": conclusion.result.coverage,
        "properties": conclusion.result.properties,
        "shards": shards,
        "episodes": Vec::from_iter(episodes),
    })
}

/// Returns the way from the canonical `base` to `path`, or `path` itself if it does not exist.
fn relative(path: &Path, base: &Path) -> PathBuf {
    let Ok(path) = path.canonicalize() else {
        return path.to_owned();
    };
    let pairs = path.components().zip(base.components());
    let common = pairs.take_while(|(one, other)| one == other).count();
    let up = base.components().skip(common).map(|_| Component::ParentDir);
    let way = PathBuf::from_iter(up.chain(path.components().skip(common)));
    if path == base { ".".into() } else { way }
}
