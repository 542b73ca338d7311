//! How Raft on this node reaches one other.
//!
//! A call has one heartbeat's time, because Raft keeps the log for it. What takes longer continues here, and the repeated
//! request waits for the same answer. Meanwhile empty messages tell this node whether the way is open.
//!
//! Raft makes separate links to a node for entries, heartbeats and copies.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest,
        VoteResponse,
    },
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    AppendEntriesResponse, Envelope, NoAnswer, Request, Response, Wire,
    offer::{CopyFailures, Offer},
};
use crate::{
    database::{Copy, Source},
    entry_codec::entry_bytes,
    log::LogStore,
    planted::{self, Bug},
    raft_types::{RaftTypes, Snapshot},
    types::{Incarnation, LogId, Seat, Vote},
    wire::Contacts,
};

/// How long entries may be under way: this, and a second for so many bytes. After that they are sent again, since their
/// connection may be dead, and may take twice as long, since it may be slow. They are sent again sooner where signs of life had
/// no answer meanwhile, and then have one: whatever was under way is gone, or is answered within [`REOPENED`].
const SENDING: Duration = Duration::from_secs(1);
const BYTES_A_SECOND: usize = 16 * 1024;
const DOUBLED_MAX: u32 = 3;
const REOPENED: Duration = Duration::from_millis(300);
/// A sign of life without an answer for so long has none.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// How long the news of a commit waits for the next entries, which carry it along.
const COMMIT_LINGER: Duration = Duration::from_millis(4);
/// While entries keep coming, the other node hears of commits this often. Many entries at once cost it less than each alone.
const COMMIT_INTERVAL: Duration = Duration::from_millis(50);
/// For so long after the other node has accepted entries, its answer stands for the answer to a sign of life.
const JUST_HEARD: Duration = Duration::from_millis(10);

/// Raft does not shorten the log ahead of a node until a call fails. So one fails this often while the node is behind.
const INTERRUPT_INTERVAL: Duration = Duration::from_secs(1);

/// What goes at once follows from how long the last took, so that signs of life need not queue behind it for long.
const BYTES_FIRST: usize = 256 * 1024;
const BYTES_MIN: usize = 64 * 1024;
const BYTES_MAX: usize = 1024 * 1024;
const SLOW: Duration = Duration::from_millis(400);
const QUICK: Duration = Duration::from_millis(100);

type CallError = RPCError<RaftTypes>;
type Called = Result<Response, NoAnswer>;

/// Asks one node something.
pub(crate) async fn ask(
    wire: &Arc<dyn Wire>,
    node: u64,
    envelope: Envelope,
    within: Duration,
) -> Called {
    let answer = wire.send(node, envelope.encode(), within).await?;
    Response::decode(answer).map_err(|_| NoAnswer::Lost)
}

/// Makes the links from this node.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    pub(crate) node: u64,
    pub(crate) incarnation: Incarnation,
    pub(crate) copy_failures: Arc<CopyFailures>,
    /// When each node last accepted entries or a heartbeat.
    pub(crate) answered: Arc<Contacts>,
    pub(crate) wire: Arc<dyn Wire>,
    pub(crate) heartbeat: Duration,
    pub(crate) election_max: Duration,
    pub(crate) log: LogStore,
}

impl RaftNetworkFactory<RaftTypes> for Links {
    type Network = Link;

    async fn new_client(&mut self, target: u64, seat: &Seat) -> Link {
        Link {
            links: self.clone(),
            target,
            incarnation: seat.incarnation,
            sending: None,
            beat: None,
            is_slow: false,
            silent: None,
            reopened: None,
            matched: None,
            accepted: None,
            commit_told: Instant::now(),
            interrupted: Instant::now(),
            lost: 0,
            bytes_next: BYTES_FIRST,
        }
    }
}

