//! Replaces a push's job, and the jobs that depend on its result, by today's plan.

use mvm_job_core::MachineJob;
use mvm_queue_core::{Job, JobId, JobState};
use mvm_text::quoted;
use serde_json::{Value, json};

use super::RerunError;
use crate::{
    Starter, World, awaits_start,
    dispatch::{head, received},
    heads,
    history::{History, just_left},
    is_skipped, is_startable,
    keys::{Role, job_key, name_of, rerun_key},
    plan::{Plan, plan},
    repository::{NO_COMMIT, PlannedJob, Repository},
    results::failed_dependency,
    submit::{Submitter, awaited_names, has_file_error},
    tags::later_release,
    task::{Check, NOT_STARTED},
    turns::Turns,
};

/// Performs a [`Task::Rerun`](crate::Task::Rerun). Its result has the new job or the refusal.
pub(crate) async fn perform(
    world: &dyn World,
    repository: &Repository,
    task: &JobId,
    check: &Check,
    force: bool,
    started_by: Option<&str>,
) -> Result<Value, String> {
    let rerun = Rerun::read(world, repository, check).await?;
    let result = match rerun.permit(force).await {
        Ok(()) => Ok(rerun.submit(task, force, started_by).await?),
        Err(RerunError::Unavailable(problem)) => return Err(problem),
        Err(refusal) => {
            // An earlier attempt may have submitted needs or shards that have no status yet.
            let submitter = Submitter {
                current: rerun.current.clone(),
                ..rerun.submitter(task)
            };
            submitter.report(|id| id > task).await?;
            Err(refusal)
        }
    };
    Ok(json!(result))
}

/// A job that is to run again, with the state of its push.
pub(super) struct Rerun<'a> {
    world: &'a dyn World,
    repository: &'a Repository,
    check: &'a Check,
    plan: Plan,
    current: Vec<Job>,
    /// Whether the job stands for the jobs file.
    is_file: bool,
    /// Whether this is its first, manual start.
    is_start: bool,
}

impl<'a> Rerun<'a> {
    pub(super) async fn read(
        world: &'a dyn World,
        repository: &'a Repository,
        check: &'a Check,
    ) -> Result<Self, String> {
        Ok(Self {
            plan: plan(world, repository, &check.push).await?,
            current: world.current_jobs(check).await?,
            is_file: has_file_error(world, &check.push, &check.name).await?,
            is_start: (world.get(&check.job).await?).is_some_and(|it| is_startable(&it)),
            world,
            repository,
            check,
        })
    }

