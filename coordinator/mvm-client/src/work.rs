//! What a worker asks for: jobs, and to keep, begin and end them.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{
    Changed, Claimed, Claims, Contact, Finish, FinishAndClaim, FinishedAndClaimed, Held, Leased,
    Logged, NewChunk, NewChunks, Output, Prospect, Renewed,
};
use mvm_queue_core::{FencingToken, JobId, Report, Stream};
use reqwest::Method;
use serde::Serialize;

use crate::{calls::Client, error::ClientError, exchange::Call};

/// What a worker can do.
#[derive(Clone, Debug, Serialize)]
pub struct Offer {
    /// Its name.
    pub worker: String,
    /// How many jobs it takes at most.
    pub slots: u32,
    /// The labels it has.
    pub labels: BTreeSet<String>,
    /// The kinds it can do; none means any.
    pub kinds: BTreeSet<String>,
}

impl Offer {
    fn request(&self, start: bool) -> mvm_api_core::Offer {
        mvm_api_core::Offer {
            worker: self.worker.clone(),
            slots: self.slots,
            labels: self.labels.clone(),
            kinds: self.kinds.clone(),
            start,
        }
    }
}

impl Client {
    /// Tells a node that the worker lives and runs `busy` jobs; the offer has all its slots. Writes nothing to the store.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; a node of an older release [lacks the route](crate::Problem::lacks_route).
    pub async fn announce(&self, offer: &Offer, busy: u32) -> Result<Prospect, ClientError> {
        self.contact(offer, busy, false).await
    }

    /// Does as [`Client::announce`], but the node answers when a job is ready for the worker, or after 2 s.
    ///
    /// # Errors
    ///
    /// See [`Client::announce`].
    pub async fn wait_for_job(&self, offer: &Offer, busy: u32) -> Result<Prospect, ClientError> {
        // The node is silent on purpose.
        self.quiet().contact(offer, busy, true).await
    }

    async fn contact(&self, offer: &Offer, busy: u32, wait: bool) -> Result<Prospect, ClientError> {
        let Offer {
            worker,
            slots,
            labels,
            kinds,
        } = offer.clone();
        let contact = Contact {
            worker,
            slots,
            busy,
            labels,
            kinds,
            wait,
        };
        // It changes no job, so there is no outcome that could be unknown.
        let call = Call {
            method: Method::POST,
            body: serde_json::to_vec(&contact).ok(),
            ..Call::get(["api", "v1", "workers"])
        };
        self.read(call).await
    }

