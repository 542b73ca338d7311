//! When a node stands for election.
//!
//! Raft's own timer asks for votes as soon as a clock has run out, and a vote asked for in vain still deposes the leader, whom
//! the others hear well. On a host that stalls its machines one election then follows another. Here silence is counted only
//! while the node itself runs, and nobody stands whom a majority would not elect.
//!
//! In turn, a leader that no majority answers steps down. Otherwise the followers that it still reaches would refuse their votes
//! to a majority that could serve.
//!
//! openraft does not do that. Stepping down takes `election_min_ms` plus `election_max_ms` and
//! one round of heartbeats.

use std::{
    sync::{
        Weak,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use openraft::{
    ServerState,
    raft::{VoteRequest, VoteResponse},
    rt::WatchReceiver as _,
};
use tokio::time::{Instant, sleep};

use crate::{
    options::Options,
    planted::{self, Bug},
    raft_types::{RaftError, RaftTypes},
    replica::Replica,
    sometimes,
    types::{Incarnation, LogId, Membership, Vote, log_id},
    wire::{Request, Response},
};

/// Silence is counted so often between two signs of life of a leader.
const TICKS_PER_BEAT: u32 = 4;

/// So many elections in a row may fail by chance. After that nodes or ways are slow, and each one gets twice the time of the
/// one before ...
const FAIL_BY_CHANCE: u32 = 2;
/// ... as often as this.
const DOUBLED_MAX: u32 = 4;

/// After this many election timeouts without a majority of the members, a leader lets
/// another voter try. That is time enough for a new node to ask for admission.
const BLOCKING_TIMEOUTS: u32 = 10;

/// For how many ticks no leader has been heard, and nobody has been elected.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    ticks: AtomicU32,
    /// How often since then somebody has stood whom this node gave its vote, itself included.
    elections: AtomicU32,
}

impl Silence {
    /// A leader lives.
    pub(crate) fn end(&self) {
        self.elections.store(0, Ordering::Relaxed);
        self.ticks.store(0, Ordering::Relaxed);
    }

    /// Somebody has this node's vote, and needs time to become the leader.
    pub(crate) fn wait_for_candidate(&self) {
        self.elections.fetch_add(1, Ordering::Relaxed);
        self.ticks.store(0, Ordering::Relaxed);
    }

    fn grow(&self) -> u32 {
        self.ticks.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn ticks(&self) -> u32 {
        self.ticks.load(Ordering::Relaxed)
    }

    /// How many times longer than usual an election may take.
    fn slowness(&self) -> u32 {
        let failed = self.elections.load(Ordering::Relaxed);
        1 << failed.saturating_sub(FAIL_BY_CHANCE).min(DOUBLED_MAX)
    }
}

/// A node as others see it that shall elect it.
struct Standing {
    state: ServerState,
    vote: Vote,
    members: Membership,
}

/// The election times of a node, in ticks.
#[derive(Clone, Copy, Debug)]
struct Times {
    tick: Duration,
    min: u32,
    max: u32,
}

impl Times {
    fn new(options: &Options) -> Self {
        let tick = options.heartbeat / TICKS_PER_BEAT;
        let ticks = |time: Duration| {
            let ticks = time.as_micros() / tick.as_micros().max(1);
            u32::try_from(ticks).unwrap_or(u32::MAX - 1).max(1)
        };
        let min = ticks(options.election_min);
        Self {
            tick,
            min,
            max: ticks(options.election_max).max(min + 1),
        }
    }
}

/// Works until the replica is gone.
pub(crate) async fn stand_when_silent(replica: Weak<Replica>) {
    let Some(times) = replica
        .upgrade()
        .map(|replica| Times::new(replica.options()))
    else {
        return;
    };
    let mut patience = fastrand::u32(times.min..times.max);
    // After a majority has said no.
    let mut pause = 0_u32;
    // For how many ticks this node has led without the answers of a majority.
    let mut unanswered = 0_u32;
    // The same for a majority of the members, where Raft's quorum is smaller.
    let mut blocking = 0_u32;
    loop {
        sleep(times.tick).await;
        let Some(replica) = replica.upgrade() else {
            return;
        };
        let metrics = replica.raft().metrics().borrow_watched().clone();
        if metrics.state == ServerState::Leader {
            replica.silence().end();
            unanswered = match replica.view().quorum_age {
                Some(age) if age >= replica.options().election_min => unanswered + 1,
                Some(_) | None => 0,
            };
            if unanswered >= times.max && !planted::has(Bug::KeepsLeading) {
                unanswered = 0;
                replica.step_down_unless_heard().await;
            }
            blocking = match replica.may_block_majority() {
                true => blocking + 1,
                false => 0,
            };
            if blocking / BLOCKING_TIMEOUTS >= times.max {
                blocking = 0;
                replica.step_down(metrics.vote).await;
            }
            continue;
        }
        (unanswered, blocking) = (0, 0);
        let is_alone = metrics.membership_config.voter_ids().eq([replica.node()]);
        pause = pause.saturating_sub(1);
        let slowness = replica.silence().slowness();
        let waits = replica.silence().grow() < patience * slowness || pause > 0;
        if waits && !is_alone {
            continue;
        }
        if replica.would_win(times.tick * times.min * slowness).await {
            replica.campaign().await;
            patience = fastrand::u32(times.min..times.max);
        } else {
            // Others may begin to miss the leader a moment later.
            pause = fastrand::u32(TICKS_PER_BEAT..=times.min.max(TICKS_PER_BEAT));
        }
    }
}

/// Has a node that led until it was started again be elected, before the others miss it.
pub(crate) async fn lead_again(replica: Weak<Replica>) {
    let heartbeat = replica
        .upgrade()
        .map(|replica| replica.options().heartbeat)
        .unwrap_or_default();
    // The others must be reached first.
    sleep(heartbeat).await;
    if let Some(replica) = replica.upgrade()
        && replica.would_win(heartbeat).await
    {
        replica.campaign().await;
    }
}

impl Replica {
    async fn standing(&self) -> Option<Standing> {
        let look = self.raft().with_raft_state(|state| Standing {
            state: state.server_state,
            vote: *state.vote_ref(),
            members: state.membership_state.effective().membership().clone(),
        });
        look.await.ok()
    }

    /// Whether this node has neither led nor heard a leader for as long as an election may take.
    pub fn misses_leader(&self) -> bool {
        self.silence().ticks() >= Times::new(self.options()).max
    }

    /// Asks the followers once more, since Raft's own messages may only be slow, and stops leading if no majority answers.
    async fn step_down_unless_heard(&self) {
        let Some(Standing {
            state: ServerState::Leader,
            vote,
            members,
        }) = self.standing().await
        else {
            return;
        };
        let give_up_at = Instant::now() + self.options().election_max;
        if !self.log().hang().is_long()
            && self.hear_majority(vote, &members, give_up_at).await.is_ok()
        {
            return;
        }
        self.step_down(vote).await;
    }

    async fn step_down(&self, vote: Vote) {
        sometimes!("store: a leader without a majority steps down");
        tracing::warn!(
            node = self.node(),
            term = vote.leader_id.term,
            "no majority answers, so this node stops leading"
        );
        // Raft gives way only to a higher vote. This one names no member, and is lower than every vote of a later term.
        let higher = Vote::new(vote.leader_id.term, u64::MAX);
        // A store that has stopped does not lead either.
        let _ = self.adopt(higher).await;
    }

    /// Takes on a vote although a leader is known, unless this node has a higher one. Returns the vote that it then has.
    ///
    /// This elects nobody: the candidate must still ask, and its log is compared then.
    pub(super) async fn adopt(&self, vote: Vote) -> Result<Vote, RaftError> {
        let mut asked = VoteRequest::new(vote, Some(log_id(u64::MAX, u64::MAX, u64::MAX - 1)));
        loop {
            let held = self.raft().vote(asked.clone()).await?.vote;
            if held >= vote {
                return Ok(held);
            }
            // Raft leaves its leader only for a request that names it.
            asked.leadership_transfer_from = Some(held);
        }
    }

    /// Rejects a candidate whose data directory has been replaced. One with a longer log may know a newer membership than this node.
    pub(crate) async fn check_candidate(
        &self,
        node: u64,
        incarnation: Option<Incarnation>,
        last: Option<LogId>,
    ) -> Result<(), String> {
        let member = self.directory_of(node);
        let is_other = member
            .zip(incarnation)
            .is_some_and(|(member, own)| member != own);
        if is_other && last <= self.log().lock().await.last() && !planted::has(Bug::HearsReplaced) {
            return Err(format!(
                "node {node} has been replaced by another data directory"
            ));
        }
        Ok(())
    }

    /// Whether a majority would elect this node if it stood now.
    async fn would_win(&self, within: Duration) -> bool {
        let Some(standing) = self.standing().await else {
            return false;
        };
        if !self.has_vote() {
            return false;
        }
        let last = self.log().lock().await.last();
        let incarnation = Some(self.incarnation());
        let asked = || Request::Canvass { last, incarnation };
        let won = self.ask_majority(&standing.members, asked, within, |response| {
            Ok::<_, ()>(matches!(response, Response::Done(Ok(()))))
        });
        // Meanwhile a leader may have been heard, or another candidate been given this node's vote.
        won.await == Ok(true) && self.silence().ticks() > 0
    }

    /// Gives another node this one's vote, or refuses it.
    pub(crate) async fn vote(
        &self,
        from: u64,
        asked: VoteRequest<RaftTypes>,
    ) -> Result<VoteResponse<RaftTypes>, RaftError> {
        if self.would_elect(from, asked.last_log_id).await.is_ok() {
            // Else Raft keeps to a leader that has fallen silent for as long as it waits for votes.
            self.adopt(asked.vote).await?;
        }
        let voted = self.raft().vote(asked).await?;
        if voted.vote_granted {
            self.silence().wait_for_candidate();
        }
        Ok(voted)
    }

    /// Whether this node would elect another, whose log ends there. An error says why not.
    pub(crate) async fn would_elect(&self, other: u64, last: Option<LogId>) -> Result<(), String> {
        let standing = self.standing().await.ok_or("the store has stopped")?;
        let times = Times::new(self.options());
        if last < self.log().lock().await.last() {
            sometimes!("store: a candidate with an old log is refused");
            return Err("the candidate's log is behind".into());
        }
        if standing.state == ServerState::Leader {
            let age = self.view().quorum_age;
            return match age.is_some_and(|age| age < self.options().election_min) {
                true => Err("this node leads".into()),
                false => Ok(()),
            };
        }
        // The leader itself asks only when it does not lead any more.
        let has_leader = standing.vote.committed && standing.vote.leader_id.node_id != other;
        match has_leader && self.silence().ticks() < times.min {
            true => Err("this node is in contact with its leader".into()),
            false => Ok(()),
        }
    }
}
