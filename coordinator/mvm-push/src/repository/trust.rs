//! Decides which labels mark the workers for untrusted jobs, and what those workers may get.

use std::{collections::BTreeSet, path::PathBuf};

use super::Ref;

/// As a required label, this marks such workers even if all refs share it.
const UNTRUSTED: &str = "untrusted";

pub(super) type Labels = BTreeSet<String>;

/// The workers that have all the labels which a ref requires, and the secrets of that ref.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Pool {
    pub(super) labels: Labels,
    pub(super) secrets: BTreeSet<PathBuf>,
}

/// Returns the pools whose labels keep a ref apart from a more trusted one of its repository.
/// If any repository `has_secrets`, the labels of forks count even if all refs share them.
pub(super) fn untrusted(refs: &[(Ref, Pool)], has_secrets: bool) -> impl Iterator<Item = Pool> {
    refs.iter().filter_map(move |(reference, pool)| {
        if pool.labels.contains(UNTRUSTED) {
            return Some(Pool {
                labels: [UNTRUSTED.into()].into(),
                secrets: BTreeSet::new(),
            });
        }
        let is_more_trusted = |(other, theirs): &(Ref, Pool)| {
            let is_exception = reference.name() == "*" && other.name() != "*" && !other.is_fork();
            let is_above = theirs.secrets.is_superset(&pool.secrets)
                && (is_exception || theirs.secrets != pool.secrets);
            // Branches and tags with unrelated labels share only the workers that are given both.
            !pool.labels.is_subset(&theirs.labels)
                && (reference.is_fork() || is_above && theirs.labels.is_subset(&pool.labels))
        };
        let is_exposed = has_secrets && reference.is_fork() && !pool.labels.is_empty();
        (is_exposed || refs.iter().any(is_more_trusted)).then(|| pool.clone())
    })
}

/// Returns the labels of the pools whose jobs a worker may get, if it is in any.
pub(super) fn confine<'a>(
    pools: impl Iterator<Item = &'a Pool>,
    labels: &Labels,
) -> BTreeSet<Labels> {
    let mut own = Vec::from_iter(pools.filter(|it| it.labels.is_subset(labels)));
    if own.iter().any(|it| it.secrets.is_empty()) {
        own.retain(|it| it.secrets.is_empty());
    }
    own.into_iter().map(|it| it.labels.clone()).collect()
}

/// Returns whether a worker with this [`confinement`](super::confinement) may get a job.
pub fn admits(confinement: &BTreeSet<Labels>, job_labels: &Labels) -> bool {
    confinement.is_empty() || confinement.iter().any(|it| it.is_subset(job_labels))
}
