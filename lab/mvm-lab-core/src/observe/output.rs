//! Keeps the end of a process's output, and decides from that and its exit status why it ended.
//!
//! Servers also log panics and exceptions that they survive. So a report counts only with the exit
//! code that its runtime reserves for it, or if it is the very last output.

use std::{collections::VecDeque, time::Duration};

use mvm_agent::client::ExitStatus;

use crate::machine::is_out_of_memory;

/// The number of lines kept of the end of the output, and of the beginning of a report.
const LINES_KEPT: usize = 8;
const LINE_CHARACTERS_MAX: usize = 400;
/// Older output is not the cause of an exit.
const RECENT: Duration = Duration::from_secs(5);
/// A shell, and the init of a container, exit with this plus the signal that ended their child.
const SHELL_SIGNAL_BASE: i32 = 128;
pub(super) const SIGKILL: i32 = 9;
/// The signals that a process gets for its own errors (signal(7)).
const CRASH_SIGNALS: [(i32, &str); 7] = [
    (4, "SIGILL"),
    (5, "SIGTRAP"),
    (6, "SIGABRT"),
    (7, "SIGBUS"),
    (8, "SIGFPE"),
    (11, "SIGSEGV"),
    (31, "SIGSYS"),
];

/// A crash handler may take this long to print its stack traces and exit.
pub(super) const HANDLER_TIME: Duration = Duration::from_secs(15);
/// The headings of the crash reports of the JVM, Redis, glog and sanitizers.
const CRASH_HEADINGS: [&str; 6] = [
    "A fatal error has been detected by the Java Runtime",
    " BUG REPORT START",
    "*** Check failure stack trace",
    "Sanitizer:DEADLYSIGNAL",
    "ERROR: AddressSanitizer: ",
    "WARNING: MemorySanitizer: ",
];

/// The reason why a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An error that may be deliberate.
    Error,
    /// The name of a crash signal.
    Signal(&'static str),
    /// The program's own handler reported a crash, and exited.
    HandledCrash,
    Panic,
    UncaughtException,
    OutOfMemory,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Runtime {
    Rust,
    Go,
    Python,
    Java,
    Sanitizer,
}

/// The latest report of a panic or an exception. Its stack traces may have thousands of lines.
struct PanicReport {
    runtime: Runtime,
    first_lines: Vec<String>,
    /// The number of lines since it began.
    length: usize,
}

#[derive(Default)]
pub(super) struct OutputTail {
    lines: VecDeque<String>,
    report: Option<PanicReport>,
    /// The latest line by which a handler reported a crash, with its time.
    handled: Option<(Duration, String)>,
    pub(super) last_at: Duration,
}

impl OutputTail {
    pub(super) fn push(&mut self, now: Duration, line: &str) {
        let line = shortened(line);
        if is_crash_report(&line) {
            self.handled = Some((now, line.clone()));
        }
        if let Some(runtime) = report_begun_by(&line) {
            self.report = Some(PanicReport {
                runtime,
                first_lines: Vec::new(),
                length: 0,
            });
        }
        if let Some(report) = &mut self.report {
            report.length += 1;
            if report.length <= LINES_KEPT {
                report.first_lines.push(line.clone());
            }
        }
        if self.lines.len() == LINES_KEPT {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
        self.last_at = now;
    }

    pub(super) fn clear(&mut self) {
        self.lines.clear();
        self.report = None;
        self.handled = None;
    }

    /// Returns the line of a crash report whose handler may still run at the time `now`.
    pub(super) fn crash_report(&self, now: Duration) -> Option<&String> {
        let (reported, line) = self.handled.as_ref()?;
        (now <= *reported + HANDLER_TIME).then_some(line)
    }

    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now <= self.last_at + RECENT
    }

    /// Returns why the process ended with `status` at the time `at`, and the lines that show it.
    pub(super) fn diagnose(&self, at: Duration, status: ExitStatus) -> (Cause, Vec<String>) {
        let report = self.report.as_ref().filter(|report| {
            report.has_exit_code(status) || self.is_recent(at) && self.ends_with(report)
        });
        let mut lines = self.excerpt(report);
        let handled = self.crash_report(at);
        let last = self.lines.back().map_or("", String::as_str);
        let signal = signal_of(status);
        let crash = CRASH_SIGNALS
            .iter()
            .find(|(number, _)| Some(*number) == signal);
        let cause = match (crash, report.map(|report| report.runtime)) {
            (Some((_, name)), _) => Cause::Signal(name),
            // Another process sent it, so the output is unrelated.
            _ if signal.is_some() => return (Cause::Error, lines),
            (_, Some(Runtime::Rust | Runtime::Go | Runtime::Sanitizer)) => Cause::Panic,
            _ if handled.is_some() => {
                if let Some(line) = handled.filter(|line| !lines.contains(line)) {
                    lines.splice(..0, [line.clone(), "...".to_owned()]);
                }
                Cause::HandledCrash
            }
            (_, Some(Runtime::Python | Runtime::Java)) => Cause::UncaughtException,
            // Node.js and Erlang end their reports with these.
            _ if self.is_recent(at)
                && (last.starts_with("Node.js v") || last.starts_with("Crash dump is being ")) =>
            {
                Cause::UncaughtException
            }
            _ => Cause::Error,
        };
        if self.is_recent(at) && lines.iter().any(|line| is_out_of_memory(line)) {
            (Cause::OutOfMemory, lines)
        } else {
            (cause, lines)
        }
    }

    /// Returns whether no other output has followed the report.
    fn ends_with(&self, report: &PanicReport) -> bool {
        let mut latest = self.lines.iter().rev().map(String::as_str);
        let (last, previous) = (latest.next().unwrap_or(""), latest.next().unwrap_or(""));
        match report.runtime {
            Runtime::Rust => report.length <= 2 || last.contains("RUST_BACKTRACE="),
            Runtime::Go => last.contains(".go:") && last.contains(" +0x"),
            // The traceback of a caught exception begins at the function that caught it.
            Runtime::Python => {
                let outermost = report.first_lines.get(1).map_or("", String::as_str);
                (outermost.ends_with("in <module>") || outermost.ends_with("_run_module_as_main"))
                    && previous.starts_with(' ')
            }
            Runtime::Java => {
                last.starts_with(' ')
                    && matches!(last.split_whitespace().next(), Some("at" | "..."))
            }
            Runtime::Sanitizer => last.ends_with("==ABORTING") || last.starts_with("SUMMARY: "),
        }
    }

    /// Returns the last lines, after the first lines of a report that began earlier.
    fn excerpt(&self, report: Option<&PanicReport>) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(report) = report {
            let earlier = report.length.saturating_sub(self.lines.len());
            lines.extend(report.first_lines.iter().take(earlier).cloned());
            lines.extend((earlier > LINES_KEPT).then(|| "...".to_owned()));
        }
        lines.extend(self.lines.iter().cloned());
        lines
    }
}

