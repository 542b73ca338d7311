//! The anomalies that a user's model or program finds.

use serde::Serialize;

/// The way in which a history contradicts a user's checker.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(in crate::checkers) enum CustomAnomaly {
    /// No order gives an operation its result.
    NotLinearizable {
        /// The file and line of the operation's method.
        rule: String,
        /// The results that the model gives in `states`.
        expected: Vec<String>,
        /// The states that were possible when the operation completed.
        states: Vec<String>,
        /// Whether these two lists leave nothing out.
        is_complete: bool,
        /// The place of the operation.
        #[serde(skip)]
        culprit: usize,
    },
    /// The program says that the history is invalid.
    Rejected { reason: String },
}
