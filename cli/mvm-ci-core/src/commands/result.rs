//! The result with which `test`, and each command that takes a run, ends the output of `--json`.

use std::{ffi::OsString, path::Path, process::ExitCode, time::Instant};

use mvm_lab_core::{
    event::milliseconds,
    interrupts::Interrupts,
    runner::{self, Report},
    simulation::OriginalRun,
};
use mvm_verdict::Conclusion;
use serde::Serialize;
use serde_json::{Value, json};

use super::{output::json_line, run};
use crate::{
    command_error::{CommandError, CommandResult},
    exit_codes::{INTERRUPTED, USAGE},
};

const COMMANDS: [&str; 7] = [
    "test", "replay", "shrink", "explain", "debug", "pack", "regress",
];

/// The exit code of a command, and the other keys of its result.
#[derive(Serialize)]
pub(super) struct CommandOutcome {
    pub(super) exit_code: u8,
    #[serde(flatten)]
    keys: Value,
    /// An object that earlier releases print as the last line. It gets the key `result`.
    #[serde(skip)]
    pub(super) last_line: Option<Value>,
}

impl CommandOutcome {
    pub(super) fn new(exit_code: u8) -> Self {
        Self {
            exit_code,
            keys: json!({}),
            last_line: None,
        }
    }

    pub(super) fn of_run(report: &Report) -> Self {
        let run = OriginalRun::read(&report.folder).ok().flatten();
        let outcome = Self {
            keys: with_conclusion(json!({}), &report.conclusion),
            ..Self::new(report.verdict().exit_code())
        };
        outcome
            .with_folder(&report.folder)
            .with("duration_ms", Some(report.duration_ms).filter(|ms| *ms > 0))
            .with(
                "properties",
                Some(&report.properties).filter(|it| !it.is_empty()),
            )
            .with("exact", run.and_then(|run| run.is_exact()))
            .with("regression", report.attachments.get("regression"))
    }

    pub(super) fn of_error(error: &CommandError) -> Self {
        Self::new(error.exit_code())
            .with("error", error.to_string())
            .with("hint", error.hint())
    }

    /// Sets a key, unless the value is null.
    pub(super) fn with(mut self, key: &str, value: impl Serialize) -> Self {
        let value = serde_json::to_value(value).unwrap_or_default();
        if !value.is_null() {
            self.keys[key] = value;
        }
        self
    }

    pub(super) fn with_path(self, key: &str, path: &Path) -> Self {
        let path = std::path::absolute(path).ok();
        self.with(key, path.as_deref().map(Path::to_string_lossy))
    }

    /// Adds a run directory, with the findings and the likely cause in it.
    pub(super) fn with_folder(self, folder: &Path) -> Self {
        let file = run::read_verdict(folder);
        self.with_path("folder", folder)
            .with("findings", &file["findings"])
            .with("cores", &file["cores"])
            .with("likely_cause", &file["likely_cause"])
    }

    fn print(&self, command: &str, began: Instant) {
        let mut line = json!(self);
        line["event"] = json!("result");
        line["command"] = json!(command);
        line["at_ms"] = json!(milliseconds(began.elapsed()));
        if self.exit_code == INTERRUPTED {
            line["verdict"] = json!("interrupted");
        }
        if let Some(mut outer) = self.last_line.clone() {
            outer["result"] = line;
            line = outer;
        }
        // A closed pipe must not change the exit code.
        let _ = json_line(&mut std::io::stdout().lock(), &line);
    }
}

/// Runs a command, and with `json` prints its result, however it ends.
pub(super) async fn finish(
    name: &'static str,
    json: bool,
    command: impl Future<Output = CommandResult<CommandOutcome>>,
) -> CommandResult<ExitCode> {
    let began = Instant::now();
    let interrupts = json.then(Interrupts::listen).transpose()?;
    let watcher = interrupts.map(|all| tokio::spawn(exit_on_early_signal(all, name, began)));
    let ended = command.await;
    if let Some(watcher) = watcher {
        watcher.abort();
        // If it is printing its result, this never returns.
        let _ = watcher.await;
        match &ended {
            Ok(outcome) => outcome.print(name, began),
            Err(error) => CommandOutcome::of_error(error).print(name, began),
        }
    }
    Ok(ExitCode::from(ended?.exit_code))
}

/// Replaces the default action of a signal, until the command handles signals itself.
async fn exit_on_early_signal(mut interrupts: Interrupts, name: &str, began: Instant) {
    let signal = interrupts.next().await;
    if Interrupts::created() == 1 {
        let error = CommandError::new(INTERRUPTED, runner::interrupted(signal));
        CommandOutcome::of_error(&error).print(name, began);
        std::process::exit(INTERRUPTED.into());
    }
}

/// Prints the result of an invalid command line, if that asks for one.
pub(super) fn print_usage_error(error: &clap::Error, words: &[OsString]) {
    if let [_, name, flags @ ..] = words
        && let Some(name) = name.to_str().filter(|name| COMMANDS.contains(name))
        && flags.iter().any(|flag| flag == "--json")
        && error.use_stderr()
    {
        let text = error.to_string();
        let (message, hint) = text.split_once("\n\n").unwrap_or((&text, ""));
        CommandOutcome::new(USAGE)
            .with("error", message.trim_start_matches("error: "))
            .with("hint", hint.trim())
            .print(name, Instant::now());
    }
}

/// Adds the keys of a conclusion to a JSON object.
pub(super) fn with_conclusion(mut object: Value, conclusion: &Conclusion) -> Value {
    object["verdict"] = json!(conclusion.verdict());
    object["message"] = json!(conclusion.message());
    object["remarks"] = json!(conclusion.remarks());
    object["evidence"] = json!(conclusion);
    object
}
