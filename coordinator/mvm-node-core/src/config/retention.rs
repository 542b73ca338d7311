//! The limits on finished jobs, which the members of a cluster combine.

use serde::{Deserialize, Serialize};

/// The settings `retain_*`. The default keeps everything.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct RetentionLimits {
    pub(crate) jobs: Option<u64>,
    pub(crate) age: Option<std::time::Duration>,
    pub(crate) bytes: Option<u64>,
}

impl RetentionLimits {
    /// Returns the limits that keep all that either keeps.
    pub(crate) fn most_generous(self, other: Self) -> Self {
        Self {
            jobs: self.jobs.zip(other.jobs).map(|(a, b)| a.max(b)),
            age: self.age.zip(other.age).map(|(a, b)| a.max(b)),
            bytes: self.bytes.zip(other.bytes).map(|(a, b)| a.max(b)),
        }
    }

    pub(crate) fn settings(self) -> [(&'static str, Option<u64>); 3] {
        [
            ("retain_jobs", self.jobs),
            ("retain_days", self.age.map(|age| age.as_secs() / 86_400)),
            ("retain_bytes", self.bytes),
        ]
    }
}
