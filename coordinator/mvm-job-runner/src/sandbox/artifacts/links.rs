//! Resolves the symbolic links of an archive in memory, so that the host never follows one.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use mvm_job_core::order::WORKSPACE;

/// Ends cycles. Linux has the same limit.
const HOPS_MAX: usize = 40;
/// Bounds the work for all links of an archive, which can multiply each other.
const STEPS_MAX: usize = 200_000;

pub(super) enum Entry {
    Folder,
    /// With its size.
    File(u64),
    Link(PathBuf),
}

/// The entries of an archive, by their paths in the workspace.
#[derive(Default)]
pub(super) struct Tree {
    pub(super) entries: BTreeMap<PathBuf, Entry>,
    steps: std::cell::Cell<usize>,
}

impl Tree {
    /// Returns the copies that replace a link, each as its source, target and size. Returns `None`
    /// if the link, or one below it, leaves the archive or is part of a cycle.
    pub(super) fn copies(&self, link: &Path) -> Option<Vec<(&Path, PathBuf, u64)>> {
        let (mut open, mut copies) = (vec![(link, link.to_owned(), 0)], Vec::new());
        while let Some((link, target, hops)) = open.pop() {
            let real = self
                .resolve(link, hops)
                .filter(|it| self.entries.contains_key(it))?;
            let rest = self.entries.range(real.clone()..);
            for (path, entry) in rest.take_while(|(path, _)| path.starts_with(&real)) {
                self.step().filter(|()| path != link)?;
                let target = target
                    .iter()
                    .chain(path.strip_prefix(&real).ok()?)
                    .collect();
                match entry {
                    Entry::Folder => {}
                    Entry::File(bytes) => copies.push((&**path, target, *bytes)),
                    Entry::Link(_) => open.push((path, target, hops + 1)),
                }
            }
        }
        Some(copies)
    }

    /// Returns the path without links that `path` leads to.
    pub(super) fn resolve(&self, path: &Path, hops: usize) -> Option<PathBuf> {
        let mut real = PathBuf::new();
        for part in path.strip_prefix(WORKSPACE).unwrap_or(path).components() {
            self.step().filter(|()| hops < HOPS_MAX)?;
            match part {
                Component::CurDir => {}
                Component::ParentDir => real.pop().then_some(())?,
                Component::Normal(name) => real.push(name),
                Component::RootDir | Component::Prefix(_) => return None,
            }
            if let Some(Entry::Link(target)) = self.entries.get(&real) {
                real = self.resolve(&real.parent()?.join(target), hops + 1)?;
            }
        }
        Some(real)
    }

    fn step(&self) -> Option<()> {
        (self.steps.replace(self.steps.get() + 1) < STEPS_MAX).then_some(())
    }
}
