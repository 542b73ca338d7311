//! The operations of the queue that tasks need.

use std::collections::BTreeMap;

use mvm_queue_core::{
    Answer, Attempt, Change, Cursor, Effect, Job, JobId, JobSpec, Lookup, PAGE_MAX, Query, Refusal,
};

use crate::World;

const UNEXPECTED: &str = "the store sent an unexpected answer";
/// The first version of the queue's schema that has records.
const RECORDS_SCHEMA: i64 = 5;
/// With an older one, a member may take the run of a request or a schedule for a push.
const TRIGGERS_SCHEMA: i64 = 6;

impl dyn World + '_ {
    /// Returns the job's id, and whether its key had a job already.
    pub async fn submit(&self, spec: JobSpec) -> Result<(JobId, bool), String> {
        let key = spec.idempotency_key.clone().unwrap_or_default();
        match self.propose(self.submission(self.new_id(), spec)).await? {
            Ok(Effect::Submitted { job, existing, .. }) => Ok((job, existing)),
            Ok(_) => Err(UNEXPECTED.into()),
            // An earlier attempt had another time, configuration or version.
            Err(Refusal::KeyReused) => Ok((self.of_key(key).await?.ok_or(UNEXPECTED)?.id, true)),
            Err(refusal) => Err(refusal.to_string()),
        }
    }

    /// Returns the changes that submit and cancel a job, so that it can be shown but never runs.
    pub(crate) fn cancelled(&self, job: JobId, spec: JobSpec, reason: String) -> Vec<Change> {
        let reason = Some(reason);
        vec![
            self.submission(job.clone(), spec),
            Change::Cancel { job, reason },
        ]
    }

    pub(crate) fn submission(&self, job: JobId, spec: JobSpec) -> Change {
        Change::Submit {
            job,
            submitted_on: self.node(),
            spec: Box::new(spec),
            tick: None,
        }
    }

    pub(crate) async fn attempts(&self, job: &JobId) -> Result<Vec<Attempt>, String> {
        match self.read(Query::Attempts { job: job.clone() }).await? {
            Answer::Attempts { attempts } => Ok(attempts),
            _ => Err(UNEXPECTED.into()),
        }
    }

    /// Returns whether the job has ever begun its command.
    pub(crate) async fn was_started(&self, job: &JobId) -> Result<bool, String> {
        Ok(self
            .attempts(job)
            .await?
            .iter()
            .any(|it| it.started_at_ms.is_some()))
    }

    /// Reads one record.
    pub async fn record(&self, set: &str, key: &str) -> Result<Option<String>, String> {
        match self
            .read(Query::Record {
                set: set.into(),
                key: key.into(),
            })
            .await?
        {
            Answer::Records { records } => Ok(records.into_values().next()),
            _ => Err(UNEXPECTED.into()),
        }
    }

    /// Reads a set of records.
    pub async fn records(&self, set: &str) -> Result<BTreeMap<String, String>, String> {
        match self.read(Query::Records { set: set.into() }).await? {
            Answer::Records { records } => Ok(records),
            _ => Err(UNEXPECTED.into()),
        }
    }

    /// Writes or removes a record.
    pub async fn set_record(
        &self,
        set: &str,
        key: String,
        value: Option<String>,
    ) -> Result<(), String> {
        let set = set.to_owned();
        self.apply(vec![Change::SetRecord { set, key, value }])
            .await
    }

    /// Returns whether every member supports records, tags and reruns.
    pub async fn is_upgraded(&self) -> Result<bool, String> {
        Ok(self.schema().await? >= RECORDS_SCHEMA)
    }

    /// Returns whether every member supports the runs of requests and schedules.
    pub async fn has_triggers(&self) -> Result<bool, String> {
        Ok(self.schema().await? >= TRIGGERS_SCHEMA)
    }

    pub(crate) async fn schema(&self) -> Result<i64, String> {
        match self.read(Query::SchemaVersion).await? {
            Answer::SchemaVersion { version } => Ok(version),
            _ => Err(UNEXPECTED.into()),
        }
    }

    /// Applies changes in one write. A refusal is an error.
    pub async fn apply(&self, changes: Vec<Change>) -> Result<(), String> {
        let refusal = match self.propose(Change::All { changes }).await? {
            Ok(Effect::All { outcomes }) => outcomes.into_iter().find_map(Result::err),
            outcome => outcome.err(),
        };
        refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
    }

    /// Cancels a job, unless it has begun or ended: the queue then refuses the pause.
    pub(crate) async fn withdraw(&self, job: JobId, reason: String) -> Result<(), String> {
        let pause = Change::Pause {
            job: job.clone(),
            reason: None,
        };
        let changes = vec![
            pause,
            Change::Cancel {
                job,
                reason: Some(reason),
            },
        ];
        self.propose(Change::All { changes }).await.map(drop)
    }

    /// Cancels a job, unless it has ended.
    pub(crate) async fn cancel(&self, job: JobId, reason: String) -> Result<(), String> {
        self.propose(Change::Cancel {
            job,
            reason: Some(reason),
        })
        .await
        .map(drop)
    }

    /// Reads a job.
    pub async fn get(&self, job: &JobId) -> Result<Option<Job>, String> {
        self.one(Query::Job { job: job.clone() }).await
    }

    /// Reads the job of an idempotency key.
    pub async fn of_key(&self, idempotency_key: String) -> Result<Option<Job>, String> {
        self.one(Query::JobOfKey { idempotency_key }).await
    }

    /// Returns all jobs of a look-up, the newest first.
    pub async fn find(&self, lookup: Lookup) -> Result<Vec<Job>, String> {
        let (mut found, mut search) = (Vec::new(), self.search(lookup));
        search.limit = PAGE_MAX;
        while let Some(job) = search.next().await? {
            found.push(job);
        }
        Ok(found)
    }

    /// Begins a look-up of which only the newest jobs may be needed.
    pub(crate) fn search(&self, lookup: Lookup) -> Search<'_> {
        Search {
            world: self,
            lookup,
            limit: 2,
            page: Vec::new(),
            after: None,
            is_last: false,
        }
    }

    /// Returns a page of jobs, and the cursor of the next one.
    pub(crate) async fn page(&self, query: Query) -> Result<(Vec<Job>, Option<Cursor>), String> {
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
}

/// Reads the jobs of a look-up, the newest first, in pages that grow.
pub(crate) struct Search<'a> {
    world: &'a dyn World,
    lookup: Lookup,
    limit: u32,
    page: Vec<Job>,
    after: Option<Cursor>,
    is_last: bool,
}

impl Search<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<Job>, String> {
        while self.page.is_empty() && !self.is_last {
            let query = Query::Find {
                lookup: self.lookup.clone(),
                after: self.after,
                limit: self.limit,
            };
            (self.page, self.after) = self.world.page(query).await?;
            self.page.reverse();
            self.is_last = self.after.is_none();
            self.limit = PAGE_MAX.min(4 * self.limit);
        }
        Ok(self.page.pop())
    }
}
