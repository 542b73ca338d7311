//! Reading the model: what [`crate::sql`] reads from a database.

use std::collections::BTreeMap;

use super::{Entry, Queue, Workflow, lease::is_ready_for};
use crate::{
    bytes::Hex,
    id::{FencingToken, JobId},
    job::{FLOW_KIND, Job, JobState, WaitsFor},
    query::{
        Answer, Cursor, Execution, FRAMES_BYTES_MAX, FRAMES_PAGE_MAX, Filter, Frame, KeeperFact,
        Module, Order, PAGE_BYTES_MAX, PAGE_MAX, PAGE_SCAN_MAX, Query,
    },
    sql::VERSION,
};

impl Queue {
    /// Answers a query.
    pub fn answer(&self, query: &Query) -> Answer {
        match query {
            Query::Job { job } => Answer::Job {
                job: self.job(job).map(|job| Box::new(job.clone().into())),
            },
            Query::JobOfKey { idempotency_key } => {
                let entry = self.of_idempotency_key(Some(idempotency_key));
                Answer::Job {
                    job: entry.map(|entry| Box::new(entry.job.clone().into())),
                }
            }
            Query::List {
                after,
                limit,
                order,
                filter,
            } => {
                let of_state = |job: &Job| filter.state.is_none_or(|state| job.state == state);
                self.page(*after, *limit, *order, of_state, filter)
            }
            Query::Find {
                lookup,
                after,
                limit,
            } => {
                let found = |job: &Job| lookup.matches(job);
                self.page(
                    *after,
                    *limit,
                    Order::NewestFirst,
                    found,
                    &Filter::default(),
                )
            }
            Query::SchemaVersion => Answer::SchemaVersion { version: VERSION },
            Query::Stats => Answer::Stats {
                counts: JobState::ALL.map(|state| (state, self.count(state))).into(),
            },
            Query::Ready { .. } | Query::Lanes { .. } => {
                count_ready(query, self.jobs.values().map(|entry| &entry.job))
            }
            Query::Attempts { job } => Answer::Attempts {
                attempts: self
                    .entry(job)
                    .map_or_else(Vec::new, |entry| entry.attempts.values().cloned().collect()),
            },
            Query::Log {
                job,
                token,
                from,
                limit,
            } => self.chunks(job, *token, *from, *limit),
            Query::Schedules => Answer::Schedules {
                schedules: self.schedules.values().cloned().map(Into::into).collect(),
            },
            Query::Keeper => Answer::Keeper {
                facts: self.keeper_facts(),
            },
            Query::Execution { job } => Answer::Execution {
                execution: self.workflow_of(job).map(|(job, workflow)| Execution {
                    frames: workflow.frames.len() as u64,
                    bytes: workflow.bytes(),
                    response: workflow.response,
                    messages: workflow.messages.len() as u64,
                    paused: job.paused.is_some(),
                }),
            },
            Query::Frames {
                job,
                from,
                bytes_max,
            } => self.frames(job, *from, (*bytes_max).min(FRAMES_BYTES_MAX)),
            Query::Inbox { job, beyond, limit } => {
                let inbox = self.workflow_of(job).map(|(_, of)| of.messages.values());
                let messages = inbox.into_iter().flatten();
                Answer::Inbox {
                    messages: messages
                        .filter(|message| message.number > *beyond)
                        .take(*limit as usize)
                        .cloned()
                        .map(Into::into)
                        .collect(),
                }
            }
            Query::Records { set } => Answer::Records {
                records: self.records(set),
            },
            Query::Record { set, key } => {
                let mut records = self.records(set);
                records.retain(|other, _| other == key);
                Answer::Records { records }
            }
            Query::Modules => Answer::Modules {
                modules: self.modules.values().cloned().collect(),
            },
            Query::Module { name, version } => {
                let same = |module: &&Module| module.name == *name && module.version == *version;
                Answer::Module {
                    module: self.modules.values().find(same).cloned(),
                }
            }
            Query::Chunk { hash, number } => {
                let chunk = self.uploads.chunks.get(&(hash.clone(), *number));
                Answer::Chunk {
                    chunk: chunk.map(|bytes| Hex::of(bytes)),
                }
            }
        }
    }

    /// A job.
    pub fn job(&self, id: &JobId) -> Option<&Job> {
        self.entry(id).map(|entry| &entry.job)
    }

    fn workflow_of(&self, id: &JobId) -> Option<(&Job, &Workflow)> {
        let entry = self.entry(id)?;
        (entry.job.spec.kind == FLOW_KIND).then_some((&entry.job, &entry.workflow))
    }

    fn frames(&self, job: &JobId, from: u64, bytes_max: u64) -> Answer {
        let journal = self.workflow_of(job).map(|(_, workflow)| &workflow.frames);
        let mut total = 0;
        let frames = (0_u64..).zip(journal.into_iter().flatten());
        Answer::Frames {
            frames: frames
                .skip_while(|(number, _)| *number < from)
                .take(FRAMES_PAGE_MAX as usize)
                .take_while(|(number, frame)| {
                    total += frame.len() as u64;
                    total <= bytes_max || *number == from
                })
                .map(|(number, frame)| Frame {
                    number,
                    hex: Hex::of(frame),
                })
                .collect(),
        }
    }

