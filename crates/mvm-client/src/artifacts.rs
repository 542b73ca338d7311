//! The files that attempts have kept. Any node serves them, while the node that has them is up.

use mvm_api_core::{Artifact, Artifacts};
use mvm_queue_core::{FencingToken, JobId};

use crate::{calls::Client, download::Download, error::ClientError, exchange::Call};

impl Client {
    /// Lists an attempt's artifacts.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 404 if there is no such attempt, or a remote
    /// worker ran it and sent none, and with 503 if the node that has them is down.
    pub async fn artifacts(
        &self,
        job: &JobId,
        attempt: FencingToken,
    ) -> Result<Vec<Artifact>, ClientError> {
        let attempt = attempt.to_string();
        let listed: Artifacts = self
            .read(Call::get([
                "api",
                "v1",
                "jobs",
                &job.0,
                "attempts",
                &attempt,
                "artifacts",
            ]))
            .await?;
        Ok(listed.artifacts)
    }

    /// Begins to fetch an artifact.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 404 if the attempt has no such file.
    pub async fn fetch_artifact(
        &self,
        job: &JobId,
        attempt: FencingToken,
        path: &str,
    ) -> Result<Download, ClientError> {
        let attempt = attempt.to_string();
        let segments = [
            "api",
            "v1",
            "jobs",
            &job.0,
            "attempts",
            &attempt,
            "artifacts",
        ]
        .into_iter()
        .chain(path.split('/'));
        self.download(&Call::get(Vec::from_iter(segments))).await
    }
}
