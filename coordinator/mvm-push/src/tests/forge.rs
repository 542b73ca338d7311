//! A forge: its commits, each move of its refs, and the statuses that it shows.

use std::collections::{BTreeMap, BTreeSet};

use super::files::{Definition, File, URL};
use crate::{Kind, Push, RefValue, Refs, Status};

/// A commit's number, from 1.
pub(super) type Commit = usize;
/// The value of a ref that does not exist, and the parent of the first commit.
pub(super) const NONE: Commit = 0;

pub(super) fn revision(commit: Commit) -> String {
    format!("{commit:08}").repeat(5)
}

pub(super) fn commit_of(revision: &str) -> Commit {
    revision[..8].parse().unwrap()
}

pub(super) fn is_tag(reference: &str) -> bool {
    reference.starts_with('v')
}

pub(super) fn is_fork(reference: &str) -> bool {
    reference.starts_with("pull/")
}

/// Returns the fields that all events have.
pub(super) fn event(reference: &str, commit: Commit) -> Push {
    Push {
        tag: is_tag(reference),
        fork: is_fork(reference),
        ..Push::new(URL.parse().unwrap(), reference.into(), revision(commit))
    }
}

pub(super) struct Move {
    pub(super) reference: &'static str,
    pub(super) before: Commit,
    pub(super) after: Commit,
    /// Until this time or the ref's next move, the list of refs shows `before`.
    pub(super) listed_ms: i64,
}

#[derive(Default)]
pub(super) struct Forge {
    /// The parent and the job file of each.
    commits: Vec<(Commit, File)>,
    /// The commits that do not change `src`.
    pub(super) harmless: BTreeSet<Commit>,
    /// The refs from before the cluster was installed.
    pub(super) initial: BTreeMap<&'static str, Commit>,
    pub(super) moves: Vec<Move>,
    /// Whether each ref has its own statuses, as on GitLab.
    pub(super) keeps_refs_apart: bool,
    pub(super) statuses: BTreeMap<(Commit, String, String), Status>,
    /// The time until which each kind of request fails.
    pub(super) outages: BTreeMap<Request, i64>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Request {
    List,
    File,
    Compare,
    Post,
}

impl Forge {
    pub(super) fn commit(&mut self, parent: Commit, file: File) -> Commit {
        self.commits.push((parent, file));
        self.commits.len()
    }

    pub(super) fn parent(&self, commit: Commit) -> Commit {
        self.commits[commit - 1].0
    }

    pub(super) fn file(&self, commit: Commit) -> File {
        self.commits[commit - 1].1
    }

    pub(super) fn contains(&self, head: Commit, commit: Commit) -> bool {
        head == commit || (head != NONE && self.contains(self.parent(head), commit))
    }

    pub(super) fn text(&self, commit: Commit) -> String {
        self.file(commit).iter().map(Definition::text).collect()
    }

    pub(super) fn merge_base(&self, base: Commit, head: Commit) -> Commit {
        match self.contains(base, head) {
            true => head,
            false => self.merge_base(base, self.parent(head)),
        }
    }

    /// Returns the content of `src`, and the job file.
    pub(super) fn version(&self, commit: Commit) -> (Commit, String) {
        match self.harmless.contains(&commit) {
            true => (self.version(self.parent(commit)).0, self.text(commit)),
            false => (commit, self.text(commit)),
        }
    }

    pub(super) fn changed(&self, base: Commit, head: Commit) -> Vec<String> {
        let (old, new) = (
            self.version(self.merge_base(base, head)),
            self.version(head),
        );
        let all = [
            ("docs/a", true),
            ("src/a", old.0 != new.0),
            ("ci.toml", old.1 != new.1),
        ];
        all.iter().filter(|it| it.1).map(|it| it.0.into()).collect()
    }

    pub(super) fn moves_of(&self, reference: &str) -> impl Iterator<Item = &Move> {
        self.moves
            .iter()
            .filter(move |it| it.reference == reference)
    }

    pub(super) fn head(&self, reference: &str) -> Commit {
        let moved = self.moves_of(reference).last().map(|it| it.after);
        moved
            .or(self.initial.get(reference).copied())
            .unwrap_or(NONE)
    }

    pub(super) fn list(&self, now: i64) -> Refs {
        let (mut heads, mut refs) = (self.initial.clone(), Refs::new());
        for it in &self.moves {
            heads.insert(
                it.reference,
                if now < it.listed_ms {
                    it.before
                } else {
                    it.after
                },
            );
        }
        heads.retain(|name, commit| *commit != NONE && !is_fork(name));
        for (name, commit) in heads {
            let kind = if is_tag(name) {
                Kind::Tag
            } else {
                Kind::Branch
            };
            refs.entry(kind)
                .or_default()
                .insert(name.into(), RefValue::new(&revision(commit)));
        }
        refs
    }

    pub(super) fn status_key(
        &self,
        reference: &str,
        commit: Commit,
        name: &str,
    ) -> (Commit, String, String) {
        let reference = if self.keeps_refs_apart { reference } else { "" };
        (commit, name.into(), reference.into())
    }
}
