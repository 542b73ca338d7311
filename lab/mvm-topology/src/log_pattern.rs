//! The regular expressions of `workload.forbidden_logs` and `workload.expected_crashes`.

use std::{fmt, str::FromStr};

use mvm_text::quoted;
use regex::Regex;

use crate::text_form::serde_as_text;

/// A regular expression for a line of a log.
#[derive(Clone, Debug)]
pub struct LogPattern(Regex);

impl LogPattern {
    /// Returns whether any part of `line` matches, in linear time.
    pub fn is_match(&self, line: &str) -> bool {
        self.0.is_match(line)
    }
}

impl FromStr for LogPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<LogPattern, String> {
        let regex = Regex::new(text).map_err(|error| {
            // The lines before the last one only draw the pattern.
            let error = error.to_string();
            let why = error
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ");
            format!("{} is not a regular expression: {why}", quoted(text))
        })?;
        // A slip such as `panic|` would fail every run, or excuse every crash.
        if regex.is_match("") {
            return Err(format!("{} matches even an empty line", quoted(text)));
        }
        Ok(LogPattern(regex))
    }
}

impl fmt::Display for LogPattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.as_str())
    }
}

impl PartialEq for LogPattern {
    fn eq(&self, other: &LogPattern) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for LogPattern {}

serde_as_text!(LogPattern);
