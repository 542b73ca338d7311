//! The intensity of the clients' work.

use serde::{Deserialize, Serialize};

/// The load that clients put on a system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Load {
    /// One operation at a time, with a rest after each change. No later write then flushes or
    /// replicates an earlier one.
    Idle,
    /// Each client pauses briefly between its operations.
    #[default]
    Normal,
    /// No client pauses.
    Saturated,
}

/// When the clients of a queue dequeue. Each dequeue of unknown outcome can hide one lost element.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Dequeues {
    /// During the whole run.
    #[default]
    Always,
    /// Until one has succeeded and one has had an unknown outcome.
    UntilUnknown,
    /// Only in the final reads.
    Final,
}
