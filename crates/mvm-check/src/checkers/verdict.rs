//! What a checker answers, and how operations read in a sentence.

use std::fmt::{self, Write as _};

use mvm_text::counted;

use crate::operations::{Function, Operation, Outcome, Value};

/// Whether a history may have been so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Validity {
    /// It may: there is an order that explains it, or no rule is broken.
    Valid,
    /// A limit ended the check before it knew.
    Unknown,
    /// It may not: no order explains it.
    Invalid,
}

impl fmt::Display for Validity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Validity::Valid => "valid",
            Validity::Unknown => "unknown",
            Validity::Invalid => "invalid",
        })
    }
}

/// What is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The anomaly's name, as `stale read` or `G1c`.
    pub name: &'static str,
    /// The object, if there are several.
    pub key: Option<String>,
    /// One sentence for each operation or dependency that shows it.
    pub sentences: Vec<String>,
}

/// What could not be decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The object, if there are several.
    pub key: Option<String>,
    /// How many operations it has.
    pub operations: usize,
    /// Which limit ended the check.
    pub reason: String,
}

/// A checker's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// How many operations were judged.
    pub operations: usize,
    /// What is wrong.
    pub findings: Vec<Finding>,
    /// What could not be decided.
    pub doubts: Vec<Doubt>,
    /// What is worth knowing and breaks no promise.
    pub notes: Vec<String>,
}

/// So many findings are told in full; more say nothing new.
const FINDINGS_MAX: usize = 20;

impl Verdict {
    pub(super) fn of(operations: usize) -> Verdict {
        Verdict {
            operations,
            ..Verdict::default()
        }
    }

    /// The worst of what was found.
    pub fn validity(&self) -> Validity {
        match (self.findings.is_empty(), self.doubts.is_empty()) {
            (false, _) => Validity::Invalid,
            (true, false) => Validity::Unknown,
            (true, true) => Validity::Valid,
        }
    }

    pub(super) fn found(&mut self, name: &'static str, key: &Value, sentences: Vec<String>) {
        if self.findings.len() < FINDINGS_MAX {
            let key = name_of(key);
            self.findings.push(Finding {
                name,
                key,
                sentences,
            });
        }
    }

    pub(super) fn doubt(&mut self, key: &Value, operations: usize, reason: impl Into<String>) {
        self.doubts.push(Doubt {
            key: name_of(key),
            operations,
            reason: reason.into(),
        });
    }
}

/// A report for people, of whole lines.
impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            formatter,
            "{}: {}",
            self.validity(),
            counted(self.operations, "operation", "operations")
        )?;
        let of = |key: &Option<String>| match key {
            Some(key) => format!(" (key {key})"),
            None => String::new(),
        };
        for finding in &self.findings {
            writeln!(formatter, "\n{}{}:", finding.name, of(&finding.key))?;
            for sentence in &finding.sentences {
                writeln!(formatter, "  {sentence}")?;
            }
        }
        for doubt in &self.doubts {
            let (key, reason) = (of(&doubt.key), &doubt.reason);
            let count = counted(doubt.operations, "operation", "operations");
            writeln!(formatter, "\nunknown{key}, {count}: {reason}")?;
        }
        for note in &self.notes {
            writeln!(formatter, "\nnote: {note}")?;
        }
        Ok(())
    }
}

/// A key as text, nothing if there is only one object.
pub(super) fn name_of(key: &Value) -> Option<String> {
    (*key != Value::Nil).then(|| key.to_string())
}

/// One operation in a sentence.
pub(super) fn sentence(operation: &Operation) -> String {
    let Operation {
        process,
        function,
        given,
        ..
    } = operation;
    let answer = short(&operation.answer);
    let given = short(given);
    let done = match (function, operation.outcome) {
        (Function::Read | Function::Get | Function::Dequeue | Function::Drain, Outcome::Ok) => {
            format!("was answered {answer} by {function}")
        }
        (Function::Acquire, Outcome::Ok) => format!("got the lock with token {answer}"),
        (Function::Release, Outcome::Ok) => "gave the lock back".to_owned(),
        (Function::Cas, Outcome::Fail) => {
            format!("found another value with cas {given}")
        }
        (_, Outcome::Ok) => format!("did {function} {given}"),
        (_, Outcome::Fail) => format!("failed to {function} {given}"),
        (_, Outcome::Info) => format!("called {function} {given} with unknown outcome"),
    };
    let called = operation.called;
    match operation.returned {
        u32::MAX => format!("process {process} {done} (event {called}, no answer)"),
        returned => format!("process {process} {done} (events {called} to {returned})"),
    }
}

/// So many characters of a value are shown at most.
const SHOWN: usize = 120;

/// A value as JSON, cut if it is long: texts in their middle, since appends show at the end.
pub(super) fn short(value: &Value) -> String {
    if let Value::Text(text) = value
        && text.len() > 2 * SHOWN
    {
        let begin: String = text.chars().take(SHOWN / 2).collect();
        let mut end: Vec<char> = text.chars().rev().take(SHOWN / 2).collect();
        end.reverse();
        let end: String = end.into_iter().collect();
        return format!("{begin:?} ... {end:?} ({} bytes)", text.len());
    }
    let mut shown = Shown(String::new());
    match write!(shown, "{value}") {
        Ok(()) => shown.0,
        Err(fmt::Error) => shown.0 + "...",
    }
}

/// Ends the writing of a long value early: a list may have a million elements.
struct Shown(String);

impl fmt::Write for Shown {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            if self.0.len() >= 2 * SHOWN {
                return Err(fmt::Error);
            }
            self.0.push(character);
        }
        Ok(())
    }
}
