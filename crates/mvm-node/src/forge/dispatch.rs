//! Turns a push into jobs, and cancels those that it supersedes.

use mvm_queue::{Filter, Job, JobId, JobState};

use super::{
    Jobs, Repository, Task,
    task::{Check, key},
    webhook::Push,
};
use crate::store::Store;

/// Returns the push's jobs. `task` is the job that does this.
pub(super) async fn dispatch<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    // All secrets are read before any job is submitted.
    let specs: Vec<_> = repository
        .jobs_for(push)
        .map(|job| Ok((job.name.clone(), job.spec(push)?)))
        .collect::<Result<_, String>>()?;
    // The keys of a branch's jobs begin alike, which tells them from jobs that were submitted by hand.
    let branch_key = key(&[
        push.repository.identity(),
        &push.branch,
        &push.fork.to_string(),
    ]);
    cancel_superseded(jobs, push, &branch_key).await?;
    let mut submitted = Vec::new();
    for (name, mut spec) in specs {
        let job_key = format!("{branch_key}:{}", key(&[&task.0, &name]));
        spec.idempotency_key = Some(job_key.clone());
        // An earlier attempt may have submitted it with another secret, and then the queue would refuse the key.
        let job = match jobs.of_key(job_key).await? {
            Some(job) => job.id,
            None => jobs.submit(spec).await?.0,
        };
        let check = Check {
            repository: push.repository.clone(),
            revision: push.revision.clone(),
            name,
            job: job.clone(),
        };
        jobs.submit(Task::Report(check).spec(&job.0)).await?;
        submitted.push(job);
    }
    Ok(submitted)
}

/// Webhooks may arrive in any order, so a push cancels only the jobs of the commit that it replaces, if that is known.
async fn cancel_superseded<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
    branch_key: &str,
) -> Result<(), String> {
    let superseded = |job: Job| {
        let revision = job.spec.payload["revision"].as_str()?;
        let is_older = revision != push.revision
            && push.before.as_ref().is_none_or(|before| before == revision);
        (is_older && job.spec.idempotency_key?.starts_with(branch_key)).then_some(job.id)
    };
    // In the order in which a job passes through them.
    for state in [JobState::Pending, JobState::Claimed, JobState::InProgress] {
        for job in jobs
            .recent(
                Filter {
                    state: Some(state),
                    ..Filter::default()
                },
                superseded,
            )
            .await?
        {
            jobs.cancel(job, format!("superseded by the push of {}", push.revision))
                .await?;
        }
    }
    Ok(())
}
