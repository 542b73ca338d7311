//! Finds the commits that a force push has removed from their branch. Without a clear answer of the
//! forge, their deployments neither run nor are cancelled: they are [held](crate::holds).

use mvm_queue_core::{ATTEMPTS_MAX, Job, JobId};

use crate::{
    Push, World,
    cancel::cancel_replaced,
    heads, holds,
    keys::revision_of,
    repository::{NO_COMMIT, Repository},
    turns::deliberate,
};

/// Their backoff adds up to about a minute. A list that shows the previous commit for longer is
/// taken for a reset to it.
const LAGGING_ATTEMPTS: i64 = 6;

/// The forge's answers about some commits.
#[derive(Default)]
pub(crate) struct Comparison {
    pub(crate) removed: Vec<String>,
    undecided: Vec<String>,
    problem: Option<String>,
}

impl Comparison {
    /// Finds the `commits` that the branch had before the push, and has neither after it nor at its
    /// `head`. If the push names no previous commit, only the head counts.
    pub(crate) async fn ask(
        world: &dyn World,
        repository: &Repository,
        push: &Push,
        head: &Result<String, String>,
        mut commits: Vec<String>,
    ) -> Self {
        let (mut comparison, before) = (Self::default(), push.before.as_deref());
        commits.sort();
        commits.dedup();
        if commits.is_empty() {
            return comparison;
        }
        let is_forced = match (before, push.forced) {
            (None, _) => Ok(true),
            (_, Some(forced)) => Ok(forced),
            (Some(before), None) => lacks(world, repository, &push.revision, before).await,
        };
        if is_forced == Ok(false) {
            return comparison;
        }
        for commit in commits {
            let is_gone = match head {
                Ok(head) if *head == push.revision && before == Some(&commit) => is_forced.clone(),
                Ok(head) => lacks(world, repository, head, &commit).await,
                Err(problem) => Err(problem.clone()),
            };
            if is_gone == Ok(false) {
                continue;
            }
            let is_newer = lacks(world, repository, before.unwrap_or(&commit), &commit).await;
            if is_newer == Ok(true) {
                continue;
            }
            match is_forced.clone().and(is_gone).and(is_newer) {
                Ok(_) => comparison.removed.push(commit),
                Err(problem) => {
                    comparison.undecided.push(commit);
                    comparison.problem =
                        Some(format!("could not check for a force push: {problem}"));
                }
            }
        }
        comparison
    }

    /// Leaves the undecided commits to a [`Task::Compare`](crate::Task::Compare). Until every
    /// member knows that, the task itself asks again for a while.
    pub(crate) async fn follow_up(
        &self,
        world: &dyn World,
        task: &JobId,
        attempt: i64,
        push: Push,
    ) -> Result<(), String> {
        match &self.problem {
            #[cfg(test)]
            _ if world.has_bug(crate::world::Bug::DeploysInDoubt) => Ok(()),
            Some(problem)
                if !holds::doubt(world, task, push, self.undecided.clone()).await?
                    && attempt <= LAGGING_ATTEMPTS =>
            {
                Err(problem.clone())
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn removes(&self, job: &Job) -> bool {
        self.removed.iter().any(|it| it == revision_of(job))
    }
}

/// Performs a [`Task::Compare`](crate::Task::Compare).
pub(crate) async fn compare(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    attempt: i64,
    push: &Push,
    commits: &[String],
) -> Result<(), String> {
    let reruns = deliberate(world, push, &world.unfinished(push).await?).await?;
    let is_concerned = |job: &Job| !(reruns.contains(&job.id) && job.id > *id);
    let (waiting, mut commits) = (world.undeployed(push).await?, commits.to_vec());
    commits.retain(|commit| {
        waiting
            .iter()
            .any(|job| is_concerned(job) && revision_of(job) == commit)
    });
    let head = heads::listed(world, repository, push)
        .await
        .map(|it| it.commit);
    let comparison = Comparison::ask(
        world,
        repository,
        push,
        &unless_lagging(head, push, attempt),
        commits,
    )
    .await;
    cancel_replaced(
        world,
        push,
        |_| false,
        |job| is_concerned(job) && comparison.removes(job),
    )
    .await?;
    match &comparison.problem {
        Some(problem) if attempt < i64::from(ATTEMPTS_MAX / 2) => {
            world.set_problem(repository, Some((id, problem)));
            Err(problem.clone())
        }
        // A successor takes over before the attempts run out.
        _ => comparison.follow_up(world, id, attempt, push.clone()).await,
    }
}

/// Returns the listed head, unless the list may not show the push yet.
pub(crate) fn unless_lagging(
    head: Result<String, String>,
    push: &Push,
    attempt: i64,
) -> Result<String, String> {
    match Some(head.as_ref()?) == push.before.as_ref() && attempt <= LAGGING_ATTEMPTS {
        true => Err("the forge's list of branches does not show the push yet".into()),
        false => head,
    }
}

async fn lacks(
    world: &dyn World,
    repository: &Repository,
    head: &str,
    commit: &str,
) -> Result<bool, String> {
    Ok(head != commit && (head == NO_COMMIT || !world.contains(repository, head, commit).await?))
}
