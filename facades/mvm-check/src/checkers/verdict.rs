//! The result of a check, with findings as sentences.

use std::fmt;

use mvm_check_core::checkers::{self as inner, Doubt, Paragraph, Validity};
use mvm_text::counted;

/// One anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The anomaly's name, as `stale read` or `G1c`.
    pub name: &'static str,
    /// The object, if there are several.
    pub key: Option<String>,
    /// One sentence for each operation or dependency that shows it.
    pub sentences: Vec<String>,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The number of operations that were checked.
    pub operations: usize,
    /// The anomalies.
    pub findings: Vec<Finding>,
    /// The parts of the history that could not be decided.
    pub doubts: Vec<Doubt>,
    /// Remarks that do not change the verdict.
    pub notes: Vec<String>,
}

impl Verdict {
    pub(super) fn from_core(analysis: &inner::Analysis) -> Verdict {
        let finding = |paragraph: Paragraph| Finding {
            name: paragraph.name,
            key: paragraph.key.clone(),
            sentences: paragraph.into_sentences(),
        };
        Verdict {
            operations: analysis.operation_count(),
            findings: analysis.paragraphs().map(finding).collect(),
            doubts: analysis.doubts().to_vec(),
            notes: [&analysis.overview(), analysis.warnings(), analysis.notes()].concat(),
        }
    }

    /// Returns invalid if there is an anomaly, and otherwise unknown if there is a doubt.
    pub fn validity(&self) -> Validity {
        match (self.findings.is_empty(), self.doubts.is_empty()) {
            (false, _) => Validity::Invalid,
            (true, false) => Validity::Unknown,
            (true, true) => Validity::Valid,
        }
    }

    /// The lines of the report below its first, without indentation and empty lines.
    // Public only for the facade `mvm-workload`.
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

/// A report in which each line ends with a newline.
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
