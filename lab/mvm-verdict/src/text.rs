//! The words of a conclusion, which all outputs share.

use std::fmt;

use mvm_text::counted;

use crate::{
    conclusion::{Conclusion, Finding},
    evidence::{Context, Evidence},
    table::Code,
};

/// The page of the manual that explains each code, under an anchor of its name.
pub const MANUAL_PAGE: &str = "docs/verdicts.md";

impl fmt::Display for Code {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// The message, with the doubts.
impl fmt::Display for Evidence {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.message.trim_end())?;
        let is_short = self.doubts.len() == 1 && !self.message.contains('\n');
        let separator = if is_short { "; " } else { "\n" };
        let mut doubts = self.doubts.iter();
        doubts.try_for_each(|doubt| write!(out, "{separator}but {}", doubt.message))
    }
}

impl std::error::Error for Evidence {}

impl Finding {
    /// Returns it in one line, without its code.
    pub fn summary(&self) -> String {
        let line = self.evidence.message.lines().next().unwrap_or_default();
        let prefix = match self.evidence.context {
            Context::Caught => "the test caught this: ",
            Context::Lab | Context::Script | Context::Fatal => "",
        };
        format!("{prefix}{line}{}", self.frequency())
    }

    fn frequency(&self) -> String {
        let episodes = self.episodes.filter(|count| *count > 1);
        let episodes = episodes.map(|count| counted(count, "episode", "episodes"));
        episodes.map_or(String::new(), |episodes| format!(" (in {episodes})"))
    }

    fn explanation(&self) -> String {
        let all = || std::iter::once(&self.evidence).chain(&self.evidence.doubts);
        let mut text = self.evidence.to_string();
        let details = all().flat_map(|evidence| &evidence.details);
        text.extend(details.map(|line| format!("\n    {line}")));
        let mut codes = Vec::from_iter(all().map(|evidence| evidence.code.name()));
        codes.dedup();
        let (codes, frequency) = (codes.join(", "), self.frequency());
        let code = self.evidence.code;
        text += &format!("\n  [{codes}]{frequency} see {MANUAL_PAGE}#{code}");
        text.extend(
            self.allow
                .iter()
                .map(|how| format!("\n  to allow it, {how}")),
        );
        text
    }
}

impl Conclusion {
    /// Returns the reasons why it is no pass: the key `message` of files and events.
    pub fn message(&self) -> Option<String> {
        let reasons = Vec::from_iter(self.reasons().map(|reason| reason.evidence.to_string()));
        (!reasons.is_empty()).then(|| reasons.join("\nalso, "))
    }

    /// Returns a line for each remark: the key `remarks` of files and events.
    pub fn remarks(&self) -> Vec<String> {
        let remarks = self.shown().filter(|finding| finding.is_remark());
        remarks.map(Finding::summary).collect()
    }

    /// Returns the whole conclusion after `heading`, such as `failed in 3 s`. A pass is one line.
    pub fn text(&self, heading: &str) -> String {
        let remarks = self.shown().filter(|finding| finding.is_remark());
        let remarks = remarks.map(|it| format!("{} [{}]", it.summary(), it.evidence.code));
        let reasons = Vec::from_iter(self.reasons().map(Finding::explanation));
        let mut text = heading.to_owned();
        if !reasons.is_empty() {
            text += &format!(": {}", reasons.join("\nalso, "));
            text.extend(remarks.map(|remark| format!("\n{remark}")));
        } else if !self.is_empty() {
            text.extend(remarks.map(|remark| format!("; {remark}")));
            text += &format!("; see {MANUAL_PAGE}");
        }
        text
    }

    fn reasons(&self) -> impl Iterator<Item = &Finding> {
        self.shown().filter(|finding| !finding.is_remark())
    }

    /// Leaves out the doubts that an earlier finding names as its excuse.
    fn shown(&self) -> impl Iterator<Item = &Finding> {
        let all = self.findings();
        all.iter().enumerate().filter_map(|(index, finding)| {
            let mut excuses = all[..index].iter().flat_map(|it| &it.evidence.doubts);
            (!excuses.any(|doubt| *doubt == finding.evidence)).then_some(finding)
        })
    }
}

/// The whole conclusion, after the verdict's word.
impl fmt::Display for Conclusion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text(self.verdict().word()))
    }
}
