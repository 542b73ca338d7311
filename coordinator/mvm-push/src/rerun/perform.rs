//! Replaces a push's job, and the jobs that depend on its result, by today's plan.

use mvm_job_core::MachineJob;
use mvm_queue_core::{Job, JobId, JobState};
use mvm_text::quoted;
use serde_json::{Value, json};

use super::RerunError;
use crate::{
    forge::{
        Jobs,
        contents::{Plan, plan},
        dispatch::{head, history},
        heads,
        keys::{Role, job_key, name_of, rerun_key},
        refs::Kind,
        report::failed_dependency,
        submit::{Submitter, awaited_names, has_file_error},
        tags::later_release,
        task::{Check, NOT_STARTED},
    },
    repository::{NO_COMMIT, PlannedJob, Repository},
    store::Store,
};

/// Performs a [`Task::Rerun`](crate::forge::Task::Rerun). Its result has the new job or the refusal.
pub(in crate::forge) async fn perform<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    task: &JobId,
    check: &Check,
    force: bool,
) -> Result<Value, String> {
    let rerun = Rerun::read(jobs, repository, check).await?;
    let result = match rerun.permit(force).await {
        Ok(()) => Ok(rerun.submit(task).await?),
        Err(RerunError::Unavailable(problem)) => return Err(problem),
        Err(refusal) => Err(refusal),
    };
    Ok(json!(result))
}

/// A job that is to run again, with the state of its push.
pub(super) struct Rerun<'a, S> {
    jobs: &'a Jobs<'a, S>,
    repository: &'a Repository,
    check: &'a Check,
    plan: Plan,
    current: Vec<Job>,
    /// Whether the job stands for the jobs file.
    is_file: bool,
}

impl<'a, S: Store> Rerun<'a, S> {
    pub(super) async fn read(
        jobs: &'a Jobs<'a, S>,
        repository: &'a Repository,
        check: &'a Check,
    ) -> Result<Self, String> {
        Ok(Self {
            plan: plan(jobs, repository, &check.push).await?,
            current: jobs.current_jobs(check).await?,
            is_file: has_file_error(jobs, &check.push, &check.name).await?,
            jobs,
            repository,
            check,
        })
    }

    pub(super) async fn permit(&self, force: bool) -> Result<(), RerunError> {
        let Check {
            push, name, job, ..
        } = self.check;
        let refuse = |reason: String| Err(RerunError::Refused(reason));
        let old = match self.run_of(name) {
            // An earlier attempt has begun the work, which must be completed.
            Some(run) if run.id != *job => return Ok(()),
            Some(run) if run.state.is_finished() => run,
            _ => return refuse(format!("job {job} was retried or removed meanwhile")),
        };
        let today = self.plan.job(name);
        if today.is_none() && (!self.is_file || self.plan.jobs.is_empty()) {
            return refuse(format!(
                "the job {} is no longer defined for {}",
                quoted(name),
                quoted(&push.branch)
            ));
        }
        if let Some(today) = today.filter(|today| !today.always) {
            let needs = awaited_names(&self.plan, today);
            if let Some(need) = self
                .current
                .iter()
                .find(|run| needs.contains(name_of(run)) && cannot_succeed(run))
            {
                return refuse(format!(
                    "it needs {}, which did not succeed; run job {} again first",
                    quoted(name_of(need)),
                    need.id
                ));
            }
        }
        let needs = today
            .map(|today| today.all_needs(&self.plan.jobs))
            .unwrap_or_default();
        if let Some(need) = self.plan.jobs.iter().find(|it| {
            !force && it.deployment && needs.contains(&it.name) && self.run_of(&it.name).is_none()
        }) {
            return Err(RerunError::Replaced(format!(
                "it needs the deployment {}, which has no stored result and would run too",
                quoted(&need.name)
            )));
        }
        let deploys =
            today.is_some_and(|it| it.deployment) || Role::of(&old.spec, push) == Role::Deployment;
        if force || (!deploys && matches!(old.state, JobState::Failed | JobState::Dead)) {
            return Ok(());
        }
        match self.replaced(deploys.then_some(name.as_str())).await? {
            Some(cause) => Err(RerunError::Replaced(cause)),
            None => Ok(()),
        }
    }

