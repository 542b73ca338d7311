//! The order of deployments at a target.
//!
//! A deployment has a turn at its target, and so has each job that tests it there. A later
//! deployment waits for the turns that exist when it is submitted, so no two wait for each other.

use std::collections::BTreeSet;

use mvm_queue_core::{Change, Concurrency, Job, JobId, JobSpec, Lookup, is_deployment};
use mvm_text::quoted;

use crate::{
    Push, TASK_KIND, Task, Turn, World, deployed,
    keys::{Role, is_rerun, key_in, name_of, ref_key, target_key},
    plan::Plan,
    repository::{PlannedJob, Repository},
    task::key,
};

pub(crate) const BEHIND: &str = "its target is taken by the newer commit";
/// The time for which an interrupted push keeps other refs from its named targets.
const RESERVED_MS: i64 = 300_000;

/// The targets, as the jobs of one push see them.
#[derive(Clone, Copy)]
pub(crate) struct Turns<'a> {
    pub(crate) world: &'a dyn World,
    pub(crate) plan: &'a Plan,
    pub(crate) push: &'a Push,
    pub(crate) push_id: &'a JobId,
}

impl<'a> Turns<'a> {
    /// Returns the changes that give a new job its turns.
    pub(crate) fn take(self, job: &'a PlannedJob, id: &JobId, forced: bool) -> Vec<Change> {
        let mut used = self.used_by(job);
        used.dedup_by_key(|it| it.target.clone());
        let take = |deployment: &PlannedJob| {
            let turn = Turn {
                job: id.clone(),
                push_id: self.push_id.clone(),
                deployment: deployment.name.clone(),
                target: deployment.target.clone(),
                forced,
            };
            let marker = Task::Marker {
                push: self.push.clone(),
                name: job.name.clone(),
                turn: Some(turn),
            };
            let cause = cause(id, &deployment.name);
            let spec = JobSpec {
                idempotency_key: key_in(&group(self.push), &cause),
                concurrency: Some(Concurrency {
                    key: self.target(deployment),
                    limit: 1,
                }),
                ..marker.spec_after(&cause, vec![id.clone()])
            };
            self.world.submission(self.world.new_id(), spec)
        };
        used.into_iter().map(take).collect()
    }

    /// Returns the jobs that must end before a new deployment starts.
    pub(crate) async fn before(self, deployment: &PlannedJob) -> Result<Vec<JobId>, String> {
        let (mut earlier, mut known) = (BTreeSet::new(), BTreeSet::new());
        for marker in self
            .world
            .find(Lookup::UnfinishedOfGroup(group(self.push)))
            .await?
        {
            if let Some(Task::Marker {
                push,
                turn: Some(turn),
                ..
            }) = Task::of(&marker.spec)
            {
                #[cfg(test)]
                if self.world.has_bug(crate::world::Bug::OrdersByName)
                    && name_of(&marker) != deployment.name
                {
                    known.insert(turn.job);
                    continue;
                }
                if self.precedes(&push, &turn, deployment) {
                    earlier.insert(turn.job.clone());
                }
                known.insert(turn.job);
            }
        }
        // Earlier releases stored no turns.
        let mut others = self.world.unfinished(self.push).await?;
        for planned in self
            .plan
            .jobs
            .iter()
            .filter(|it| it.deployment && self.push.tag)
        {
            let serial = Role::Deployment.concurrency_key(self.push, &planned.name);
            let namesakes = self
                .world
                .find(Lookup::UnfinishedOfConcurrency(serial.unwrap_or_default()))
                .await?;
            others.extend(
                namesakes
                    .into_iter()
                    .filter(|job| job.spec.payload["tag"].is_string()),
            );
        }
        others.retain(|job| {
            !known.contains(&job.id)
                && (is_deployment(&job.spec) || name_of(job) == deployment.name)
        });
        earlier.extend(others.into_iter().map(|job| job.id));
        Ok(earlier.into_iter().collect())
    }

    fn precedes(self, push: &Push, turn: &Turn, deployment: &PlannedJob) -> bool {
        if turn.push_id == *self.push_id {
            // Within a push, `needs` orders the deployments that name no target.
            return turn.deployment == deployment.name
                || (turn.target.is_some() && turn.target == deployment.target);
        }
        // After an edit of the job file, any of its deployments may stand for the earlier one.
        let is_edited = self
            .plan
            .job(&turn.deployment)
            .is_none_or(|today| !today.deployment || today.target != turn.target);
        target_key(push, turn.target.as_deref()) == self.target(deployment)
            || (is_edited && target_key(push, None) == target_key(self.push, None))
    }

