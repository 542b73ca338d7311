//! Submits the jobs of a plan, with their dependencies and their first reports.

use std::collections::BTreeSet;

use mvm_queue_core::{Concurrency, DEPENDENCIES_MAX, DependencyFailure, Job, JobId, JobSpec};

use super::{
    Jobs, Push, Task,
    cancel::SUPERSEDED,
    contents::Plan,
    keys::{Role, commit_of, is_of_push, job_key, name_of, ref_key},
    task::{Check, NOT_STARTED, key},
};
use crate::{
    repository::{PlannedJob, Repository},
    store::Store,
};

/// Collects the current jobs of a push, and submits those that are missing.
pub(super) struct Submitter<'a, S> {
    pub(super) jobs: &'a Jobs<'a, S>,
    pub(super) repository: &'a Repository,
    pub(super) plan: &'a Plan,
    pub(super) push: &'a Push,
    pub(super) push_id: &'a JobId,
    /// The task that does this.
    pub(super) task: &'a JobId,
    pub(super) current: Vec<Job>,
}

/// Submits the jobs of a new push, and returns them. A job for which `runs` is false is shown as
/// cancelled, so that the commit does not look green.
pub(super) async fn submit_push<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    push: &Push,
    plan: &Plan,
    runs: fn(&PlannedJob) -> bool,
) -> Result<Vec<JobId>, String> {
    let mut submitter = Submitter {
        jobs,
        repository,
        plan,
        push,
        push_id: task,
        task,
        current: Vec::new(),
    };
    for job in &plan.jobs {
        let obstacle = (!runs(job)).then(|| SUPERSEDED.to_owned());
        submitter
            .submit(job, job_key(task, push, &job.name), obstacle)
            .await?;
    }
    if let Some(path) = &repository.jobs_file
        && plan.has_file
        && !plan.jobs.is_empty()
        && plan.job(path).is_none()
        && has_file_error(jobs, push, path).await?
    {
        submitter
            .clear_file_error(path, job_key(task, push, path))
            .await?;
    }
    submitter.report(|_| true).await
}