    fn count(&self, state: JobState) -> u64 {
        let jobs = self.jobs.values();
        jobs.filter(|entry| entry.job.state == state).count() as u64
    }

    fn page(
        &self,
        after: Option<Cursor>,
        limit: u32,
        order: Order,
        is_indexed: impl Fn(&Job) -> bool,
        filter: &Filter,
    ) -> Answer {
        let behind = |seq: i64| match (after, order) {
            (None, _) => true,
            (Some(after), Order::OldestFirst) => seq > after.0,
            (Some(after), Order::NewestFirst) => seq < after.0,
        };
        let mut scanned: Vec<(i64, &Job)> = self
            .jobs
            .iter()
            .map(|(seq, entry)| (*seq, &entry.job))
            .filter(|(seq, job)| behind(*seq) && is_indexed(job))
            .collect();
        if order == Order::NewestFirst {
            scanned.reverse();
        }
        let whole = scanned.len() <= PAGE_SCAN_MAX as usize;
        scanned.truncate(PAGE_SCAN_MAX as usize);
        let end = scanned.last().map(|(seq, _)| Cursor(*seq));
        scanned.retain(|(_, job)| filter.fits(job));
        let mut bytes = 0;
        let has_room = |(_, job): &&(i64, &Job)| {
            let before = bytes;
            bytes += size(job);
            before < PAGE_BYTES_MAX
        };
        let wanted = scanned.iter().take(limit.min(PAGE_MAX) as usize);
        let limit = wanted.take_while(has_room).count();
        let next = if scanned.len() > limit {
            scanned.truncate(limit);
            scanned.last().map(|(seq, _)| Cursor(*seq))
        } else {
            end.filter(|_| !whole)
        };
        Answer::Jobs {
            jobs: scanned
                .into_iter()
                .map(|(_, job)| job.clone().into())
                .collect(),
            next,
        }
    }

    fn chunks(&self, job: &JobId, token: FencingToken, from: u32, limit: u32) -> Answer {
        let log = self.entry(job).and_then(|entry| entry.logs.get(&token));
        let chunks = log.into_iter().flatten();
        Answer::Log {
            chunks: chunks
                .filter(|chunk| chunk.number >= from)
                .take(limit as usize)
                .cloned()
                .collect(),
        }
    }

    fn keeper_facts(&self) -> Vec<KeeperFact> {
        let jobs = self.jobs.values();
        let of_job = |Entry { job, lease_ms, .. }: &Entry| {
            if job.state.is_held() {
                Some(KeeperFact::Lease {
                    job: job.id.clone(),
                    token: job.token,
                    renewals: job.renewals,
                    started: job.state == JobState::InProgress,
                    timeout_ms: job.spec.timeout_ms,
                    cancel: job.cancel_requested,
                    lease_ms: *lease_ms,
                })
            } else if job.waits_for == Some(WaitsFor::Backoff) {
                Some(KeeperFact::Backoff {
                    job: job.id.clone(),
                    token: job.token,
                    failures: job.failures,
                    backoff: job.spec.backoff,
                })
            } else {
                None
            }
        };
        let schedules = self.schedules.values().cloned();
        jobs.filter_map(of_job)
            .chain(schedules.map(|schedule| KeeperFact::Schedule {
                schedule: Box::new(schedule),
            }))
            .chain([
                KeeperFact::RunAfter {
                    next_ms: self.next_run_after().map(|(time, _)| time),
                },
                KeeperFact::Settling {
                    more: !self.settling.is_empty(),
                },
            ])
            .collect()
    }
}

/// Answers a [`Query::Ready`] or a [`Query::Lanes`] from all pending jobs.
pub fn count_ready<'a>(query: &Query, jobs: impl Iterator<Item = &'a Job>) -> Answer {
    if let Query::Ready {
        labels,
        kinds,
        confined_to,
    } = query
    {
        let ready = jobs.filter(|job| is_ready_for(job, labels, kinds, confined_to));
        let count = ready.count() as u64;
        return Answer::Ready { count };
    }
    let mut lanes = BTreeMap::new();
    for job in jobs.filter(|job| job.waits_for == Some(WaitsFor::Worker)) {
        if matches!(query, Query::Lanes { kind } if *kind == job.spec.kind) {
            *lanes.entry(job.spec.labels.clone()).or_default() += 1;
        }
    }
    let lanes = lanes.into_iter().collect();
    Answer::Lanes { lanes }
}

/// The bytes that a job counts for in a page.
fn size(job: &Job) -> u64 {
    let spec = serde_json::to_string(&job.spec).ok();
    let result = job.result.as_ref().map(ToString::to_string);
    let strings = [&spec, &result, &job.error, &job.paused];
    let lengths = strings
        .into_iter()
        .flatten()
        .map(|string| string.len() as u64);
    lengths.sum()
}
