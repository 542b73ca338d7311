//! Meetings with nodes of another cluster, which may be this one's successor or predecessor.

use std::time::{Duration, Instant};

use super::ClusterStore;
use crate::{
    protocol::{Introduction, Phase},
    store::Store as _,
    succession::{FILE, Succession},
};

/// Outlasts several rounds of questions.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);

/// The way in which an introduction has arrived.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Contact {
    /// The other node has answered at a member's address.
    Answer,
    /// It has called from anywhere, as a drill with a copy of the configuration does.
    Call,
}

impl ClusterStore {
    /// Takes note of another node, and returns whether it belongs to another cluster.
    pub(super) fn note_node(&self, other: &Introduction, contact: Contact) -> bool {
        let (own, theirs, condition) = (self.standing(), &other.standing, other.condition());
        let take_part = own.phase != Phase::New && theirs.phase != Phase::New;
        let is_stranger = take_part && own.cluster != theirs.cluster;
        if is_stranger {
            let name = theirs.cluster.as_deref().unwrap_or("unnamed");
            let problem = format!(
                "node {} has met node {} of another cluster ({name}); \
                 see \"Two clusters meet\" in docs/operations.md",
                own.node, theirs.node
            );
            let mut met = self.strangers.lock();
            if met.insert(problem.clone(), Instant::now()).is_none() {
                tracing::error!("{problem}");
            }
        } else if take_part || contact == Contact::Answer {
            let mut reported = self.settings.reported.lock();
            reported.insert(theirs.node, condition.retention.zip(condition.lease));
        }
        let secret = &self.config.get().secret_raft;
        // The former cluster was not lost, so it must not stop at its next restart either.
        if let Some(claim) = self.succession.get().filter(|it| !it.holds_anywhere)
            && own.cluster.as_ref() == Some(&claim.cluster)
            && condition.leader.is_some()
            && other.directories().any(|it| claim.replaces(it, secret))
        {
            tracing::warn!("the former cluster still serves, so this one does not replace it");
            let void = Succession::new(claim.cluster, false, &[], secret);
            self.succession.set(Some(void));
        }
        if let Some(offered) = condition.succession
            && take_part
            && theirs.cluster.as_ref() == Some(&offered.cluster)
            && self.replacement_notice().is_none()
        {
            let applies = if is_stranger {
                (offered.holds_anywhere || contact == Contact::Answer && self.misses_leader())
                    && self
                        .introduction()
                        .directories()
                        .any(|it| offered.replaces(it, secret))
            } else {
                self.succession.get().is_none()
            };
            if applies {
                self.succession.set(Some(offered));
            }
        }
        is_stranger
    }

    /// Whether a node's cluster was replaced, by its own account or by this node's cluster.
    pub(super) fn is_superseded(&self, other: &Introduction) -> bool {
        let secret = &self.config.get().secret_raft;
        let known = [other.condition().succession, self.succession.get()];
        let mut known = known.iter().flatten();
        known.any(|known| other.directories().any(|it| known.replaces(it, secret)))
    }

    /// Explains why this node does not serve, if it has met its successor.
    pub(crate) fn replacement_notice(&self) -> Option<String> {
        let successor = self.succession.get()?.cluster;
        (self.standing().cluster.as_ref() != Some(&successor)).then(|| {
            format!(
                "another cluster ({successor}) was restored to replace this one; the data is kept; \
                 to join the successor, restart with an empty data directory; to serve this data \
                 again, stop the successor, remove {FILE} from the data directory, and restart"
            )
        })
    }

    /// Forgets old meetings, and updates the metric.
    pub(super) fn refresh_strangers(&self) {
        let mut met = self.strangers.lock();
        met.retain(|_, at| at.elapsed() < REMEMBERED_FOR);
        let count = i64::try_from(met.len()).unwrap_or(i64::MAX);
        self.metrics.config.other_cluster_nodes.set(count);
    }
}