impl PanicReport {
    fn has_exit_code(&self, status: ExitStatus) -> bool {
        // Programs in other languages also print "fatal error: " and exit with 2.
        let is_of_go = |line: &String| {
            ["panic: ", "goroutine ", "runtime stack:"]
                .iter()
                .any(|start| line.starts_with(start))
        };
        match (self.runtime, status) {
            (Runtime::Rust, ExitStatus::Code(101)) => true,
            (Runtime::Go, ExitStatus::Code(2)) => self.first_lines.iter().any(is_of_go),
            _ => false,
        }
    }
}

fn report_begun_by(line: &str) -> Option<Runtime> {
    let (label, _) = line.split_once(": ").unwrap_or_default();
    if line.contains("panicked at ") || line.starts_with("The application panicked") {
        Some(Runtime::Rust)
    } else if matches!(label, "panic" | "fatal error")
        || CRASH_SIGNALS.iter().any(|(_, name)| *name == label)
    {
        Some(Runtime::Go)
    } else if line == "Traceback (most recent call last):" {
        Some(Runtime::Python)
    } else if line.starts_with("Exception in thread \"main\" ") {
        Some(Runtime::Java)
    } else if label.ends_with("==ERROR") && line.contains("AddressSanitizer: ") {
        Some(Runtime::Sanitizer)
    } else {
        None
    }
}

/// Returns whether a program reports its own crash, as in `got signal 11`.
fn is_crash_report(line: &str) -> bool {
    if CRASH_HEADINGS.iter().any(|heading| line.contains(heading)) {
        return true;
    }
    let lower = line.to_ascii_lowercase();
    let is_segfault = lower.contains("segmentation fault");
    if !is_segfault && !lower.contains("sig") {
        return false;
    }
    let words = lower.split(|character: char| !character.is_ascii_alphanumeric());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let has = |any: &[&str]| {
        words
            .iter()
            .any(|word| any.iter().any(|it| word.eq_ignore_ascii_case(it)))
    };
    let names_signal = CRASH_SIGNALS.iter().any(|(number, name)| {
        let mut pairs = words.windows(2);
        has(&[name]) || pairs.any(|pair| pair[0] == "signal" && pair[1].parse() == Ok(*number))
    });
    (names_signal || is_segfault)
        && has(&["got", "received", "caught", "crash", "crashed", "fatal", "bug"])
        // A supervisor reports the end of another process, or a program lists its handlers.
        && !has(&["child", "exited", "killed", "terminated"])
        && !has(&["register", "registered", "registering", "handlers"])
        && !["install", "enabl"].iter().any(|stem| lower.contains(stem))
}

/// Returns whether a line reports a panic of Rust or Go, also one that was caught.
pub(super) fn is_panic(line: &str) -> bool {
    line.contains("panicked at ")
        || line.contains(": panic serving ")
        || line.starts_with("panic: ")
}

/// Returns the signal that ended a process, or the child of a wrapper.
pub(super) fn signal_of(status: ExitStatus) -> Option<i32> {
    match status {
        ExitStatus::Signal(signal) => Some(signal),
        ExitStatus::Code(code) => {
            Some(code.saturating_sub(SHELL_SIGNAL_BASE)).filter(|signal| (1..32).contains(signal))
        }
        ExitStatus::TimedOut => None,
    }
}

pub(super) fn shortened(line: &str) -> String {
    match line.char_indices().nth(LINE_CHARACTERS_MAX) {
        Some((end, _)) => format!("{} ...", &line[..end]),
        None => line.to_owned(),
    }
}
