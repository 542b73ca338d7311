//! The released worker, whose queue returns parsed payloads.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use std::{collections::BTreeSet, io, path::Path, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::BoxFuture;
use mvm_exec::Isolation;
use mvm_job::Machines;
pub use mvm_node_core::worker::{Directive, Failure, Update};
use mvm_queue::Claim;
use mvm_queue_core::{FencingToken, JobId, JobSpec, RawClaim, RequestId};

pub fn kinds(machines: Option<&Machines>) -> BTreeSet<String> {
    mvm_node_core::worker::kinds(machines.cloned().map(Into::into).as_ref())
}

/// The job queue for one worker. [`mvm_node_core::worker::Queue`] states each method's contract.
pub trait Queue: Send + Sync + 'static {
    fn lease(&self) -> Duration;

    fn members(&self) -> Vec<String>;

    fn ready(&self) -> BoxFuture<'_, ()>;

    fn claim<'a>(
        &'a self,
        request: &'a RequestId,
        slots: u32,
    ) -> BoxFuture<'a, Result<Vec<Claim>, Failure>>;

    /// Returns the job to run for a claim. It is called once, before the job starts.
    fn spec(&self, claim: &Claim) -> JobSpec {
        claim.spec.clone()
    }

    fn update<'a>(
        &'a self,
        request: &'a RequestId,
        job: &'a JobId,
        token: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>>;

    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String;
}

/// Runs jobs on this host: see [`mvm_node_core::worker::Worker`].
#[derive(Clone, Debug)]
pub struct Worker(mvm_node_core::worker::Worker);

impl Worker {
    pub fn new(slots: u32, isolation: Isolation, data_dir: &Path) -> io::Result<Self> {
        mvm_node_core::worker::Worker::new(slots, isolation, data_dir).map(Self)
    }

    pub fn with_machines(self, settings: Option<Machines>, data_dir: &Path) -> io::Result<Self> {
        self.0
            .with_machines(settings.map(Into::into), data_dir)
            .map(Self)
    }

    pub async fn trial(&self) -> io::Result<()> {
        self.0.trial().await
    }

    pub fn busy(&self) -> u32 {
        self.0.busy()
    }

    pub async fn stop(&self, grace: Duration) {
        self.0.stop(grace).await;
    }

    #[boxed]
    pub async fn run(&self, queue: Arc<dyn Queue>) {
        self.0.run(Arc::new(QueueAdapter(queue))).await;
    }
}

struct QueueAdapter(Arc<dyn Queue>);

impl mvm_node_core::worker::Queue for QueueAdapter {
    fn lease(&self) -> Duration {
        self.0.lease()
    }

    fn members(&self) -> Vec<String> {
        self.0.members()
    }

    fn ready(&self) -> BoxFuture<'_, ()> {
        self.0.ready()
    }

    fn claim<'a>(
        &'a self,
        request: &'a RequestId,
        slots: u32,
    ) -> BoxFuture<'a, Result<Vec<RawClaim>, Failure>> {
        let convert = |mut claim: Claim| {
            claim.spec = self.0.spec(&claim);
            claim.into()
        };
        Box::pin(async move {
            let claims = self.0.claim(request, slots).await?;
            Ok(claims.into_iter().map(convert).collect())
        })
    }

    fn update<'a>(
        &'a self,
        request: &'a RequestId,
        job: &'a JobId,
        token: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>> {
        self.0.update(request, job, token, update)
    }

    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String {
        self.0.long_output(job, token, stream)
    }
}
