//! The queue of a node's own worker: the node's store.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use mvm_queue_core::{
    Answer, Change, Command, Effect, FencingToken, JobId, JobSpec, Query, RawClaim, RequestId,
};
use tokio::time::Instant;

use super::{Directive, Failure, Offer, POLL_INTERVAL, Queue, Update};
use crate::{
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
        let ready =
            |Offer { labels, kinds }| until_ready(&*self.store, Query::Ready { labels, kinds });
        self.offer.follow(ready).boxed()
    }

    fn offers(&self, job: &JobSpec) -> bool {
        self.offer.get().covers(job)
    }

    fn claim<'a>(
        &'a self,
        request: &'a RequestId,
        slots: u32,
    ) -> BoxFuture<'a, Result<Vec<RawClaim>, Failure>> {
        let Offer { labels, kinds } = self.offer.get();
        let change = Change::Claim {
            node: self.node,
            worker: format!("node{}", self.node),
            slots,
            labels,
            kinds,
            start: false,
        };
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

    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String {
        format!("/api/v1/jobs/{job}/attempts/{token}/{stream}")
    }
}

impl<S: Store> LocalQueue<S> {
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

/// Waits until this node's replica has a job for a [`Query::Ready`].
pub(crate) async fn until_ready<S: Store>(store: &S, query: Query) {
    loop {
        let looked = Instant::now();
        let reading = store.read(Barrier::Local, query.clone(), Deadline::starting_now());
        let seen = match reading.await {
            Reading::Done {
                answer: Answer::Ready { count: 1.. },
                ..
            } => return,
            Reading::Done { log_index, .. } => log_index,
            // A store that is not open yet has applied nothing.
            Reading::Unavailable { .. } | Reading::Broken { .. } => 0,
        };
        store.applied(seen).await;
        tokio::time::sleep_until(looked + POLL_INTERVAL).await;
    }
}
