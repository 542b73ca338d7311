//! Notices the jobs of pushes that have started, that no host can run, or whose outcome is unknown.
//! The queue wakes a task only at the end of a job, so the leader looks for these.

use std::collections::{BTreeMap, BTreeSet};

use mvm_push::{World as _, is_unknown, no_host_cause};
use mvm_queue_core::{
    Answer, FencingToken, JobId, JobState, Lookup, Query, UnixMillis, push_key as key,
};
use serde_json::json;

use super::{Jobs, TASK_KIND, Task};
use crate::{
    id,
    repository::{Forge, Repository, has_host},
    store::Store,
};

/// For each node, its labels and those of each of its workers.
const RECORDS: &str = "forge/hosts";
/// A node with more labels publishes null, and no job then counts as having no host.
const RECORD_BYTES_MAX: usize = 32 << 10;
/// The time for workers to make contact after a restart, and for nodes to publish that.
const HOST_GRACE_MS: i64 = 10_000;

pub(super) type LabelSets = BTreeSet<BTreeSet<String>>;

/// A change of a job that its status may have to show.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Event {
    NoHost(JobId),
    Started(JobId, FencingToken),
    /// With the number of renewals, because its worker may return and fall silent again.
    Unknown(JobId, u64),
}

/// The ready jobs of a label set. They are read again when their number or the newest changes.
struct Lane {
    ready: u64,
    newest: Answer,
    jobs: Vec<JobId>,
}

pub(super) struct Progress<'a> {
    repositories: &'a [Repository],
    published: Option<String>,
    has_shown_holds: bool,
    unserved: BTreeMap<BTreeSet<String>, Lane>,
    /// The time since which each update has found no host for a job.
    unserved_since: BTreeMap<JobId, UnixMillis>,
    /// The events of the last update that need nothing more.
    handled: BTreeSet<Event>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(repositories: &'a [Repository]) -> Self {
        Self {
            repositories,
            unserved: BTreeMap::new(),
            published: None,
            has_shown_holds: false,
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
        if self.repositories.is_empty() {
            return Ok(());
        }
        // The grace starts over after an error, or a time as a follower.
        let earlier = std::mem::take(&mut self.unserved_since);
        let served = Some(json!(hosts).to_string())
            .filter(|text| text.len() <= RECORD_BYTES_MAX)
            .unwrap_or_else(|| "null".into());
        if self.published.as_ref() != Some(&served) {
            // This fails until every member is upgraded, and so knows `Task::Progress`.
            jobs.world()
                .set_record(RECORDS, jobs.node.to_string(), Some(served.clone()))
                .await?;
            self.published = Some(served);
        }
        if !jobs.leads().await {
            return Ok(());
        }
        if !self.has_shown_holds {
            mvm_push::show_restored(jobs.world()).await?;
            self.has_shown_holds = true;
        }
        let mut changed = Vec::new();
        if let Some(hosts) = all_hosts(jobs).await? {
            let overdue = UnixMillis(id::now().0 - HOST_GRACE_MS);
            for job in self.without_host(jobs, &hosts).await? {
                let since = earlier.get(&job).copied().unwrap_or_else(id::now);
                changed.extend((since <= overdue).then(|| Event::NoHost(job.clone())));
                self.unserved_since.insert(job, since);
            }
        }
        for state in [JobState::Claimed, JobState::InProgress] {
            for job in jobs.world().find(Lookup::State(state)).await? {
                if is_unknown(&job) {
                    changed.push(Event::Unknown(job.id, job.renewals));
                } else if job.spec.kind != TASK_KIND {
                    changed.push(Event::Started(job.id, job.token));
                }
            }
        }
        let mut handled = BTreeSet::new();
        for event in changed {
            if self.handled.contains(&event) || self.report(jobs, &event).await? {
                handled.insert(event);
            }
        }
        for event in &self.handled {
            if let Event::Unknown(job, renewals) = event
                && !handled.contains(event)
            {
                jobs.world()
                    .announce(job, &format!("heard {renewals}"))
                    .await?;
            }
        }
        self.handled = handled;
        Ok(())
    }

    /// Returns false if the job has no first report yet.
    async fn report<S: Store>(&self, jobs: &Jobs<'_, S>, event: &Event) -> Result<bool, String> {
        let (job, cause) = match event {
            Event::NoHost(job) => (job, no_host_cause(job)),
            Event::Unknown(job, renewals) => (job, format!("unknown {job} {renewals}")),
            Event::Started(job, token) => (job, format!("started {job} {token}")),
        };
        let Some(check) = jobs.world().check_of(job).await? else {
            return Ok(false);
        };
        let repository = Repository::find(self.repositories, &check.push.repository);
        // Only GitLab has a state for a running job. Elsewhere, a start matters after an error.
        if !matches!(event, Event::Started(..))
            || repository.is_ok_and(|it| it.forge == Forge::GitLab)
            || jobs
                .world()
                .of_key(key(&[&no_host_cause(job)]))
                .await?
                .is_some()
        {
            jobs.world()
                .submit(Task::Progress(check).spec(&cause))
                .await?;
        }
        Ok(true)
    }

    /// Finds the jobs that are ready, and that no host may run.
    async fn without_host<S: Store>(
        &mut self,
        jobs: &Jobs<'_, S>,
        hosts: &LabelSets,
    ) -> Result<Vec<JobId>, String> {
        let (kind, mut earlier) = (mvm_job_core::KIND, std::mem::take(&mut self.unserved));
        let Answer::Lanes { mut lanes } = jobs.read(Query::Lanes { kind: kind.into() }).await?
        else {
            return Err("the store sent an unexpected answer".into());
        };
        lanes.retain(|(labels, _)| !has_host(self.repositories, hosts, labels));
        for (labels, ready) in lanes {
            let lookup = Lookup::Ready {
                kind: kind.into(),
                labels: labels.clone(),
            };
            let newest = jobs
                .read(Query::Find {
                    lookup: lookup.clone(),
                    after: None,
                    limit: 1,
                })
                .await?;
            let lane = match earlier.remove(&labels) {
                Some(lane) if lane.ready == ready && lane.newest == newest => lane,
                _ => Lane {
                    ready,
                    newest,
                    jobs: jobs
                        .world()
                        .find(lookup)
                        .await?
                        .into_iter()
                        .map(|job| job.id)
                        .collect(),
                },
            };
            self.unserved.insert(labels, lane);
        }
        Ok(self
            .unserved
            .values()
            .flat_map(|lane| lane.jobs.clone())
            .collect())
    }
}

/// Returns the hosts that the members have published, unless one has too many.
async fn all_hosts<S: Store>(jobs: &Jobs<'_, S>) -> Result<Option<LabelSets>, String> {
    let (records, mut all) = (jobs.world().records(RECORDS).await?, LabelSets::new());
    for member in jobs.store.status().await.members {
        let record = records
            .get(&member.id.to_string())
            .map_or("[]", String::as_str);
        match serde_json::from_str::<LabelSets>(record) {
            Ok(hosts) => all.extend(hosts),
            Err(_) => return Ok(None),
        }
    }
    Ok(Some(all))
}
