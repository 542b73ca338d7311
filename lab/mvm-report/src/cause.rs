//! The likely cause of a failure, with the log lines near it. [`crate::focus`] chooses the fault.

use std::{collections::VecDeque, fmt};

use serde::{Deserialize, Serialize};

use crate::{bands::Band, focus::Focus, text::short};

/// Each log has as many lines around the failure as the time line shows.
const LINES_BEFORE: usize = 4;
const LINES_AFTER: usize = 2;
/// Enough for three servers. With more, the nearest lines stay.
const LINES_MAX: usize = 18;
/// The lab writes this to consoles itself.
const JOURNAL_MARKER: &str = "the journal is complete up to here";

/// The key `likely_cause` of `verdict.json`. It is displayed as lines that are safe for a terminal.
#[derive(Debug, Deserialize, Serialize)]
pub struct LikelyCause {
    failure_at_ms: f64,
    fault: Option<NamedFault>,
    /// The other faults in force at the failure.
    other_faults: Vec<NamedFault>,
    lines: Vec<LogLine>,
}

#[derive(Debug, PartialEq, Deserialize, Serialize)]
struct NamedFault {
    name: String,
    at_ms: f64,
}

#[derive(Debug, Deserialize, Serialize)]
struct LogLine {
    file: String,
    at_ms: f64,
    text: String,
}

impl LikelyCause {
    pub(crate) fn new(focus: Focus, bands: &[Band]) -> LikelyCause {
        let named = |(name, at_ms)| NamedFault { name, at_ms };
        let (at, fault) = (focus.at, focus.cause.map(named));
        let others = bands
            .iter()
            .filter(|band| (band.from_ms..=band.to_ms.unwrap_or(at)).contains(&at))
            .map(|band| named((band.name.clone(), band.from_ms)))
            .filter(|other| Some(other) != fault.as_ref());
        LikelyCause {
            failure_at_ms: at,
            other_faults: others.collect(),
            fault,
            lines: Vec::new(),
        }
    }

    /// Adds the lines of a log that are near the failure. Returns whether it has any with a time.
    pub(crate) fn add_log(&mut self, file: &str, log: &str) -> bool {
        let (failure, mut near) = (self.failure_at_ms, VecDeque::new());
        let lines = log.lines().filter(|line| !line.ends_with(JOURNAL_MARKER));
        let mut lines = lines.filter_map(split_time).peekable();
        let has_times = lines.peek().is_some();
        // Times in logs are rounded to milliseconds.
        while let Some(line) = lines.next_if(|(at_ms, _)| *at_ms <= failure + 0.5) {
            near.truncate(LINES_BEFORE - 1);
            near.push_front(line);
        }
        for (at_ms, text) in near.into_iter().rev().chain(lines.take(LINES_AFTER)) {
            let (file, text) = (file.to_owned(), short(text));
            self.lines.push(LogLine { file, at_ms, text });
        }
        let (all, distance) = (&mut self.lines, |line: &LogLine| {
            (line.at_ms - failure).abs()
        });
        all.sort_by(|one, other| distance(one).total_cmp(&distance(other)));
        all.truncate(LINES_MAX);
        all.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
        has_times
    }
}

fn split_time(line: &str) -> Option<(f64, &str)> {
    let (seconds, text) = line.strip_prefix('[')?.split_once("] ")?;
    // Programs print other numbers in brackets, such as their process id.
    seconds.split_once('.').filter(|it| it.1.len() == 3)?;
    Some(((seconds.trim().parse::<f64>().ok()? * 1000.0).round(), text))
}

impl fmt::Display for LikelyCause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = self.fault.iter().map(|one| ("likely cause, at", one));
        let others = self.other_faults.iter().map(|one| ("in force since", one));
        for (label, NamedFault { name, at_ms }) in cause.chain(others) {
            writeln!(out, "{label} {:.1} s: {}", at_ms / 1000.0, short(name))?;
        }
        if !self.lines.is_empty() {
            let seconds = self.failure_at_ms / 1000.0;
            writeln!(out, "log lines near the failure at {seconds:.3} s:")?;
        }
        for LogLine { file, at_ms, text } in &self.lines {
            let (source, text) = (short(file.trim_end_matches(".log")), short(text));
            writeln!(out, "{:>10.3} s  {source} | {text}", at_ms / 1000.0)?;
        }
        Ok(())
    }
}
