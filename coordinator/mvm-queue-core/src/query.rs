//! Queries of the queue, and their answers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    bytes::Hex,
    command::Stream,
    cron::Missed,
    id::{FencingToken, JobId, UnixMillis},
    job::{Attempt, Confinement, Job, JobSpec, JobState},
    push::Lookup,
    raw_json::RawJson,
};

/// Jobs on a page at most.
pub const PAGE_MAX: u32 = 500;

/// A page ends with the job that brings it to this size. The size of a job is that of its spec and
/// its result as JSON, its error and the reason of its pause.
pub const PAGE_BYTES_MAX: u64 = 1024 * 1024;

/// Jobs that one page looks at for those that fit its filter, so that a page costs the same in a
/// queue of any length.
pub const PAGE_SCAN_MAX: u32 = 1_000;

/// Frames that one answer has at most.
pub const FRAMES_PAGE_MAX: u32 = 1_024;

/// The frames of one answer, together; one frame is answered whatever its length.
pub const FRAMES_BYTES_MAX: u64 = 1024 * 1024;

/// A read of the queue.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "query", rename_all = "snake_case", deny_unknown_fields)]
pub enum Query {
    /// One job.
    Job {
        /// The job's id.
        job: JobId,
    },
    /// The job of an idempotency key.
    JobOfKey {
        /// The key.
        idempotency_key: String,
    },
    /// A page of jobs.
    List {
        /// Continue after the job that this cursor names.
        after: Option<Cursor>,
        /// The page size, up to [`PAGE_MAX`].
        limit: u32,
        /// The sort order.
        order: Order,
        /// The conditions that jobs must meet.
        filter: Filter,
    },
    /// The number of jobs in each state.
    Stats,
    /// The number of jobs that are ready for a worker. A claim is a write, so workers check the
    /// local replica first.
    Ready {
        /// The labels it offers.
        labels: BTreeSet<String>,
        /// The kinds it can do; empty means any.
        kinds: BTreeSet<String>,
        /// The jobs that it is trusted with.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        confined_to: Confinement,
    },
    /// The attempts at a job, the first one first.
    Attempts {
        /// The job's id.
        job: JobId,
    },
    /// The log of an attempt, from a chunk on.
    Log {
        /// The job's id.
        job: JobId,
        /// The attempt's token.
        token: FencingToken,
        /// The number of the first chunk.
        from: u32,
        /// The maximum number of chunks.
        limit: u32,
    },
    /// All schedules, by name.
    Schedules,
    /// The facts that a new leader's keeper needs.
    Keeper,
    /// The status of a workflow's execution.
    Execution {
        /// The job's id.
        job: JobId,
    },
    /// The journal of a workflow, from a frame on.
    Frames {
        /// The job's id.
        job: JobId,
        /// The number of the first frame.
        from: u64,
        /// The total size limit, up to [`FRAMES_BYTES_MAX`]. The first frame may exceed it.
        bytes_max: u64,
    },
    /// The messages that a workflow has not received.
    Inbox {
        /// The job's id.
        job: JobId,
        /// Only those with a larger number.
        beyond: u64,
        /// The maximum number of messages.
        limit: u32,
    },
    /// All modules, by name and then in the order of their deployment.
    Modules,
    /// One module.
    Module {
        /// Its name.
        name: String,
        /// Its version.
        version: String,
    },
    /// A piece of a module.
    Chunk {
        /// The BLAKE3 hash of the module, in hexadecimal.
        hash: String,
        /// Its number.
        number: u32,
    },
    /// A set of records.
    Records {
        /// The set's name.
        set: String,
    },
    /// One record, as a set that has at most this one.
    Record {
        /// The set's name.
        set: String,
        /// The record's key.
        key: String,
    },
    /// The version of the schema whose rules apply.
    SchemaVersion,
    /// The label sets that have ready jobs.
    Lanes {
        /// The kind of the jobs.
        kind: String,
    },
    /// A page of the jobs of pushes, newest first. Only [`PAGE_BYTES_MAX`] or the end shortens it.
    Find {
        /// The selection.
        lookup: Lookup,
        /// Continue after the job that this cursor names.
        after: Option<Cursor>,
        /// The page size, up to [`PAGE_MAX`].
        limit: u32,
    },
}

