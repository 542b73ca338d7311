//! What people see: a line for each test that is over, what runs at present, and the summary.

use std::env;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use rustix::termios::tcgetwinsize;

use super::process::{Ended, Verdict};
use super::schedule::Running;
use crate::samples::table;
use crate::talk;

/// So many of the slowest tests are named.
const SLOWEST: usize = 10;
/// Without a terminal, a line says at least this often what runs.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Back to the beginning of a terminal's line, and nothing is on it.
const CLEAR: &str = "\r\x1b[K";
const PLAIN: &str = "\x1b[0m";

/// Where the lines go. At a terminal there is one more below them, which is always written anew.
pub(super) struct Screen {
    is_terminal: bool,
    has_colours: bool,
    last_line: Instant,
}

impl Screen {
    pub(super) fn new() -> Self {
        let is_terminal = io::stdout().is_terminal();
        let no_colour = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            is_terminal,
            has_colours: is_terminal && !no_colour,
            last_line: Instant::now(),
        }
    }

    pub(super) fn show(&mut self, ended: &Ended) {
        self.write(&line(ended, self.has_colours));
    }

    /// Tells what runs: at a terminal always, elsewhere after a long silence.
    pub(super) fn show_running(&mut self, running: &[Running], ended: usize, total: usize) {
        let names = running.iter().map(|one| {
            let seconds = one.begin.elapsed().as_secs();
            format!("{} ({seconds} s)", one.name)
        });
        let names = names.collect::<Vec<_>>().join(", ");
        let text = format!("{ended} of {total} done; running: {names}");
        if self.is_terminal {
            // What does not fit would begin another line, which stays.
            let columns = tcgetwinsize(io::stdout()).map_or(80, |size| usize::from(size.ws_col));
            let fitting = text.chars().take(columns.saturating_sub(1));
            self.write(&fitting.collect::<String>());
        } else if self.last_line.elapsed() >= SILENCE_MAX {
            self.write(&format!("{text}\n"));
        }
    }

    /// Takes back the line that says what runs.
    pub(super) fn clear(&mut self) {
        self.write("");
    }

    fn write(&mut self, text: &str) {
        let clear = if self.is_terminal { CLEAR } else { "" };
        // The tests go on without a reader.
        let _ = talk::data(&format!("{clear}{text}"));
        self.last_line = Instant::now();
    }
}

/// A verdict's word, and its colour.
fn words(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Passed => ("passed", "\x1b[32m"),
        Verdict::Skipped => ("skipped", "\x1b[33m"),
        Verdict::Failed => ("failed", "\x1b[31m"),
        Verdict::Interrupted => ("interrupted", "\x1b[33m"),
    }
}

fn line(ended: &Ended, has_colours: bool) -> String {
    let (word, colour) = words(ended.verdict);
    let (colour, plain) = match has_colours {
        true => (colour, PLAIN),
        false => ("", ""),
    };
    let seconds = ended.took.as_secs_f64();
    format!(
        "{colour}{word:7}{plain} {seconds:6.1} s  {}\n",
        with_reason(ended)
    )
}

fn with_reason(ended: &Ended) -> String {
    match ended.reason.as_str() {
        "" => ended.test.to_string(),
        reason => format!("{}: {reason}", ended.test),
    }
}

