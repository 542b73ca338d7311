//! The verdict, from what the runner says, what a checker says, and the last event.

use mvm_property::Properties;
use mvm_verdict::{Code, Conclusion, Evidence, Verdict};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    cause::LikelyCause,
    conclusion,
    events::{Story, words},
    exits::Exit,
};

/// Returns the sign beside a verdict's word, for readers who see no colours.
pub(crate) fn sign(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "✓",
        Verdict::Failed => "✗",
        Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted => "?",
    }
}

/// Returns the verdict of a file that has none, from the checker's `validity` in it.
pub(crate) fn verdict_of_checker(validity: Option<&str>) -> Verdict {
    let conclusion = match validity {
        Some("valid") => Conclusion::default(),
        Some("invalid") => Evidence::new(Code::Anomaly, "").conclusion(),
        _ => Evidence::new(Code::Unchecked, "").conclusion(),
    };
    conclusion.verdict()
}

/// `verdict.json`. Runner and checker have fields of their own.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct File {
    scenario: Option<String>,
    verdict: Option<String>,
    message: Option<String>,
    duration_ms: Option<f64>,
    command: Value,
    validity: Option<String>,
    reason: Option<String>,
    operations: Vec<u64>,
    explanation: Vec<String>,
    exits: Value,
    properties: Value,
    remarks: Value,
    likely_cause: Value,
    cores: Value,
}

/// What the run came to.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    /// Unless it is empty, the page shows it in place of the remarks and the reason for a failure.
    pub(crate) conclusion: Conclusion,
    pub(crate) reason: String,
    pub(crate) scenario: Option<String>,
    pub(crate) duration_ms: Option<f64>,
    pub(crate) command: Vec<String>,
    /// Numbers of the history's lines that a checker objects to.
    pub(crate) offending: Vec<u64>,
    pub(crate) explanation: Vec<String>,
    /// The checker's findings, as in `mvm-ci check --json`.
    pub(crate) findings: Value,
    pub(crate) exits: Vec<Exit>,
    pub(crate) properties: Properties,
    /// Clauses that qualify the verdict, such as the machines that faults spared.
    pub(crate) remarks: Vec<String>,
    pub(crate) cores: Value,
    pub(crate) likely_cause: Option<LikelyCause>,
}

impl Outcome {
    /// `lost` is the number of lost writes in `workload.json`.
    pub(crate) fn of(file: Option<&str>, story: &Story, lost: Option<u64>) -> Outcome {
        // The findings are read apart, so that a flaw in them does not cost the verdict.
        let whole = file.and_then(|text| serde_json::from_str::<Value>(text).ok());
        let conclusion = whole.as_ref().map(conclusion::read).unwrap_or_default();
        let findings = whole.and_then(|mut whole| Some(whole.get_mut("findings")?.take()));
        let file: File = file
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        let ended = story.ended.as_ref();
        let word = file
            .verdict
            .as_deref()
            .or(ended.map(|ended| ended.verdict.as_str()));
        let of_run = word.and_then(|word| serde_json::from_value::<Verdict>(word.into()).ok());
        let verdict = of_run.unwrap_or_else(|| verdict_of_checker(file.validity.as_deref()));
        // A hunt may have revised the verdict after the last event.
        let current = ended.filter(|ended| Some(ended.verdict.as_str()) == word);
        let message = file.message.or_else(|| current?.message.clone());
        // The checker's reason does not explain a run that failed in another way, and it does not count the lost writes.
        let is_explained = file.validity.as_deref() == Some("invalid") && lost.is_none();
        let reasons = match verdict == Verdict::Passed || is_explained {
            true => [file.reason, message],
            false => [message, file.reason],
        };
        let told = (reasons.into_iter().flatten()).find(|reason| !reason.trim().is_empty());
        let reason = told.unwrap_or_else(|| {
            let reason = match (verdict, of_run) {
                (Verdict::Passed, _) => "Every step succeeded.",
                (_, None) => {
                    "The run has not ended: it is still running, or its process was killed."
                }
                _ => "No reason was recorded.",
            };
            reason.to_owned()
        });
        let command = words(&file.command);
        Outcome {
            verdict,
            conclusion,
            reason,
            scenario: file.scenario,
            duration_ms: file.duration_ms.or_else(|| ended?.duration_ms),
            command: match command.is_empty() {
                true => story.command.clone(),
                false => command,
            },
            offending: file.operations,
            explanation: file.explanation,
            findings: findings.unwrap_or_default(),
            exits: Exit::all(&file.exits),
            properties: serde_json::from_value(file.properties).unwrap_or_default(),
            remarks: words(&file.remarks),
            cores: file.cores,
            likely_cause: serde_json::from_value(file.likely_cause).ok(),
        }
    }
}

/// The command for a POSIX shell.
pub(crate) fn shell_line(command: &[String]) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=:,@%+".contains(&byte);
    let words = command.iter().map(|word| match word.bytes().all(is_plain) {
        true if !word.is_empty() => word.clone(),
        _ => format!("'{}'", word.replace('\'', r"'\''")),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worse_verdict_counts() {
        let story = Story::default();
        for (file, verdict, reason) in [
            (
                None,
                Verdict::Unknown,
                "The run has not ended: it is still running, or its process was killed.",
            ),
            (
                Some("{\"verd"),
                Verdict::Unknown,
                "The run has not ended: it is still running, or its process was killed.",
            ),
            (
                Some(r#"{"verdict":"passed"}"#),
                Verdict::Passed,
                "Every step succeeded.",
            ),
            (
                Some(r#"{"verdict":"failed","message":"m"}"#),
                Verdict::Failed,
                "m",
            ),
            (
                Some(r#"{"verdict":"passed","validity":"invalid","reason":"r"}"#),
                Verdict::Passed,
                "r",
            ),
            (
                Some(r#"{"verdict":"passed","validity":"unknown","reason":"r"}"#),
                Verdict::Passed,
                "r",
            ),
            (
                Some(r#"{"validity":"valid"}"#),
                Verdict::Passed,
                "Every step succeeded.",
            ),
            (
                Some(r#"{"validity":"invalid","reason":"r"}"#),
                Verdict::Failed,
                "r",
            ),
            (
                Some(r#"{"verdict":"interrupted","validity":"valid","message":"m"}"#),
                Verdict::Interrupted,
                "m",
            ),
            (
                Some(r#"{"verdict":"failed","validity":"valid","reason":"r","message":"m"}"#),
                Verdict::Failed,
                "m",
            ),
        ] {
            let outcome = Outcome::of(file, &story, None);
            assert_eq!(
                (outcome.verdict, outcome.reason.as_str()),
                (verdict, reason),
                "{file:?}"
            );
        }
    }

    #[test]
    fn commands_are_quoted() {
        assert_eq!(
            shell_line(&["a=1", "it's", ""].map(str::to_owned)),
            r"a=1 'it'\''s' ''"
        );
    }
}
