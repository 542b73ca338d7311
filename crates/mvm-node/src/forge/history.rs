//! Tells which commits a branch has left behind. Webhooks may arrive in any order, or not at all.

use std::collections::BTreeSet;

use super::webhook::Push;

/// The recent pushes of one branch or pull request, in the order of their arrival.
pub(super) struct History(pub(super) Vec<Push>);

impl History {
    /// Whether a push has replaced the commit. Without evidence it has not, since a needless job does less harm than a missing one.
    pub(super) fn has_replaced(&self, commit: &str) -> bool {
        let head = match self.0.iter().any(|push| push.fork) {
            true => self
                .0
                .iter()
                .max_by_key(|push| push.updated_ms)
                .map(|push| &*push.revision),
            false => self.head_after(commit),
        };
        head.is_some_and(|head| head != commit)
    }

    /// Pushes form a path from commit to commit. In whatever order they arrive, it ends at a commit that is entered more often than left.
    fn head_after<'a>(&'a self, commit: &'a str) -> Option<&'a str> {
        // A branch that is created again has a new history.
        let created = self.0.iter().rposition(|push| push.before.is_none());
        let pushes = &self.0[created.unwrap_or(0)..];
        let (mut reached, mut next) = (BTreeSet::new(), vec![commit]);
        while let Some(commit) = next.pop() {
            if !reached.insert(commit) {
                continue;
            }
            let entering = pushes.iter().filter(|push| push.revision == commit);
            let leaving = pushes
                .iter()
                .filter(|push| push.before.as_deref() == Some(commit));
            if entering.count() > leaving.clone().count() {
                return Some(commit);
            }
            next.extend(leaving.map(|push| &*push.revision));
        }
        // A reset has closed the path, so only the order of arrival is left.
        pushes
            .iter()
            .map(|push| &*push.revision)
            .rfind(|commit| reached.contains(commit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(before: &str, revision: &str) -> Push {
        Push {
            repository: "https://forge.example/a/b".parse().unwrap(),
            revision: revision.into(),
            before: (before != "0").then(|| before.into()),
            updated_ms: None,
            branch: "main".into(),
            fork: false,
        }
    }

    fn replaced(pushes: impl IntoIterator<Item = Push>) -> String {
        let history = History(Vec::from_iter(pushes));
        ["a", "b", "c", "d"]
            .into_iter()
            .filter(|commit| history.has_replaced(commit))
            .collect()
    }

    #[test]
    fn the_head_of_a_branch_is_never_replaced() {
        for (case, arrivals, expected) in [
            ("in order", "0a ab bc", "ab"),
            ("two steps late", "bc cd ab", "abc"),
            ("one is missing", "0a ab cd", "ac"),
            ("a reset", "ab bc ca", "bc"),
            ("a reset that arrives early", "0a ca ab bc", "bc"),
            ("a reset after a missing one", "0d ab ba", "b"),
            ("a reset that is undone", "ab ba ab", "a"),
            ("created again", "0a ab 0a", ""),
            ("created again and moved", "0a 0a ab", "a"),
        ] {
            let pushes = arrivals.split(' ').map(|pair| push(&pair[..1], &pair[1..]));
            assert_eq!(replaced(pushes), expected, "{case}");
        }
    }

    #[test]
    fn the_events_of_a_pull_request_are_ordered_by_time_and_then_by_arrival() {
        let events = [("b", 2), ("c", 2), ("a", 1)].map(|(commit, time)| Push {
            fork: true,
            updated_ms: Some(time),
            ..push("0", commit)
        });
        assert_eq!(replaced(events), "abd");
    }
}
