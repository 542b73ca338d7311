//! The three verdicts, and a result whose findings are sentences.

use std::fmt;

use mvm_text::counted;

use crate::operations::Value;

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

/// A key as text, nothing if there is only one object.
pub(super) fn name_of(key: &Value) -> Option<String> {
    (*key != Value::Nil).then(|| key.to_string())
}
