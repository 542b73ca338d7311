//! The states that a commit status can show.

/// The state of a job, as a commit shows it. Statuses may be public, so none has text that a job's
/// command could have written.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Status {
    /// It waits for its needs or a worker.
    Queued,
    /// It waits for something else, which the text names.
    Waiting(String),
    /// A worker has it.
    Running,
    /// It passed.
    Passed,
    /// It passed, but no file matched its `artifacts`.
    PassedWithoutArtifacts,
    /// It counts as passed without a run, for this reason.
    Skipped(String),
    /// Its command failed.
    Failed,
    /// A user or a newer push cancelled it.
    Cancelled,
    /// It was cancelled, and the text says why.
    Withdrawn(String),
    /// The job has no result, for this reason.
    Error(String),
}
