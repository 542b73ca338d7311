//! What a worker asks for: jobs, and to keep, begin and end them.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mvm_api_core::{
    Changed, Claimed, Claims, Contact, Finish, Held, Logged, Output, Prospect, Renewed,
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
        self.take(offer, false).await
    }

    /// Takes jobs that are begun at once, which saves [`Client::start`] for each.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn claim_and_start(&self, offer: &Offer) -> Result<Vec<Claimed>, ClientError> {
        self.take(offer, true).await
    }

    async fn take(&self, offer: &Offer, start: bool) -> Result<Vec<Claimed>, ClientError> {
        let Offer {
            worker,
            slots,
            labels,
            kinds,
        } = offer.clone();
        let offer = mvm_api_core::Offer {
            worker,
            slots,
            labels,
            kinds,
            start,
        };
        let (_, claims): (_, Claims) = self.write(&["api", "v1", "claims"], Some(&offer)).await?;
        Ok(claims.claims)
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
        let base64 = STANDARD.encode(bytes);
        let body = Output {
            token,
            number,
            stream,
            base64,
        };
        self.held::<Logged>(job, "log", &body).await.map(drop)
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
