//! The errors of a rerun.

use mvm_queue_core::Refusal;
use serde::{Deserialize, Serialize};

/// The reason why a job was not run again. A task stores it as its result.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RerunError {
    /// The queue refused.
    Queue(Refusal),
    /// A newer push has replaced the commit, or another job would deploy. `force` overrides this.
    Replaced(String),
    /// A rule forbids it.
    Refused(String),
    /// The job is manual, and the user may not start it.
    Forbidden(String),
    /// The store or the forge did not answer. The request can be repeated.
    Unavailable(String),
}

impl From<String> for RerunError {
    fn from(problem: String) -> Self {
        Self::Unavailable(problem)
    }
}
