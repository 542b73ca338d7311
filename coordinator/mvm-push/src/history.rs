//! What webhooks say about a branch. They may arrive in any order, or not at all, so only the
//! forge knows its head.

use std::collections::BTreeSet;

use mvm_queue_core::{JobId, Lookup, UnixMillis};

use crate::{Push, Task, World, keys::ref_key, repository::NO_COMMIT};

/// Longer than a task is retried.
const REORDERED_WITHIN_MS: i64 = 24 * 3_600_000;

/// A forge's list may still show a commit this long after the webhook that has replaced it.
const LIST_LAGS_MS: i64 = 15_000;

/// Returns the latest webhook that has moved a branch away from a push's commit, with its task, if
/// a list from the time `listed` may not show that yet.
pub(crate) async fn just_left(
    world: &dyn World,
    push: &Push,
    listed: UnixMillis,
) -> Result<Option<(JobId, Push)>, String> {
    let mut tasks = world.search(Lookup::Left(push.revision.clone()));
    while let Some(task) = tasks.next().await?
        && task.created_at_ms.0 >= listed.0 - LIST_LAGS_MS
    {
        if let Some(Task::Dispatch(event)) = Task::of(&task.spec)
            && ref_key(&event) == ref_key(push)
            && event.revision != push.revision
        {
            return Ok(Some((task.id, event)));
        }
    }
    Ok(None)
}

/// Recent pushes of one ref. Those of a pull request are in the order of their arrival.
pub(crate) struct History(Vec<Push>);

impl History {
    /// Reads the events around the time at which a push was `received`: all of a request,
    /// and otherwise those that have left one of the `commits`.
    pub(crate) async fn read(
        world: &dyn World,
        push: &Push,
        received: UnixMillis,
        mut commits: BTreeSet<String>,
    ) -> Result<Self, String> {
        commits.remove(NO_COMMIT);
        let lookups = match push.is_request() {
            true => vec![Lookup::Events(push.branch.clone())],
            false => commits.into_iter().map(Lookup::Left).collect(),
        };
        let mut pushes = Vec::new();
        for lookup in lookups {
            let mut tasks = world.search(lookup);
            while let Some(task) = tasks.next().await?
                && task.created_at_ms.0 >= received.0 - REORDERED_WITHIN_MS
            {
                pushes.extend(Task::of(&task.spec).and_then(Task::into_event));
            }
        }
        pushes.retain(|other| {
            ref_key(other) == ref_key(push) && other.before.as_ref() != Some(&other.revision)
        });
        pushes.reverse();
        Ok(Self(pushes))
    }

    /// Whether the branch has moved away from a commit. It may have been reset to it since.
    pub(crate) fn has_left(&self, commit: &str) -> bool {
        self.0
            .iter()
            .any(|push| push.before.as_deref() == Some(commit))
    }

    /// Returns the latest commit of a pull request. A forge may update the request's ref only after
    /// the webhook, so it is not asked.
    pub(crate) fn head_of_pull_request(&self) -> Option<&str> {
        self.latest().map(|push| &*push.revision)
    }

    /// Returns whether an event of a pull request names a base branch that it no longer has.
    pub(crate) fn is_retargeted(&self, event: &Push) -> bool {
        let latest = self.latest().and_then(|it| it.base.as_ref());
        (latest.zip(event.base.as_ref())).is_some_and(|(now, then)| now.branch != then.branch)
    }

    fn latest(&self) -> Option<&Push> {
        (self.0.iter()).max_by_key(|push| (push.updated_ms, !self.has_left(&push.revision)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_events_of_a_pull_request_are_ordered_by_time_then_by_commits_then_by_arrival() {
        for events in [
            [(None, "new", 2), (None, "old", 1)],
            [(Some("old"), "new", 1), (None, "old", 1)],
            [(None, "old", 1), (None, "new", 1)],
        ] {
            let pushes = events.map(|(before, revision, time)| Push {
                before: before.map(String::from),
                updated_ms: Some(time),
                fork: true,
                ..Push::new(
                    "https://forge.example/a/b".parse().unwrap(),
                    "pull/1".into(),
                    revision.into(),
                )
            });
            assert_eq!(
                History(pushes.into()).head_of_pull_request(),
                Some("new"),
                "{events:?}"
            );
        }
    }
}
