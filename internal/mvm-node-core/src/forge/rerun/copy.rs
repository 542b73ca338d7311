//! Copies a job that belongs to no push.

use mvm_queue_core::{Effect, Job, JobId, JobSpec, Refusal, RequestId};
use serde_json::json;

use super::RerunError;
use crate::{forge::Jobs, id, store::Store};

/// Returns the new job, or an earlier copy that has not ended.
pub(super) async fn copy<S: Store>(
    jobs: &Jobs<'_, S>,
    job: Job,
    request: &RequestId,
) -> Result<JobId, RerunError> {
    let previous = match latest_copy(jobs, &job.id).await? {
        Some(copy) if !copy.state.is_finished() => return Ok(copy.id),
        Some(copy) => copy.id,
        None => job.id.clone(),
    };
    let mut spec = JobSpec {
        idempotency_key: Some(copy_key(&previous)),
        run_after_ms: None,
        ..job.spec
    };
    for dependency in std::mem::take(&mut spec.dependencies) {
        let latest = match latest_copy(jobs, &dependency).await? {
            Some(copy) => copy.id,
            // The job has run, so a dependency that is no longer kept was satisfied.
            None if job.claimed_by.is_some() && jobs.get(&dependency).await?.is_none() => continue,
            None => dependency.clone(),
        };
        if spec.kind == mvm_job_core::KIND
            && let Some(inputs) = spec
                .payload
                .get_mut("inputs")
                .and_then(|it| it.as_array_mut())
            && let Some(input) = inputs.iter_mut().find(|input| **input == dependency.0)
        {
            *input = json!(latest);
        }
        if !spec.dependencies.contains(&latest) {
            spec.dependencies.push(latest);
        }
    }
    let change = jobs.submission(jobs.ids.job_of(&spec, id::now()), spec);
    match jobs.propose_as(request.clone(), change).await? {
        Ok(Effect::Submitted { job, .. }) => Ok(job),
        // This request has made a copy, which has ended since.
        Err(Refusal::KeyReused) if previous != job.id => Ok(previous),
        Err(refusal) => Err(RerunError::Queue(refusal)),
        Ok(_) => Err("the store sent an unexpected answer".to_owned().into()),
    }
}

async fn latest_copy<S: Store>(jobs: &Jobs<'_, S>, job: &JobId) -> Result<Option<Job>, String> {
    let (mut key, mut latest) = (copy_key(job), None);
    while let Some(copy) = jobs.of_key(key).await? {
        key = copy_key(&copy.id);
        latest = Some(copy);
    }
    Ok(latest)
}

fn copy_key(job: &JobId) -> String {
    format!("mvm-ci.rerun:{job}")
}
