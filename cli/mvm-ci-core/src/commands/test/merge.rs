//! `mvm-ci merge`: one verdict, report and JUnit file for the shards of a hunt.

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
use mvm_property::Properties;
use mvm_report::REPORT;
use mvm_suite::{
    directories::is_run,
    hunt::{Episode, HuntScope, Shards},
};
use mvm_text::quoted;
use mvm_verdict::{Conclusion, Verdict};
use serde_json::{Value, json};

use super::{
    junit_file::JunitFile,
    summary::{Summary, conclusion_lines, lossy},
};
use crate::{
    cli::MergeArgs,
    command_error::{CommandError, CommandResult},
    commands::{print_error, result::with_conclusion, run},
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
    let summaries = Vec::from_iter(
        sums.iter()
            .map(|sum| Summary::new(&sum.name, &sum.result, HuntScope::Merge(&sum.problems))),
    );
    let findings = summaries.iter().flat_map(|one| one.conclusion.findings());
    let all = Conclusion::from(Vec::from_iter(findings.cloned()));

    let junit = arguments.junit.as_ref().map(|path| {
        let junit = Junit::default();
        for summary in &summaries {
            summary.add_to(&junit);
            add_episodes(&junit, summary);
        }
        JunitFile::create(path)?.write(&junit)
    });
    let output = arguments
        .output
        .as_ref()
        .or_else(|| arguments.directories.iter().find(|path| path.exists()));
    let report = output.map_or(Ok(()), |output| {
        write_report(output, &shards, &summaries, &all).map_err(|source| OutputError {
            path: output.clone(),
            source,
        })
    });

    let print = |text: String| run::print_text(arguments.json, &text);
    if let (Some(output), Ok(())) = (output, &report) {
        let path = shell_line(&[lossy(&output.join(REPORT))]);
        print(format!("report: {path}\n"))?;
    }
    for (test, summary) in summaries.iter().enumerate() {
        if shards.first().is_some() {
            print(format!("\n{}\n", summary.name))?;
        }
        for line in shards.describe(test) {
            print(line + "\n")?;
        }
        summary.print(arguments.json, shards.first().map(|first| Seed(first.seed)))?;
        if arguments.json {
            run::print_text(false, &format!("{}\n", summary.event()))?;
        }
    }
    if summaries.len() > 1 {
        for one in summaries.iter().filter(|one| !one.conclusion.is_empty()) {
            print(format!(
                "\n{}\n{}",
                one.name,
                conclusion_lines(&one.conclusion)
            ))?;
        }
        let passed = summaries
            .iter()
            .filter(|one| one.conclusion.verdict() == Verdict::Passed)
            .count();
        print(format!(
            "\n{}: {passed} of {} tests passed\n",
            all.verdict().word(),
            summaries.len()
        ))?;
    }
    let mut exit_code = ExitCode::from(all.verdict().exit_code());
    let junit_error = junit.and_then(Result::err).map(CommandError::from);
    for error in junit_error
        .into_iter()
        .chain(report.err().map(CommandError::from))
    {
        let of_error = print_error(&error);
        // A file that could not be written must not hide a failure.
        if all.verdict() != Verdict::Failed {
            exit_code = of_error;
        }
    }
    Ok(exit_code)
}

/// Adds the suite `NAME episodes`, with a case for each episode that was not cancelled.
fn add_episodes(junit: &Junit, summary: &Summary<'_>) {
    let result = summary.result;
    let mut episodes = Vec::from_iter(&result.episodes);
    episodes.retain(|episode| episode.verdict != Verdict::Interrupted);
    if episodes.is_empty() {
        return;
    }
    let mut listener = junit.listener(&format!("{} episodes", summary.name));
    for episode in episodes {
        let conclusion = episode.conclusion();
        let outcome = match episode.verdict {
            Verdict::Passed => StepOutcome::Passed,
            verdict => {
                let mut message = conclusion.to_string();
                message.extend(episode.replay(lossy).map(|line| format!("\n{line}")));
                StepOutcome::Failed { verdict, message }
            }
        };
        listener(&TimedEvent {
            at_ms: 0.0,
            event: Event::StepEnded {
                step: episode.name(),
                outcome,
                duration_ms: episode.duration_ms,
            },
            details: EventDetails {
                conclusion,
                ..EventDetails::default()
            },
        });
    }
    // The hunt's own suite has its conclusion and its properties.
    listener(&TimedEvent::run_ended(
        &Conclusion::default(),
        &Properties::default(),
        result.duration_ms,
    ));
}

/// Writes `verdict.json`, and the page that shows it.
fn write_report(
    output: &Path,
    shards: &Shards,
    summaries: &[Summary<'_>],
    all: &Conclusion,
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
    let tests = summaries.iter().enumerate();
    let tests = tests.map(|(test, one)| test_document(one, &shards.describe(test), &output));
    let first = shards.first();
    let document = json!({
        "exit_code": all.verdict().exit_code(),
        "hunt_id": first.map(|first| &first.hunt_id),
        "seed": first.map(|first| first.seed),
        "flags": first.map(|first| &first.flags),
        "tests": Vec::from_iter(tests),
    });
    let document = with_conclusion(document, all);
    fs::write(output.join("verdict.json"), format!("{document:#}\n"))?;
    fs::write(output.join(REPORT), mvm_report::render_hunt(&document))
}

fn test_document(summary: &Summary<'_>, shards: &[String], output: &Path) -> Value {
    let show = |path: &Path| lossy(&relative(path, output));
    let result = summary.result;
    let describe = |episode: &Episode, is_repeated: bool| {
        let report = episode.directory.join(REPORT);
        let document = json!({
            "name": episode.name(),
            "repeated": is_repeated,
            "duration_ms": episode.duration_ms,
            "known_failures": episode.known_failures,
            "report": report.is_file().then(|| show(&report)),
        });
        with_conclusion(document, &episode.conclusion())
    };
    let counted = result.episodes.iter().map(|it| describe(it, false));
    let repeated = result.repeated.iter().map(|it| describe(it, true));
    let document = json!({
        "name": summary.name,
        "explanation": summary.worst.map(|worst| &worst.explanation),
        "replay": summary.worst.and_then(|worst| worst.replay(show)),
        "coverage": result.coverage,
        "properties": result.properties,
        "shards": shards,
        "episodes": Vec::from_iter(counted.chain(repeated)),
    });
    with_conclusion(document, &summary.conclusion)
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
