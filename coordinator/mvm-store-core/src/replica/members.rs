//! Who is a member: the founding, and nodes that come with an empty disk.
//!
//! A member is a number and a data directory ([`Incarnation`]). Who lost its disk is taken out by the others, as long as they are a
//! majority without it, and comes in again as a new one: its earlier votes no longer count. The leader's
//! side of that is in [`super::admit`].
//!
//! Raft changes the voters in two steps, with a joint membership between them that needs a majority of the old voters and of the new
//! ones. The request that began a change may be gone before the second step, so every leader finishes what it finds.
//!
//! A node 1 that lists only itself and accepts other nodes listens for `election_max_ms` and one
//! heartbeat before it founds a cluster. With `tls_ca`, the first refused connection of a certified
//! host counts as a contact.

use async_recursion::async_recursion as boxed;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};

use openraft::{ChangeMembers, ServerState, errors::RaftError, rt::WatchReceiver as _};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    planted::{self, Bug},
    record::{Record, Stage},
    replica::Replica,
    types::{Incarnation, Membership, StoredMembership, directory_in, record_of, seats, votes_in},
    wire::{Envelope, Request, Response, ask},
};

/// How long the leader works on one request to join. The node then asks again.
pub(crate) const ADMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two looks whether the others are there.
const MEETING_PAUSE: Duration = Duration::from_millis(10);
/// Between two requests to become a voter.
const JOINING_PAUSE: Duration = Duration::from_millis(50);
/// Between two looks at whether this node is still a member.
const MEMBER_LOOK: Duration = Duration::from_secs(1);

pub(crate) fn is_joint(members: &Membership) -> bool {
    members.get_joint_config().len() > 1
}