impl<S: Store> Submitter<'_, S> {
    /// Submits a job once for its key. If it cannot start, it is cancelled at once, with the reason.
    pub(super) async fn submit(
        &mut self,
        job: &PlannedJob,
        key: String,
        obstacle: Option<String>,
    ) -> Result<(), String> {
        if let Some(known) = self.jobs.of_key(key.clone()).await? {
            self.current.push(known);
            return Ok(());
        }
        if self.repository.jobs_file.as_ref() == Some(&job.name) {
            let cause = file_error_cause(self.push, &job.name);
            self.jobs
                .submit(self.marker(&job.name).spec(&cause))
                .await?;
        }
        let with_keys = |spec: JobSpec| JobSpec {
            idempotency_key: Some(key),
            concurrency: role(job)
                .concurrency_key(self.push, &job.name)
                .map(|key| Concurrency { key, limit: 1 }),
            ..spec
        };
        let id = match obstacle.map_or_else(|| self.spec(job), Err) {
            Ok(mut spec) => {
                if job.deployment {
                    spec.dependencies.extend(self.gate(&job.name).await?);
                }
                self.jobs.submit(with_keys(spec)).await?.0
            }
            Err(reason) => {
                let spec = with_keys(job.placeholder(self.push_id));
                self.jobs.submit_cancelled(spec, reason).await?
            }
        };
        self.add(&id).await
    }

    /// A status cannot be deleted, so a task that succeeds takes the place of a jobs file's error.
    pub(super) async fn clear_file_error(&mut self, path: &str, key: String) -> Result<(), String> {
        let mut spec = self.marker(path).spec_after(&key, vec![self.task.clone()]);
        spec.idempotency_key = Some(key);
        let id = self.jobs.submit(spec).await?.0;
        self.add(&id).await
    }

    /// Submits the first report of each new job, to run after this task. Returns all jobs.
    pub(super) async fn report(
        &self,
        is_new: impl Fn(&JobId) -> bool,
    ) -> Result<Vec<JobId>, String> {
        let all = Vec::from_iter(self.current.iter().map(|job| job.id.clone()));
        for job in &self.current {
            if !is_new(&job.id) {
                continue;
            }
            let report = Task::Report(Check {
                push: self.push.clone(),
                push_id: Some(self.push_id.clone()),
                name: name_of(job).to_owned(),
                job: job.id.clone(),
                siblings: if all.len() > 1 {
                    all.clone()
                } else {
                    Vec::new()
                },
            });
            self.jobs
                .submit(report.spec_after(&job.id.0, vec![self.task.clone()]))
                .await?;
        }
        Ok(all)
    }

    /// Returns the current runs of the jobs that a job waits for.
    pub(super) fn awaited(&self, job: &PlannedJob) -> Vec<JobId> {
        let names = awaited_names(self.plan, job);
        let awaited = self.current.iter().filter(|it| names.contains(name_of(it)));
        awaited.map(|it| it.id.clone()).collect()
    }

    async fn add(&mut self, id: &JobId) -> Result<(), String> {
        let job = self.jobs.get(id).await?;
        self.current
            .push(job.ok_or("a new job was removed at once")?);
        Ok(())
    }

    fn spec(&self, job: &PlannedJob) -> Result<JobSpec, String> {
        let dependencies = self.awaited(job);
        if dependencies.len() < awaited_names(self.plan, job).len() {
            return Err(format!(
                "{NOT_STARTED}a job that it needs has no result; run it again"
            ));
        }
        let needs = job.all_needs(&self.plan.jobs);
        let is_input = |other: &&Job| {
            let payload = &other.spec.payload;
            needs.contains(name_of(other))
                && (payload["artifacts"][0].is_string() || payload["report"].is_string())
        };
        let inputs = self.current.iter().filter(is_input).map(|it| it.id.clone());
        let spec = job.spec(self.push_id, inputs.collect()).map_err(|problem| {
            tracing::warn!(repository = %self.push.repository, name = job.name, problem, "could not start a job");
            format!("{NOT_STARTED}{problem}")
        })?;
        Ok(JobSpec {
            dependencies,
            on_dependency_failure: match job.always {
                true => DependencyFailure::Run,
                false => DependencyFailure::Cancel,
            },
            ..spec
        })
    }

    /// Returns a task that succeeds once the earlier deployments of this sequence have ended, in any
    /// state. A deployment cannot depend on them itself, because their failure would cancel it.
    async fn gate(&self, name: &str) -> Result<Option<JobId>, String> {
        let ref_key = ref_key(self.push);
        let precedes = |job: Job| {
            let is_of_tags = self.push.tag
                && is_of_push(&job)
                && job.spec.payload["tag"].is_string()
                && Role::of(&job.spec, self.push) == Role::Deployment;
            (name_of(&job) == name && (is_of_tags || commit_of(&job, &ref_key).is_some()))
                .then_some(job.id)
        };
        let earlier = self.jobs.unfinished(precedes).await?;
        let mut gate = None;
        for chunk in earlier.chunks(DEPENDENCIES_MAX - 1) {
            let mut awaited = chunk.to_vec();
            awaited.extend(gate);
            let ids = String::from_iter(awaited.iter().map(|id| id.0.as_str()));
            let spec = self
                .marker(name)
                .spec_after(&format!("gate {} {ids}", self.task), awaited);
            gate = Some(self.jobs.submit(spec).await?.0);
        }
        Ok(gate)
    }

    fn marker(&self, name: &str) -> Task {
        Task::Marker {
            push: self.push.clone(),
            name: name.to_owned(),
        }
    }
}

/// Returns the needs whose end a job waits for. An `always` job in between hides a failure from an
/// ordinary job, but not from a deployment.
pub(super) fn awaited_names(plan: &Plan, job: &PlannedJob) -> BTreeSet<String> {
    job.needs_through(&plan.jobs, |need| {
        job.deployment || job.always || !need.always
    })
}

/// Returns whether any push of this commit had an error for a jobs file with this path.
pub(super) async fn has_file_error<S: Store>(
    jobs: &Jobs<'_, S>,
    push: &Push,
    path: &str,
) -> Result<bool, String> {
    let marker = key(&[&file_error_cause(push, path)]);
    Ok(jobs.of_key(marker).await?.is_some())
}

fn file_error_cause(push: &Push, path: &str) -> String {
    format!(
        "file error {} {} {path}",
        push.repository.identity(),
        push.revision
    )
}

const fn role(job: &PlannedJob) -> Role {
    match (job.deployment, job.needed_by_deployment) {
        (true, _) => Role::Deployment,
        (false, true) => Role::Prerequisite,
        (false, false) => Role::Ordinary,
    }
}
