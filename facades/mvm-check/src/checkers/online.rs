//! The incremental checker of registers and strings.

use mvm_check_core::checkers as inner;

use super::{CheckError, Model, OnlineError, Options, Settings, Verdict};
use crate::operations::Event;

/// A checker that takes events as they come.
pub struct Online {
    inner: inner::Online,
    verdict: Verdict,
}

impl Online {
    /// Creates a checker of registers or strings. `work` limits each check of a key; a million
    /// takes about a second.
    pub fn new(model: Model, work: u64) -> Result<Online, CheckError> {
        let model = Settings::from(Options::new(model)).model;
        Ok(Online {
            inner: inner::Online::new(model, work)?,
            verdict: Verdict::default(),
        })
    }

    /// Adds the next event, and checks its key if no operation on it is open.
    pub fn push(&mut self, event: Event) -> Result<(), OnlineError> {
        let results =
            |analysis: &inner::Analysis| analysis.anomaly_count() + analysis.doubts().len();
        let before = results(self.inner.analysis_so_far());
        self.inner.push(event)?;
        let analysis = self.inner.analysis_so_far();
        // Formatting all findings at each event would be slow.
        if results(analysis) != before {
            self.verdict = Verdict::from_core(analysis);
        }
        self.verdict.operations = analysis.operation_count();
        Ok(())
    }

    /// Returns the result so far. No later event makes an invalid result valid.
    pub const fn verdict_so_far(&self) -> &Verdict {
        &self.verdict
    }

    /// Checks what is left. An operation without a completion has an unknown outcome.
    pub fn finish(self) -> Result<Verdict, CheckError> {
        Ok(Verdict::from_core(&self.inner.finish()?))
    }
}
