//! The reasons of cancelled jobs, and the cancellation for commits that a ref has left.

use mvm_queue_core::{Job, JobState, generic};

use crate::{
    Push, World,
    keys::{Role, revision_of},
    repository::NO_COMMIT,
};

pub(crate) const SUPERSEDED: &str = "superseded by a newer push";
pub(crate) const BRANCH_DELETED: &str = "the branch was deleted";
pub(crate) const TAG_DELETED: &str = "the tag was deleted";
/// Begins the error of a skipped job. It is stored, and they are recognised by it.
pub(crate) const SKIPPED: &str = "skipped: none of its paths changed since ";

/// Returns whether a job was skipped because of its `paths`.
pub fn is_skipped<J>(job: &generic::Job<J>) -> bool {
    job.state == JobState::Cancelled
        && job.finished_at_ms == Some(job.created_at_ms)
        && job.error.as_ref().is_some_and(|it| it.starts_with(SKIPPED))
}

/// A newer push spares deployments and their prerequisites. A deletion, or a move of a tag,
/// withdraws the commit, and spares only the deployments that have begun. So does a force push, for
/// each job that `is_removed`.
pub(crate) async fn cancel_replaced(
    world: &dyn World,
    push: &Push,
    is_replaced: impl Fn(&str) -> bool,
    is_removed: impl Fn(&Job) -> bool,
) -> Result<(), String> {
    let is_deleted = push.revision == NO_COMMIT;
    let reason = match is_deleted {
        true if push.is_request() => "the pull request was closed",
        true if push.tag => TAG_DELETED,
        true => BRANCH_DELETED,
        false => SUPERSEDED,
    };
    // A job comes before those that it needs, so their end does not start an `always` job.
    for job in world.unfinished(push).await? {
        let is_removed = is_removed(&job);
        if !is_removed && !is_replaced(revision_of(&job)) {
            continue;
        }
        match (Role::of(&job.spec), is_deleted || push.tag || is_removed) {
            (Role::Deployment | Role::Prerequisite, false) => {}
            (Role::Deployment, true) => world.withdraw(job.id, reason.to_owned()).await?,
            _ => world.cancel(job.id, reason.to_owned()).await?,
        }
    }
    Ok(())
}
