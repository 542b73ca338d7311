//! One run of `mvm-ci test` for a benchmark, with its output and its run folders in a folder of its own.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::Context;

use crate::runner::{Runner, describe};
use crate::{cargo, setup, talk};

const MESSAGE_CHARACTERS_MAX: usize = 100;
const OUTPUT: &str = "output.log";

pub(super) struct Run {
    pub(super) folder: PathBuf,
    pub(super) started: SystemTime,
    pub(super) elapsed: Duration,
    pub(super) status: ExitStatus,
}

/// Returns the `mvm-ci` that the user named, or builds one.
pub(super) async fn program(runner: &mut Runner, named: Option<&Path>) -> anyhow::Result<PathBuf> {
    match named {
        Some(program) => Ok(program.to_owned()),
        None => setup::ready(runner, &[]).await,
    }
}

/// Returns an empty temporary folder. It stays until the benchmark runs again, so that a failed run can be replayed.
pub(super) fn empty_folder(bench: &str, name: &str) -> anyhow::Result<PathBuf> {
    let folder = cargo::target().join("tmp/bench").join(bench).join(name);
    let removed = match fs::remove_dir_all(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    removed
        .and_then(|()| fs::create_dir_all(&folder))
        .with_context(|| format!("could not create the empty directory {}", folder.display()))?;
    Ok(folder)
}

pub(super) fn read(file: &Path) -> anyhow::Result<String> {
    fs::read_to_string(file).with_context(|| format!("could not read {}", file.display()))
}

/// Fits the start of a message into a table cell.
pub(super) fn shorten(message: &str) -> String {
    let mut line = message.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((end, _)) = line.char_indices().nth(MESSAGE_CHARACTERS_MAX) {
        line.replace_range(end.., "...");
    }
    line.replace('|', "\\|")
}

/// Prints the command, and directs its output and its runs into `folder`.
pub(super) fn prepare(phase: &str, command: &mut Command, folder: &Path) -> io::Result<()> {
    talk::say(format_args!("xtask: {phase}: {}", describe(command)));
    let output = File::create(folder.join(OUTPUT))?;
    command
        .env("MVM_CI_RUNS", folder.join("runs"))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output);
    Ok(())
}

impl Run {
    /// Runs the command to its end, whatever its exit code.
    pub(super) async fn of(
        runner: &mut Runner,
        phase: &str,
        mut command: Command,
        folder: PathBuf,
    ) -> anyhow::Result<Run> {
        prepare(phase, &mut command, &folder)?;
        let started = SystemTime::now();
        let (status, elapsed) = runner.status(phase, command).await?;
        Ok(Run {
            folder,
            started,
            elapsed,
            status,
        })
    }

    pub(super) fn output(&self) -> anyhow::Result<String> {
        read(&self.folder.join(OUTPUT))
    }

    /// The error for a run that ended in a way that the benchmark cannot use.
    pub(super) fn error(&self, expectation: &str) -> anyhow::Error {
        let output = self.folder.join(OUTPUT);
        anyhow::anyhow!(
            "{expectation}; mvm-ci ended with {}, and its output is in {}",
            self.status,
            output.display()
        )
    }

    /// The files with this name in all run folders, sorted.
    pub(super) fn files(&self, name: &str) -> Vec<PathBuf> {
        let (mut folders, mut found) = (vec![self.folder.join("runs")], Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    folders.push(entry.path());
                } else if entry.file_name() == name {
                    found.push(entry.path());
                }
            }
        }
        found.sort();
        found
    }
}
