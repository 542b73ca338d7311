//! Submitting, reading and changing jobs. Following them is in [`crate::follow`], lists in [`crate::list`].

use mvm_api_core::{Attempts, Changed, Chunk, JobRead, Log, Rerun, Stats};
use mvm_queue_core::{Attempt, FencingToken, JobId, JobSpec, Stream};
use reqwest::StatusCode;

use crate::{
    calls::Client,
    download::Download,
    error::ClientError,
    exchange::Call,
    view::{Consistency, JobView, Submitted},
};

const NOTHING: Option<&()> = None;

impl Client {
    /// Submits a job; once it is answered, the job is on the disks of a majority.
    ///
    /// # Errors
    ///
    /// See [`ClientError`], as for all calls.
    pub async fn submit(&self, spec: &JobSpec) -> Result<Submitted, ClientError> {
        let written = self.write(&["api", "v1", "jobs"], Some(spec)).await;
        let (
            status,
            mvm_api_core::Submitted {
                id,
                state,
                waits_for,
            },
        ) = written.map_err(|mut error| {
            // The job is known by its own key, which the one of the request stands in for.
            if let (ClientError::OutcomeUnknown { key, .. }, Some(own)) =
                (&mut error, &spec.idempotency_key)
            {
                key.clone_from(own);
            }
            error
        })?;
        Ok(Submitted {
            id,
            state,
            waits_for,
            existing: status == StatusCode::OK,
        })
    }

    /// One job.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 404 if there is no such job.
    pub async fn job(&self, job: &JobId, consistency: Consistency) -> Result<JobView, ClientError> {
        let mut call = Call::get(["api", "v1", "jobs", &job.0]);
        call.query.extend(consistency.query());
        Ok(self.read::<JobRead>(call).await?.job.into())
    }

    /// The attempts at a job, the first one first.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 404 if there is no such job.
    pub async fn attempts(&self, job: &JobId) -> Result<Vec<Attempt>, ClientError> {
        let call = Call::get(["api", "v1", "jobs", &job.0, "attempts"]);
        Ok(self.read::<Attempts>(call).await?.attempts)
    }

    /// A page of the log of an attempt, from a chunk's number on. Behind the last chunk it is empty.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 404 if there is no such job.
    pub async fn log(
        &self,
        job: &JobId,
        attempt: FencingToken,
        from: u32,
    ) -> Result<Vec<Chunk>, ClientError> {
        let mut call = Call::get(["api", "v1", "jobs", &job.0, "log"]);
        call.query = vec![("attempt", attempt.to_string()), ("from", from.to_string())];
        Ok(self.read::<Log>(call).await?.chunks)
    }

    /// Begins to fetch output that is longer than the log; nothing if none is on the node's disk.
    ///
    /// [`Client::only`] must choose the node on which the attempt ran, if it ran on a member.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn long_output(
        &self,
        job: &JobId,
        attempt: FencingToken,
        stream: Stream,
    ) -> Result<Option<Download>, ClientError> {
        let attempt = attempt.to_string();
        let stream = match stream {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        };
        let call = Call::get(["api", "v1", "jobs", &job.0, "attempts", &attempt, stream]);
        match self.download(&call).await {
            Err(ClientError::Refused { problem, .. }) if problem.status == 404 => Ok(None),
            other => other.map(Some),
        }
    }

    /// Cancels a job: a pending one at once, one that a worker holds when its worker has stopped it.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 409 if the job has ended.
    pub async fn cancel(&self, job: &JobId) -> Result<Changed, ClientError> {
        self.change(job, "cancel").await
    }

    /// Tries a failed or dead job again. The job of a push may become a new one, with another id.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 409 if the job is not failed or dead.
    pub async fn retry(&self, job: &JobId) -> Result<Changed, ClientError> {
        self.change(job, "retry").await
    }

    /// Runs a finished job again, and returns the new job.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 409 if the job has not ended or cannot run again, as
    /// when a newer push has replaced its commit.
    pub async fn rerun(&self, job: &JobId) -> Result<Changed, ClientError> {
        self.send_rerun(job, Rerun { force: false }).await
    }

    /// Does the same as [`Client::rerun`], also for a commit that was replaced.
    ///
    /// # Errors
    ///
    /// See [`Client::rerun`].
    pub async fn force_rerun(&self, job: &JobId) -> Result<Changed, ClientError> {
        self.send_rerun(job, Rerun { force: true }).await
    }

    async fn send_rerun(&self, job: &JobId, body: Rerun) -> Result<Changed, ClientError> {
        let segments = ["api", "v1", "jobs", &job.0, "rerun"];
        Ok(self.write(&segments, Some(&body)).await?.1)
    }

    /// Lets a held deployment start, or frees the target of one whose outcome is unknown.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 409 for any other job.
    pub async fn release(&self, job: &JobId) -> Result<Changed, ClientError> {
        self.change(job, "release").await
    }

    /// Deletes a job with its attempts, output and artifacts.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 409 if the job has not ended.
    pub async fn delete_job(&self, job: &JobId) -> Result<(), ClientError> {
        self.delete(&["api", "v1", "jobs", &job.0]).await
    }

    async fn change(&self, job: &JobId, how: &str) -> Result<Changed, ClientError> {
        let segments = ["api", "v1", "jobs", &job.0, how];
        Ok(self.write(&segments, NOTHING).await?.1)
    }

    /// How many jobs there are in each state.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn stats(&self, consistency: Consistency) -> Result<Stats, ClientError> {
        let mut call = Call::get(["api", "v1", "stats"]);
        call.query.extend(consistency.query());
        self.read(call).await
    }
}
