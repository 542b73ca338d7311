//! What a node knows of its cluster, and what its own worker does.

use mvm_p2p::Ticket;
use serde::Deserialize;
use serde_json::json;

use crate::{
    calls::Client,
    error::ClientError,
    exchange::Call,
    view::{ClusterView, RemoteWorker, WorkerView},
};

impl Client {
    /// The cluster as one node sees it, which may be cut off: [`Client::only`] chooses the node.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        self.read(Call::get(["cluster"])).await
    }

    /// The worker of the node that answers: [`Client::only`] chooses the node.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn worker(&self) -> Result<WorkerView, ClientError> {
        self.read(Call::get(["api", "v1", "node"])).await
    }

    /// The workers that have made contact with the node that answers, since it started.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn remote_workers(&self) -> Result<Vec<RemoteWorker>, ClientError> {
        #[derive(Deserialize)]
        struct Workers {
            workers: Vec<RemoteWorker>,
        }
        match self.read(Call::get(["api", "v1", "workers"])).await {
            Ok(Workers { workers }) => Ok(workers),
            Err(ClientError::Refused { problem, .. }) if problem.lacks_route() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// The ticket for the node that answers alone; nothing if it accepts no peer-to-peer connections.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn ticket(&self) -> Result<Option<Ticket>, ClientError> {
        #[derive(Deserialize)]
        struct Answer {
            ticket: Option<String>,
        }
        let text = match self.read(Call::get(["api", "v1", "node", "ticket"])).await {
            Ok(Answer { ticket }) => ticket,
            Err(ClientError::Refused { problem, .. }) if problem.lacks_route() => None,
            Err(error) => return Err(error),
        };
        let parsed = text.map(|text| text.parse::<Ticket>()).transpose();
        parsed.map_err(|error| ClientError::Violation {
            server: self.answered_last().clone(),
            detail: error.to_string(),
        })
    }

    /// Has the worker of the node that answers take no more jobs, or take them again.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn drain(&self, draining: bool) -> Result<WorkerView, ClientError> {
        let body = json!({ "draining": draining });
        let path = ["api", "v1", "node", "drain"];
        Ok(self.write(&path, Some(&body)).await?.1)
    }
}