impl Replica {
    /// Founds a cluster of these members, of which this node is one, once a majority answers. Does nothing if it has entries or
    /// a vote.
    #[boxed]
    pub async fn initialize(&self, members: BTreeMap<u64, Incarnation>) -> Result<(), String> {
        use openraft::errors::InitializeError;
        let founders = Membership::from(seats(members.clone(), &Arc::default()));
        self.meet(&founders).await;
        let record = timeout(2 * self.options().heartbeat, self.first_record(&founders)).await;
        let members = seats(members, &Arc::new(record.unwrap_or_default()));
        // Raft stands at once.
        self.silence().wait_for_candidate();
        match self.raft().initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Waits until all founders report this version, so that a new cluster needs no upgrade.
    async fn first_record(&self, founders: &Membership) -> Record {
        while !self.links().wire.configured().is_empty() {
            if let Ok(record) = self.upgraded_record(founders, None).await {
                return Record {
                    revision: 1,
                    ..record
                };
            }
            sleep(MEETING_PAUSE).await;
        }
        Record::default()
    }

    /// Waits until a majority answers. Who still opens its files cannot vote, and is asked again only an election's time later.
    async fn meet(&self, members: &Membership) {
        let asked = || Request::Canvass {
            last: None,
            incarnation: None,
        };
        let within = self.options().election_max;
        loop {
            let met = self.ask_majority(members, asked, within, |_answer| Ok::<_, ()>(true));
            if met.await == Ok(true) {
                return;
            }
            sleep(MEETING_PAUSE).await;
        }
    }

    /// Asks the others to elect this node, and gives them time for it. Does nothing if it leads.
    pub async fn campaign(&self) {
        self.silence().wait_for_candidate();
        // A store that has stopped stands for nothing.
        let _ = self.raft().trigger().elect(false).await;
    }

    /// The newest membership in this node's log, committed or not.
    pub(crate) fn members(&self) -> Arc<StoredMembership> {
        self.raft()
            .metrics()
            .borrow_watched()
            .membership_config
            .clone()
    }

    /// The voters of that membership with their data directories: one set, or two while it is joint.
    pub fn electorates(&self) -> Vec<Vec<(u64, Incarnation)>> {
        let members = self.members();
        let members = members.membership();
        let with_directory = |node: &u64| Some((*node, directory_in(members, *node)?));
        let sets = members.get_joint_config().iter();
        sets.map(|voters| voters.iter().filter_map(with_directory).collect())
            .collect()
    }

    /// Whether this replica's own files list its node with another data directory, or not at
    /// all. A removed node may have fetched a database that no longer lists it.
    #[boxed]
    pub async fn is_foreign(&self) -> bool {
        let (node, own) = (self.node(), self.incarnation());
        // The metrics may not have the membership yet.
        let looking = self.raft().with_raft_state(move |state| {
            let members = state.membership_state.effective().membership();
            match directory_in(members, node) {
                Some(directory) => directory != own,
                None => matches!(record_of(members).stage(node), None | Some(Stage::Member)),
            }
        });
        looking.await.unwrap_or(false)
    }

    pub(crate) fn leads(&self) -> bool {
        self.raft().metrics().borrow_watched().state == ServerState::Leader
    }

    /// Whether this node, with the data directory that it has, is a voter of a membership that is committed and not joint.
    pub fn is_voter(&self) -> bool {
        let members = self.members();
        self.is_among_voters(members.membership()) && self.is_settled(&members)
    }

    /// Whether this node, with the data directory that it has, votes in the newest membership of its log.
    pub(crate) fn has_vote(&self) -> bool {
        self.is_among_voters(self.members().membership())
    }

    fn is_among_voters(&self, members: &Membership) -> bool {
        directory_in(members, self.node()) == Some(self.incarnation())
            && votes_in(members, self.node())
    }

    fn is_settled(&self, members: &StoredMembership) -> bool {
        let applied = self.raft().metrics().borrow_watched().last_applied;
        *members.log_id() <= applied && !is_joint(members.membership())
    }

    /// Asks the other nodes to make this one a voter until it [is one](Self::is_voter), which may be never. `waiting` gets their
    /// reasons after each round in vain.
    #[boxed]
    pub async fn join(&self, others: &[u64], waiting: &(dyn Fn(String) + Sync)) {
        let began = Instant::now();
        while !self.is_voter() {
            if !self.has_vote() || self.misses_leader() {
                let mut reasons = Vec::new();
                for other in others {
                    match self.request_membership(*other).await {
                        Ok(()) => break,
                        Err(reason) => reasons.push(format!("node {other} answers: {reason}")),
                    }
                }
                if reasons.len() == others.len() {
                    waiting(reasons.join("; "));
                }
            }
            if !self.is_voter() {
                // A host that was replaced may be left running, and asks for ever.
                sleep((began.elapsed() / 50).clamp(JOINING_PAUSE, MEMBER_LOOK)).await;
            }
        }
    }

    /// Keeps this node a voter. Returns only if it was removed or another data directory has taken
    /// its place, with the leader that says so.
    ///
    /// The latter happens when a node has run without its volume for a while. No leader sends anything to its earlier directory.
    #[boxed]
    pub async fn stay_member(&self, others: &[u64]) -> u64 {
        loop {
            sleep(MEMBER_LOOK).await;
            let is_missed = self.misses_leader() && !planted::has(Bug::IgnoresReplacement);
            for other in others {
                if is_missed && self.is_disowned_by(*other).await {
                    return *other;
                }
                // Only a leader that this node hears is known to be of its cluster.
                let is_heard = !self.misses_leader() && self.view().leader == Some(*other);
                if is_heard && !self.has_vote() {
                    drop(self.request_membership(*other).await);
                }
            }
        }
    }

    async fn is_disowned_by(&self, other: u64) -> bool {
        let envelope = Envelope {
            from: self.node(),
            to: None,
            asked: Request::Member {
                incarnation: self.incarnation(),
            },
        };
        let answer = ask(&self.links().wire, other, envelope, 2 * ADMIT_TIMEOUT).await;
        matches!(answer, Ok(Response::Done(Err(_))))
    }

    /// Asks a node, which should lead, to make this one a voter.
    #[boxed]
    pub async fn request_membership(&self, leader: u64) -> Result<(), String> {
        let envelope = Envelope {
            from: self.node(),
            to: None,
            asked: Request::Admit {
                incarnation: self.incarnation(),
            },
        };
        let asked = ask(&self.links().wire, leader, envelope, 2 * ADMIT_TIMEOUT);
        match asked.await {
            Ok(Response::Done(done)) => done,
            Ok(_) => Err("unexpected response".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Waits until the membership is applied, finishes it if it is joint, and returns it. This node must lead.
    pub(crate) async fn settle_members(&self) -> Result<Arc<StoredMembership>, String> {
        // Raft refuses changes until this leader has committed an entry.
        let leading = self.leading(Instant::now() + ADMIT_TIMEOUT).await;
        leading.map_err(|error| error.to_string())?;
        loop {
            let members = self.members();
            // Applied, and so also on this node's own disk, which a commit alone does not say.
            let index = members.log_id().map_or(0, |id| id.index);
            let mut applied = self.applied();
            let applied = applied.wait_for(|applied| *applied >= index);
            within(async { applied.await.map(drop).map_err(|error| error.to_string()) }).await?;
            if !is_joint(members.membership()) || planted::has(Bug::LeavesJoint) {
                return Ok(members);
            }
            let newer = members.membership().get_joint_config().last();
            if newer.is_some_and(|voters| !voters.contains(&self.node())) {
                return Err(self.hand_over_to_leave().await);
            }
            // Adding no voter is a step to the newer half. Voters that only the older half has are dropped.
            let step = ChangeMembers::AddVoterIds(BTreeSet::new());
            let finished = self.raft().change_membership(step, false);
            within(async { finished.await.map(drop).map_err(|error| error.to_string()) }).await?;
            tracing::info!(node = self.node(), "finished a membership change");
        }
    }

    /// Whether a node with this data directory is a member now. Only a leader with a majority knows.
    pub(crate) async fn has_member(
        &self,
        node: u64,
        incarnation: Incarnation,
    ) -> Result<bool, String> {
        let members = self.members();
        let caught_up = self.catch_up(Instant::now() + ADMIT_TIMEOUT).await;
        caught_up.map_err(|error| error.to_string())?;
        match self.is_settled(&members) && self.members() == members {
            true => Ok(directory_in(members.membership(), node) == Some(incarnation)),
            false => Err("the membership is changing".into()),
        }
    }
}

pub(crate) async fn within<T>(
    changing: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = || Err("the change is still in progress".to_owned());
    timeout(ADMIT_TIMEOUT, changing)
        .await
        .unwrap_or_else(|_| late())
}
