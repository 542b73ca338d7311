//! Fetches the artifacts that a machine job needs, before its runner starts.
//!
//! Artifacts are not replicated, so they may be gone. Those of a job that completed are required,
//! and its result has their number. Those of any other job are used if they exist. A deployment
//! requires all that its needs have declared, but `optional_artifacts` may match nothing.

mod source;
#[cfg(test)]
mod tests;
mod tree;

use std::{io, time::Duration};

use mvm_job_core::{KEPT_FIELD, order::UNMATCHED};
use mvm_queue_core::{JobId, JobState};
use mvm_text::{counted, duration::show, quoted};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

pub use self::source::{Content, InputJob, InputSource};
pub(super) use self::{source::NodeInputs, tree::InputTree};

/// The field of a machine job's result with the reason why its artifacts are incomplete.
pub(super) const OMISSION_FIELD: &str = "artifacts_incomplete";

/// The wait for a node with required artifacts. It is short, because the job holds a slot.
const REQUIRED_WAIT: Duration = Duration::from_secs(2 * 60);
/// The wait for other artifacts. The loss of their node is often why their job did not complete.
const OPTIONAL_WAIT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The job's time limit does not count yet.
const TIME_LIMIT: Duration = Duration::from_secs(3600);

/// The reason why a job cannot get its inputs.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    /// Another attempt would fail in the same way.
    #[error("{0}")]
    Permanent(String),
    /// A node or the network may recover.
    #[error("{0}")]
    Unavailable(String),
    /// Another host may succeed.
    #[error("could not prepare the job's inputs: {0}")]
    Host(#[from] io::Error),
}

impl InputError {
    fn unavailable(error: io::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Adds a line to the job's log.
type Log<'a> = &'a (dyn Fn(String) + Sync);

/// Fills `tree` with the artifacts of the jobs `ids`, in which each follows those that it needs.
pub(super) async fn fetch(
    source: &dyn InputSource,
    ids: &[JobId],
    is_deployment: bool,
    tree: InputTree,
    log: Log<'_>,
) -> Result<(), InputError> {
    let mut fetcher = Fetcher {
        source,
        is_deployment,
        tree,
        log,
        merged: Vec::new(),
        optional_wait: OPTIONAL_WAIT,
    };
    let fetching = async {
        for id in ids {
            fetcher.fetch(id).await?;
        }
        Ok(())
    };
    timeout(TIME_LIMIT, fetching).await.unwrap_or_else(|_| {
        Err(InputError::Unavailable(format!(
            "could not fetch the artifacts of the needed jobs within {}",
            show(TIME_LIMIT)
        )))
    })
}

struct Fetcher<'a> {
    source: &'a dyn InputSource,
    is_deployment: bool,
    tree: InputTree,
    log: Log<'a>,
    merged: Vec<Merged>,
    optional_wait: Duration,
}

/// A job whose files are in the tree.
struct Merged {
    id: JobId,
    name: Value,
    label: String,
    /// The labels of the earlier ones that it needs.
    needs: Vec<String>,
}

/// A needed job, as far as it is known.
struct Input<'a> {
    id: &'a JobId,
    label: String,
    is_required: bool,
}