/// The way to one node.
#[derive(Debug)]
pub(crate) struct Link {
    links: Links,
    target: u64,
    incarnation: Incarnation,
    /// Entries under way.
    sending: Option<Sending>,
    /// A sign of life under way.
    beat: Option<Sending>,
    /// Whether the last one had no answer within [`SILENCE`].
    is_slow: bool,
    /// When the last one was found to have no answer, if none has had one since.
    silent: Option<Instant>,
    /// That, and when the next one had an answer.
    reopened: Option<(Instant, Instant)>,
    /// Up to where the other node has said that it has the log. Another link may know that it has lost some.
    matched: Option<LogId>,
    /// When it last accepted entries.
    accepted: Option<Instant>,
    /// When entries last carried the news of a commit.
    commit_told: Instant,
    /// When a call last failed for [`INTERRUPT_INTERVAL`].
    interrupted: Instant,
    /// How often in a row entries had no answer.
    lost: u32,
    bytes_next: usize,
}

/// A message under way.
#[derive(Debug)]
struct Sending {
    vote: Vote,
    before: Option<LogId>,
    last: Option<LogId>,
    /// Whether the other node had already said that it has the log up to `before`.
    was_matched: bool,
    began: Instant,
    answer: Task,
}

/// Ends when dropped.
#[derive(Debug)]
struct Task(JoinHandle<Called>);

