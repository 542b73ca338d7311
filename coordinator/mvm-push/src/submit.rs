//! Submits the jobs of a plan, with their dependencies and their first reports.

use std::collections::BTreeSet;

use mvm_job_core::{STARTER_VARIABLE, URL_VARIABLE};
use mvm_queue_core::{
    Concurrency, DEPENDENCIES_MAX, DependencyFailure, Job, JobId, JobSpec, JobState,
};

use crate::{
    Push, Task, World,
    cancel::SUPERSEDED,
    holds,
    keys::{Role, job_key, name_of},
    manual,
    plan::Plan,
    repository::{PlannedJob, Repository},
    results::violation,
    skips::skips,
    task::{Check, NOT_STARTED, key},
    turns::Turns,
};

/// Collects the current jobs of a push, and submits those that are missing.
pub(crate) struct Submitter<'a> {
    pub(crate) world: &'a dyn World,
    pub(crate) repository: &'a Repository,
    pub(crate) plan: &'a Plan,
    pub(crate) push: &'a Push,
    pub(crate) push_id: &'a JobId,
    /// The task that does this.
    pub(crate) task: &'a JobId,
    /// The name of the job that a user runs again with `--force`.
    pub(crate) forced: Option<&'a str>,
    /// The base name of the manual job that a user starts, and that user.
    pub(crate) started: Option<(&'a str, &'a str)>,
    pub(crate) current: Vec<Job>,
}

/// Submits the jobs of a new push, and returns them. A job for which `runs` is false is shown as
/// cancelled, so that the commit does not look green.
pub(crate) async fn submit_push(
    world: &dyn World,
    repository: &Repository,
    task: &JobId,
    push: &Push,
    plan: &Plan,
    runs: fn(&PlannedJob) -> bool,
) -> Result<Vec<JobId>, String> {
    let mut submitter = Submitter {
        world,
        repository,
        plan,
        push,
        push_id: task,
        task,
        forced: None,
        started: None,
        current: Vec::new(),
    };
    let mut obstacles = Vec::new();
    for job in &plan.jobs {
        obstacles.push(if !runs(job) {
            Some(SUPERSEDED.to_owned())
        } else if job.needs_start(&plan.jobs) {
            None
        } else {
            let behind = submitter.turns().behind(repository, job).await;
            let behind = behind.inspect_err(|it| world.set_problem(repository, Some((task, it))));
            behind?.map(|cause| format!("{NOT_STARTED}{cause}"))
        });
    }
    // Skips are stored first and in one write, so that a later attempt keeps the decision.
    if plan.jobs.iter().any(|job| job.has_paths() && runs(job))
        && !has_begun(world, task, push, plan).await?
    {
        let mut changes = Vec::new();
        for (job, reason) in skips(world, repository, push, plan).await? {
            let key = job_key(task, push, &job.name);
            let spec = submitter.with_keys(job, key, job.placeholder(task));
            changes.extend(world.cancelled(world.new_id(), spec, reason));
        }
        if !changes.is_empty() {
            world.apply(changes).await?;
        }
    }
    for (job, obstacle) in plan.jobs.iter().zip(obstacles) {
        let key = job_key(task, push, &job.name);
        submitter.submit(job, key, obstacle).await?;
    }
    if let Some(path) = &repository.jobs_file
        && plan.has_file
        && !push.is_beside_branch()
        && !plan.jobs.is_empty()
        && plan.job(path).is_none()
        && has_file_error(world, push, path).await?
    {
        submitter
            .clear_file_error(path, job_key(task, push, path))
            .await?;
    }
    submitter.report(|_| true).await
}

