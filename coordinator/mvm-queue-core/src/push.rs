//! How the queue recognises and finds the jobs of pushes. `mvm-push` submits them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::job::{Job, JobSpec, JobState, WaitsFor};

/// The kind of the nodes' own tasks for pushes. With a colon, it begins each reserved key.
pub const PUSH_KIND: &str = "mvm-ci.push";

/// Begins the error of a deployment that has started, and whose end no worker has reported.
pub const OUTCOME_UNKNOWN: &str = "outcome unknown: ";

/// A deployment may lose at least this many attempts before its start.
pub(crate) const DEPLOYMENT_LOSSES_MIN: u32 = 3;

/// The length of a [`push_key`].
pub(crate) const GROUP_LENGTH: usize = PUSH_KIND.len() + 1 + 32;

/// The tasks that a webhook or a poll causes.
pub(crate) const EVENTS: [&str; 3] = ["dispatch", "reconcile", "tag"];

/// Returns a reserved key for strings of any length.
pub fn push_key(parts: &[&str]) -> String {
    let hash = blake3::hash(parts.join("\0").as_bytes());
    format!("{PUSH_KIND}:{}", &hash.to_hex()[..32])
}

/// Returns whether a key is one of the nodes' own, which clients cannot use.
pub fn is_reserved_key(key: &str) -> bool {
    key.strip_prefix(PUSH_KIND)
        .is_some_and(|rest| rest.starts_with(':'))
}

/// Returns the concurrency key of a repository's deployments of one name.
pub fn deployment_key(identity: &str, name: &str) -> String {
    push_key(&["deployment", identity, name])
}

/// Returns whether a job is a push's deployment.
pub fn is_deployment(spec: &JobSpec) -> bool {
    let (Some(key), Some(concurrency)) = (&spec.idempotency_key, &spec.concurrency) else {
        return false;
    };
    let text = |field| spec.payload[field].as_str().unwrap_or_default();
    spec.kind == "machine"
        && is_reserved_key(key)
        && possible_keys(text("repository"), text("name")).contains(&concurrency.key)
}

/// Returns the keys that a deployment can have. A URL's identity lacks `.git`, unless that ends its
/// host.
pub(crate) fn possible_keys(url: &str, name: &str) -> [String; 2] {
    let url = url.trim_end_matches('/');
    [url, url.strip_suffix(".git").unwrap_or(url)].map(|identity| deployment_key(identity, name))
}

/// An indexed selection among the jobs with a reserved idempotency key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Lookup {
    /// Those whose idempotency key begins with this [`push_key`], and is longer.
    Group(String),
    /// The unfinished ones of [`Self::Group`].
    UnfinishedOfGroup(String),
    /// Those with this concurrency key.
    Concurrency(String),
    /// The unfinished ones of [`Self::Concurrency`].
    UnfinishedOfConcurrency(String),
    /// The tasks of webhooks and polls for refs of this name.
    Events(String),
    /// The unfinished ones of [`Self::Events`].
    UnfinishedEvents(String),
    /// The tasks of webhooks and polls for refs that left this commit.
    Left(String),
    /// Those in this state.
    State(JobState),
    /// Those of one lane that wait for a worker.
    Ready {
        /// Their kind.
        kind: String,
        /// All their labels.
        labels: BTreeSet<String>,
    },
}

impl Lookup {
    /// Returns whether this selects a job.
    pub fn matches(&self, job: &Job) -> bool {
        let spec = &job.spec;
        let key = spec.idempotency_key.as_deref().unwrap_or_default();
        let group = key.get(..GROUP_LENGTH).filter(|group| *group != key);
        let concurrency = spec.concurrency.as_ref().map(|it| &it.key);
        let is_unfinished = !job.state.is_finished();
        let is_event = |field: &str, text: &str| {
            spec.kind == PUSH_KIND
                && EVENTS.iter().any(|task| spec.payload["task"] == *task)
                && spec.payload[field] == text
        };
        is_reserved_key(key)
            && match self {
                Self::Group(text) => group == Some(text),
                Self::UnfinishedOfGroup(text) => is_unfinished && group == Some(text),
                Self::Concurrency(text) => concurrency == Some(text),
                Self::UnfinishedOfConcurrency(text) => is_unfinished && concurrency == Some(text),
                Self::Events(text) => is_event("branch", text),
                Self::UnfinishedEvents(text) => is_unfinished && is_event("branch", text),
                Self::Left(text) => is_event("before", text),
                Self::State(state) => job.state == *state,
                Self::Ready { kind, labels } => {
                    job.waits_for == Some(WaitsFor::Worker)
                        && spec.kind == *kind
                        && spec.labels == *labels
                }
            }
    }
}