/// The order of a list.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// In the order in which jobs were committed.
    #[default]
    OldestFirst,
    /// In reverse commit order.
    NewestFirst,
}

/// Conditions on listed jobs. An unset field matches all jobs.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// Only those in this state.
    pub state: Option<JobState>,
    /// Only those that need this label.
    pub label: Option<String>,
    /// Only those that this node took.
    pub submitted_on: Option<u64>,
    /// Only those that a worker of this node claimed last.
    pub claimed_on: Option<u64>,
    /// Only those submitted at this time or later.
    pub created_from_ms: Option<UnixMillis>,
    /// Only those submitted before this time.
    pub created_before_ms: Option<UnixMillis>,
}

impl Filter {
    pub(crate) fn fits(&self, job: &Job) -> bool {
        self.state.is_none_or(|state| job.state == state)
            && self
                .label
                .as_ref()
                .is_none_or(|label| job.spec.labels.contains(label))
            && self
                .submitted_on
                .is_none_or(|node| job.submitted_on == node)
            && self
                .claimed_on
                .is_none_or(|node| job.claimed_on == Some(node))
            && self
                .created_from_ms
                .is_none_or(|from| job.created_at_ms >= from)
            && self
                .created_before_ms
                .is_none_or(|before| job.created_at_ms < before)
    }
}

/// A place in the list of jobs. Stays valid for ever, since jobs are only added at the end.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Cursor(pub i64);

/// The answer to a [`Query`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(remote = "Self", tag = "answer", rename_all = "snake_case")]
pub enum Answer {
    /// The job, if there is one of that id.
    Job {
        /// The job.
        job: Option<Box<Job<RawJson>>>,
    },
    /// A page. It may be short, even empty, while there is more: it ends where it has looked at
    /// [`PAGE_SCAN_MAX`] jobs, or has reached [`PAGE_BYTES_MAX`].
    Jobs {
        /// The jobs.
        jobs: Vec<Job<RawJson>>,
        /// The cursor of the next page, or `None` at the end.
        next: Option<Cursor>,
    },
    /// Every state with its number of jobs, also where that is zero.
    Stats {
        /// Pairs in the order of [`JobState::ALL`].
        counts: Vec<(JobState, u64)>,
    },
    /// The answer to [`Query::Ready`].
    Ready {
        /// The number of jobs that are ready for the worker.
        count: u64,
    },
    /// The attempts.
    Attempts {
        /// Oldest first; empty if there is no such job.
        attempts: Vec<Attempt>,
    },
    /// A part of a log.
    Log {
        /// The chunks.
        chunks: Vec<LogChunk>,
    },
    /// The schedules.
    Schedules {
        /// By name.
        schedules: Vec<StoredSchedule<RawJson>>,
    },
    /// For [`crate::keeper::Keeper::elected`].
    Keeper {
        /// In no particular order.
        facts: Vec<KeeperFact>,
    },
    /// The execution, if there is a workflow of that id.
    Execution {
        /// The execution.
        execution: Option<Execution>,
    },
    /// A part of a journal.
    Frames {
        /// The frames; none beyond the end.
        frames: Vec<Frame>,
    },
    /// A part of an inbox.
    Inbox {
        /// The messages, the oldest first.
        messages: Vec<Message<RawJson>>,
    },
    /// The modules.
    Modules {
        /// By name and then in the order of their deployment.
        modules: Vec<Module>,
    },
    /// The module, if there is one.
    Module {
        /// The module.
        module: Option<Module>,
    },
    /// The chunk, if it is stored.
    Chunk {
        /// Its bytes.
        chunk: Option<Hex>,
    },
    /// A set of records.
    Records {
        /// The values by key.
        records: BTreeMap<String, String>,
    },
    /// The answer to [`Query::SchemaVersion`].
    SchemaVersion {
        /// The version.
        version: i64,
    },
    /// The answer to [`Query::Lanes`].
    Lanes {
        /// The label sets in their order, each with its number of ready jobs.
        lanes: Vec<(BTreeSet<String>, u64)>,
    },
}