    /// Returns the reason why a new run of a job would come too late: a deployment would take its
    /// target back, and a test would see another commit there.
    pub(crate) async fn overtaken(self, job: &'a PlannedJob) -> Result<Option<String>, String> {
        if job.always {
            return Ok(None);
        }
        for deployment in self.used_by(job) {
            let mut markers = self.world.search(Lookup::Group(group(self.push)));
            while let Some(marker) = markers.next().await?
                && marker.id > *self.push_id
            {
                let Some(Task::Marker {
                    push,
                    name,
                    turn: Some(turn),
                }) = Task::of(&marker.spec)
                else {
                    continue;
                };
                if !self.precedes(&push, &turn, deployment) {
                    continue;
                }
                let is_ours = push.revision == self.push.revision;
                // Another push's deployment of this commit may still wait, or be cancelled.
                let is_certain = turn.push_id == *self.push_id
                    || (is_ours && self.world.was_started(&turn.job).await?);
                if is_certain && name == deployment.name {
                    break;
                }
                // To undo a forced rollback is no step back.
                let is_rollback = job.deployment && turn.push_id < *self.push_id;
                if !is_ours
                    && !is_rollback
                    && name == turn.deployment
                    && self.may_run(&turn.job).await?
                {
                    return Ok(Some(format!(
                        "commit {:.8} of {} has replaced the deployment {}",
                        push.revision,
                        quoted(&push.branch),
                        quoted(&deployment.name)
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Returns a reason if another ref has given the job's named target a descendant of the commit.
    pub(crate) async fn behind(
        self,
        repository: &Repository,
        job: &PlannedJob,
    ) -> Result<Option<String>, String> {
        if job.target.is_none() {
            return Ok(None);
        }
        let (world, ours) = (self.world, &self.push.revision);
        let newer = match self.latest(job).await? {
            Some(it) if ref_key(&it) != ref_key(self.push) && it.revision != *ours => it.revision,
            _ => return Ok(None),
        };
        let reason = format!("{BEHIND} {newer:.8}; to go back: mvm-ci job rerun --force");
        match world.contains(repository, &newer, ours).await {
            Ok(is_behind) => Ok(is_behind.then_some(reason)),
            Err(_) if world.is_no_commit(repository, &newer).await => Ok(None),
            Err(error) => Err(format!("could not compare with {newer}: {error}")),
        }
    }

    /// Returns the push of the latest deployment at the job's named target that ran or may run.
    async fn latest(self, job: &PlannedJob) -> Result<Option<Push>, String> {
        let mut markers = self.world.search(Lookup::Concurrency(self.target(job)));
        while let Some(marker) = markers.next().await? {
            if let Some(Task::Marker { push, name, turn }) = Task::of(&marker.spec)
                && let Some(turn) = turn.filter(|it| it.deployment == name)
                && self.may_run(&turn.job).await?
            {
                // The jobs that test that deployment may still lack their turns.
                if ref_key(&push) != ref_key(self.push)
                    && self.world.now().0 < marker.created_at_ms.0 + RESERVED_MS
                    && let Some(task) = self.world.get(&turn.push_id).await?
                    && !task.state.is_finished()
                {
                    return Err(format!("waiting for job {} at the same target", task.id));
                }
                return Ok(Some(push));
            }
        }
        let records = deployed(self.world, &self.push.repository).await?;
        let record = records.into_iter().find(|it| it.target == job.target);
        Ok(record.map(|it| it.last.push))
    }

    /// Returns false if a job has ended without running.
    async fn may_run(self, id: &JobId) -> Result<bool, String> {
        let job = self.world.get(id).await?;
        Ok(job.is_none_or(|job| !job.state.is_finished()) || self.world.was_started(id).await?)
    }

    /// Returns the job if it deploys, and otherwise the nearest deployments that it needs.
    fn used_by(self, job: &'a PlannedJob) -> Vec<&'a PlannedJob> {
        if job.deployment {
            return vec![job];
        }
        let needs = job.needs_through(&self.plan.jobs, |need| !need.deployment);
        self.plan
            .jobs
            .iter()
            .filter(|it| it.deployment && needs.contains(&it.name))
            .collect()
    }

    fn target(self, deployment: &PlannedJob) -> String {
        target_key(self.push, deployment.target.as_deref())
    }
}

fn group(push: &Push) -> String {
    key(&["turns", push.repository.identity()])
}

fn cause(job: &JobId, deployment: &str) -> String {
    format!("{job} {deployment}")
}

/// Returns the reruns among some jobs of a ref, except for unforced deployments.
pub(crate) async fn deliberate(
    world: &dyn World,
    push: &Push,
    jobs: &[Job],
) -> Result<Vec<JobId>, String> {
    let mut found = Vec::new();
    for job in jobs.iter().filter(|job| is_rerun(job)) {
        let key = key_in(&group(push), &cause(&job.id, name_of(job)));
        match world
            .of_key(key.unwrap_or_default())
            .await?
            .and_then(|it| Task::of(&it.spec))
        {
            Some(Task::Marker {
                turn: Some(turn), ..
            }) if !turn.forced => {}
            _ => found.push(job.id.clone()),
        }
    }
    Ok(found)
}

/// Returns the unfinished jobs whose turn at its target a deployment waits for, the oldest first.
pub async fn awaited_turns(world: &dyn World, deployment: &Job) -> Result<Vec<Job>, String> {
    let mut awaited = Vec::new();
    // A gate is the last dependency, of the deployment or of another gate.
    let mut gate = deployment
        .spec
        .dependencies
        .last()
        .cloned()
        .filter(|_| is_deployment(&deployment.spec));
    while let Some(id) = gate
        && let Some(task) = world
            .get(&id)
            .await?
            .filter(|it| it.spec.kind == TASK_KIND && !it.state.is_finished())
    {
        for id in &task.spec.dependencies {
            awaited.extend(world.get(id).await?);
        }
        gate = task.spec.dependencies.last().cloned();
    }
    awaited.retain(|job| job.spec.kind != TASK_KIND && !job.state.is_finished());
    awaited.sort_by_key(|job| job.id.clone());
    Ok(awaited)
}
