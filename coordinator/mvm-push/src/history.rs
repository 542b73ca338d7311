//! What webhooks say about a branch. They may arrive in any order, or not at all, so only the forge knows its head.

use super::Push;

/// The recent pushes of one branch or pull request, in the order of their arrival.
pub(super) struct History(pub(super) Vec<Push>);

impl History {
    /// Whether the branch has moved away from a commit. It may have been reset to it since.
    pub(super) fn has_left(&self, commit: &str) -> bool {
        self.0
            .iter()
            .any(|push| push.before.as_deref() == Some(commit))
    }

    /// Returns the latest commit of a pull request. A forge may update the request's ref only after the webhook, so it is not asked.
    pub(super) fn head_of_pull_request(&self) -> Option<&str> {
        let latest = self
            .0
            .iter()
            .max_by_key(|push| (push.updated_ms, !self.has_left(&push.revision)));
        latest.map(|push| &*push.revision)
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
