//! Artifacts and webhooks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file that an attempt has kept.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Artifact {
    /// Its path in the workspace.
    pub path: String,
    /// Its size.
    pub bytes: u64,
}

/// The artifacts of an attempt.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct Artifacts {
    /// Sorted by path; empty if there were none, or they have expired.
    pub artifacts: Vec<Artifact>,
}

/// The response to a verified webhook.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct Delivered {
    /// The id of the job that submits the push's jobs; null if the webhook is ignored.
    pub task: Option<String>,
    /// A sentence for the forge's list of deliveries.
    pub detail: String,
}
