//! All that the rules ask of the outside.

use std::{fmt, io, path::Path};

use futures_util::future::BoxFuture;
use mvm_queue_core::{Answer, Change, JobId, Outcome, Query, UnixMillis};

use crate::{Check, Kind, Push, Refs, Status, repository::Repository};

/// The answer of the queue or of a forge.
pub type Reply<'a, T, E = String> = BoxFuture<'a, Result<T, E>>;

/// The queue and the forges, as one node uses them.
pub trait World: ForgeApi + Sync {
    /// Returns the node's number.
    fn node(&self) -> u64;
    /// Returns the time of its wall clock.
    fn now(&self) -> UnixMillis;
    /// Returns an unused id. Ids sort by time.
    fn new_id(&self) -> JobId;
    /// Reads the queue.
    fn read(&self, query: Query) -> Reply<'_, Answer>;
    /// Changes the queue. After an error, the change may or may not take effect.
    fn propose(&self, change: Change) -> Reply<'_, Outcome>;
    /// Reads the file of a secret.
    fn secret(&self, file: &Path) -> io::Result<String>;
    /// Shows the administrator a task that has failed, or that one has succeeded since.
    fn set_problem(&self, repository: &Repository, problem: Option<(&JobId, &str)>);
    /// Returns whether a bug is planted.
    #[cfg(test)]
    fn has_bug(&self, bug: Bug) -> bool;
}

/// A mistake of an earlier release, which the simulation must find.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Bug {
    /// A deployment waits only for those of its own name.
    OrdersByName,
    /// Any event deploys a head that has no jobs yet.
    DeploysUnmovedRefs,
    /// A failed comparison counts as no force push.
    DeploysInDoubt,
    /// Paths are compared with the last push, whatever became of its jobs.
    ComparesWithLastPush,
}

/// The requests to a repository's forge.
pub trait ForgeApi {
    /// Lists the branches, and also the tags if they are the `last` kind.
    fn refs<'a>(&'a self, repository: &'a Repository, last: Kind) -> Reply<'a, Refs, ForgeError>;
    /// Reads a file of a commit. Returns `None` only if the commit exists without it.
    fn file<'a>(
        &'a self,
        repository: &'a Repository,
        commit: &'a str,
        path: &'a str,
    ) -> Reply<'a, Option<Vec<u8>>>;
    /// Returns whether `commit` is in the history of `head`.
    fn contains<'a>(
        &'a self,
        repository: &'a Repository,
        head: &'a str,
        commit: &'a str,
    ) -> Reply<'a, bool>;
    /// Returns at least the paths that `head` has changed since its merge base with `base`. A list
    /// that may be incomplete is an error.
    fn changed<'a>(
        &'a self,
        repository: &'a Repository,
        base: &'a str,
        head: &'a str,
    ) -> Reply<'a, Vec<String>>;
    /// Returns whether the forge says clearly that no commit has this id.
    fn is_no_commit<'a>(&'a self, repository: &'a Repository, id: &'a str) -> BoxFuture<'a, bool>;
    /// Adds the message and the author to a push that has none, if the forge answers in time.
    fn described<'a>(&'a self, repository: &'a Repository, push: &'a Push) -> BoxFuture<'a, Push>;
    /// Posts a status. `link` is the path of one of our pages.
    fn post<'a>(
        &'a self,
        repository: &'a Repository,
        check: &'a Check,
        link: &'a str,
        status: &'a Status,
    ) -> Reply<'a, (), ForgeError>;
}

/// The reason why a forge did not do as asked.
#[derive(Debug)]
pub enum ForgeError {
    /// Its rate limit holds until this time.
    Paused(UnixMillis),
    /// Any other reason.
    Failed(String),
}

impl From<String> for ForgeError {
    fn from(problem: String) -> Self {
        Self::Failed(problem)
    }
}

impl fmt::Display for ForgeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Paused(_) => "the forge's rate limit is reached",
            Self::Failed(problem) => problem,
        })
    }
}
