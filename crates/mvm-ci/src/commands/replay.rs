//! `mvm-ci replay`: repeats the run of a workload with the faults that it saved.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use mvm_lab::{
    event::Listener,
    report,
    runner::{self, Report},
    script,
    seed::Seed,
    topology::Selection,
};
use mvm_text::quoted;
use mvm_workload::{
    record::Record,
    saved::SavedError,
    spec::{Request, Source},
};

use super::{latest, run, workload::Test};
use crate::cli::{ReplayRunArgs, RunArgs};

/// A run cannot be repeated without its test.
#[derive(Debug, thiserror::Error)]
#[error("could not find the test of the run at {}", quoted(.path.display()))]
pub(super) struct NoTest {
    path: PathBuf,
}

pub(super) async fn replay(mut arguments: ReplayRunArgs) -> anyhow::Result<ExitCode> {
    arguments.folder =
        latest::run_folder(&arguments.folder, &arguments.run, arguments.json, |_| true)?;
    let record = read(&arguments.folder, arguments.test.as_deref())?;
    let listener = match arguments.json {
        true => report::json_lines(std::io::stdout()),
        false => report::terminal(std::io::stdout(), run::colours(), run::live()),
    };
    let folder = arguments.folder.to_string_lossy().into_owned();
    let mut command = vec!["replay".to_owned(), folder];
    if arguments.test.is_some() {
        command.extend(["--test".to_owned(), record.test.clone()]);
    }
    load(&record)?.try_client().await?;
    let report = again(&record, command, &arguments.run, listener).await?;
    run::tell_folder(arguments.json, &report)?;
    Ok(ExitCode::from(report.verdict.exit_code()))
}

/// Reads what a run left to repeat it. Its test may be elsewhere on this host.
pub(super) fn read(folder: &Path, test: Option<&Path>) -> Result<Record, SavedError> {
    let mut record = Record::read(folder)?;
    if let Some(test) = test {
        record.test = test.to_string_lossy().into_owned();
    }
    Ok(record)
}

/// Loads the test of a run, with the faults and clients of that run.
pub(super) fn load(record: &Record) -> anyhow::Result<Test> {
    let path = PathBuf::from(&record.test);
    if !script::topology_file(&path).exists() && record.selection.files.is_empty() {
        return Err(NoTest { path }.into());
    }
    let request = Request {
        selection: Selection {
            kind: Some(record.kind),
            ..record.selection.clone()
        },
        kind: Some(record.kind),
        time: Some(Duration::from_millis(record.time_ms)),
        clients: Some(record.clients),
        keep_going: record.keep_going,
        source: Source::Replay {
            faults: record.faults.clone(),
            leader_change: record.leader_change,
        },
        ..Request::default()
    };
    Test::load(&path, request, true, &record.digests)
}

/// Runs what `record` describes.
pub(super) async fn again(
    record: &Record,
    command: Vec<String>,
    arguments: &RunArgs,
    listener: Listener,
) -> anyhow::Result<Report> {
    let mut options = run::options(arguments, command, listener);
    options.seed = Some(Seed(record.seed));
    Ok(runner::run(&load(record)?.scenario, options).await?)
}
