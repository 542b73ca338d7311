//! Notices the jobs of pushes that have started, or that no host can run. The queue wakes a task
//! only at the end of a job, so the leader looks for these.

use std::collections::{BTreeMap, BTreeSet};

use mvm_queue_core::{FencingToken, Filter, Job, JobId, JobState, UnixMillis};
use serde_json::json;

use super::{
    Jobs, TASK_KIND, Task,
    task::{key, no_host_cause},
};
use crate::{
    id,
    repository::{Forge, Repository},
    store::Store,
};

/// For each node, the label sets of configured jobs that it or one of its workers can run.
const RECORDS: &str = "forge/hosts";
/// The time for workers to make contact after a restart, and for nodes to publish that.
const HOST_GRACE_MS: i64 = 10_000;

pub(super) type LabelSets = BTreeSet<BTreeSet<String>>;

/// A change of a job that its status may have to show.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Event {
    NoHost(JobId),
    Started(JobId, FencingToken),
}

pub(super) struct Progress<'a> {
    repositories: &'a [Repository],
    /// The labels of the configured jobs that have any.
    wanted: LabelSets,
    published: Option<LabelSets>,
    /// The time since which each update has found no host for these labels.
    unserved_since: BTreeMap<BTreeSet<String>, UnixMillis>,
    /// The events of the last update that need nothing more.
    handled: BTreeSet<Event>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(repositories: &'a [Repository]) -> Self {
        let wanted = repositories.iter().flat_map(Repository::label_sets);
        Self {
            repositories,
            wanted: wanted.filter(|labels| !labels.is_empty()).collect(),
            published: None,
            unserved_since: BTreeMap::new(),
            handled: BTreeSet::new(),
        }
    }

    /// Publishes a change of this node's hosts. On the leader, submits the tasks that are due.
    pub(super) async fn update<S: Store>(
        &mut self,
        jobs: &Jobs<'_, S>,
        hosts: &LabelSets,
    ) -> Result<(), String> {
        let has_gitlab = self.repositories.iter().any(|it| it.forge == Forge::GitLab);
        if self.wanted.is_empty() && !has_gitlab {
            return Ok(());
        }
        // The grace starts over after an error, or a time as a follower.
        let earlier = std::mem::take(&mut self.unserved_since);
        let (served, unserved): (LabelSets, LabelSets) = self
            .wanted
            .iter()
            .cloned()
            .partition(|labels| hosts.iter().any(|host| labels.is_subset(host)));
        if self.published.as_ref() != Some(&served) {
            // This fails until every member is upgraded, and so knows `Task::Progress`.
            jobs.set_record(
                RECORDS,
                jobs.node.to_string(),
                Some(json!(served).to_string()),
            )
            .await?;
            self.published = Some(served);
        }
        if !jobs.leads().await {
            return Ok(());
        }
        for labels in unserved_by_all(jobs, unserved).await? {
            let since = earlier.get(&labels).copied().unwrap_or_else(id::now);
            self.unserved_since.insert(labels, since);
        }
        let mut changed = self.without_host(jobs).await?;
        for state in [JobState::Claimed, JobState::InProgress] {
            let filter = Filter {
                state: Some(state),
                ..Filter::default()
            };
            let started = |job: Job| is_of_push(&job).then_some(Event::Started(job.id, job.token));
            changed.extend(jobs.recent(filter, started).await?);
        }
        let mut handled = BTreeSet::new();
        for event in changed {
            if self.handled.contains(&event) || self.report(jobs, &event).await? {
                handled.insert(event);
            }
        }
        self.handled = handled;
        Ok(())
    }

    /// Returns false if the job has no first report yet.
    async fn report<S: Store>(&self, jobs: &Jobs<'_, S>, event: &Event) -> Result<bool, String> {
        let (job, cause) = match event {
            Event::NoHost(job) => (job, no_host_cause(job)),
            Event::Started(job, token) => (job, format!("started {job} {token}")),
        };
        let Some(check) = jobs.check_of(job).await? else {
            return Ok(false);
        };
        let repository = Repository::find(self.repositories, &check.push.repository);
        // Only GitLab has a state for a running job. Elsewhere, a start matters after an error.
        if matches!(event, Event::NoHost(_))
            || repository.is_ok_and(|it| it.forge == Forge::GitLab)
            || jobs.of_key(key(&[&no_host_cause(job)])).await?.is_some()
        {
            jobs.submit(Task::Progress(check).spec(&cause)).await?;
        }
        Ok(true)
    }

    /// Finds the jobs that have had no host for the whole grace.
    async fn without_host<S: Store>(&self, jobs: &Jobs<'_, S>) -> Result<Vec<Event>, String> {
        let overdue = UnixMillis(id::now().0 - HOST_GRACE_MS);
        let mut found = Vec::new();
        for (labels, since) in &self.unserved_since {
            if *since > overdue {
                continue;
            }
            let filter = Filter {
                state: Some(JobState::Pending),
                label: labels.first().cloned(),
                created_before_ms: Some(overdue),
                ..Filter::default()
            };
            let waiting = |job: Job| {
                (is_of_push(&job) && job.spec.labels == *labels).then_some(Event::NoHost(job.id))
            };
            found.extend(jobs.recent(filter, waiting).await?);
        }
        Ok(found)
    }
}

/// Returns the label sets that are `unserved` on the other members too.
async fn unserved_by_all<S: Store>(
    jobs: &Jobs<'_, S>,
    mut unserved: LabelSets,
) -> Result<LabelSets, String> {
    if unserved.is_empty() {
        return Ok(unserved);
    }
    let records = jobs.records(RECORDS).await?;
    for member in jobs.store.status().await.members {
        let record = records.get(&member.id.to_string());
        let served: Option<LabelSets> = record.and_then(|text| serde_json::from_str(text).ok());
        unserved = &unserved - &served.unwrap_or_default();
    }
    Ok(unserved)
}

fn is_of_push(job: &Job) -> bool {
    let key = job.spec.idempotency_key.as_deref();
    job.spec.kind != TASK_KIND && key.is_some_and(|key| key.starts_with(TASK_KIND))
}