    /// Returns the user's name if the job is manual, or a deployment that needs a manual job. Each
    /// of its runs needs the permission.
    pub(super) fn starter(&self, user: &Starter) -> Result<Option<String>, RerunError> {
        let Check { push, name, .. } = self.check;
        let job = self.plan.job(name);
        match job.filter(|it| it.manual || it.deployment && it.needs_start(&self.plan.jobs)) {
            None => Ok(None),
            Some(_) if user.is_admin || self.repository.policy().may_start(push, &user.name) => {
                Ok(Some(user.name.clone()))
            }
            Some(_) => Err(RerunError::Forbidden(format!(
                "the token {} may not start the manual jobs of {}; see `starters` in the node's [[repository.allow]]",
                quoted(&user.name),
                quoted(&push.branch)
            ))),
        }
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
                let (name, id) = (quoted(name_of(need)), &need.id);
                return refuse(match awaits_start(need) {
                    true => format!("it needs {name}, which waits; start job {id} first"),
                    false => {
                        format!("it needs {name}, which did not succeed; run job {id} again first")
                    }
                });
            }
        }
        let needs = today
            .map(|today| today.all_needs(&self.plan.jobs))
            .unwrap_or_default();
        if let Some(need) = self.plan.jobs.iter().find(|it| {
            !force
                && it.deployment
                && needs.contains(&it.name)
                && self.run_of(&it.name).is_none_or(is_skipped)
        }) {
            return Err(RerunError::Replaced(format!(
                "it needs the deployment {}, which has no stored result and would run too",
                quoted(&need.name)
            )));
        }
        if let Some(today) = today.filter(|it| !it.deployment)
            && let Some(cause) = self.turns().overtaken(today).await?
        {
            return refuse(format!("{cause}, which it needs; run that again first"));
        }
        let deploys =
            today.is_some_and(|it| it.deployment) || Role::of(&old.spec) == Role::Deployment;
        if force || (!deploys && matches!(old.state, JobState::Failed | JobState::Dead)) {
            return Ok(());
        }
        match self.replaced(deploys.then_some(name.as_str())).await? {
            Some(cause) => Err(RerunError::Replaced(cause)),
            None => Ok(()),
        }
    }

    /// Returns the new job. Each decision follows from the stored jobs, so a later attempt
    /// continues where this one stops.
    async fn submit(
        &self,
        task: &JobId,
        force: bool,
        started_by: Option<&str>,
    ) -> Result<JobId, String> {
        let Check {
            push, name, job, ..
        } = self.check;
        let push_id = self.check.push_id();
        let today = self.plan.job(name);
        let mut submitter = Submitter {
            forced: force.then_some(name),
            started: today.map(PlannedJob::base_name).zip(started_by),
            ..self.submitter(task)
        };
        let is_open = self.run_of(name).is_some_and(|run| run.id == *job);
        let needs = today
            .map(|today| today.all_needs(&self.plan.jobs))
            .unwrap_or_default();
        for planned in &self.plan.jobs {
            let is_named = planned.name == *name;
            let first_key = job_key(push_id, push, &planned.name);
            let follows = planned.all_needs(&self.plan.jobs).contains(name);
            let awaited = submitter.awaited(planned);
            let key = match self.run_of(&planned.name) {
                Some(run) if is_named && is_open => Some(rerun_key(push, &run.id)),
                Some(run) if follows && is_outdated(run, planned, &awaited) => {
                    Some(rerun_key(push, &run.id))
                }
                // The other shards of a manual job start with it, and so do the jobs that need it.
                Some(run)
                    if awaits_start(run)
                        && (follows || submitter.starter(planned).is_some())
                        && submitter.awaited_start(planned).is_none() =>
                {
                    Some(rerun_key(push, &run.id))
                }
                // A worker refuses a deployment whose inputs are incomplete.
                Some(run)
                    if follows
                        && planned.deployment
                        && run.state == JobState::Failed
                        && !inputs(run).all(|id| awaited.contains(&id))
                        && !self.world.was_started(&run.id).await? =>
                {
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
                Some(run) if needs.contains(&planned.name) && is_skipped(run) => {
                    Some(rerun_key(push, &run.id))
                }
                Some(run) => {
                    submitter.current.push(run.clone());
                    None
                }
                None if self.is_file || needs.contains(&planned.name) => {
                    match self.world.runs(push, first_key.clone()).await?.pop() {
                        // An earlier attempt has submitted it.
                        Some(run)
                            if self.world.check_of(&run.id).await?.is_none() || run.id > *task =>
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
                let replaced = match planned.deployment
                    && !is_named
                    && submitter.awaited_start(planned).is_none()
                {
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
        let new = self.world.replacement(push, job).await?;
        Ok(new.ok_or("the new job was removed at once")?.id)
    }

    fn submitter<'b>(&'b self, task: &'b JobId) -> Submitter<'b> {
        Submitter {
            world: self.world,
            repository: self.repository,
            plan: &self.plan,
            push: &self.check.push,
            push_id: self.check.push_id(),
            task,
            forced: None,
            started: None,
            current: Vec::new(),
        }
    }

    /// Returns whether a finished job got the artifacts of a job that is no longer kept.
    async fn has_lost_input(&self, run: &Job) -> Result<bool, String> {
        for input in inputs(run) {
            if self.world.get(&input).await?.is_none() {
                return Ok(run.state.is_finished());
            }
        }
        Ok(false)
    }

    async fn cancel_earlier_runs(&self, first_key: String) -> Result<(), String> {
        let mut runs = self.world.runs(&self.check.push, first_key).await?;
        runs.pop();
        runs.retain(|run| !run.state.is_finished());
        for run in runs {
            let reason = "a job that it needs runs again".into();
            match Role::of(&run.spec) {
                // If it has begun meanwhile, it continues, and the new one waits for it.
                Role::Deployment => self.world.withdraw(run.id, reason).await?,
                _ => self.world.cancel(run.id, reason).await?,
            }
        }
        Ok(())
    }

    /// Returns the reason why the commit counts as replaced, for a deployment or for any other job.
    async fn replaced(&self, deployment: Option<&str>) -> Result<Option<String>, String> {
        let Self {
            world,
            repository,
            check,
            ..
        } = *self;
        let push = &check.push;
        let received = received(world, check.push_id()).await?;
        let history = History::read(world, push, received, Default::default()).await?;
        let (listed, mut head) = (world.now(), head(world, repository, push, &history).await?);
        if head == push.revision && !push.is_request() {
            // The forge's list may lag behind its webhooks.
            let recorded = heads::recorded(world, repository, push).await?;
            let owner = recorded.as_ref().and_then(|it| it.task.as_ref());
            head = match just_left(world, push, listed).await? {
                Some((left, event)) if Some(&left) > owner => event.revision,
                _ => recorded.map_or(head, |it| it.commit),
            };
        }
        // An approval takes time. It holds while the branch has the commit, and the target no
        // later one.
        if self.is_start
            && head != push.revision
            && head != NO_COMMIT
            && !push.tag
            && !push.is_request()
            && self.is_in_history(&head).await?
        {
            head.clone_from(&push.revision);
        }
        let name = quoted(&push.branch).to_string();
        let cause = match deployment {
            _ if head == NO_COMMIT && push.is_request() => {
                Some("the pull request was closed".into())
            }
            _ if head == NO_COMMIT => Some(format!("{name} was deleted")),
            _ if head != push.revision => Some(format!(
                "commit {:.8} was replaced: {name} is now at {head:.8}",
                push.revision
            )),
            Some(job) if push.tag => later_release(world, repository, check.push_id(), push, job)
                .await?
                .map(|later| format!("{name} was replaced by the later tag {}", quoted(later))),
            _ => None,
        };
        let (None, Some(job)) = (&cause, deployment.and_then(|it| self.plan.job(it))) else {
            return Ok(cause);
        };
        let behind = self.turns().behind(repository, job).await?;
        Ok(self.turns().overtaken(job).await?.or(behind))
    }

    /// Returns whether the commit is in the history of a head, and of the one that is recorded.
    async fn is_in_history(&self, head: &str) -> Result<bool, String> {
        let (world, push) = (self.world, &self.check.push);
        let Some(recorded) = heads::recorded(world, self.repository, push).await? else {
            return Ok(false);
        };
        for head in [head, &recorded.commit] {
            if !world
                .contains(self.repository, head, &push.revision)
                .await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn turns(&self) -> Turns<'_> {
        Turns {
            world: self.world,
            plan: &self.plan,
            push: &self.check.push,
            push_id: self.check.push_id(),
        }
    }

    fn run_of(&self, name: &str) -> Option<&Job> {
        // A push and its pull request may each have an error for the jobs file.
        let runs = self.current.iter().filter(|run| name_of(run) == name);
        runs.min_by_key(|run| run.id != self.check.job)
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

fn inputs(run: &Job) -> impl Iterator<Item = JobId> {
    let job = MachineJob::parse(&run.spec.payload).unwrap_or_default();
    job.inputs.into_iter()
}

fn cannot_succeed(job: &Job) -> bool {
    job.state != JobState::Completed
        && !is_skipped(job)
        && (job.state.is_finished() || job.cancel_requested)
}
