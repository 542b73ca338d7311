//! A forge's list of branches and tags.

use std::collections::BTreeMap;

use crate::Push;

/// The refs of each kind that was asked for, by name.
pub type Refs = BTreeMap<Kind, BTreeMap<String, RefValue>>;

/// A namespace of refs.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    /// `refs/heads/`
    Branch,
    /// `refs/tags/`
    Tag,
}

impl Kind {
    pub(crate) const fn of(push: &Push) -> Self {
        if push.tag { Self::Tag } else { Self::Branch }
    }

    /// Returns the start of its full names.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Branch => "refs/heads/",
            Self::Tag => "refs/tags/",
        }
    }

    pub(crate) const fn plural(self) -> &'static str {
        match self {
            Self::Branch => "branches",
            Self::Tag => "tags",
        }
    }
}

/// The value of a ref.
#[derive(Clone, Debug)]
pub struct RefValue {
    /// The commit, or the object of an annotated tag.
    pub object: String,
    /// The commit.
    pub commit: String,
}

impl RefValue {
    /// Returns the value of a ref that names a commit.
    pub fn new(id: &str) -> Self {
        Self {
            object: id.to_owned(),
            commit: id.to_owned(),
        }
    }
}
