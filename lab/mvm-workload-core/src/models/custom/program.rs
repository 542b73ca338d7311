//! A user's program that checks a history.

use std::{
    io::Write as _,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use mvm_check_core::checkers::{Limits, custom::CheckerProgram};
use mvm_machine_core::process::{Exit, Keeper};

use super::output::tail;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A command that gets the path of a history as its last argument.
#[derive(Clone, Debug)]
pub struct CheckerCommand {
    /// The program and its arguments.
    pub words: Vec<String>,
    /// The directory in which it starts; empty for the current one.
    pub folder: PathBuf,
}

impl CheckerCommand {
    fn last_line(
        &self,
        history: &str,
        limits: &Limits<'_>,
    ) -> Result<String, Box<dyn std::error::Error>> {
        let (program, arguments) = self.words.split_first().ok_or("its command is empty")?;
        let mut file = tempfile::Builder::new().suffix(".jsonl").tempfile()?;
        file.write_all(history.as_bytes())?;
        let (output, errors) = (tempfile::tempfile()?, tempfile::tempfile()?);
        let mut command = Command::new(program);
        command
            .args(arguments)
            .arg(std::path::absolute(file.path())?)
            .current_dir(PathBuf::from(".").join(&self.folder))
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(errors.try_clone()?);
        let child = Keeper::get()?.spawn(command, Vec::new())?;
        let exit = loop {
            match child.try_exit() {
                Some(exit) => break exit,
                None if limits.is_over() => return Err("it exceeded the time limit".into()),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        };
        let (output, errors) = (tail(&output), tail(&errors));
        let last = output.lines().next_back().unwrap_or_default();
        // A program may also exit with an error because the history is invalid.
        let verdict = serde_json::from_str::<serde_json::Value>(last).unwrap_or_default();
        if exit == Exit::Code(0) || verdict["valid"] == false {
            return Ok(last.to_owned());
        }
        // The end of a Python traceback has the file, the line and the exception.
        let lines = Vec::from_iter(errors.lines().map(str::trim));
        let place = lines.iter().rfind(|line| line.starts_with("File \""));
        let shown = place.into_iter().chain(lines.last());
        let shown = String::from_iter(shown.map(|line| format!(": {line:.300}")));
        Err(format!("it ended with {exit}{shown}").into())
    }
}

impl CheckerProgram for CheckerCommand {
    fn run(&self, history: &str, limits: &Limits<'_>) -> Result<String, String> {
        self.last_line(history, limits)
            .map_err(|error| format!("the checker gave no verdict: {error}"))
    }
}