/// The slowest tests, those that were skipped or tried again, those that failed with their output, and how many there are of each.
pub(super) fn summary(ended: &[Ended], total: usize) -> String {
    let of = |verdict: Verdict| ended.iter().filter(move |one| one.verdict == verdict);
    let second_tries = ended.iter().flat_map(|one| {
        let lines = one.second_tries.iter();
        lines.map(move |line| format!("{}: {line}", one.test))
    });
    let mut text = slowest(ended);
    text += &list("skipped", of(Verdict::Skipped).map(with_reason));
    text += &list("tried a second time", second_tries);
    for failed in of(Verdict::Failed) {
        text += &format!(
            "\nFAILED {}\n{}\nall of its output: {}\nto run it alone: {}\n",
            with_reason(failed),
            failed.output,
            failed.log.display(),
            failed.test.alone()
        );
    }
    let verdicts = [
        Verdict::Passed,
        Verdict::Failed,
        Verdict::Skipped,
        Verdict::Interrupted,
    ];
    let counts = verdicts.map(|verdict| (of(verdict).count(), words(verdict).0));
    let not_begun = (total - ended.len(), "not started");
    let counts = counts.into_iter().chain([not_begun]);
    let counts = counts.filter(|(count, _)| *count > 0);
    let counts = counts.map(|(count, what)| format!("{count} {what}"));
    let counts = counts.collect::<Vec<_>>().join(", ");
    format!("{text}\n{total} tests: {counts}\n")
}

fn slowest(ended: &[Ended]) -> String {
    let mut ended: Vec<&Ended> = ended.iter().collect();
    ended.sort_by_key(|one| std::cmp::Reverse(one.took));
    let rows = ended.into_iter().take(SLOWEST).map(|one| {
        let seconds = one.took.as_secs_f64();
        [one.test.to_string(), format!("{seconds:.1} s")]
    });
    let heading = ["slowest tests", "time"].map(str::to_owned);
    let rows: Vec<_> = std::iter::once(heading).chain(rows).collect();
    format!("\n{}", table(&rows))
}

fn list(heading: &str, items: impl Iterator<Item = String>) -> String {
    let items: String = items.map(|item| format!("  {item}\n")).collect();
    if items.is_empty() {
        return items;
    }
    format!("\n{heading}:\n{items}")
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    use expect_test::expect;

    use super::super::programs::{Program, Test};
    use super::{Ended, Verdict, line, summary};

    fn ended(name: &str, verdict: Verdict, reason: &str, milliseconds: u64) -> Ended {
        let program = Program::new(Path::new("mvm-lab"), "test", "warm", PathBuf::new());
        Ended {
            test: Test {
                program: program.into(),
                name: name.to_owned(),
            },
            verdict,
            reason: reason.to_owned(),
            took: Duration::from_millis(milliseconds),
            cpu_seconds: 0.0,
            second_tries: Vec::new(),
            output: "one\ntwo".to_owned(),
            log: "/t/log".into(),
        }
    }

    #[test]
    fn the_summary_has_what_needs_a_look() {
        let mut again = ended("again", Verdict::Passed, "", 2_000);
        again.second_tries.push("SECOND TRY of pair".to_owned());
        let ended = [
            ended("quick", Verdict::Passed, "", 12),
            ended("browser", Verdict::Skipped, "there is none", 3),
            ended(
                "slow",
                Verdict::Failed,
                "it did not end within 900s",
                900_000,
            ),
            again,
        ];
        expect![[r"

            slowest tests             time
            mvm-lab::warm slow     900.0 s
            mvm-lab::warm again      2.0 s
            mvm-lab::warm quick      0.0 s
            mvm-lab::warm browser    0.0 s

            skipped:
              mvm-lab::warm browser: there is none

            tried a second time:
              mvm-lab::warm again: SECOND TRY of pair

            FAILED mvm-lab::warm slow: it did not end within 900s
            one
            two
            all of its output: /t/log
            to run it alone: cargo xtask test -p mvm-lab --test warm -- --exact slow --nocapture

            6 tests: 2 passed, 1 failed, 1 skipped, 2 not started
        "]]
        .assert_eq(&summary(&ended, 6));
    }

    #[test]
    fn a_line_has_colours_at_a_terminal_only() {
        let skipped = ended("browser", Verdict::Skipped, "there is none", 3);
        let plain = "skipped    0.0 s  mvm-lab::warm browser: there is none\n";
        assert_eq!(line(&skipped, false), plain);
        let coloured = plain.replace("skipped", "\x1b[33mskipped\x1b[0m");
        assert_eq!(line(&skipped, true), coloured);
    }
}
