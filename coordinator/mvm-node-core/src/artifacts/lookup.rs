//! Reads an attempt's artifacts from the node that has them, for routes and the node's own worker.

use std::io;

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{BoxStream, FuturesUnordered, try_unfold},
};
use mvm_queue_core::{Attempt, FencingToken, JobId, node_worker_name};
use serde::de::DeserializeOwned;

use super::{Artifacts, Kind, Part, Request, StoredFile};
use crate::store::Store;

/// A node that may have the files is down, or cannot read its disk.
#[derive(Debug, thiserror::Error)]
#[error("could not read the artifacts on node {node}: {error}")]
pub(crate) struct NodeError {
    pub(crate) node: u64,
    pub(crate) error: io::Error,
}

impl Artifacts {
    /// The list is empty if no node has files of the attempt.
    pub(crate) async fn index<S: Store>(
        &self,
        store: &S,
        job: &JobId,
        attempt: &Attempt,
    ) -> Result<mvm_api_core::Artifacts, NodeError> {
        let non_empty = |files: Vec<StoredFile>| (!files.is_empty()).then_some(files);
        let found = self.locate(store, job, attempt, Part::List, non_empty);
        let (_, files) = found.await?.unwrap_or_default();
        let mut index = mvm_api_core::Artifacts::default();
        for file in files {
            if file.executable {
                index.executables.insert(file.artifact.path.clone());
            }
            index.artifacts.push(file.artifact);
        }
        Ok(index)
    }

    /// Returns the size and the content of a file, if a node has it.
    pub(crate) async fn open<S: Store>(
        &self,
        store: &S,
        job: &JobId,
        attempt: &Attempt,
        kind: Kind,
        path: &str,
    ) -> Result<Option<(u64, BoxStream<'static, io::Result<Bytes>>)>, NodeError> {
        let part = kind.part(Part::Size(path.to_owned()));
        let found = self.locate(store, job, attempt, part, |bytes: Option<u64>| bytes);
        let Some((node, bytes)) = found.await? else {
            return Ok(None);
        };
        let (artifacts, job, path) = (self.clone(), job.clone(), path.to_owned());
        let attempt = attempt.token;
        let pieces = try_unfold(0, move |offset| {
            let (artifacts, job) = (artifacts.clone(), job.clone());
            let part = kind.part(Part::Piece(path.clone(), offset));
            async move {
                if offset >= bytes {
                    return io::Result::Ok(None);
                }
                let piece = artifacts.ask(node, Request { job, attempt, part }).await?;
                let next = offset + piece.len() as u64;
                Ok(Some((piece, next)))
            }
        });
        Ok(Some((bytes, pieces.boxed())))
    }

    pub(crate) async fn ask_json<T: DeserializeOwned>(
        &self,
        node: u64,
        job: &JobId,
        attempt: FencingToken,
        part: Part,
    ) -> Result<T, NodeError> {
        let job = job.clone();
        let json = self.ask(node, Request { job, attempt, part }).await;
        json.and_then(|json| Ok(serde_json::from_slice(&json)?))
            .map_err(|error| NodeError { node, error })
    }

    /// Returns the first node whose response passes `select`. A remote worker may have sent its
    /// files to any node, so there are none only if all nodes say so. The files of a node's own
    /// worker are elsewhere only after a handover, so other nodes' errors do not count for them.
    async fn locate<S: Store, T: DeserializeOwned, U>(
        &self,
        store: &S,
        job: &JobId,
        attempt: &Attempt,
        part: Part,
        select: fn(T) -> Option<U>,
    ) -> Result<Option<(u64, U)>, NodeError> {
        let nodes = Vec::from_iter(store.status().await.members.iter().map(|it| it.id));
        let has_home = !is_remote(attempt) && nodes.contains(&attempt.node);
        let mut responses = FuturesUnordered::new();
        for node in nodes {
            let response = self.ask_json(node, job, attempt.token, part.clone());
            responses.push(async move { (node, response.await) });
        }
        let mut result = Ok(None);
        while let Some((node, response)) = responses.next().await {
            match response.map(select) {
                Ok(Some(found)) => return Ok(Some((node, found))),
                Ok(None) => {}
                Err(_) if has_home && node != attempt.node => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

/// A remote worker's attempt has the node through which it claimed.
pub(crate) fn is_remote(attempt: &Attempt) -> bool {
    attempt.worker != node_worker_name(attempt.node)
}
