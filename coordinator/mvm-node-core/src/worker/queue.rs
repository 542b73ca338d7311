//! A worker's interface to the job queue. It is implemented for a node's own store
//! ([`super::local`]) and for a client of a cluster.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use mvm_queue_core::{
    FencingToken, JobId, JobSpec, OutputChunk, RawClaim, Report, RequestId, Stream,
};

use super::InputSource;

/// The job queue, for one worker with its name and labels.
///
/// A change is repeated under the same `request` until it is decided, and must then be applied
/// once. Any future may be dropped.
pub trait Queue: Send + Sync + 'static {
    /// Returns the time that a claim lasts without a renewal, unless the claim states it.
    fn lease(&self) -> Duration;

    /// The members of the cluster as `HOST:PORT`; known once [`Queue::ready`] has returned.
    fn members(&self) -> Vec<String>;

    /// Waits until a job may be ready for this worker, without a write to the store.
    fn ready(&self) -> BoxFuture<'_, ()>;

    /// Claims at most `slots` jobs.
    fn claim<'a>(
        &'a self,
        request: &'a RequestId,
        slots: u32,
    ) -> BoxFuture<'a, Result<Vec<RawClaim>, Failure>>;

    /// Whether the worker would still claim this job, after any reload.
    fn offers(&self, _job: &JobSpec) -> bool {
        true
    }

    /// Reports on a claimed job.
    fn update<'a>(
        &'a self,
        request: &'a RequestId,
        job: &'a JobId,
        token: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>>;

    /// Adds the first of `chunks` to a job's log under the number `first`, and as many of the others
    /// as it can. Returns the number that the log expects next.
    ///
    /// `chunks` is not empty. A repetition of `request` may have more or fewer of them.
    fn append_log<'a>(
        &'a self,
        request: &'a RequestId,
        claim: &'a RawClaim,
        first: u32,
        chunks: &'a [OutputChunk],
    ) -> BoxFuture<'a, Result<u32, Failure>> {
        let update = Update::Log {
            number: first,
            stream: chunks[0].stream,
            bytes: chunks[0].bytes.clone(),
        };
        let updating = self.update(request, &claim.job, claim.token, update);
        Box::pin(async move { updating.await.map(|_| first + 1) })
    }

    /// Finishes a job, and claims one for its slot if that is possible in the same write.
    fn finish_and_claim<'a>(
        &'a self,
        request: &'a RequestId,
        claim: &'a RawClaim,
        report: Report,
    ) -> BoxFuture<'a, Result<Option<Assignment>, Failure>> {
        let updating = self.update(request, &claim.job, claim.token, Update::Finish(report));
        Box::pin(async move { updating.await.map(|_| None) })
    }

    /// Returns the upload of an attempt's artifacts, if it has any that are not on a node yet.
    fn artifacts<'a>(&'a self, _claim: &'a RawClaim) -> Option<ArtifactTransfer<'a>> {
        None
    }

    /// Returns the upload of an attempt's long output in `folder`, unless that is on a node.
    fn output<'a>(
        &'a self,
        _claim: &'a RawClaim,
        _folder: PathBuf,
    ) -> Option<ArtifactTransfer<'a>> {
        None
    }

    /// Returns the access to the artifacts of other jobs. Without it, a job with inputs fails.
    fn inputs(&self) -> Option<Arc<dyn InputSource>> {
        None
    }

    /// Returns the location of the output that the worker keeps on disk, for readers of the log.
    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String;
}

/// A job that a worker has claimed.
#[derive(Debug)]
pub struct Assignment {
    /// The job and its token.
    pub claim: RawClaim,
    /// Whether the claim has started it. A machine job must start only after its preparation.
    pub is_started: bool,
}

/// Files that must be sent to a node.
pub struct ArtifactTransfer<'a> {
    /// Their location until then, for readers of the log.
    pub location: String,
    /// Sends them.
    pub upload: BoxFuture<'a, io::Result<()>>,
}

/// A worker's report on a job that it holds.
#[derive(Clone, Debug)]
pub enum Update {
    /// The work has started.
    Start,
    /// Renews the lease.
    Renew,
    /// A chunk of output.
    Log {
        /// The chunk's number, from 0 in each attempt.
        number: u32,
        /// The output stream.
        stream: Stream,
        /// The output.
        bytes: Vec<u8>,
    },
    /// The work has ended.
    Finish(Report),
}

/// The cluster's instruction to a job's worker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Directive {
    /// Keep running the job.
    Continue,
    /// Stop the job. Only a renewal returns this.
    Cancel,
}

/// The reason why a change did not succeed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// It will never be applied; for a job, the claim has ended.
    Refused,
    /// It was not applied, because the leader's disk is nearly full.
    NoRoom,
    /// It was not applied this time.
    Unavailable,
    /// It may have been applied.
    Unknown,
}
