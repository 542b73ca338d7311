//! The job queue as a remote worker sees it: the routes of any node.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use mvm_client::{Claimed, Client, ClientError, Offer};
use mvm_job_core::order::artifacts_folder;
use mvm_node_core::worker::{
    ArtifactTransfer, Assignment, Directive, Failure, InputSource, Queue, Update,
};
use mvm_queue_core::{FencingToken, JobId, OutputChunk, RawClaim, Report, RequestId};
use parking_lot::Mutex;

use super::contact::ClusterContact;

/// The time for which a worker keeps to the routes of older nodes after a newer one was refused.
const FALLBACK_TIME: Duration = Duration::from_secs(30);

/// A node waits 10 s for a body, and may then forward it.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(15);

/// A queue that forwards each operation to the cluster over HTTP.
pub(super) struct RemoteQueue {
    contact: Arc<ClusterContact>,
    data_dir: PathBuf,
    fell_back_at: Mutex<Option<Instant>>,
}

impl RemoteQueue {
    pub(super) const fn new(contact: Arc<ClusterContact>, data_dir: PathBuf) -> Self {
        Self {
            contact,
            data_dir,
            fell_back_at: Mutex::new(None),
        }
    }

    /// Sends a request that an older node or a proxy may refuse. Returns `None` if the caller must
    /// fall back to the routes that all nodes have.
    async fn try_newer_route<T>(
        &self,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<Option<T>, Failure> {
        let fell_back_at = *self.fell_back_at.lock();
        if fell_back_at.is_some_and(|at| at.elapsed() < FALLBACK_TIME) {
            return Ok(None);
        }
        match request.await {
            Ok(response) => Ok(Some(response)),
            Err(ClientError::Refused { problem, .. }) if !matches!(problem.status, 409 | 507) => {
                tracing::debug!(%problem, "falling back to the routes of older nodes");
                *self.fell_back_at.lock() = Some(Instant::now());
                Ok(None)
            }
            Err(error) => Err(failure(&error)),
        }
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
                .take(&offer, false)
                .await;
            let leased = claimed.map_err(|error| failure(&error))?;
            let claims = leased.response.claims.into_iter();
            Ok(claims.map(|it| accept(it, leased.lease_ms)).collect())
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
                Update::Log { .. } | Update::Start | Update::Finish(_) => client,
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

    fn append_log<'a>(
        &'a self,
        // The numbers of chunks make a repetition harmless.
        _request: &'a RequestId,
        RawClaim { job, token, .. }: &'a RawClaim,
        first: u32,
        chunks: &'a [OutputChunk],
    ) -> BoxFuture<'a, Result<u32, Failure>> {
        let chunks: Vec<_> = chunks.iter().map(|it| (it.stream, &*it.bytes)).collect();
        // The uplink may be slow.
        let client = self.contact.client().giving_each(self.lease());
        Box::pin(async move {
            let all = client.append_chunks(job, *token, first, &chunks);
            if chunks.len() > 1
                && let Some(next) = self.try_newer_route(all).await?
            {
                return Ok(next);
            }
            let one = client.append_chunks(job, *token, first, &chunks[..1]);
            one.await.map_err(|error| failure(&error))
        })
    }

    fn finish_and_claim<'a>(
        &'a self,
        request: &'a RequestId,
        RawClaim { job, token, .. }: &'a RawClaim,
        report: Report,
    ) -> BoxFuture<'a, Result<Option<Assignment>, Failure>> {
        let client = self.contact.client().repeating(&request.0);
        let offer = Offer {
            slots: 1,
            ..self.contact.offer.clone()
        };
        let is_started = !offer.kinds.contains(mvm_job_core::KIND);
        Box::pin(async move {
            if !self.contact.learn_members().await {
                return Err(Failure::Unavailable);
            }
            let both = client.finish_and_take(job, *token, &report, &offer, is_started);
            let Some(leased) = self.try_newer_route(both).await? else {
                let finishing = self.update(request, job, *token, Update::Finish(report));
                return finishing.await.map(|_| None);
            };
            let mut ended = leased.response;
            tracing::info!(job = job.0, attempt = token.0, state = %ended.state, "attempt ended");
            let next = ended.claims.pop().map(|it| accept(it, leased.lease_ms));
            Ok(next.map(|claim| Assignment { claim, is_started }))
        })
    }

    fn artifacts<'a>(&'a self, claim: &'a RawClaim) -> Option<ArtifactTransfer<'a>> {
        let RawClaim { job, token, .. } = claim;
        let folder = artifacts_folder(&self.data_dir, job, *token).filter(|it| it.exists())?;
        let worker = &self.contact.offer.worker;
        let location = format!("{} on the worker {worker}", folder.display());
        let upload = Box::pin(async move {
            let client = self.contact.client().giving_each(UPLOAD_TIMEOUT);
            client.upload_artifacts(job, *token, &folder).await?;
            // Deleting the job would not reach this copy. After an error, retention removes it.
            let remove = move || {
                fs::remove_dir_all(&folder)?;
                fs::remove_dir(folder.with_file_name(""))
            };
            let _ = tokio::task::spawn_blocking(remove).await;
            Ok(())
        });
        Some(ArtifactTransfer { location, upload })
    }

    fn output<'a>(&'a self, claim: &'a RawClaim, folder: PathBuf) -> Option<ArtifactTransfer<'a>> {
        let RawClaim { job, token, .. } = claim;
        let location = self.long_output(job, *token, "");
        let upload = Box::pin(async move {
            let client = self.contact.client().giving_each(UPLOAD_TIMEOUT);
            client.upload_files(job, *token, "output", &folder).await
        });
        Some(ArtifactTransfer { location, upload })
    }

    fn inputs(&self) -> Option<Arc<dyn InputSource>> {
        Some(self.contact.clone())
    }

    fn long_output(&self, job: &JobId, token: FencingToken, stream: &str) -> String {
        let (directory, worker) = (self.data_dir.display(), &self.contact.offer.worker);
        format!("{directory}/outputs/{job}/{token}/{stream} on the worker {worker}")
    }
}

fn accept(claimed: Claimed, lease_ms: Option<u64>) -> RawClaim {
    tracing::info!(job = claimed.id.0, attempt = claimed.token.0, "job claimed");
    RawClaim {
        job: claimed.id,
        token: claimed.token,
        submitted_on: claimed.submitted_on,
        // A cluster that stores leases also has the rules for deployments.
        is_deployment: lease_ms.is_some() && mvm_queue_core::is_deployment(&claimed.spec),
        spec: claimed.spec.into(),
        lease_ms,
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
