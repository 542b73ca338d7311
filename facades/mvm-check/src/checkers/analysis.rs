//! The check of any model, with findings as data.

use std::fmt;

use mvm_check_core::checkers as inner;

use super::{AnalysisError, Limits, Settings, Validity, Verdict};
use crate::operations::{CutOff, History};

/// Checks a history.
pub fn analyze(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, AnalysisError> {
    inner::analyze(history, settings, limits).map(Analysis)
}

/// The result of a check. It displays as a report.
#[derive(Clone, Default)]
pub struct Analysis(inner::Analysis);

impl Analysis {
    /// Returns invalid if there is an anomaly, and otherwise unknown if there is a doubt.
    pub fn validity(&self) -> Validity {
        self.0.validity()
    }

    /// Records that the history was cut off, so that it cannot be valid.
    pub fn doubt_end(&mut self, cut_off: CutOff) {
        self.0.doubt_end(cut_off);
    }

    /// Returns the result in the JSON form of `docs/checking.md`.
    pub fn to_json(&self) -> serde_json::Value {
        self.0.to_json()
    }
}

impl fmt::Debug for Analysis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl fmt::Display for Analysis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl From<&Analysis> for Verdict {
    fn from(analysis: &Analysis) -> Verdict {
        Verdict::from_core(&analysis.0)
    }
}
