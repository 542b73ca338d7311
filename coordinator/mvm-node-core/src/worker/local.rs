//! The queue of a node's own worker: the node's store.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use mvm_queue_core::{
    Answer, CHUNK_BYTES_MAX, Change, Command, Effect, FencingToken, JobId, JobSpec, LOG_CHUNKS_MAX,
    OutputChunk, Query, RawClaim, Report, RequestId,
};
use tokio::time::Instant;

use super::{
    Assignment, Directive, Failure, InputSource, Offer, POLL_INTERVAL, Queue, Update,
    inputs::NodeInputs,
};
use crate::{
    artifacts::Artifacts,
    config::Member,
    consensus::{Barrier, Proposal, Reading, Unavailable},
    id,
    reload::Live,
    store::{Deadline, Store},
};

/// A node's store, as its own worker uses it.
#[derive(Debug)]
pub(crate) struct LocalQueue<S> {
    pub(crate) store: Arc<S>,
    pub(crate) node: u64,
    pub(crate) offer: Live<Offer>,
    pub(crate) members: Live<Vec<Member>>,
    pub(crate) lease: Duration,
    pub(crate) artifacts: Artifacts,
}

impl<S: Store> Queue for LocalQueue<S> {
    fn lease(&self) -> Duration {
        self.lease
    }

    fn members(&self) -> Vec<String> {
        let members = self.members.get();
        let known = members.iter().filter(|member| !member.host.is_empty());
        known.map(Member::http).collect()
    }

    fn ready(&self) -> BoxFuture<'_, ()> {
        let ready = |offer: Offer| until_ready(&*self.store, offer.ready());
        self.offer.follow(ready).map(drop).boxed()
    }

    fn offers(&self, job: &JobSpec) -> bool {
        self.offer.get().covers(job)
    }

    fn claim<'a>(
        &'a self,
        request: &'a RequestId,
        slots: u32,
    ) -> BoxFuture<'a, Result<Vec<RawClaim>, Failure>> {
        let change = self.claim_change(slots, false);
        Box::pin(async move {
            match self.propose(request, change).await? {
                Effect::Claimed { claims } => Ok(claims),
                _ => Err(Failure::Refused),
            }
        })
    }

    fn update<'a>(
        &'a self,
        request: &'a RequestId,
        job: &'a JobId,
        token: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>> {
        let job = job.clone();
        let change = match update {
            Update::Start => Change::Start { job, token },
            Update::Renew => Change::Renew { job, token },
            Update::Log {
                number,
                stream,
                bytes,
            } => Change::Log {
                job,
                token,
                number,
                stream,
                bytes,
            },
            Update::Finish(report) => Change::Finish { job, token, report },
        };
        Box::pin(async move {
            Ok(match self.propose(request, change).await? {
                Effect::Renewed { cancel: true, .. } => Directive::Cancel,
                _ => Directive::Continue,
            })
        })
    }

    fn append_log<'a>(
        &'a self,
        request: &'a RequestId,
        claim: &'a RawClaim,
        first: u32,
        chunks: &'a [OutputChunk],
    ) -> BoxFuture<'a, Result<u32, Failure>> {
        let request = RequestId(format!("{}-{}", request.0, chunks.len()));
        let change = log_change(&claim.job, claim.token, first, chunks);
        Box::pin(async move {
            match self.propose(&request, change).await? {
                Effect::Logged { next, .. } => Ok(next),
                _ => Err(Failure::Refused),
            }
        })
    }

    fn finish_and_claim<'a>(
        &'a self,
        request: &'a RequestId,
        claim: &'a RawClaim,
        report: Report,
    ) -> BoxFuture<'a, Result<Option<Assignment>, Failure>> {
        let (job, token) = (claim.job.clone(), claim.token);
        let next = self.claim_change(1, true);
        let is_started = matches!(next, Change::Claim { start: true, .. });
        let changes = vec![Change::Finish { job, token, report }, next];
        Box::pin(async move {
            if let Effect::All { mut outcomes } =
                self.propose(request, Change::All { changes }).await?
                && let Some(Ok(Effect::Claimed { mut claims })) = outcomes.pop()
            {
                return Ok(claims.pop().map(|claim| Assignment { claim, is_started }));
            }
            Err(Failure::Refused)
        })
    }

    fn inputs(&self) -> Option<Arc<dyn InputSource>> {
        let (store, artifacts) = (Arc::clone(&self.store), self.artifacts.clone());
        Some(Arc::new(NodeInputs { store, artifacts }))
    }

    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String {
        crate::artifacts::outputs::href(job, token, stream)
    }
}

impl<S: Store> LocalQueue<S> {
    fn claim_change(&self, slots: u32, may_start: bool) -> Change {
        let offer = self.offer.get();
        let start = may_start && !offer.kinds.contains(mvm_job_core::KIND);
        offer.claim(self.node, slots, self.lease, start)
    }

    async fn propose(&self, request: &RequestId, change: Change) -> Result<Effect, Failure> {
        let is_renewal = matches!(change, Change::Renew { .. });
        let command = Command {
            request: request.clone(),
            at: id::now(),
            change,
        };
        let proposing = self.store.propose(command, Deadline::starting_now());
        match self.store.metrics().store.proposal(proposing).await {
            Proposal::Committed { effect } => Ok(effect),
            Proposal::Rejected { .. } => Err(Failure::Refused),
            Proposal::Broken { detail } => {
                tracing::error!(detail, request = request.0, "a worker's change failed");
                // A job is not given up for one renewal.
                Err(if is_renewal {
                    Failure::Unknown
                } else {
                    Failure::Refused
                })
            }
            Proposal::Unavailable {
                cause: Unavailable::NoRoom { .. },
            } => Err(Failure::NoRoom),
            Proposal::Unavailable { .. } => Err(Failure::Unavailable),
            Proposal::Unknown => Err(Failure::Unknown),
        }
    }
}

/// Returns the change that adds as many of `chunks` to a log as one write can hold.
pub(crate) fn log_change(
    job: &JobId,
    token: FencingToken,
    first: u32,
    chunks: &[OutputChunk],
) -> Change {
    let (job, mut bytes) = (job.clone(), 0);
    if let [chunk] = chunks {
        return Change::Log {
            job,
            token,
            number: first,
            stream: chunk.stream,
            bytes: chunk.bytes.clone(),
        };
    }
    let fitting = chunks.iter().take(LOG_CHUNKS_MAX).take_while(|chunk| {
        bytes += chunk.bytes.len();
        bytes <= CHUNK_BYTES_MAX
    });
    Change::LogChunks {
        job,
        token,
        first,
        chunks: fitting.cloned().collect(),
    }
}

/// Waits until this node's replica has jobs for a [`Query::Ready`], and returns their number.
pub(crate) async fn until_ready<S: Store>(store: &S, query: Query) -> u64 {
    loop {
        let looked = Instant::now();
        let reading = store.read(Barrier::Local, query.clone(), Deadline::starting_now());
        let seen = match reading.await {
            Reading::Done {
                answer: Answer::Ready { count: count @ 1.. },
                ..
            } => return count,
            Reading::Done { log_index, .. } => log_index,
            // A store that is not open yet has applied nothing.
            Reading::Unavailable { .. } | Reading::Broken { .. } => 0,
        };
        store.applied(seen).await;
        tokio::time::sleep_until(looked + POLL_INTERVAL).await;
    }
}
