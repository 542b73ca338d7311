//! Adds buffered output to a machine's logs, and explains the lines that they may lack.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use mvm_agent::fault::Order;
use mvm_text::listed;
use serde_json::Value;

use crate::{event::Event, machine::Machine};

/// A guest that responds needs a fraction of this.
const ALLOWED: Duration = Duration::from_secs(3);
const REMEDY: &str = "log to standard error, or flush each line: setlinebuf(stdout) in C";

pub(super) async fn complete(machine: &Machine, events: &Path) {
    let warn = |problem: String| {
        let text = format!("{}: {problem}; {REMEDY}", machine.name());
        machine.recorder().record(Event::Warning { text });
    };
    let flushed = machine.order("complete the logs of", &Order::FlushOutput);
    if let Ok(Ok(answer)) = mvm_clock::timeout(ALLOWED, flushed).await
        && !answer.programs.is_empty()
    {
        machine.sync_journal(ALLOWED).await;
        let programs = listed(answer.programs).replace(char::is_control, " ");
        warn(format!(
            "the output of {programs} is buffered, so lines are logged late or lost"
        ));
    }
    for service in killed(
        &fs::read_to_string(events).unwrap_or_default(),
        machine.name(),
    ) {
        if fs::metadata(machine.service_log(&service)).is_ok_and(|log| log.len() == 0) {
            warn(format!(
                "{service} was killed with an empty log, and may have lost buffered output"
            ));
        }
    }
}

/// Returns the services that have ended by a signal, or with their machine.
fn killed(events: &str, machine: &str) -> BTreeSet<String> {
    let lines = events
        .lines()
        .filter(|line| line.contains(r#""event":"service""#));
    let services = lines.filter_map(|line| {
        let event: Value = serde_json::from_str(line).ok()?;
        // A container reports `SIGKILL` and `SIGTERM` as exit codes.
        let state = event["state"].to_string();
        let is_killed = ["lost", "signal", "137", "143"]
            .iter()
            .any(|it| state.contains(it));
        (is_killed && event["machine"] == machine).then_some(event["service"].as_str()?.to_owned())
    });
    services.collect()
}