    /// Takes jobs; none if nothing is ready.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn claim(&self, offer: &Offer) -> Result<Vec<Claimed>, ClientError> {
        Ok(self.take(offer, false).await?.response.claims)
    }

    /// Takes jobs that are begun at once, which saves [`Client::start`] for each.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn claim_and_start(&self, offer: &Offer) -> Result<Vec<Claimed>, ClientError> {
        Ok(self.take(offer, true).await?.response.claims)
    }

    /// The whole response of [`Client::claim`]. Only for the command `mvm-ci`.
    #[doc(hidden)]
    pub async fn take(&self, offer: &Offer, start: bool) -> Result<Leased<Claims>, ClientError> {
        let offer = offer.request(start);
        let (_, claims) = self.write(&["api", "v1", "claims"], Some(&offer)).await?;
        Ok(claims)
    }

    /// Begins a job.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 409 if the lease has ended, as for the following.
    pub async fn start(&self, job: &JobId, token: FencingToken) -> Result<Changed, ClientError> {
        self.held(job, "start", &Held { token }).await
    }

    /// Goes on with a job; must be done every few seconds.
    ///
    /// # Errors
    ///
    /// See [`Client::start`].
    pub async fn renew(&self, job: &JobId, token: FencingToken) -> Result<Renewed, ClientError> {
        self.held(job, "renew", &Held { token }).await
    }

    /// Adds at most 45 KiB of output to a job's log. The chunks of an attempt are numbered from 0, and must be sent in order.
    ///
    /// # Errors
    ///
    /// See [`Client::start`]; it is refused with 507 if the leader's disk is nearly full.
    pub async fn append_log(
        &self,
        job: &JobId,
        token: FencingToken,
        number: u32,
        stream: Stream,
        bytes: &[u8],
    ) -> Result<(), ClientError> {
        let chunks = [(stream, bytes)];
        self.append_chunks(job, token, number, &chunks)
            .await
            .map(drop)
    }

    /// Adds chunks as [`Client::append_log`] does, numbered from `first`, in one request of at most
    /// 512 KiB of JSON. Returns the number that the log expects next; send the rest again from there.
    ///
    /// # Errors
    ///
    /// See [`Client::append_log`]. For more than one chunk, a node of an older release
    /// [lacks the route](crate::Problem::lacks_route).
    pub async fn append_chunks(
        &self,
        job: &JobId,
        token: FencingToken,
        first: u32,
        chunks: &[(Stream, &[u8])],
    ) -> Result<u32, ClientError> {
        let logged: Logged = if let [(stream, bytes)] = *chunks {
            let body = Output {
                token,
                number: first,
                stream,
                base64: STANDARD.encode(bytes),
            };
            self.held(job, "log", &body).await?
        } else {
            let chunks = chunks
                .iter()
                .map(|&(stream, bytes)| NewChunk {
                    stream,
                    base64: STANDARD.encode(bytes),
                })
                .collect();
            let body = NewChunks {
                token,
                first,
                chunks,
            };
            self.asking_one().held(job, "chunks", &body).await?
        };
        Ok(logged.next)
    }

    /// Ends a job.
    ///
    /// # Errors
    ///
    /// See [`Client::start`].
    pub async fn finish(
        &self,
        job: &JobId,
        token: FencingToken,
        report: &Report,
    ) -> Result<Changed, ClientError> {
        let body = Finish {
            token,
            report: report.clone(),
        };
        self.held(job, "finish", &body).await
    }

    /// Does [`Client::finish`] and [`Client::claim`] in one write. A refusal claims nothing.
    ///
    /// # Errors
    ///
    /// See [`Client::start`]; a node of an older release
    /// [lacks the route](crate::Problem::lacks_route).
    pub async fn finish_and_claim(
        &self,
        job: &JobId,
        token: FencingToken,
        report: &Report,
        offer: &Offer,
    ) -> Result<(Changed, Vec<Claimed>), ClientError> {
        self.finish_and_take(job, token, report, offer, false)
            .await
            .map(split)
    }

    /// Does [`Client::finish`] and [`Client::claim_and_start`] in one write.
    ///
    /// # Errors
    ///
    /// See [`Client::finish_and_claim`].
    pub async fn finish_and_start_next(
        &self,
        job: &JobId,
        token: FencingToken,
        report: &Report,
        offer: &Offer,
    ) -> Result<(Changed, Vec<Claimed>), ClientError> {
        self.finish_and_take(job, token, report, offer, true)
            .await
            .map(split)
    }

    /// The whole response of [`Client::finish_and_claim`]. Only for the command `mvm-ci`.
    #[doc(hidden)]
    pub async fn finish_and_take(
        &self,
        job: &JobId,
        token: FencingToken,
        report: &Report,
        offer: &Offer,
        start: bool,
    ) -> Result<Leased<FinishedAndClaimed>, ClientError> {
        let body = FinishAndClaim {
            token,
            report: report.clone(),
            offer: offer.request(start),
        };
        self.asking_one().held(job, "finish-and-claim", &body).await
    }

    async fn held<T: serde::de::DeserializeOwned>(
        &self,
        job: &JobId,
        what: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, ClientError> {
        let segments = ["api", "v1", "jobs", &job.0, what];
        Ok(self.write(&segments, Some(body)).await?.1)
    }
}

fn split(leased: Leased<FinishedAndClaimed>) -> (Changed, Vec<Claimed>) {
    let FinishedAndClaimed { id, state, claims } = leased.response;
    (Changed { id, state }, claims)
}
