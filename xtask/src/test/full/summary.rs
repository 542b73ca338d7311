//! What the full tier prints: the list of its parts, and the summary of a run.

use super::execute::Outcome;
use super::parts::Part;
use super::run::Ended;

/// One line for each part, with its time limit.
pub(super) fn list(parts: &[Part]) -> String {
    let width = parts.iter().map(|part| part.name.len()).max().unwrap_or(0);
    let line = |Part { name, limit, .. }: &Part| {
        format!("{name:<width$}  at most {} min\n", limit.as_secs() / 60)
    };
    parts.iter().map(line).collect()
}

/// One line for each part, with the reason and the log below one that did not pass, and then the count.
pub(super) fn summary(results: &[Ended]) -> String {
    let mut text: String = results.iter().map(entry).collect();
    let passed = results.iter().filter(|one| one.outcome.is_pass()).count();
    text += &format!("{passed} of {} parts passed\n", results.len());
    if passed < results.len() {
        text += "the same command with `--resume` runs the rest; `--part NAME` selects a part\n";
    }
    text
}

pub(super) fn word(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Passed => "passed",
        Outcome::PassedEarlier => "passed earlier",
        Outcome::Skipped(_) => "SKIPPED",
        Outcome::Failed(_) => "FAILED",
        Outcome::Interrupted => "interrupted",
        Outcome::NotRun => "not run",
    }
}

fn entry(ended: &Ended) -> String {
    let (word, name, log) = (word(&ended.outcome), &ended.name, ended.log.display());
    let timed = format!("{word:<14} {:>5} s  {name}\n", ended.took.as_secs());
    match &ended.outcome {
        Outcome::Passed | Outcome::Interrupted => timed,
        Outcome::PassedEarlier | Outcome::NotRun => format!("{word:<24}{name}\n"),
        Outcome::Skipped(reason) | Outcome::Failed(reason) => {
            format!("{timed}    {reason}\n    log: {log}\n")
        }
    }
}