impl Future for Task {
    type Output = Called;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Called> {
        let ended = Pin::new(&mut self.0).poll(context);
        ended.map(|called| called.unwrap_or(Err(NoAnswer::Lost)))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Link {
    fn send(&self, mut request: AppendEntriesRequest<RaftTypes>, within: Duration) -> Sending {
        // Nobody applies what this node's own disk does not have.
        request.leader_commit = request.leader_commit.min(self.links.log.synced());
        let (vote, before) = (request.vote, request.prev_log_id);
        let last = request.last_log_id();
        let envelope = self.envelope(Request::Append(request));
        let (wire, target) = (Arc::clone(&self.links.wire), self.target);
        let sending = async move { ask(&wire, target, envelope, within).await };
        Sending {
            vote,
            before,
            last,
            was_matched: before.is_some() && self.matched >= before,
            began: Instant::now(),
            answer: Task(tokio::spawn(sending)),
        }
    }

    fn envelope(&self, asked: Request) -> Envelope {
        Envelope {
            from: self.links.node,
            to: Some(self.incarnation),
            asked,
        }
    }

    /// Whether an empty message can be left out, because the other node has just answered and gets more entries next.
    ///
    /// Raft sends one after each commit, and the next entries wait for its answer: that doubles the round trips under load.
    /// Reads do not rest on these answers (`replica::lead`).
    async fn entries_follow(&self, before: Option<LogId>) -> bool {
        let has_answered = self.accepted.is_some_and(|at| at.elapsed() < JUST_HEARD);
        let proposed = self.links.log.wait_proposed(self.matched);
        has_answered && self.matched >= before && timeout(COMMIT_LINGER, proposed).await.is_ok()
    }

    /// Tells the other node that its leader lives. A sign that is still under way is as good, so success says nothing of the
    /// log: that is in `matched`.
    async fn live(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        until: Instant,
    ) -> Result<AppendEntriesResponse, CallError> {
        let before = request.prev_log_id;
        let vote = request.vote;
        if let Some(committed) = request.leader_commit {
            // Most often that has been there for long.
            drop(timeout_at(until, self.links.log.wait_synced(committed)).await);
        }
        // A leader that stays in office on a slow network must keep its lease too. But the first
        // silence may be a dead connection, which must be replaced before the followers elect.
        let within = match self.is_slow {
            true => SILENCE.max(self.links.election_max),
            false => SILENCE,
        };
        // An answer that nobody has waited for may be long past.
        let same = |beat: &Sending| beat.vote == vote && beat.began.elapsed() < 2 * within;
        let mut beat = match self.beat.take().filter(same) {
            Some(beat) => beat,
            None => self.send(request, within),
        };
        let Ok(answer) = timeout_at(until, &mut beat.answer).await else {
            self.beat = Some(beat);
            return Err(under_way());
        };
        let now = Instant::now();
        self.is_slow = now - beat.began >= SILENCE;
        match (&answer, self.silent.take()) {
            (Ok(_), Some(silent)) => self.reopened = Some((silent, now)),
            (Ok(_), None) => {}
            (Err(_), _) => self.silent = Some(now),
        }
        let response = appended(answer)?;
        self.notice_loss(&beat, &response);
        Ok(match response {
            AppendEntriesResponse::Success => {
                self.matched = self.matched.max(beat.before);
                self.links.answered.note(self.target);
                AppendEntriesResponse::Success
            }
            // Of what was asked earlier, and of a log that has grown since.
            AppendEntriesResponse::Conflict if beat.before != before || self.matched >= before => {
                AppendEntriesResponse::Success
            }
            said => said,
        })
    }

    /// Forgets what the other node had if it now lacks it: its disk has gone back to an earlier state. Raft then sends it again.
    fn notice_loss(&mut self, sent: &Sending, response: &AppendEntriesResponse) {
        if sent.was_matched
            && matches!(response, AppendEntriesResponse::Conflict)
            && !planted::has(Bug::IgnoresLostEntries)
            && let Some(matched) = self.matched.take()
        {
            tracing::warn!(
                node = self.target,
                had = matched.index,
                "the node has lost entries that it had acknowledged; sending them again"
            );
        }
    }

    /// Sends as much of a request as goes at once.
    fn send_portion(&mut self, mut request: AppendEntriesRequest<RaftTypes>) -> Sending {
        // Raft asks for another message when the last of these entries is committed.
        let is_told_later = request.leader_commit < request.entries.last().map(|it| it.log_id);
        if is_told_later && self.commit_told.elapsed() < COMMIT_INTERVAL {
            request.leader_commit = None;
        } else {
            self.commit_told = Instant::now();
        }
        let mut bytes = 0;
        let fit = request.entries.iter().take_while(|entry| {
            bytes += entry_bytes(entry);
            bytes <= self.bytes_next
        });
        let count = fit.count().max(1);
        request.entries.truncate(count);
        let bytes: usize = request.entries.iter().map(entry_bytes).sum();
        let seconds = u32::try_from(bytes / BYTES_A_SECOND).unwrap_or(u32::MAX);
        let within = SENDING.saturating_mul(seconds.saturating_add(1));
        self.send(request, within * 2_u32.pow(self.lost.min(DOUBLED_MAX)))
    }

    /// Whether entries were under way while nothing came through, and have no answer though signs of life have one again.
    fn is_gone(&self, sending: &Sending) -> bool {
        self.reopened.is_some_and(|(silent, answered)| {
            sending.began < silent && answered.elapsed() > REOPENED
        })
    }

    fn pace(&mut self, took: Duration) {
        if took > SLOW {
            self.bytes_next = (self.bytes_next / 2).max(BYTES_MIN);
        } else if took < QUICK {
            self.bytes_next = (self.bytes_next * 2).min(BYTES_MAX);
        }
    }

    async fn append(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse, CallError> {
        if self.links.log.hang().is_long() {
            // Raft does not stop before the disk lets it. The other node is to elect another leader meanwhile.
            return Err(failed(&hangs()));
        }
        let began = Instant::now();
        let until = began + option.soft_ttl();
        if request.entries.is_empty() {
            if self.entries_follow(request.prev_log_id).await {
                return Ok(AppendEntriesResponse::Success);
            }
            // Raft sends an empty message only after an entry that the node has acknowledged, maybe to another link.
            self.matched = self.matched.max(request.prev_log_id);
            return self.live(request, until).await;
        }
        let (vote, before) = (request.vote, request.prev_log_id);
        let wanted = request.entries.last().map(|entry| entry.log_id);
        if request.leader_commit > wanted && self.interrupted.elapsed() > INTERRUPT_INTERVAL {
            self.interrupted = began;
            return Err(under_way());
        }
        let sign = AppendEntriesRequest {
            vote,
            prev_log_id: before,
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        };
        let same = |sending: &Sending| sending.vote == vote && sending.before == before;
        let mut sending = match self.sending.take().filter(same) {
            Some(sending) => sending,
            None => self.send_portion(request),
        };
        let quick = timeout_at(began + option.soft_ttl() / 4, &mut sending.answer).await;
        let is_open = match quick {
            Ok(answer) => return self.sent(&sending, answer, wanted),
            // Kept here from now on: this future may be dropped at any point below.
            Err(_) => {
                self.sending = Some(sending);
                match before {
                    // Nothing is known of its log, so nothing can be said of it.
                    None => None,
                    Some(_) => Some(self.live(sign, until).await),
                }
            }
        };
        if let Some(Ok(refusal)) = is_open
            && refusal != AppendEntriesResponse::Success
        {
            self.sending = None;
            return Ok(refusal);
        }
        if let Some(mut sending) = self.sending.take() {
            match timeout_at(until, &mut sending.answer).await {
                Ok(answer) => return self.sent(&sending, answer, wanted),
                // Or it is slow, and less goes through at once.
                Err(_) if self.is_gone(&sending) => self.pace(2 * SLOW),
                Err(_) => self.sending = Some(sending),
            }
        }
        Err(under_way())
    }
}

impl RaftNetworkV2<RaftTypes> for Link {
    type SnapshotData = Copy;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, CallError> {
        let (before, last) = (request.prev_log_id, request.last_log_id());
        let response = self.append(request, option).await;
        if let Err(RPCError::Unreachable(_)) = response {
            sleep(self.links.heartbeat).await;
        }
        Ok(match response? {
            AppendEntriesResponse::Success => Ok(last),
            AppendEntriesResponse::PartialSuccess(upto) => Ok(upto.min(last)),
            AppendEntriesResponse::Conflict => Err(AppendError::Conflict {
                log_id: before.ok_or_else(|| failed(&NoAnswer::Lost))?,
                hint: None,
            }),
            AppendEntriesResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, CallError> {
        let envelope = self.envelope(Request::Vote(request, Some(self.links.incarnation)));
        match ask(&self.links.wire, self.target, envelope, option.hard_ttl()).await {
            Ok(Response::Vote(response)) => Ok(response),
            Ok(_) => Err(failed(&NoAnswer::Lost)),
            Err(error) => Err(failed(&error)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let Copy(Source::Own(copy)) = snapshot.snapshot else {
            let none = NoAnswer::NotSent("there is no copy to send".into());
            return Err(NetworkError::new(&none).into());
        };
        let offer = Offer {
            links: &self.links,
            target: self.target,
            incarnation: self.incarnation,
            vote,
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            ended = offer.make(copy) => ended
                .map(SnapshotResponse::new)
                .map_err(|error| Unreachable::new(&error).into()),
        }
    }

    /// Raft would also pause while entries are under way, so the calls above make their own pauses.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::ZERO)))
    }
}

impl Link {
    /// What became of entries, for a request that may have had more of them.
    fn sent(
        &mut self,
        sending: &Sending,
        answer: Called,
        wanted: Option<LogId>,
    ) -> Result<AppendEntriesResponse, CallError> {
        self.lost = match &answer {
            Ok(_) | Err(NoAnswer::NotSent(_)) => 0,
            Err(NoAnswer::Lost) => self.lost + 1,
        };
        let response = appended(answer)?;
        self.notice_loss(sending, &response);
        self.pace(sending.began.elapsed());
        if matches!(response, AppendEntriesResponse::Success) {
            self.matched = self.matched.max(sending.last);
            self.accepted = Some(Instant::now());
            self.links.answered.note(self.target);
        }
        Ok(match response {
            AppendEntriesResponse::Success if sending.last != wanted => {
                AppendEntriesResponse::PartialSuccess(sending.last)
            }
            other => other,
        })
    }
}

fn appended(answer: Called) -> Result<AppendEntriesResponse, CallError> {
    match answer {
        Ok(Response::Append(response)) => Ok(response),
        Ok(_) => Err(failed(&NoAnswer::Lost)),
        Err(error) => Err(failed(&error)),
    }
}

/// Why nothing is sent any more.
pub(super) fn hangs() -> NoAnswer {
    NoAnswer::NotSent("the disk of this node hangs".into())
}

/// With a pause before the next try where the node was not reached.
fn failed(error: &NoAnswer) -> CallError {
    match error {
        NoAnswer::NotSent(_) => RPCError::Unreachable(Unreachable::new(error)),
        NoAnswer::Lost => RPCError::Network(NetworkError::new(error)),
    }
}

/// Raft asks again, and then waits for the same.
fn under_way() -> CallError {
    RPCError::Network(NetworkError::new(&UnderWay))
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("still in progress")]
struct UnderWay;
