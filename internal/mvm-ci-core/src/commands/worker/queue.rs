//! The job queue as a remote worker sees it: the routes of any node.

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use mvm_client::{Client, ClientError, Offer};
use mvm_node_core::worker::{Directive, Failure, Queue, Update};
use mvm_queue_core::{FencingToken, JobId, RawClaim, RequestId};

use super::contact::ClusterContact;

/// A queue that forwards each operation to the cluster over HTTP.
pub(super) struct RemoteQueue {
    contact: Arc<ClusterContact>,
    data_dir: PathBuf,
}

impl RemoteQueue {
    pub(super) const fn new(contact: Arc<ClusterContact>, data_dir: PathBuf) -> Self {
        Self { contact, data_dir }
    }
}

impl Queue for RemoteQueue {
    fn lease(&self) -> Duration {
        self.contact.lease()
    }

    fn members(&self) -> Vec<String> {
        self.contact.members()
    }

    fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.contact.job_is_ready())
    }

    fn claim<'a>(
        &'a self,
        request: &'a RequestId,
        slots: u32,
    ) -> BoxFuture<'a, Result<Vec<RawClaim>, Failure>> {
        Box::pin(async move {
            let offer = Offer {
                slots,
                ..self.contact.offer.clone()
            };
            let claimed = self
                .contact
                .client()
                .repeating(&request.0)
                .claim(&offer)
                .await;
            let claims = claimed.map_err(|error| failure(&error))?.into_iter();
            let claims = claims.map(|claimed| {
                tracing::info!(job = claimed.id.0, attempt = claimed.token.0, "job claimed");
                RawClaim {
                    job: claimed.id,
                    token: claimed.token,
                    submitted_on: claimed.submitted_on,
                    spec: claimed.spec.into(),
                }
            });
            Ok(claims.collect())
        })
    }

    fn update<'a>(
        &'a self,
        request: &'a RequestId,
        job: &'a JobId,
        token: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>> {
        Box::pin(async move {
            let client = self.contact.client().repeating(&request.0);
            let is_renewal = matches!(update, Update::Renew);
            let client = match update {
                // A silent node must leave time to renew at the next one.
                Update::Renew => client.giving_each(self.lease() / 3),
                // The uplink may be slow.
                Update::Log { .. } => client.giving_each(self.lease()),
                Update::Start | Update::Finish(_) => client,
            };
            send(&client, job, token, update)
                .await
                .map_err(|error| match error {
                    // A job is not given up for one renewal that failed in a node.
                    ClientError::Refused { problem, .. } if is_renewal && problem.status == 500 => {
                        Failure::Unknown
                    }
                    other => failure(&other),
                })
        })
    }

    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String {
        let (directory, worker) = (self.data_dir.display(), &self.contact.offer.worker);
        format!("{directory}/outputs/{job}/{token}/{stream} on the worker {worker}")
    }
}

async fn send(
    client: &Client,
    job: &JobId,
    token: FencingToken,
    update: Update,
) -> Result<Directive, ClientError> {
    match update {
        Update::Start => drop(client.start(job, token).await?),
        Update::Renew => {
            if client.renew(job, token).await?.cancel {
                return Ok(Directive::Cancel);
            }
        }
        Update::Log {
            number,
            stream,
            bytes,
        } => {
            client
                .append_log(job, token, number, stream, &bytes)
                .await?
        }
        Update::Finish(report) => {
            let state = client.finish(job, token, &report).await?.state;
            tracing::info!(job = job.0, attempt = token.0, %state, "attempt ended");
        }
    }
    Ok(Directive::Continue)
}

/// Classifies a failed request. Only a node's rejection of the request itself is final: a proxy's
/// error, or a token that one node lacks, must not abandon a job.
fn failure(error: &ClientError) -> Failure {
    tracing::debug!(%error, "a change failed");
    match error {
        ClientError::Refused { problem, .. }
            if problem.is_from_node() && !problem.lacks_route() =>
        {
            match problem.status {
                507 => Failure::NoRoom,
                // An earlier attempt of the same call may have been applied by another node.
                401 | 403 | 408 | 429 => Failure::Unknown,
                _ => {
                    tracing::warn!(%error, "the cluster refused a change");
                    Failure::Refused
                }
            }
        }
        ClientError::Unreachable { .. } => Failure::Unavailable,
        ClientError::Refused { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Violation { .. } => Failure::Unknown,
    }
}
