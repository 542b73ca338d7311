//! The record of what users asked for and what workers really did.

use std::{collections::BTreeMap, fmt};

use mvm_queue_core::JobId;

use super::{
    files::Definition,
    forge::{Commit, Forge, is_fork, is_tag},
};

#[derive(Default)]
pub(super) struct Truth {
    pub(super) jobs: BTreeMap<JobId, Work>,
    /// The deployments in the order in which their commands began.
    pub(super) deployments: Vec<JobId>,
    /// The stored webhooks, by the index of their move.
    pub(super) notices: BTreeMap<usize, Notice>,
}

/// How far the cluster has got with a webhook.
pub(super) struct Notice {
    pub(super) task: JobId,
    /// Whether the node accepted it without a failure of the store.
    pub(super) is_answered: bool,
}

/// A job for a worker.
pub(super) struct Work {
    pub(super) id: JobId,
    /// The task of its push.
    pub(super) push: JobId,
    pub(super) reference: String,
    pub(super) lane: Lane,
    pub(super) commit: Commit,
    pub(super) name: String,
    pub(super) definition: Definition,
    pub(super) origin: Origin,
    pub(super) stage: Stage,
    /// Whether a user has let it start in spite of a doubt.
    pub(super) is_released: bool,
    /// Whether a user has cancelled it.
    pub(super) is_skipped: bool,
}

/// The runs of a ref that do not replace each other.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Lane {
    Push,
    Request,
    Schedule,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Origin {
    Event,
    Rerun,
    ForcedRerun,
}

/// The state of a job's command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    Unstarted,
    Running,
    Passed,
    Failed,
    /// It has ended without a result that the queue accepted.
    Lost,
}

impl Truth {
    pub(super) fn work(&mut self, id: &JobId) -> &mut Work {
        self.jobs.get_mut(id).unwrap()
    }

    pub(super) fn deployed(&self) -> impl DoubleEndedIterator<Item = &Work> {
        self.deployments.iter().map(|id| &self.jobs[id])
    }

    /// Returns the runs of a shard whose violations count for the commit and the ref of `work`.
    pub(super) fn violations<'a>(
        &'a self,
        work: &'a Work,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Work> {
        self.jobs.values().filter(move |it| {
            it.is_violation()
                && it.commit == work.commit
                && it.name == name
                && (!is_fork(&it.reference) || it.reference == work.reference)
        })
    }

    /// Returns the runs of a job in the push of `work`, up to the submission of that.
    pub(super) fn runs<'a>(
        &'a self,
        work: &'a Work,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Work> {
        self.jobs
            .values()
            .filter(move |it| it.push == work.push && it.name == name && it.id <= work.id)
    }
}

impl Work {
    /// Returns the target that it has without a name.
    pub(super) fn sequence(&self) -> &str {
        if is_tag(&self.reference) {
            "tags"
        } else {
            &self.reference
        }
    }

    /// Returns whether two deployments overwrite each other.
    pub(super) fn shares_place(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.definition, other.definition);
        ours.place == theirs.place
            && (self.sequence() == other.sequence() || ours.target.and(theirs.target).is_some())
    }

    /// Returns whether two deployments must take turns.
    pub(super) fn shares_target(&self, other: &Self) -> bool {
        let are_unnamed = self.definition.target.or(other.definition.target).is_none();
        self.shares_place(other)
            || (are_unnamed && self.sequence() == other.sequence() && self.push != other.push)
    }

    pub(super) fn is_behind(&self, other: &Self, forge: &Forge) -> bool {
        self.definition.target.is_some()
            && self.definition.target == other.definition.target
            && self.reference != other.reference
            && self.commit != other.commit
            && forge.contains(other.commit, self.commit)
    }

    pub(super) fn is_violation(&self) -> bool {
        self.definition.is_sharded && self.stage == Stage::Failed
    }
}

impl fmt::Display for Work {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} {} of {}@{}",
            self.id, self.name, self.reference, self.commit
        )
    }
}