crate::tagged_serde!(Answer by answer {
    "job" => Job { job: Option<Box<Job<RawJson>>> },
    "jobs" => Jobs { jobs: Vec<Job<RawJson>>, next: Option<Cursor> },
    "schedules" => Schedules { schedules: Vec<StoredSchedule<RawJson>> },
    "inbox" => Inbox { messages: Vec<Message<RawJson>> },
});

/// The status of a workflow's execution, apart from its job.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Execution {
    /// The number of frames in its journal.
    pub frames: u64,
    /// The total size of the frames.
    pub bytes: u64,
    /// The frame at which its response begins.
    pub response: Option<u64>,
    /// The number of unreceived messages.
    pub messages: u64,
    /// Whether it is paused.
    pub paused: bool,
}

/// A piece of a journal.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Frame {
    /// Its number, from 0.
    pub number: u64,
    /// The bytes that the engine wrote.
    pub hex: Hex,
}

/// A message in an inbox.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Message<J = Value> {
    /// Its number, from 1.
    pub number: u64,
    /// The message type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The message.
    pub data: J,
    /// The wall-clock time of the node that received it.
    pub sent_at_ms: UnixMillis,
}

/// A deployed module.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Module {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// The BLAKE3 hash of its bytes, in hexadecimal.
    pub hash: String,
    /// The size in bytes.
    pub bytes: u64,
    /// The number of chunks.
    pub chunks: u32,
    /// The wall-clock time of the node that received it.
    pub deployed_at_ms: UnixMillis,
}

/// A piece of output.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LogChunk {
    /// Its number.
    pub number: u32,
    /// The output stream.
    pub stream: Stream,
    /// The wall-clock time of the node that received it.
    pub at_ms: UnixMillis,
    /// The output: it may be cut anywhere, so it need not be text.
    pub hex: Hex,
}

impl LogChunk {
    /// The output.
    pub fn bytes(&self) -> Vec<u8> {
        self.hex.bytes()
    }
}

/// A schedule as the store has it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct StoredSchedule<J = Value> {
    /// Its name.
    pub name: String,
    /// Its version.
    pub revision: i64,
    /// Its cron line, in UTC.
    pub cron: String,
    /// The policy for missed ticks.
    pub missed: Missed,
    /// The job of each tick.
    pub spec: JobSpec<J>,
    /// The tick it waits for.
    pub next_ms: UnixMillis,
}

/// A fact that the leader must track.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "fact", rename_all = "snake_case")]
pub enum KeeperFact {
    /// A worker has a lease.
    Lease {
        /// The job's id.
        job: JobId,
        /// The claim.
        token: FencingToken,
        /// The number of renewals.
        renewals: u64,
        /// Whether it is in progress, so that its timeout runs.
        started: bool,
        /// Its timeout.
        timeout_ms: Option<u64>,
        /// Whether its worker is to stop.
        cancel: bool,
        /// The length that the claim has stored.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease_ms: Option<u64>,
    },
    /// A job backs off after a failure.
    Backoff {
        /// The job's id.
        job: JobId,
        /// The attempt that failed.
        token: FencingToken,
        /// Its failures so far.
        failures: u32,
        /// Its pauses.
        backoff: crate::backoff::Backoff,
    },
    /// The next run-after time.
    RunAfter {
        /// The time; nothing if no job waits for one.
        next_ms: Option<UnixMillis>,
    },
    /// The propagation of finished jobs to their dependents.
    Settling {
        /// Whether any remain to be settled.
        more: bool,
    },
    /// A schedule.
    Schedule {
        /// The schedule.
        schedule: Box<StoredSchedule>,
    },
}
