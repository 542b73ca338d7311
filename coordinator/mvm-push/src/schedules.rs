//! Starts the jobs that have a `schedule`, on the heads of their branches.
//!
//! The time that each cron line of a branch waits for is a replicated record, and is part of the
//! task's key. So that time starts one run, whichever leaders see it, and one run makes up for all
//! times that were missed.

use std::collections::{BTreeMap, BTreeSet};

use mvm_queue_core::{JobId, Schedule, UnixMillis};

use crate::{
    ForgeError, Kind, Push, Task, World,
    dispatch::plan,
    plan::read_file,
    repository::Repository,
    submit::{has_begun, submit_push},
    task::key,
};

/// Each new leader reads the job file of each.
const BRANCHES_MAX: usize = 100;

/// The cron lines of each branch and commit, under one configuration.
#[derive(Debug, Default)]
pub struct Schedules(BTreeMap<(String, String), BTreeSet<String>>);

impl Schedules {
    /// Submits a task for each line whose time has come. Only the leader needs to call this.
    pub async fn fire(
        &mut self,
        world: &dyn World,
        repository: &Repository,
    ) -> Result<(), ForgeError> {
        if !world.has_triggers().await? {
            return Ok(());
        }
        let set = format!("forge/schedules/{}", key(&[repository.url.identity()]));
        let mut records = world.records(&set).await?;
        let (mut problem, mut known) = (None, std::mem::take(&mut self.0));
        for head in heads(world, repository).await? {
            let push = Push::new(repository.url.clone(), head.0.clone(), head.1.clone());
            let lines = match known.remove(&head) {
                Some(lines) => lines,
                None => match read_file(world, repository, &push).await {
                    Ok(file) => repository.schedules(&push, file.as_deref()),
                    Err(error) => {
                        problem = Some(error);
                        continue;
                    }
                },
            };
            for line in &lines {
                let key = key(&[&push.branch, line]);
                let awaited = records.remove(&key).and_then(|it| it.parse().ok());
                if let Some(next) = fire(world, &push, line, awaited.map(UnixMillis)).await? {
                    let next = Some(next.0.to_string());
                    world.set_record(&set, key, next).await?;
                }
            }
            self.0.insert(head, lines);
        }
        if let Some(problem) = problem {
            return Err(problem.into());
        }
        for key in records.into_keys() {
            world.set_record(&set, key, None).await?;
        }
        Ok(())
    }
}

/// Returns the branches that may have schedules, with their commits.
async fn heads(
    world: &dyn World,
    repository: &Repository,
) -> Result<Vec<(String, String)>, ForgeError> {
    if !repository.policy().may_schedule(None) {
        return Ok(Vec::new());
    }
    let mut refs = world.refs(repository, Kind::Branch).await?;
    let mut branches = refs.remove(&Kind::Branch).unwrap_or_default();
    branches.retain(|name, _| repository.policy().may_schedule(Some(name)));
    if branches.len() > BRANCHES_MAX {
        return Err(format!("over {BRANCHES_MAX} branches may have schedules; name fewer").into());
    }
    let heads = branches.into_iter().map(|(name, it)| (name, it.commit));
    Ok(heads.collect())
}

/// Returns the next time to wait for, unless that is still the `awaited` one.
async fn fire(
    world: &dyn World,
    head: &Push,
    line: &str,
    awaited: Option<UnixMillis>,
) -> Result<Option<UnixMillis>, String> {
    let now = world.now();
    match awaited {
        Some(time) if now < time => return Ok(None),
        Some(UnixMillis(time)) => {
            let (repository, branch) = (head.repository.identity(), &head.branch);
            let task = Task::Schedule(Push {
                schedule: Some(line.to_owned()),
                ..head.clone()
            });
            let cause = format!("schedule {repository} {branch} {line} {time}");
            world.submit(task.spec(&cause)).await?;
        }
        None => {}
    }
    Ok(Schedule::parse(line, now).ok().and_then(|it| it.next(now)))
}

/// Performs a [`Task::Schedule`], and returns the run's jobs.
pub(crate) async fn dispatch(
    world: &dyn World,
    repository: &Repository,
    id: &JobId,
    push: &Push,
) -> Result<Vec<JobId>, String> {
    let plan = plan(world, repository, id, push).await?;
    if let Some(job) = world.unfinished(push).await?.first()
        && !has_begun(world, id, push, &plan).await?
    {
        tracing::warn!(job = %job.id, "left out a scheduled run, as the last one has not ended");
        return Ok(Vec::new());
    }
    let push = world.described(repository, push).await;
    submit_push(world, repository, id, &push, &plan, |_| true).await
}