    /// Returns the new job. Each decision follows from the stored jobs, so a later attempt continues
    /// where this one stops.
    async fn submit(&self, task: &JobId) -> Result<JobId, String> {
        let Check {
            push, name, job, ..
        } = self.check;
        let push_id = self.check.push_id();
        let mut submitter = Submitter {
            jobs: self.jobs,
            repository: self.repository,
            plan: &self.plan,
            push,
            push_id,
            task,
            current: Vec::new(),
        };
        let is_open = self.run_of(name).is_some_and(|run| run.id == *job);
        let today = self.plan.job(name);
        let needs = today
            .map(|today| today.all_needs(&self.plan.jobs))
            .unwrap_or_default();
        for planned in &self.plan.jobs {
            let is_named = planned.name == *name;
            let first_key = job_key(push_id, push, &planned.name);
            let follows = planned.all_needs(&self.plan.jobs).contains(name);
            let key = match self.run_of(&planned.name) {
                Some(run) if is_named && is_open => Some(rerun_key(push, &run.id)),
                Some(run) if follows && is_outdated(run, planned, &submitter.awaited(planned)) => {
                    Some(rerun_key(push, &run.id))
                }
                // Its artifacts would conflict with those of the job that replaces its input.
                Some(run)
                    if needs.contains(&planned.name)
                        && !planned.deployment
                        && self.has_lost_input(run).await? =>
                {
                    Some(rerun_key(push, &run.id))
                }
                Some(run) => {
                    submitter.current.push(run.clone());
                    None
                }
                None if self.is_file || needs.contains(&planned.name) => {
                    match self.jobs.runs(push, first_key.clone()).await?.pop() {
                        // An earlier attempt has submitted it.
                        Some(run)
                            if self.jobs.check_of(&run.id).await?.is_none() || run.id > *task =>
                        {
                            run.spec.idempotency_key
                        }
                        Some(run) => Some(rerun_key(push, &run.id)),
                        None => Some(first_key.clone()),
                    }
                }
                None => None,
            };
            if let Some(key) = key {
                let replaced = match planned.deployment && !is_named {
                    true => self.replaced(Some(&planned.name)).await?,
                    false => None,
                };
                let obstacle = replaced.map(|cause| format!("{NOT_STARTED}{cause}"));
                submitter.submit(planned, key, obstacle).await?;
            }
            if follows {
                self.cancel_earlier_runs(first_key).await?;
            }
        }
        for run in &self.current {
            if run.id == *job && today.is_none() {
                submitter
                    .clear_file_error(name, rerun_key(push, job))
                    .await?;
            } else if self.plan.job(name_of(run)).is_none() {
                submitter.current.push(run.clone());
            }
        }
        submitter
            .report(|id| !self.check.siblings.contains(id))
            .await?;
        let new = self.jobs.replacement(push, job).await?;
        Ok(new.ok_or("the new job was removed at once")?.id)
    }

    /// Returns whether a finished job got the artifacts of a job that is no longer kept.
    async fn has_lost_input(&self, run: &Job) -> Result<bool, String> {
        for input in MachineJob::parse(&run.spec.payload)
            .unwrap_or_default()
            .inputs
        {
            if self.jobs.get(&input).await?.is_none() {
                return Ok(run.state.is_finished());
            }
        }
        Ok(false)
    }

    async fn cancel_earlier_runs(&self, first_key: String) -> Result<(), String> {
        let mut runs = self.jobs.runs(&self.check.push, first_key).await?;
        runs.pop();
        // A deployment that has begun meanwhile continues, and the new one waits for it.
        let deploys = |run: &Job| {
            run.claimed_by.is_some() && Role::of(&run.spec, &self.check.push) == Role::Deployment
        };
        runs.retain(|run| !run.state.is_finished() && !deploys(run));
        for run in runs {
            self.jobs
                .cancel(run.id, "a job that it needs runs again".into())
                .await?;
        }
        Ok(())
    }

    /// Returns the reason why the commit counts as replaced, for a deployment or for any other job.
    async fn replaced(&self, deployment: Option<&str>) -> Result<Option<String>, String> {
        let Self {
            jobs,
            repository,
            check,
            ..
        } = *self;
        let push = &check.push;
        let history = history(jobs, check.push_id(), push).await?;
        let mut head = head(jobs, repository, push, &history).await?;
        if head == push.revision && !push.fork {
            // The forge's list may lag behind its webhooks.
            let mut recorded = heads::read(jobs, repository, Kind::of(push)).await?;
            head = recorded
                .branches
                .remove(&push.branch)
                .map_or(head, |it| it.commit);
        }
        let name = quoted(&push.branch).to_string();
        Ok(match deployment {
            _ if head == NO_COMMIT && push.fork => Some("the pull request was closed".into()),
            _ if head == NO_COMMIT => Some(format!("{name} was deleted")),
            _ if head != push.revision => Some(format!(
                "commit {:.8} was replaced: {name} is now at {head:.8}",
                push.revision
            )),
            Some(job) if push.tag => later_release(jobs, repository, check.push_id(), push, job)
                .await?
                .map(|later| format!("{name} was replaced by the later tag {}", quoted(later))),
            _ => None,
        })
    }

    fn run_of(&self, name: &str) -> Option<&Job> {
        self.current.iter().find(|run| name_of(run) == name)
    }
}

/// Returns whether a run waits or waited for a job that has been replaced, and must follow it.
fn is_outdated(run: &Job, planned: &PlannedJob, awaited: &[JobId]) -> bool {
    let dependencies = &run.spec.dependencies;
    let is_waiting = run.state == JobState::Pending && run.claimed_by.is_none();
    !dependencies.is_empty()
        && !awaited.iter().all(|id| dependencies.contains(id))
        && (planned.always || is_waiting || failed_dependency(run).is_some())
}

fn cannot_succeed(job: &Job) -> bool {
    job.state != JobState::Completed && (job.state.is_finished() || job.cancel_requested)
}
