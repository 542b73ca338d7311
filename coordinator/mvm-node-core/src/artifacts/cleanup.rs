//! Removes the artifacts and long output of jobs that are gone, and keeps uploads within limits.
//!
//! A deletion asks all nodes to remove the job's files. The periodic sweep covers nodes that missed
//! the request, and jobs that retention has removed.

use std::{
    fs, io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use mvm_job_core::{order::ARTIFACTS, retention};
use mvm_queue_core::{Answer, JobId, Query};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    Artifacts,
    outputs::{OUTPUTS, Outputs},
};
use crate::{
    consensus::{Barrier, Reading},
    id,
    store::{Deadline, Store},
};

/// The folders of the data directory that have a subfolder for each job.
const FOLDERS: [&str; 2] = [ARTIFACTS, OUTPUTS];
/// A sweep costs one local read for each job that has files.
const SWEEP_PERIOD: Duration = Duration::from_secs(300);
/// The pause while the store is unavailable, as after a start.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Artifacts expire after whole days.
const RETENTION_PERIOD: Duration = Duration::from_secs(3600);

impl Artifacts {
    /// Runs until it is dropped.
    pub(crate) async fn clean_up<S: Store>(self, store: Arc<S>) {
        let Some(data_dir) = &self.data_dir else {
            return;
        };
        let sweeping = async {
            loop {
                let uploads = Arc::clone(&self.uploads);
                run_blocking(data_dir, move |_| Ok(uploads.expire(Instant::now()))).await;
                let swept = sweep(&*store, data_dir).await;
                sleep(swept.map_or(RETRY_DELAY, |()| SWEEP_PERIOD)).await;
            }
        };
        let trimming = async {
            loop {
                let _ = timeout(RETENTION_PERIOD, self.uploads.completed.notified()).await;
                self.announce_files(&*store).await;
                let limits = self.uploads.limits.get();
                run_blocking(data_dir, move |path| retention::enforce(&limits, path)).await;
                run_blocking(data_dir, |path| Outputs::new(path).keep_bound()).await;
            }
        };
        let announcing = async {
            while !self.announce(&*store, false).await {
                sleep(RETRY_DELAY).await;
            }
            // The node's own worker writes files without an upload.
            loop {
                let is_known = self.announce_files(&*store).await;
                sleep(if is_known { SWEEP_PERIOD } else { RETRY_DELAY }).await;
            }
        };
        tokio::join!(sweeping, trimming, announcing);
    }
}

/// Removes all files of a job. Blocks.
pub(super) fn remove(data_dir: &Path, job: &JobId) -> io::Result<()> {
    if !is_node_made(job) {
        return Ok(());
    }
    let results = FOLDERS.map(|folder| fs::remove_dir_all(data_dir.join(folder).join(&job.0)));
    let mut errors = results.into_iter().filter_map(Result::err);
    let error = errors.find(|error| error.kind() != io::ErrorKind::NotFound);
    error.map_or(Ok(()), Err)
}

/// A folder with another name is not ours, and jobs with other ids have no files.
fn is_node_made(job: &JobId) -> bool {
    id::made_at(job).is_some()
}

/// Returns `None` if the store is unavailable.
async fn sweep<S: Store>(store: &S, data_dir: &Path) -> Option<()> {
    for job in run_blocking(data_dir, |path| Ok(jobs_with_files(path))).await? {
        // A replica that is behind lacks new jobs, so its word is not enough.
        if !exists(store, Barrier::Local, &job).await?
            && !exists(store, Barrier::Linearizable, &job).await?
        {
            run_blocking(data_dir, move |path| remove(path, &job)).await;
        }
    }
    Some(())
}

pub(super) fn jobs_with_files(data_dir: &Path) -> Vec<JobId> {
    let folders = FOLDERS
        .iter()
        .filter_map(|folder| fs::read_dir(data_dir.join(folder)).ok());
    let names = folders
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.map(JobId).filter(is_node_made).collect()
}

async fn exists<S: Store>(store: &S, barrier: Barrier, job: &JobId) -> Option<bool> {
    let query = Query::Job { job: job.clone() };
    match store.read(barrier, query, Deadline::starting_now()).await {
        Reading::Done {
            answer: Answer::Job { job },
            ..
        } => Some(job.is_some()),
        Reading::Done { .. } | Reading::Broken { .. } => Some(true),
        Reading::Unavailable { .. } => None,
    }
}

/// Runs a task on the data directory, and logs its error.
async fn run_blocking<T: Send + 'static>(
    data_dir: &Path,
    task: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Option<T> {
    let data_dir = data_dir.to_owned();
    let result = spawn_blocking(move || task(&data_dir)).await.ok()?;
    result
        .inspect_err(|error| tracing::warn!(%error, "could not remove old files of jobs"))
        .ok()
}
