//! `mvm-ci check`: checks recorded histories. Finding and opening their files is in [`input`].

mod input;
mod logged_level;

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use mvm_check_core::{
    checkers::{
        Analysis, AnalysisError, DataModel, Level, Limits, Settings, Validity, analyze,
        custom::{doubt_lenient_checker, read_options},
        doubt_detected_level, operation_names, wrong_fail_hint,
    },
    operations::{CutOff, History, ReadOptions},
};
use mvm_text::{counted, listed, quoted};
use mvm_workload_core::record::{HISTORY_FILE, RECORD_FILE, Record, RecordError};
use serde_json::{Value, json};

use super::{connect::InputError, output};
use crate::{
    cli::CheckArgs,
    command_error::{CommandResult, exit_code},
    exit_codes::{FAILED, UNKNOWN, USAGE},
};

/// The time limit of a check that can only add a hint.
const HINT_TIMEOUT: Duration = Duration::from_secs(5);
/// An error lists so many names of operations.
const NAMES_SHOWN: usize = 20;

/// The page of `--html` cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("could not write the page to {}: {error}", quoted(path.display()))]
struct PageError {
    path: PathBuf,
    error: io::Error,
}

exit_code!(USAGE for PageError);

/// An error that prevented a history from being checked.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("could not check {}: {error}", input::name(path))]
    Analysis { path: PathBuf, error: AnalysisError },
    #[error(
        "could not check {}: no model fits the history, which has the operations {}; choose one with --model",
        input::name(path),
        listed(names.iter().map(quoted))
    )]
    NoModel { path: PathBuf, names: Vec<String> },
    #[error("could not check {}: {flag} does not apply to the {model} model, only to {}", input::name(path), listed(*models))]
    Flag {
        path: PathBuf,
        flag: &'static str,
        model: DataModel,
        models: &'static [DataModel],
    },
}

/// The outcome for one history. The greatest outcome determines the exit code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CheckOutcome {
    Valid,
    Unknown,
    Refused,
    Invalid,
}

pub(super) fn check(flags: &CheckArgs) -> CommandResult<ExitCode> {
    let files = input::files(&flags.histories)?;
    if let Some(path) = &flags.html {
        input::check_page_path(path, &files).map_err(|error| PageError {
            path: path.clone(),
            error,
        })?;
    }
    let (mut documents, mut ends) = (Vec::new(), Vec::new());
    for path in &files {
        let packed = super::pack::temporary(path)?;
        let history = packed.as_ref().map(|run| run.path().join(HISTORY_FILE));
        let result = check_file(history.as_ref().unwrap_or(path), flags);
        let document = (flags.json || flags.html.is_some()).then(|| document(path, &result));
        if let Err(refusal) = &result {
            // Standard error may be closed.
            let _ = writeln!(io::stderr(), "mvm-ci: {refusal}");
        }
        match (&result, &document) {
            (Err(_), _) if files.len() == 1 => {}
            (_, Some(document)) if flags.json => print(format_args!("{document}\n"))?,
            (Ok((analysis, _)), _) if files.len() == 1 => print(format_args!("{analysis}"))?,
            (Ok((analysis, _)), _) => print_named(path, analysis)?,
            (Err(_), _) => {}
        }
        ends.push(result.map_or(
            CheckOutcome::Refused,
            |(analysis, _)| match analysis.validity() {
                Validity::Valid => CheckOutcome::Valid,
                Validity::Unknown => CheckOutcome::Unknown,
                Validity::Invalid => CheckOutcome::Invalid,
            },
        ));
        documents.extend(document.filter(|_| flags.html.is_some()));
    }
    if files.len() > 1 && !flags.json {
        print(format_args!("{}\n", summary(&ends)))?;
    }
    if let Some(path) = &flags.html {
        let page = mvm_report::render_checks(&documents);
        std::fs::write(path, page).map_err(|error| PageError {
            path: path.clone(),
            error,
        })?;
    }
    Ok(ExitCode::from(match ends.into_iter().max() {
        Some(CheckOutcome::Valid) => 0,
        Some(CheckOutcome::Unknown) => UNKNOWN,
        Some(CheckOutcome::Refused) | None => USAGE,
        Some(CheckOutcome::Invalid) => FAILED,
    }))
}

fn check_file(path: &Path, flags: &CheckArgs) -> Result<(Analysis, Option<CutOff>), CheckError> {
    let mut options = ReadOptions::default();
    (options.keys, options.failed_cas) = (flags.keys, flags.failed_cas);
    if let Some(named) = flags.checker.as_ref().or(flags.model.as_ref()) {
        options = read_options(named, options);
    }
    let (history, cut_off) = input::load(path, options)?;
    let refused = |error| {
        let path = path.to_owned();
        match error {
            AnalysisError::Undetected { models } if models.is_empty() => {
                let names = operation_names(&history).into_iter().take(NAMES_SHOWN);
                let names = names.map(str::to_owned).collect();
                CheckError::NoModel { path, names }
            }
            error => CheckError::Analysis { path, error },
        }
    };
    let (recorded, record_note) = match recorded_settings(path, flags) {
        Ok(None) | Err(RecordError::Read { .. }) => (None, None),
        Ok(recorded) => {
            let note = format!("settings without a flag are from the run's {RECORD_FILE}");
            (recorded, Some(note))
        }
        Err(error) => (
            None,
            Some(format!("the run's settings are not used: {error}")),
        ),
    };
    let mut settings = settings(flags, recorded, &history).map_err(refused)?;
    settings.has_ended = cut_off.is_none();
    if let Some((flag, models)) = inapplicable_flag(flags, settings.model) {
        return Err(CheckError::Flag {
            path: path.to_owned(),
            flag,
            model: settings.model,
            models,
        });
    }
    let level_note = match flags.consistency {
        Some(_) => None,
        None => logged_level::adopt(path, &mut settings),
    };
    let mut analysis = analyze_with_hint(&history, &settings, flags).map_err(refused)?;
    for note in record_note.into_iter().chain(level_note) {
        analysis.note(note);
    }
    if let Some(cut_off) = cut_off {
        analysis.doubt_end(cut_off);
    }
    Ok((analysis, cut_off))
}

