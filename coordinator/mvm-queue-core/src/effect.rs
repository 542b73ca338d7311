//! The effects of commands. Nodes exchange them as JSON, like [`crate::command`].

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    id::{FencingToken, JobId, UnixMillis},
    job::{JobSpec, JobState, WaitsFor},
    raw_json::RawJson,
    refusal::Refusal,
};

/// The result of a command.
pub type Outcome = Result<Effect, Refusal>;

/// The effect of an accepted command.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(remote = "Self", tag = "effect", rename_all = "snake_case")]
pub enum Effect {
    /// There is a job for the spec.
    Submitted {
        /// Its id; not the proposed one if the idempotency key had a job.
        job: JobId,
        /// Whether the idempotency key had it.
        existing: bool,
        /// The job's state at that time.
        state: JobState,
        /// The job's wait condition at that time.
        waits_for: Option<WaitsFor>,
    },
    /// The worker has these jobs; none if none was ready for it.
    Claimed {
        /// The claims.
        claims: Vec<Claim<RawJson>>,
    },
    /// The attempt is in progress.
    Started,
    /// The lease was renewed.
    Renewed {
        /// The number of renewals.
        renewals: u64,
        /// Whether the worker must stop.
        cancel: bool,
        /// Whether the worker of a workflow should park it.
        pause: bool,
    },
    /// The chunk is stored, or was before, or was dropped as beyond the limit.
    Logged {
        /// The number of the next chunk.
        next: u32,
        /// Bytes of this log that are not kept.
        dropped_bytes: u64,
    },
    /// The attempt has ended.
    Ended {
        /// The job's new state: still `in_progress` if a deployment's outcome is unknown.
        state: JobState,
        /// The job's wait condition, if it is pending.
        waits_for: Option<WaitsFor>,
        /// The pause that the leader counts if it waits for that.
        pause_ms: Option<u64>,
        /// Whether jobs wait for this one, so that a [`Change::Settle`] is due.
        dependents: bool,
    },
    /// The job is cancelled, or its worker will be notified.
    Cancelled {
        /// The job's state: `cancelled`, or held.
        state: JobState,
        /// Whether jobs wait for this one.
        dependents: bool,
    },
    /// The job is pending again.
    Retried,
    /// The pause is over.
    Ready,
    /// Jobs whose run-after time has passed continue.
    Due {
        /// The number of jobs.
        count: u32,
        /// The next run-after time.
        next_ms: Option<UnixMillis>,
    },
    /// Pairs of jobs were settled.
    Settled {
        /// The number of pairs.
        count: u32,
        /// Whether there are more.
        more: bool,
        /// The next run-after time that comes: a job may wait for that after its dependencies.
        next_ms: Option<UnixMillis>,
    },
    /// The schedule is in force.
    ScheduleSet {
        /// Its version.
        revision: i64,
    },
    /// The schedule waits for the next tick.
    TickSkipped,
    /// The schedule is gone.
    ScheduleRemoved,
    /// Finished jobs, and what was left of others, were removed.
    Pruned {
        /// The number of steps that removed something.
        count: u32,
    },
    /// The job is paused, or its worker will be notified.
    Paused {
        /// The job's state: `pending`, or held.
        state: JobState,
    },
    /// The job is no longer paused.
    Resumed {
        /// The job's wait condition, if it is pending.
        waits_for: Option<WaitsFor>,
        /// The next run-after time that comes: the job may wait for that.
        next_ms: Option<UnixMillis>,
    },
    /// The frames are in the journal.
    Appended {
        /// The number of the next frame.
        next: u64,
    },
    /// The message is in the inbox.
    Sent {
        /// Its number, from 1 in each inbox.
        number: u64,
        /// The job's new wait condition.
        waits_for: Option<WaitsFor>,
    },
    /// The worker has released the workflow.
    Parked {
        /// The job's state: `pending`, or `cancelled` if that was requested.
        state: JobState,
        /// The job's wait condition, if it is pending.
        waits_for: Option<WaitsFor>,
        /// Whether jobs wait for this one, and it is cancelled.
        dependents: bool,
    },
    /// The outcome of each change, up to and including the first refusal.
    All {
        /// In the order of the changes.
        outcomes: Vec<Outcome>,
    },
    /// The chunk is stored.
    ChunkPut,
    /// The module is visible.
    Deployed {
        /// Whether it was already deployed.
        existing: bool,
    },
    /// The job is gone.
    Deleted,
    /// The record is written or removed.
    RecordSet {
        /// Whether its key had a record before.
        existed: bool,
    },
}

crate::tagged_serde!(Effect by effect {
    "claimed" => Claimed { claims: Vec<Claim<RawJson>> },
    "all" => All { outcomes: Vec<Outcome> },
});

impl Effect {
    /// Whether more jobs may be ready than before, so that idle workers should look.
    pub fn wakes_workers(&self) -> bool {
        match self {
            Self::Submitted { waits_for, .. } | Self::Sent { waits_for, .. } => {
                *waits_for == Some(WaitsFor::Worker)
            }
            // A key of the job may have room now.
            Self::Ended { .. }
            | Self::Retried
            | Self::Ready
            | Self::Resumed { .. }
            | Self::Parked { .. } => true,
            Self::Due { count, .. } | Self::Settled { count, .. } => *count > 0,
            Self::All { outcomes } => outcomes.iter().flatten().any(Self::wakes_workers),
            Self::Claimed { .. }
            | Self::Started
            | Self::Renewed { .. }
            | Self::Logged { .. }
            | Self::Cancelled { .. }
            | Self::ScheduleSet { .. }
            | Self::TickSkipped
            | Self::ScheduleRemoved
            | Self::Pruned { .. }
            | Self::Paused { .. }
            | Self::Appended { .. }
            | Self::ChunkPut
            | Self::Deleted
            | Self::RecordSet { .. }
            | Self::Deployed { .. } => false,
        }
    }
}

/// A job as its worker gets it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Claim<J = Value> {
    /// The job's id.
    pub job: JobId,
    /// The token that the worker must send with each update.
    pub token: FencingToken,
    /// The node that accepted the job. If it is not the worker's node, the job was stolen.
    pub submitted_on: u64,
    /// The job's specification.
    pub spec: JobSpec<J>,
    /// The length of the lease, if it is stored. Every leader then honours it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// Whether the attempt outlasts its lease once it has started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deployment: bool,
}
