//! Cancels the jobs of commits that a ref has left.

use mvm_queue_core::Job;

use super::{
    Jobs, Push,
    keys::{Role, commit_of, ref_key},
};
use crate::{repository::NO_COMMIT, store::Store};

pub(super) const SUPERSEDED: &str = "superseded by a newer push";

/// A newer push spares deployments and their prerequisites. A deletion, or a move of a tag,
/// withdraws the commit, and spares only the deployments that have begun. So does a force push, for
/// each job and commit that `is_removed`.
pub(super) async fn cancel_replaced<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
    is_replaced: impl Fn(&str) -> bool,
    is_removed: impl Fn(&Job, &str) -> bool,
) -> Result<(), String> {
    let (ref_key, is_deleted) = (ref_key(push), push.revision == NO_COMMIT);
    let replaced = |job: Job| {
        let commit = commit_of(&job, &ref_key)?;
        let is_removed = is_removed(&job, commit);
        let is_withdrawn = is_deleted || push.tag || is_removed;
        let is_spared = match Role::of(&job.spec, push) {
            Role::Ordinary => false,
            Role::Prerequisite => !is_withdrawn,
            Role::Deployment => !is_withdrawn || job.claimed_by.is_some(),
        };
        (!is_spared && (is_removed || is_replaced(commit))).then_some(job.id)
    };
    let reason = match is_deleted {
        true if push.fork => "the pull request was closed",
        true if push.tag => "the tag was deleted",
        true => "the branch was deleted",
        false => SUPERSEDED,
    };
    // A job comes before those that it needs, so their end does not start an `always` job.
    for job in jobs.unfinished(replaced).await? {
        jobs.cancel(job, reason.to_owned()).await?;
    }
    Ok(())
}