fn analyze_with_hint(
    history: &History,
    settings: &Settings,
    flags: &CheckArgs,
) -> Result<Analysis, AnalysisError> {
    let begun = Instant::now();
    let time_left = || flags.limit.saturating_sub(begun.elapsed());
    let limits = Limits::new(&time_left);
    let mut analysis = analyze(history, settings, &limits)?;
    if flags.model.is_none() && flags.consistency.is_none() {
        doubt_detected_level(&mut analysis, history, settings, &limits);
    }
    doubt_lenient_checker(&mut analysis, history, settings, &limits);
    let end = flags.limit.min(begun.elapsed() + HINT_TIMEOUT);
    let time_left = || end.saturating_sub(begun.elapsed());
    if let Some(hint) = wrong_fail_hint(&analysis, history, settings, &Limits::new(&time_left)) {
        analysis.note(hint);
    }
    Ok(analysis)
}

/// Returns the settings of the workload that wrote a history, unless `--model` asks for others.
fn recorded_settings(path: &Path, flags: &CheckArgs) -> Result<Option<Settings>, RecordError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let own = flags.checker.as_ref().or(flags.model.as_ref());
    let is_custom = own.is_some_and(|it| it.model == DataModel::Custom);
    if is_custom || name.trim_end_matches(".gz") != HISTORY_FILE {
        return Ok(None);
    }
    let recorded = Record::read(&path.with_file_name(""))?.settings();
    // A name such as `g-set` or `total-queue` implies settings of its own.
    Ok(recorded.filter(|recorded| {
        flags.model.as_ref().is_none_or(|named| {
            named.model == recorded.model
                && named.level == Level::Linearizable
                && !named.at_least_once
        })
    }))
}

fn settings(
    flags: &CheckArgs,
    recorded: Option<Settings>,
    history: &History,
) -> Result<Settings, AnalysisError> {
    let mut settings = match recorded.or(flags.checker.clone()).or(flags.model.clone()) {
        Some(known) => known,
        None => Settings::detect(history)?,
    };
    settings.level = flags.consistency.unwrap_or(settings.level);
    settings.initial = flags.initial.clone().or(settings.initial.take());
    settings.total = flags.total.clone();
    settings.at_least_once |= flags.at_least_once;
    settings.may_be_negative = flags.allow_negative;
    settings.may_read_unwritten = flags.allow_unwritten;
    settings.ignores_null_reads = flags.ignore_null_reads;
    settings.skipped = flags
        .skip
        .iter()
        .map(|name| name.trim_start_matches(':').to_owned())
        .collect();
    Ok(settings)
}

/// Finds a given flag that has no effect on `model`, and returns it with the models it applies to.
fn inapplicable_flag(
    flags: &CheckArgs,
    model: DataModel,
) -> Option<(&'static str, &'static [DataModel])> {
    use DataModel::{Bank, Counter, Kv, Register, RwRegister};
    let uses: [(bool, &str, &[DataModel]); 4] = [
        (
            flags.initial.is_some(),
            "--initial",
            &[Register, Kv, RwRegister, Bank, Counter],
        ),
        (flags.total.is_some(), "--total", &[Bank]),
        (
            flags.ignore_null_reads,
            "--ignore-null-reads",
            &[Register, Kv],
        ),
        (flags.allow_unwritten, "--allow-unwritten", &[RwRegister]),
    ];
    let mut misplaced = uses
        .into_iter()
        .filter(|(is_given, _, models)| *is_given && !models.contains(&model));
    misplaced.next().map(|(_, flag, models)| (flag, models))
}

fn document(path: &Path, result: &Result<(Analysis, Option<CutOff>), CheckError>) -> Value {
    let mut document = match result {
        Ok((analysis, cut_off)) => {
            let mut document = analysis.to_json();
            document["cut_off_line"] = json!(cut_off.map(|cut_off| cut_off.line));
            document
        }
        Err(refusal) => json!({ "error": refusal.to_string() }),
    };
    document["file"] = json!(path.to_string_lossy());
    document
}

/// Prints a result with its file name. A multi-line result is followed by a blank line.
fn print_named(path: &Path, analysis: &Analysis) -> io::Result<()> {
    let report = analysis.to_string();
    let gap = if report.lines().nth(1).is_some() {
        "\n"
    } else {
        ""
    };
    print(format_args!("{}: {report}{gap}", path.display()))
}

fn summary(ends: &[CheckOutcome]) -> String {
    let words = [
        (CheckOutcome::Valid, "valid"),
        (CheckOutcome::Invalid, "invalid"),
        (CheckOutcome::Unknown, "unknown"),
        (CheckOutcome::Refused, "not checked"),
    ];
    let counts =
        words.map(|(end, word)| (ends.iter().filter(|other| **other == end).count(), word));
    let counts = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, word)| format!("{count} {word}"));
    format!(
        "{}: {}",
        counted(ends.len(), "history", "histories"),
        listed(counts)
    )
}

/// Prints to standard output, ignoring a broken pipe so that the exit code keeps the verdict.
fn print(text: std::fmt::Arguments<'_>) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    output::ignore_broken_pipe(stdout.write_fmt(text).and_then(|()| stdout.flush()))
}
