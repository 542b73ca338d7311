//! What a forge reports about a ref.

use mvm_job_core::RepositoryUrl;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The kind of the nodes' own jobs for pushes, which clients cannot submit. It is their label too,
/// so that no worker takes them.
pub const TASK_KIND: &str = "mvm-ci.push";
/// Each report of a push has a copy of its message and its author.
const LINE_CHARACTERS_MAX: usize = 200;

/// A new commit of a branch, of a tag, or of a fork's pull request.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Push {
    /// As configured; never a URL from the webhook.
    pub repository: RepositoryUrl,
    /// [`super::NO_COMMIT`] if the ref was deleted, or the pull request closed.
    pub revision: String,
    /// The commit that it replaces, if the forge reports that.
    pub before: Option<String>,
    /// The time of a pull request's last change, on the forge's clock.
    pub updated_ms: Option<i64>,
    /// The name of the branch or the tag, or `pull/NUMBER` for a fork.
    pub branch: String,
    /// Whether it is of a fork's pull request.
    pub fork: bool,
    /// Whether `branch` names a tag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tag: bool,
    /// The first line of the commit's message, or the title of a pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The author of the commit, or of the pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The number of the pull request whose event this is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// Whether it has removed commits from the ref, if the forge reports that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forced: Option<bool>,
    /// Set if this is about the pull request's own jobs, and not about those of its branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<Base>,
    /// The cron line, if this is a scheduled run of the branch's head.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
}

/// The branch that a pull request is to be merged into.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Base {
    /// Its name.
    pub branch: String,
    /// Its commit at the time of the event, if that is known.
    pub commit: Option<String>,
}

impl Push {
    /// Returns a push to a branch, of which nothing else is known.
    pub const fn new(repository: RepositoryUrl, branch: String, revision: String) -> Self {
        Self {
            repository,
            revision,
            before: None,
            updated_ms: None,
            branch,
            fork: false,
            tag: false,
            message: None,
            author: None,
            pull_request: None,
            forced: None,
            base: None,
            schedule: None,
        }
    }

    /// Returns whether it is the run of a pull request, whose head only the events tell.
    pub const fn is_request(&self) -> bool {
        self.fork || self.base.is_some()
    }

    /// Returns whether its commit also has the run of a push to the branch.
    pub const fn is_beside_branch(&self) -> bool {
        !self.fork && (self.base.is_some() || self.schedule.is_some())
    }

    /// Takes the message and the author from a commit in a webhook or in a forge's API.
    #[must_use]
    pub fn with_commit(self, commit: &Value) -> Self {
        let author = commit["author"]["name"]
            .as_str()
            .or(commit["author_name"].as_str());
        self.described(commit["message"].as_str(), author)
    }

    /// Sets the message and the author, each cut to its first line.
    #[must_use]
    pub fn described(self, message: Option<&str>, author: Option<&str>) -> Self {
        Self {
            message: message.and_then(first_line),
            author: author.and_then(first_line),
            ..self
        }
    }
}

fn first_line(text: &str) -> Option<String> {
    let line = text.trim().lines().next()?.replace(char::is_control, " ");
    Some(line.chars().take(LINE_CHARACTERS_MAX).collect())
}