impl Fetcher<'_> {
    /// Fetches one job's artifacts, and waits for nodes that are down.
    async fn fetch(&mut self, id: &JobId) -> Result<(), InputError> {
        let mut input = Input {
            id,
            label: format!("job {id}"),
            is_required: true,
        };
        let mut failing_since = None;
        let cause = loop {
            let staged = self.tree.staged_files();
            let cause = match self.try_fetch(&mut input).await {
                Err(InputError::Unavailable(cause)) => cause,
                result => return result,
            };
            let wait = match input.is_required {
                true => REQUIRED_WAIT,
                false => self.optional_wait,
            };
            let is_first = failing_since.is_none();
            // After progress, this is a new outage.
            failing_since.take_if(|_| self.tree.staged_files() > staged);
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= wait {
                break cause;
            }
            if is_first {
                let (wait, label) = (show(wait), &input.label);
                (self.log)(format!(
                    "waiting up to {wait} for the artifacts of {label}: {cause}"
                ));
            }
            sleep(RETRY_INTERVAL).await;
        };
        let label = input.label;
        if input.is_required {
            return Err(InputError::Unavailable(format!(
                "the artifacts of {label} are unreachable; start their node or run that job again, \
                 and then this one: {cause}"
            )));
        }
        (self.log)(format!(
            "continuing without the artifacts of {label}: {cause}"
        ));
        // One lost node may have run many shards, so the others get only a few retries.
        self.optional_wait = 3 * RETRY_INTERVAL;
        Ok(self.tree.clear_staged().await?)
    }

    /// Returns the labels of the merged jobs that a job needs, directly or not.
    async fn merged_needs(&self, job: &InputJob) -> io::Result<Vec<String>> {
        let ids: Vec<JobId> =
            serde_json::from_value(job.payload["inputs"].clone()).unwrap_or_default();
        let mut labels = Vec::new();
        for id in ids {
            let mut need = self.merged.iter().find(|it| it.id == id);
            // It may have run again since, under another id.
            if need.is_none()
                && let Some(old) = self.source.job(&id).await?
            {
                let name = &old.payload["name"];
                need = self
                    .merged
                    .iter()
                    .find(|it| name.is_string() && it.name == *name);
            }
            if let Some(need) = need {
                labels.push(need.label.clone());
                labels.extend_from_slice(&need.needs);
            }
        }
        labels.sort();
        labels.dedup();
        Ok(labels)
    }

    async fn try_fetch(&mut self, input: &mut Input<'_>) -> Result<(), InputError> {
        let id = input.id;
        let job = self.source.job(id).await.map_err(InputError::unavailable)?;
        let job = job.ok_or_else(|| InputError::Permanent(format!(
            "the needed job {id} does not exist, or was deleted with its artifacts; submit it or \
             push again"
        )))?;
        if let Some(name) = job.payload["name"].as_str() {
            input.label = format!("{} ({id})", quoted(name));
        }
        let needs_all = self.is_deployment && !job.payload["artifacts"][0].is_null();
        input.is_required = needs_all || job.state == JobState::Completed;
        let (label, state) = (&input.label, job.state);
        if !state.is_finished() {
            return Err(InputError::Permanent(format!(
                "{label} has not ended, so it has no artifacts yet; make this job wait for it"
            )));
        }
        if job.payload["artifacts"][0].is_null() && job.payload["report"].is_null() {
            return Ok(());
        }
        // It is unknown if the saving failed, or an older worker ran the job.
        let kept = job.result[KEPT_FIELD].as_u64();
        // The reason is first, because a commit's status is short.
        let incomplete = |why| {
            InputError::Permanent(format!("incomplete inputs: {why}; see the log of {label}"))
        };
        let paths = |key: &str| job.payload[key].as_array().into_iter().flatten();
        let is_optional = |path| paths("optional_artifacts").any(|it| it == path);
        let lacks_all = kept == Some(0) && !paths("artifacts").all(is_optional);
        let omission = job.result[OMISSION_FIELD].as_str();
        match omission.or(lacks_all.then_some(UNMATCHED)) {
            Some(why) if needs_all => return Err(incomplete(why)),
            Some(why) if kept != Some(0) => (self.log)(format!("{label} lacks artifacts: {why}")),
            _ => {}
        }
        if kept == Some(0) {
            (self.log)(format!(
                "{label} has no artifacts: no file matched its patterns"
            ));
            return Ok(());
        }
        if let Some(attempt) = &job.attempt {
            let index = self.source.list(id, attempt).await;
            let index = index.map_err(InputError::unavailable)?;
            let count = index.artifacts.len() as u64;
            let is_uncounted = state == JobState::Completed && kept.is_none();
            if needs_all && is_uncounted && count == 1 && job.payload["report"].is_string() {
                return Err(incomplete("only the report was kept"));
            }
            if count >= kept.unwrap_or(1) {
                self.tree.stage(self.source, id, attempt, &index).await?;
                let needs = self
                    .merged_needs(&job)
                    .await
                    .map_err(InputError::unavailable)?;
                self.tree.merge(label, &needs).await?;
                self.merged.push(Merged {
                    id: id.clone(),
                    name: job.payload["name"].clone(),
                    label: label.clone(),
                    needs,
                });
                let count = counted(count, "artifact", "artifacts");
                (self.log)(match state == JobState::Completed {
                    true => format!("fetched {count} of {label}"),
                    false => format!("fetched {count} of {label}, which ended as {state}"),
                });
                return Ok(());
            }
        }
        if input.is_required {
            return Err(InputError::Permanent(format!(
                "the artifacts of {label} are missing; run that job again, and then this one. They \
                 have expired or were lost, unless its log says that they were not kept or sent"
            )));
        }
        (self.log)(format!(
            "continuing without the artifacts of {label}: it ended as {state}, and has none"
        ));
        Ok(self.tree.clear_staged().await?)
    }
}
