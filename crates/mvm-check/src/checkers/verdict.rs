//! What a checker answers, and how operations read in a sentence.

use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
};

use mvm_text::{counted, quoted};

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

impl Verdict {
    /// The worst of what was found.
    pub fn validity(&self) -> Validity {
        match (self.findings.is_empty(), self.doubts.is_empty()) {
            (false, _) => Validity::Invalid,
            (true, false) => Validity::Unknown,
            (true, true) => Validity::Valid,
        }
    }

    /// The lines of the report below its first, without indentation and empty lines.
    #[doc(hidden)]
    pub fn explanation(&self) -> Vec<String> {
        let paragraphs = self.paragraphs();
        let lines =
            paragraphs.flat_map(|(heading, lines)| std::iter::once(heading).chain(lines.to_vec()));
        lines.collect()
    }

    /// The heading and the sentences of each finding, doubt and note.
    fn paragraphs(&self) -> impl Iterator<Item = (String, &[String])> {
        let of = |key: &Option<String>| match key {
            Some(key) => format!(" (key {key})"),
            None => String::new(),
        };
        let findings = self.findings.iter().map(move |finding| {
            let heading = format!("{}{}:", finding.name, of(&finding.key));
            (heading, finding.sentences.as_slice())
        });
        let doubts = self.doubts.iter().map(move |doubt| {
            let count = counted(doubt.operations, "operation", "operations");
            format!("unknown{}, {count}: {}", of(&doubt.key), doubt.reason)
        });
        let notes = self.notes.iter().map(|note| format!("note: {note}"));
        findings.chain(doubts.chain(notes).map(|heading| (heading, &[][..])))
    }
}

/// A report for people, of whole lines.
impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = counted(self.operations, "operation", "operations");
        writeln!(formatter, "{}: {count}", self.validity())?;
        for (heading, sentences) in self.paragraphs() {
            writeln!(formatter, "\n{heading}")?;
            for sentence in sentences {
                writeln!(formatter, "  {sentence}")?;
            }
        }
        Ok(())
    }
}

/// A verdict, and the events that show its findings.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// The verdict.
    pub verdict: Verdict,
    /// The indexes of the invocation and the completion of every operation that a finding names.
    pub events: BTreeSet<u32>,
}

/// So many findings are told in full; more say nothing new.
const FINDINGS_MAX: usize = 20;

impl Checked {
    pub(super) fn of(operations: usize) -> Checked {
        let mut checked = Checked::default();
        checked.verdict.operations = operations;
        checked
    }

    pub(super) fn found(&mut self, name: &'static str, key: &Value, sentences: Vec<Sentence>) {
        if self.verdict.findings.len() < FINDINGS_MAX {
            self.events
                .extend(sentences.iter().flat_map(|sentence| &sentence.events));
            self.verdict.findings.push(Finding {
                name,
                key: name_of(key),
                sentences: sentences
                    .into_iter()
                    .map(|sentence| sentence.text)
                    .collect(),
            });
        }
    }

    pub(super) fn doubt(&mut self, key: &Value, operations: usize, reason: impl Into<String>) {
        self.verdict.doubts.push(Doubt {
            key: name_of(key),
            operations,
            reason: reason.into(),
        });
    }

    pub(super) fn note(&mut self, note: String) {
        self.verdict.notes.push(note);
    }
}

/// A sentence of a finding, and the events that it names.
#[derive(Clone)]
pub(super) struct Sentence {
    text: String,
    events: Vec<u32>,
}

impl Sentence {
    /// Changes the text and keeps the events.
    pub(super) fn map(self, change: impl FnOnce(String) -> String) -> Sentence {
        Sentence {
            text: change(self.text),
            events: self.events,
        }
    }
}

/// A sentence that names no operation.
impl From<String> for Sentence {
    fn from(text: String) -> Sentence {
        let events = Vec::new();
        Sentence { text, events }
    }
}

/// A key as text, nothing if there is only one object.
pub(super) fn name_of(key: &Value) -> Option<String> {
    (*key != Value::Nil).then(|| key.to_string())
}

/// One operation in a sentence.
pub(super) fn sentence(operation: &Operation) -> Sentence {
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
    let (when, events) = match operation.returned {
        u32::MAX => (format!("event {called}, no answer"), vec![called]),
        returned => (
            format!("events {called} to {returned}"),
            vec![called, returned],
        ),
    };
    let text = format!("process {process} {done} ({when})");
    Sentence { text, events }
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
        return format!(
            "{} ... {} ({} bytes)",
            quoted(&begin),
            quoted(&end),
            text.len()
        );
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
