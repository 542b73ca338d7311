//! What a forge reports about a ref.

use mvm_job_core::RepositoryUrl;
use serde::{Deserialize, Serialize};

/// A new commit of a branch, of a tag, or of a fork's pull request.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Push {
    /// As configured; never a URL from the webhook.
    pub(crate) repository: RepositoryUrl,
    /// [`NO_COMMIT`] if the branch was deleted, or the pull request closed.
    pub(crate) revision: String,
    /// The commit that it replaces, if the forge reports that.
    pub(crate) before: Option<String>,
    /// The time of a pull request's last change, on the forge's clock.
    pub(crate) updated_ms: Option<i64>,
    /// The name of the branch or the tag, or `pull/NUMBER` for a fork.
    pub(crate) branch: String,
    pub(crate) fork: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tag: bool,
}
