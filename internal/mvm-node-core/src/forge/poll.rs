//! Finds the pushes and deletions whose webhook was lost, by comparing a forge's branches with
//! their records.

use super::{Jobs, Push, Task, heads, http::RequestError, refs};
use crate::{
    repository::{NO_COMMIT, Repository},
    store::Store,
};

/// With ordinary names, their records fit into one set.
const BRANCHES_MAX: usize = 5_000;
/// Further changes wait for the next poll.
const CHANGES_MAX: usize = 100;

/// Submits a task for each branch that has changed. The first poll only records the heads.
pub(super) async fn poll<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
) -> Result<(), RequestError> {
    // Read first, so that no record is newer than the list.
    let known = heads::read(jobs, repository).await?;
    let mut listed = refs::branches(jobs, repository).await?;
    if listed.len() > BRANCHES_MAX {
        return Err(
            format!("it has over {BRANCHES_MAX} branches; set poll_interval = \"0s\"").into(),
        );
    }
    if !known.is_polled {
        listed.retain(|branch, _| !known.branches.contains_key(branch));
        return Ok(heads::seed(jobs, repository, listed).await?);
    }
    // A repository that is being restored is empty. Its branches must not count as new afterwards.
    if listed.is_empty() {
        return Ok(());
    }
    for branch in known.branches.keys() {
        listed
            .entry(branch.clone())
            .or_insert_with(|| NO_COMMIT.into());
    }
    listed.retain(|branch, commit| {
        known
            .branches
            .get(branch)
            .is_none_or(|head| head.commit != *commit)
    });
    for (branch, revision) in listed.into_iter().take(CHANGES_MAX) {
        tracing::info!(repository = %repository.url, branch, revision, "a poll found a changed branch");
        let cause = format!("poll {} {branch} {revision}", repository.url);
        let task = Task::Reconcile(Push {
            repository: repository.url.clone(),
            before: known.branches.get(&branch).map(|head| head.commit.clone()),
            revision,
            updated_ms: None,
            branch,
            fork: false,
            tag: false,
        });
        jobs.ensure(&task, cause, |_| false).await?;
    }
    Ok(())
}
