//! The commit that jobs are planned for, and its ref.

use std::fmt;

use mvm_job_core::{MachineJob, RepositoryUrl};
use mvm_text::quoted;

use super::{
    NO_COMMIT, Push, Trigger,
    pattern::{Match, advice},
};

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
    /// The reason why it gets jobs.
    pub trigger: Trigger,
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

    /// Stands for a branch that no pattern but `*` selects.
    pub(super) fn any_branch() -> Self {
        Self::Branch("*".into())
    }

    pub(super) fn name(&self) -> &str {
        let (Self::Branch(name) | Self::Tag(name) | Self::Fork(name)) = self;
        name
    }
}

/// The refs that a job or a grant names.
#[derive(Clone, Copy)]
pub(super) struct Selector<'a> {
    pub(super) branches: &'a [String],
    pub(super) tags: &'a [String],
    pub(super) forks: bool,
}

impl Selector<'_> {
    pub(super) fn matches(self, reference: &Ref) -> Match {
        match reference {
            Ref::Branch(name) => Match::of(self.branches, name),
            Ref::Tag(name) => Match::of(self.tags, name),
            Ref::Fork(_) if self.forks => Match::Narrow,
            Ref::Fork(_) => Match::No,
        }
    }

    /// Says what to write for a ref that it nearly matches.
    pub(super) fn advice(self, reference: &Ref) -> Option<String> {
        match reference {
            Ref::Branch(name) => advice(self.branches, name),
            Ref::Tag(name) => advice(self.tags, name),
            Ref::Fork(_) => None,
        }
    }

    /// Returns a ref for each pattern, with the pattern as its name.
    pub(super) fn examples(self) -> impl Iterator<Item = Ref> {
        let branches = self.branches.iter().cloned().map(Ref::Branch);
        branches.chain(self.tags.iter().cloned().map(Ref::Tag))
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

impl fmt::Display for Commit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reference = &self.reference;
        match &self.trigger {
            Trigger::Push => write!(formatter, "{reference}"),
            Trigger::Request(_, base) => {
                let base = quoted(&base.branch);
                write!(formatter, "a pull request from {reference} into {base}")
            }
            Trigger::Schedule(_) => write!(formatter, "this schedule of {reference}"),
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
            trigger: Trigger::Push,
        }
    }

    pub(super) fn of(push: &Push) -> Self {
        Self {
            repository: push.repository.clone(),
            revision: push.revision.clone(),
            reference: Ref::of(push),
            trigger: Trigger::of(push),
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
