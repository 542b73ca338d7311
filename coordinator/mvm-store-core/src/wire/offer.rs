//! The leader's side of sending a copy of the database to a node that lacks entries which the log no longer has.
//!
//! The other node's side is in [`super::fetch`].

use std::{collections::HashMap, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{
    AppendEntriesResponse, Envelope, Links, NoAnswer, Progress, Request, Response, ask,
    heartbeat_request,
    link::{SILENCE, hangs},
};
use crate::{
    blocking::aside,
    database::OwnCopy,
    types::{Incarnation, Vote},
};

/// A node that fetches a copy may be silent for so long.
const FETCHING_SILENCE: Duration = Duration::from_secs(60);
/// The pause after a copy that failed. It doubles with each further failure, so many times.
const PAUSE: Duration = Duration::from_secs(1);
const DOUBLED_MAX: u32 = 5;

/// For each node whose last copy failed: the reason, and how many failed in a row.
#[derive(Debug, Default)]
pub(crate) struct CopyFailures(Mutex<HashMap<u64, (String, u32)>>);

impl CopyFailures {
    /// Why the node has not got its copy.
    pub(crate) fn reason(&self, node: u64) -> Option<String> {
        self.0.lock().get(&node).map(|(reason, _)| reason.clone())
    }

    /// Notes a failure, and returns the pause before the next try.
    fn add(&self, node: u64, reason: String) -> Duration {
        let mut failures = self.0.lock();
        let before = failures.get(&node).map_or(0, |(_, count)| *count);
        failures.insert(node, (reason, before.saturating_add(1)));
        PAUSE * 2_u32.pow(before.min(DOUBLED_MAX))
    }
}

/// One try to get a copy to one node.
pub(super) struct Offer<'a> {
    pub(super) links: &'a Links,
    pub(super) target: u64,
    pub(super) incarnation: Incarnation,
    pub(super) vote: Vote,
}

/// Why the node has no copy.
enum Failure {
    /// It does not answer.
    Away,
    /// This node or that one could not write the copy.
    Failed(String),
}

impl Offer<'_> {
    /// Has the other node fetch the copy, waits until it has installed it, and returns its vote.
    ///
    /// After an error Raft tries again at once, with a new copy. So the error is returned only when that is worthwhile, and the
    /// copy is dropped first: while it exists, it keeps the log and the write-ahead log from shrinking.
    pub(super) async fn make(&self, copy: Arc<OwnCopy>) -> Result<Vote, NoAnswer> {
        let failures = &self.links.copy_failures;
        let pause = match self.send(copy).await {
            Ok(vote) => {
                failures.0.lock().remove(&self.target);
                return Ok(vote);
            }
            Err(Failure::Away) => Duration::ZERO,
            Err(Failure::Failed(reason)) => {
                tracing::warn!(node = self.target, reason, "could not send the database");
                failures.add(self.target, reason)
            }
        };
        let until = Instant::now() + pause;
        loop {
            sleep(self.links.heartbeat).await;
            match self
                .ask(Request::Append(heartbeat_request(self.vote)))
                .await
            {
                Ok(Response::Append(AppendEntriesResponse::HigherVote(vote))) => return Ok(vote),
                Ok(_) if Instant::now() >= until => {
                    return Err(NoAnswer::NotSent("a new copy is needed".into()));
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn send(&self, copy: Arc<OwnCopy>) -> Result<Vote, Failure> {
        let mut making = pin!(async {
            let (copy, free_bytes) = (Arc::clone(&copy), self.links.log.free_bytes().await);
            aside(move || copy.make(free_bytes)).await
        });
        let mut made = None;
        let mut heard: Option<Instant> = None;
        let mut next = Instant::now();
        loop {
            let asked = match &made {
                Some(copy) => Request::Fetch {
                    vote: self.vote,
                    copy: Clone::clone(copy),
                },
                // A follower that hears nothing of its leader meanwhile would elect another.
                None => Request::Append(heartbeat_request(self.vote)),
            };
            next += self.links.heartbeat;
            match self.ask(asked).await {
                Ok(
                    Response::Fetch(Progress::Ended(vote))
                    | Response::Append(AppendEntriesResponse::HigherVote(vote)),
                ) => return Ok(vote),
                Ok(Response::Fetch(Progress::Failed(detail))) => {
                    return Err(Failure::Failed(format!("node {}: {detail}", self.target)));
                }
                Ok(_) => heard = Some(Instant::now()),
                Err(_) if heard.is_none_or(|heard| heard.elapsed() > FETCHING_SILENCE) => {
                    return Err(Failure::Away);
                }
                Err(_) => {}
            }
            if made.is_some() {
                sleep_until(next).await;
            } else if let Ok(done) = timeout_at(next, &mut making).await {
                let failed = |detail| format!("the leader, node {}: {detail}", self.links.node);
                made = Some(done.map_err(failed).map_err(Failure::Failed)?);
            }
            next = next.max(Instant::now());
        }
    }

    async fn ask(&self, asked: Request) -> Result<Response, NoAnswer> {
        if self.links.log.hang().is_long() {
            // The other node is to elect another leader meanwhile.
            return Err(hangs());
        }
        let envelope = Envelope {
            from: self.links.node,
            to: Some(self.incarnation),
            asked,
        };
        ask(&self.links.wire, self.target, envelope, SILENCE).await
    }
}
