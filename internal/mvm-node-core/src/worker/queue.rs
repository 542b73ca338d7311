//! What a worker needs of the job queue. A node's own store is one ([`super::local`]); a client of a cluster is another.

use std::time::Duration;

use futures_util::future::BoxFuture;
use mvm_queue_core::{FencingToken, JobId, RawClaim, Report, RequestId, Stream};

/// The job queue, for one worker with its name and labels.
///
/// A change is repeated under the same `request` until it is decided, and must then be applied once. Any future may be dropped.
pub trait Queue: Send + Sync + 'static {
    /// How long a claim lasts without a renewal.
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

    /// Reports on a claimed job.
    fn update<'a>(
        &'a self,
        request: &'a RequestId,
        job: &'a JobId,
        token: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>>;

    /// Tells a reader of the log where the output is that the worker keeps on its disk.
    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String;
}

/// What a worker reports on a job that it holds.
#[derive(Clone, Debug)]
pub enum Update {
    /// Its work has begun.
    Start,
    /// The worker lives.
    Renew,
    /// It has written output.
    Log {
        /// The chunk's number, from 0 in each attempt.
        number: u32,
        /// Where it comes from.
        stream: Stream,
        /// The output.
        bytes: Vec<u8>,
    },
    /// Its work has ended.
    Finish(Report),
}

/// What the cluster wants of a job's worker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Directive {
    /// Nothing new.
    Continue,
    /// Stop the job. Only the answer to a renewal says this.
    Cancel,
}

/// Why a change did not succeed.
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
