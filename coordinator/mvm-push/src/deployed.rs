//! The replicated record of the commit that each target has. It outlasts the jobs.

use mvm_job_core::RepositoryUrl;
use mvm_queue_core::{Change, JobId, JobState, Refusal, UnixMillis};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Push, Turn, World, keys::target_key, results::is_unknown, started_by, task::key};

/// A named target, or one job of a target without a name.
#[derive(Debug, Deserialize, Serialize)]
pub struct Deployed {
    /// The target's name.
    pub target: Option<String>,
    /// The last deployment that began and has ended.
    pub last: Deployment,
    /// The last one that passed.
    pub passed: Option<Deployment>,
}

/// A deployment that has ended.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Deployment {
    /// Its job, which may no longer be kept.
    pub job: JobId,
    /// The job's name.
    pub name: String,
    /// The commit and its ref.
    pub push: Push,
    /// The job's final state, or `None` if its outcome is unknown.
    pub state: Option<JobState>,
    /// The time of its end.
    pub ended_at_ms: UnixMillis,
    /// The user who has started it, if it is manual.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_by: Option<String>,
}

/// Returns the targets of a repository, the most recently changed first.
pub async fn deployed(
    world: &dyn World,
    repository: &RepositoryUrl,
) -> Result<Vec<Deployed>, String> {
    let records = world.records(&set(repository)).await?;
    let mut all: Vec<Deployed> = records
        .values()
        .filter_map(|text| serde_json::from_str(text).ok())
        .collect();
    all.sort_by_key(|it| std::cmp::Reverse(it.last.ended_at_ms));
    Ok(all)
}

/// Records the end of a deployment. The turns of a target do this one at a time.
pub(crate) async fn record(world: &dyn World, push: &Push, turn: &Turn) -> Result<(), String> {
    let Some(job) = world.get(&turn.job).await? else {
        return Ok(());
    };
    if !world.was_started(&job.id).await? {
        return Ok(());
    }
    let last = Deployment {
        state: (!is_unknown(&job)).then_some(job.state),
        started_by: started_by(&job).map(String::from),
        job: job.id,
        name: turn.deployment.clone(),
        push: push.clone(),
        ended_at_ms: job.updated_at_ms,
    };
    let mut new = Deployed {
        target: turn.target.clone(),
        passed: (job.state == JobState::Completed).then(|| last.clone()),
        last,
    };
    let set = set(&push.repository);
    if let Some(text) = world.record(&set, &new.key()).await?
        && let Ok(old) = serde_json::from_str::<Deployed>(&text)
    {
        // A turn that is tried again may come after the next one.
        new.passed = new
            .passed
            .into_iter()
            .chain(old.passed)
            .max_by_key(|it| it.job.clone());
        new.last = std::cmp::max_by_key(new.last, old.last, |it| it.job.clone());
    }
    let change = Change::SetRecord {
        set: set.clone(),
        key: new.key(),
        value: Some(json!(new).to_string()),
    };
    // The targets of deleted branches make room.
    while let Err(Refusal::RecordsFull) = world.propose(change.clone()).await?
        && let Some(oldest) = deployed(world, &push.repository).await?.pop()
    {
        world.set_record(&set, oldest.key(), None).await?;
    }
    Ok(())
}

impl Deployed {
    fn key(&self) -> String {
        let target = target_key(&self.last.push, self.target.as_deref());
        match self.target {
            Some(_) => target,
            None => key(&[&target, &self.last.name]),
        }
    }
}

fn set(repository: &RepositoryUrl) -> String {
    format!("forge/targets/{}", key(&[repository.identity()]))
}
