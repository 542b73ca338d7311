//! The operations of the queue that tasks need. An error is a sentence for the task's attempt,
//! which is then retried.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use futures_util::future::BoxFuture;
use mvm_queue_core::{
    Answer, Change, Command, Cursor, Effect, Filter, Job, JobId, JobSpec, JobState, Order,
    PAGE_MAX, Query, Refusal, RequestId,
};

use super::{
    Forges, Task,
    tags::in_order,
    task::{key, successor_cause},
};
use crate::{
    consensus::{Barrier, Proposal, Reading},
    id::{self, IdMaker},
    store::{Deadline, Store},
};

/// Each page looks at up to 1,000 jobs.
const PAGES_MAX: usize = 20;
const UNEXPECTED: &str = "the store sent an unexpected answer";

/// The queue, as one node uses it.
pub(crate) struct Jobs<'a, S> {
    pub(crate) store: &'a S,
    pub(crate) ids: &'a IdMaker,
    pub(crate) node: u64,
    pub(crate) forges: &'a Forges,
    pub(crate) barrier: Barrier,
}

impl<S: Store> Jobs<'_, S> {
    /// Returns the queue as this node's replica has it.
    pub(super) const fn local(&self) -> Self {
        Self {
            barrier: Barrier::Local,
            ..*self
        }
    }

    /// Returns the job's id, and whether its key had a job already.
    pub(crate) async fn submit(&self, spec: JobSpec) -> Result<(JobId, bool), String> {
        let key = spec.idempotency_key.clone().unwrap_or_default();
        match self
            .propose(self.submission(self.ids.job(id::now()), spec))
            .await?
        {
            Ok(Effect::Submitted { job, existing, .. }) => Ok((job, existing)),
            Ok(_) => Err(UNEXPECTED.into()),
            // An earlier attempt had another time, configuration or version.
            Err(Refusal::KeyReused) => Ok((self.of_key(key).await?.ok_or(UNEXPECTED)?.id, true)),
            Err(refusal) => Err(refusal.to_string()),
        }
    }

    /// Submits and cancels a job in one write, so that it can be shown but never runs.
    pub(super) async fn submit_cancelled(
        &self,
        spec: JobSpec,
        reason: String,
    ) -> Result<JobId, String> {
        let job = self.ids.job(id::now());
        let cancel = Change::Cancel {
            job: job.clone(),
            reason: Some(reason),
        };
        self.apply(vec![self.submission(job.clone(), spec), cancel])
            .await?;
        Ok(job)
    }

    pub(super) fn submission(&self, job: JobId, spec: JobSpec) -> Change {
        Change::Submit {
            job,
            submitted_on: self.node,
            spec: Box::new(spec),
            tick: None,
        }
    }

    /// Follows the task of a cause and its successors until one `is_done`. Otherwise returns the
    /// one that is under way, which it submits if necessary.
    pub(super) async fn ensure(
        &self,
        task: &Task,
        mut cause: String,
        is_done: fn(&Job) -> bool,
    ) -> Result<Option<JobId>, String> {
        loop {
            match self.of_key(key(&[&cause])).await? {
                Some(job) if is_done(&job) => return Ok(None),
                Some(job) if job.state.is_finished() => cause = successor_cause(&job.id),
                Some(job) => return Ok(Some(job.id)),
                None => {
                    return Ok(Some(
                        self.submit(in_order(self, task, &cause).await?).await?.0,
                    ));
                }
            }
        }
    }

    /// Returns whether the job's last attempt ended before its command began.
    pub(super) async fn ended_unstarted(&self, job: &JobId) -> Result<bool, String> {
        match self.read(Query::Attempts { job: job.clone() }).await? {
            Answer::Attempts { attempts } => Ok(attempts
                .last()
                .is_some_and(|last| last.started_at_ms.is_none())),
            _ => Err(UNEXPECTED.into()),
        }
    }

    pub(super) async fn records(&self, set: &str) -> Result<BTreeMap<String, String>, String> {
        match self.read(Query::Records { set: set.into() }).await? {
            Answer::Records { records } => Ok(records),
            _ => Err(UNEXPECTED.into()),
        }
    }

    pub(super) async fn set_record(
        &self,
        set: &str,
        key: String,
        value: Option<String>,
    ) -> Result<(), String> {
        let set = set.to_owned();
        self.apply(vec![Change::SetRecord { set, key, value }])
            .await
    }

    /// Returns whether every member supports records, and so knows all kinds of [`Task`].
    pub(crate) async fn is_upgraded(&self) -> Result<bool, String> {
        let is_upgraded = &self.forges.is_upgraded;
        if !is_upgraded.load(Ordering::Relaxed) {
            let no_change = Change::SetRecord {
                set: "forge".into(),
                key: "unused".into(),
                value: None,
            };
            is_upgraded.fetch_or(self.propose(no_change).await?.is_ok(), Ordering::Relaxed);
        }
        Ok(is_upgraded.load(Ordering::Relaxed))
    }

    pub(super) async fn leads(&self) -> bool {
        self.store
            .glance()
            .await
            .raft
            .is_some_and(|raft| raft.leads)
    }

    /// Applies changes in one write. A refusal is an error.
    pub(super) async fn apply(&self, changes: Vec<Change>) -> Result<(), String> {
        let refusal = match self.propose(Change::All { changes }).await? {
            Ok(Effect::All { outcomes }) => outcomes.into_iter().find_map(Result::err),
            outcome => outcome.err(),
        };
        refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
    }

    /// Cancels a job, unless it has ended.
    pub(super) async fn cancel(&self, job: JobId, reason: String) -> Result<(), String> {
        self.propose(Change::Cancel {
            job,
            reason: Some(reason),
        })
        .await
        .map(drop)
    }

    pub(super) async fn get(&self, job: &JobId) -> Result<Option<Job>, String> {
        self.one(Query::Job { job: job.clone() }).await
    }

    pub(super) async fn of_key(&self, idempotency_key: String) -> Result<Option<Job>, String> {
        self.one(Query::JobOfKey { idempotency_key }).await
    }

    /// Picks from the recent jobs, the newest first.
    pub(super) async fn recent<T>(
        &self,
        filter: Filter,
        pick: impl Fn(Job) -> Option<T>,
    ) -> Result<Vec<T>, String> {
        let (mut picked, mut after) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let (jobs, next) = self.page(filter.clone(), after, PAGE_MAX).await?;
            picked.extend(jobs.into_iter().filter_map(&pick));
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(picked)
    }

    /// Picks from the jobs that have not ended: the pending ones first, and of those the newest.
    pub(super) async fn unfinished(
        &self,
        pick: impl Fn(Job) -> Option<JobId>,
    ) -> Result<Vec<JobId>, String> {
        let mut picked = Vec::new();
        // Twice in the order in which a job passes through them, because a failed or lost attempt
        // takes it back to the first.
        for state in [JobState::Pending, JobState::Claimed, JobState::InProgress].repeat(2) {
            let filter = Filter {
                state: Some(state),
                ..Filter::default()
            };
            let mut found = self.recent(filter, &pick).await?;
            found.retain(|id| !picked.contains(id));
            picked.extend(found);
        }
        Ok(picked)
    }

    /// Returns some jobs, the newest first, and the cursor for older ones.
    pub(super) async fn page(
        &self,
        filter: Filter,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<(Vec<Job>, Option<Cursor>), String> {
        let query = Query::List {
            after,
            limit,
            order: Order::NewestFirst,
            filter,
        };
        match self.read(query).await? {
            Answer::Jobs { jobs, next } => Ok((jobs.into_iter().map(Job::from).collect(), next)),
            _ => Err(UNEXPECTED.into()),
        }
    }

    async fn one(&self, query: Query) -> Result<Option<Job>, String> {
        match self.read(query).await? {
            Answer::Job { job } => Ok(job.map(|job| Job::from(*job))),
            _ => Err(UNEXPECTED.into()),
        }
    }

    /// Boxed, because the store's future would otherwise be part of each of its many callers.
    fn read(&self, query: Query) -> BoxFuture<'_, Result<Answer, String>> {
        Box::pin(async move {
            // A local read does not wait, and a page may need many.
            tokio::task::yield_now().await;
            match self
                .store
                .read(self.barrier, query, Deadline::starting_now())
                .await
            {
                Reading::Done { answer, .. } => Ok(answer),
                Reading::Unavailable { cause } => Err(cause.to_string()),
                Reading::Broken { detail } => Err(detail),
            }
        })
    }

    pub(super) async fn propose(&self, change: Change) -> Result<Result<Effect, Refusal>, String> {
        self.propose_as(RequestId(self.ids.request(id::now())), change)
            .await
    }

    pub(super) fn propose_as(
        &self,
        request: RequestId,
        change: Change,
    ) -> BoxFuture<'_, Result<Result<Effect, Refusal>, String>> {
        Box::pin(async move {
            let command = Command {
                request,
                at: id::now(),
                change,
            };
            let proposing = self.store.propose(command, Deadline::starting_now());
            match self.store.metrics().store.proposal(proposing).await {
                Proposal::Committed { effect } => Ok(Ok(effect)),
                Proposal::Rejected { refusal } => Ok(Err(refusal)),
                Proposal::Unavailable { cause } => Err(cause.to_string()),
                Proposal::Unknown => Err("the cluster did not confirm a change in time".into()),
                Proposal::Broken { detail } => Err(detail),
            }
        })
    }
}