/// Returns whether an earlier attempt of a push's task has submitted a job.
pub(crate) async fn has_begun(
    world: &dyn World,
    task: &JobId,
    push: &Push,
    plan: &Plan,
) -> Result<bool, String> {
    for job in &plan.jobs {
        let key = job_key(task, push, &job.name);
        if world.of_key(key).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Submitter<'_> {
    /// Submits a job once for its key. If it cannot start, it is cancelled with the reason.
    pub(crate) async fn submit(
        &mut self,
        job: &PlannedJob,
        key: String,
        obstacle: Option<String>,
    ) -> Result<(), String> {
        if let Some(known) = self.world.of_key(key.clone()).await? {
            self.current.push(known);
            return Ok(());
        }
        if self.repository.jobs_file.as_ref() == Some(&job.name) {
            let cause = file_error_cause(self.push, &job.name);
            self.world
                .submit(Task::marker(self.push, &job.name).spec(&cause))
                .await?;
        }
        let obstacle = match obstacle.or_else(|| self.awaited_start(job)) {
            None => self
                .obstacle(job)
                .await?
                .map(|cause| format!("{NOT_STARTED}{cause}")),
            given => given,
        };
        let (world, id) = (self.world, self.world.new_id());
        let changes = match obstacle.map_or_else(|| self.spec(job), Err) {
            Ok(mut spec) => {
                let is_forced = self.forced == Some(&job.name);
                let mut changes = self.turns().take(job, &id, is_forced);
                if job.deployment {
                    spec.dependencies.extend(self.gate(job).await?);
                    changes.extend(
                        holds::changes(world, self.push, &id, &self.push.revision, is_forced)
                            .await?,
                    );
                }
                let spec = self.with_keys(job, key, spec);
                changes.insert(0, world.submission(id.clone(), spec));
                changes
            }
            Err(reason) => {
                let spec = self.with_keys(job, key, job.placeholder(self.push_id));
                world.cancelled(id.clone(), spec, reason)
            }
        };
        world.apply(changes).await?;
        self.add(&id).await
    }

    /// Returns the reason why a job waits for a user.
    pub(crate) fn awaited_start(&self, job: &PlannedJob) -> Option<String> {
        if job.manual && self.starter(job).is_none() {
            return Some(manual::reason(None));
        }
        let names = awaited_names(self.plan, job);
        let mut needs = self.current.iter().filter(|it| names.contains(name_of(it)));
        Some(manual::reason(Some(needs.find_map(manual::awaited_name)?)))
    }

    /// Returns the user who starts a job now, if that needs a permission.
    pub(crate) fn starter(&self, job: &PlannedJob) -> Option<&str> {
        let (name, user) = self.started?;
        (name == job.base_name()).then_some(user)
    }

    fn with_keys(&self, job: &PlannedJob, key: String, spec: JobSpec) -> JobSpec {
        JobSpec {
            idempotency_key: Some(key),
            concurrency: role(job)
                .concurrency_key(self.push, &job.name)
                .map(|key| Concurrency { key, limit: 1 }),
            ..spec
        }
    }

    /// A status cannot be deleted, so a task that succeeds takes the place of a jobs file's error.
    pub(crate) async fn clear_file_error(&mut self, path: &str, key: String) -> Result<(), String> {
        let mut spec = Task::marker(self.push, path).spec_after(&key, vec![self.task.clone()]);
        spec.idempotency_key = Some(key);
        let id = self.world.submit(spec).await?.0;
        self.add(&id).await
    }

    /// Submits the first report of each new job, to run after this task. Returns all jobs.
    pub(crate) async fn report(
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
            self.world
                .submit(report.spec_after(&job.id.0, vec![self.task.clone()]))
                .await?;
        }
        Ok(all)
    }

    /// Returns the current runs of the jobs that a job waits for.
    pub(crate) fn awaited(&self, job: &PlannedJob) -> Vec<JobId> {
        let names = awaited_names(self.plan, job);
        let awaited = self.current.iter().filter(|it| names.contains(name_of(it)));
        awaited.map(|it| it.id.clone()).collect()
    }

    async fn add(&mut self, id: &JobId) -> Result<(), String> {
        let job = self.world.get(id).await?;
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
        let mut spec = job.spec(self.push_id, inputs.collect(), &|file| self.world.secret(file)).map_err(|problem| {
            tracing::warn!(repository = %self.push.repository, name = job.name, problem, "could not start a job");
            format!("{NOT_STARTED}{problem}")
        })?;
        // Workers of earlier releases would refuse fields for these.
        if job.always {
            let url = format!("{}/jobs", self.repository.public_url);
            spec.payload["environment"][URL_VARIABLE] = url.into();
        }
        if let Some(user) = self.starter(job) {
            spec.payload["environment"][STARTER_VARIABLE] = user.into();
        }
        spec.validate()
            .map_err(|invalid| format!("{NOT_STARTED}{invalid}"))?;
        Ok(JobSpec {
            dependencies,
            on_dependency_failure: match job.always {
                true => DependencyFailure::Run,
                false => DependencyFailure::Cancel,
            },
            ..spec
        })
    }

    /// Returns the reason why a job must not start, although its needs may succeed.
    async fn obstacle(&self, job: &PlannedJob) -> Result<Option<String>, String> {
        let names = awaited_names(self.plan, job);
        let needs = Vec::from_iter(self.current.iter().filter(|it| names.contains(name_of(it))));
        // The queue cancels a job whose need is cancelled, so that it follows a rerun.
        if !job.deployment && needs.iter().all(|it| it.state != JobState::Cancelled) {
            return self.turns().overtaken(job).await;
        }
        for need in needs.into_iter().filter(|_| job.deployment) {
            if let Some(run) = violation(self.world, self.push, self.push_id, need).await? {
                let name = name_of(&run);
                return Ok(Some(format!("an earlier run of {name} failed; push a fix")));
            }
        }
        Ok(None)
    }

    const fn turns(&self) -> Turns<'_> {
        Turns {
            world: self.world,
            plan: self.plan,
            push: self.push,
            push_id: self.push_id,
        }
    }

    /// Returns a task that succeeds once the earlier turns at the target have ended, in any state.
    /// A deployment cannot depend on those jobs itself, because their failure would cancel it.
    async fn gate(&self, deployment: &PlannedJob) -> Result<Option<JobId>, String> {
        let (name, earlier) = (&deployment.name, self.turns().before(deployment).await?);
        let mut gate = None;
        for chunk in earlier.chunks(DEPENDENCIES_MAX - 1) {
            let mut awaited = chunk.to_vec();
            awaited.extend(gate);
            let ids = String::from_iter(awaited.iter().map(|id| id.0.as_str()));
            let spec = Task::marker(self.push, name)
                .spec_after(&format!("gate {} {ids}", self.task), awaited);
            gate = Some(self.world.submit(spec).await?.0);
        }
        Ok(gate)
    }
}

/// Returns the needs whose end a job waits for. An `always` job in between hides a failure from an
/// ordinary job, but not from a deployment.
pub(crate) fn awaited_names(plan: &Plan, job: &PlannedJob) -> BTreeSet<String> {
    job.needs_through(&plan.jobs, |need| {
        job.deployment || job.always || !need.always
    })
}

/// Returns whether any push of this commit had an error for a jobs file with this path.
pub(crate) async fn has_file_error(
    world: &dyn World,
    push: &Push,
    path: &str,
) -> Result<bool, String> {
    let marker = key(&[&file_error_cause(push, path)]);
    Ok(world.of_key(marker).await?.is_some())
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
