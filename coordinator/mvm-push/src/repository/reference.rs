//! The commit that jobs are planned for, and the patterns that select its ref.

use std::fmt;

use glob::Pattern;
use mvm_job_core::{MachineJob, RepositoryUrl};
use mvm_text::quoted;

use super::{NO_COMMIT, Push};

/// The ref of a push. A pattern for one kind never matches a name of another.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Ref {
    /// A branch of the repository.
    Branch(String),
    /// A tag of the repository.
    Tag(String),
    /// A fork's pull request, as `pull/NUMBER`.
    Fork(String),
}

/// A commit on a ref.
#[derive(Clone, Debug)]
pub struct Commit {
    /// The repository that has it.
    pub repository: RepositoryUrl,
    /// Its id.
    pub revision: String,
    /// The ref that it was pushed to.
    pub reference: Ref,
}

impl Ref {
    pub(super) fn of(push: &Push) -> Self {
        let name = push.branch.clone();
        match (push.fork, push.tag) {
            (true, _) => Self::Fork(name),
            (false, true) => Self::Tag(name),
            (false, false) => Self::Branch(name),
        }
    }

    pub(super) const fn is_fork(&self) -> bool {
        matches!(self, Self::Fork(_))
    }

    pub(super) fn is_selected(&self, branches: &[String], tags: &[String], forks: bool) -> bool {
        let (patterns, name) = match self {
            Self::Branch(name) => (branches, name),
            Self::Tag(name) => (tags, name),
            Self::Fork(_) => return forks,
        };
        patterns
            .iter()
            .any(|pattern| Pattern::new(pattern).is_ok_and(|it| it.matches(name)))
    }
}

impl fmt::Display for Ref {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Branch(name) => write!(formatter, "the branch {}", quoted(name)),
            Self::Tag(name) => write!(formatter, "the tag {}", quoted(name)),
            Self::Fork(_) => formatter.write_str("a fork"),
        }
    }
}

impl Commit {
    /// Returns a commit for jobs that are only checked.
    pub fn example(reference: Ref) -> Self {
        Self {
            repository: "https://forge.invalid/owner/name"
                .parse()
                .expect("the URL is valid"),
            revision: NO_COMMIT.into(),
            reference,
        }
    }

    pub(super) fn of(push: &Push) -> Self {
        Self {
            repository: push.repository.clone(),
            revision: push.revision.clone(),
            reference: Ref::of(push),
        }
    }

    /// Returns a payload with only the fields that describe the commit.
    pub(super) fn payload(&self) -> MachineJob {
        let (branch, tag) = match self.reference.clone() {
            Ref::Branch(name) | Ref::Fork(name) => (Some(name), None),
            Ref::Tag(name) => (None, Some(name)),
        };
        MachineJob {
            repository: Some(self.repository.clone()),
            revision: Some(self.revision.clone()),
            branch,
            tag,
            fork: self.reference.is_fork(),
            ..MachineJob::default()
        }
    }
}

pub(super) fn check_branches(patterns: &[String]) -> Result<(), String> {
    check_patterns("branch", "refs/heads/", patterns)
}

pub(super) fn check_tags(patterns: &[String]) -> Result<(), String> {
    check_patterns("tag", "refs/tags/", patterns)
}

fn check_patterns(kind: &str, prefix: &str, patterns: &[String]) -> Result<(), String> {
    for pattern in patterns {
        if pattern.starts_with("refs/") {
            return Err(format!(
                "write the {kind} {} without {prefix}",
                quoted(pattern)
            ));
        }
        Pattern::new(pattern)
            .map_err(|error| format!("{kind} pattern {}: {}", quoted(pattern), error.msg))?;
    }
    Ok(())
}
