//! Finds the jobs of a push, and the runs of a job, by their keys.

use std::collections::{BTreeSet, VecDeque};

use mvm_queue_core::{Job, JobId, JobState, Lookup, is_deployment};

use crate::{
    Push, TASK_KIND, Task, World,
    keys::{name_of, ref_key, rerun_key},
    task::{Check, jobs_in_result, key, pull_request_cause},
};

impl dyn World + '_ {
    /// Returns the check of a push's job, from its first report. Only nodes create reports, so this
    /// is the trusted source of a job's repository, ref and commit.
    pub async fn check_of(&self, job: &JobId) -> Result<Option<Check>, String> {
        let first = self.of_key(key(&[&job.0])).await?;
        Ok(first.and_then(|first| {
            let mut check = Task::of(&first.spec)?.into_check()?;
            check.push_id = check.push_id.or(first.spec.dependencies.first().cloned());
            // The report that follows a task has such a key too.
            (check.job == *job).then_some(check)
        }))
    }

    /// Has a job's status posted again, once for each cause.
    pub async fn announce(&self, job: &JobId, cause: &str) -> Result<(), String> {
        if let Some(check) = self.check_of(job).await? {
            self.submit(Task::Progress(check).spec(&format!("{cause} {job}")))
                .await?;
        }
        Ok(())
    }

    /// Returns the jobs of a push's ref that have not ended, the newest first.
    pub(crate) async fn unfinished(&self, push: &Push) -> Result<Vec<Job>, String> {
        let mut jobs = self.find(Lookup::UnfinishedOfGroup(ref_key(push))).await?;
        jobs.retain(|job| job.spec.kind != TASK_KIND);
        Ok(jobs)
    }

    /// Returns the deployments among them that have not begun.
    pub(crate) async fn undeployed(&self, push: &Push) -> Result<Vec<Job>, String> {
        let mut jobs = self.unfinished(push).await?;
        jobs.retain(|job| is_deployment(&job.spec) && job.state != JobState::InProgress);
        Ok(jobs)
    }

    /// Returns the jobs of a push's task, once it has ended.
    pub(crate) async fn started_by(&self, task: &JobId) -> Result<Vec<JobId>, String> {
        Ok(self
            .get(task)
            .await?
            .as_ref()
            .map(jobs_in_result)
            .unwrap_or_default())
    }

    /// Returns the number of a pull request whose event came after the push's own.
    pub(crate) async fn pull_request_of(&self, push_id: &JobId) -> Result<Option<u64>, String> {
        let marker = self.of_key(key(&[&pull_request_cause(push_id)])).await?;
        Ok(marker.and_then(|marker| Task::of(&marker.spec)?.push().pull_request))
    }

    /// Returns the job of a key, and the runs that followed it.
    pub(crate) async fn runs(&self, push: &Push, mut key: String) -> Result<Vec<Job>, String> {
        let mut runs = Vec::new();
        while let Some(job) = self.of_key(key).await? {
            key = rerun_key(push, &job.id);
            runs.push(job);
        }
        Ok(runs)
    }

    /// Returns the latest run of a job that was run again.
    pub(crate) async fn replacement(
        &self,
        push: &Push,
        job: &JobId,
    ) -> Result<Option<Job>, String> {
        Ok(self.runs(push, rerun_key(push, job)).await?.pop())
    }

    /// Returns the latest run of each job of a push, as far as they are kept.
    pub(crate) async fn current_jobs(&self, check: &Check) -> Result<Vec<Job>, String> {
        let mut open = VecDeque::from(self.started_by(check.push_id()).await?);
        open.extend(check.siblings.clone());
        open.push_back(check.job.clone());
        let (mut seen, mut current) = (BTreeSet::new(), Vec::new());
        let mut removed: Vec<(String, JobId)> = Vec::new();
        while let Some(id) = open.pop_front() {
            if !seen.insert(id.clone()) {
                continue;
            }
            match self.replacement(&check.push, &id).await? {
                None => match self.get(&id).await? {
                    Some(job) => current.push(job),
                    None => removed.extend(self.check_of(&id).await?.map(|it| (it.name, id))),
                },
                Some(latest) => {
                    // A rerun may have added jobs to the push.
                    let its_check = self.check_of(&latest.id).await?;
                    open.extend(its_check.map(|it| it.siblings).unwrap_or_default());
                    open.push_front(latest.id);
                }
            }
        }
        // If the latest run was deleted, the one before it is no result either.
        current.retain(|job| {
            !removed
                .iter()
                .any(|(name, id)| name == name_of(job) && *id > job.id)
        });
        Ok(current)
    }
}
