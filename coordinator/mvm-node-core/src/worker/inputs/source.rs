//! A worker's access to other jobs and their artifacts, and its implementation within a node.

use std::{io, sync::Arc};

use futures_util::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream::BoxStream};
use mvm_api_core::Artifacts;
use mvm_queue_core::{Answer, Attempt, JobId, JobState, Query};
use serde_json::Value;

use crate::{
    artifacts::Kind,
    consensus::{Barrier, Reading},
    store::{Deadline, Store},
};

/// The bytes of an artifact, in pieces.
pub type Content = BoxStream<'static, io::Result<Vec<u8>>>;

/// Reads jobs and artifacts. The worker takes every error as temporary.
pub trait InputSource: Send + Sync {
    /// Returns the current state of a job, if it exists.
    fn job<'a>(&'a self, id: &'a JobId) -> BoxFuture<'a, io::Result<Option<InputJob>>>;

    /// Lists an attempt's artifacts. The list is empty only if no node has any.
    fn list<'a>(
        &'a self,
        id: &'a JobId,
        attempt: &'a Attempt,
    ) -> BoxFuture<'a, io::Result<Artifacts>>;

    /// Begins to read an artifact.
    fn open<'a>(
        &'a self,
        id: &'a JobId,
        attempt: &'a Attempt,
        path: &'a str,
    ) -> BoxFuture<'a, io::Result<Content>>;
}

/// A job whose artifacts another job needs.
pub struct InputJob {
    /// Its state.
    pub state: JobState,
    /// Its payload.
    pub payload: Value,
    /// Its result; null unless it succeeded.
    pub result: Value,
    /// Its last attempt.
    pub attempt: Option<Attempt>,
}

/// The source of a node's own worker.
pub(crate) struct NodeInputs<S> {
    pub(crate) store: Arc<S>,
    pub(crate) artifacts: crate::artifacts::Artifacts,
}

impl<S: Store> InputSource for NodeInputs<S> {
    fn job<'a>(&'a self, id: &'a JobId) -> BoxFuture<'a, io::Result<Option<InputJob>>> {
        Box::pin(async move {
            let job = self.read(Query::Job { job: id.clone() }).await?;
            let attempts = self.read(Query::Attempts { job: id.clone() }).await?;
            let (Answer::Job { job }, Answer::Attempts { mut attempts }) = (job, attempts) else {
                return Err(io::Error::other("the store sent an unexpected answer"));
            };
            Ok(job.map(|job| InputJob {
                state: job.state,
                payload: job.spec.payload.into(),
                result: job.result.map(Value::from).unwrap_or_default(),
                attempt: attempts.pop(),
            }))
        })
    }

    fn list<'a>(
        &'a self,
        id: &'a JobId,
        attempt: &'a Attempt,
    ) -> BoxFuture<'a, io::Result<Artifacts>> {
        Box::pin(async move {
            let index = self.artifacts.index(&*self.store, id, attempt).await;
            index.map_err(io::Error::other)
        })
    }

    fn open<'a>(
        &'a self,
        id: &'a JobId,
        attempt: &'a Attempt,
        path: &'a str,
    ) -> BoxFuture<'a, io::Result<Content>> {
        Box::pin(async move {
            let found = self
                .artifacts
                .open(&*self.store, id, attempt, Kind::Artifacts, path)
                .await;
            let (_, pieces) = found
                .map_err(io::Error::other)?
                .ok_or(io::ErrorKind::NotFound)?;
            Ok(pieces.map_ok(Vec::from).boxed())
        })
    }
}

impl<S: Store> NodeInputs<S> {
    async fn read(&self, query: Query) -> io::Result<Answer> {
        let (barrier, deadline) = (Barrier::Linearizable, Deadline::starting_now());
        match self.store.read(barrier, query, deadline).await {
            Reading::Done { answer, .. } => Ok(answer),
            Reading::Unavailable { cause } => Err(io::Error::other(cause.to_string())),
            Reading::Broken { detail } => Err(io::Error::other(detail)),
        }
    }
}
