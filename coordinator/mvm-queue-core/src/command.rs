//! Commands that change the store. Effects are in [`crate::effect`], queries in [`crate::query`].
//!
//! They cross from node to node as JSON inside [`Versioned`], so their JSON form is a format of its
//! own.

use std::{borrow::Cow, collections::BTreeSet, num::NonZeroU64};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    bytes::{as_base64, list_as_base64},
    cron::Missed,
    effect::{Effect, Outcome},
    id::{FencingToken, JobId, RequestId, UnixMillis},
    job::{AttemptOutcome, Confinement, JobSpec},
    limits::{ERROR_BYTES_MAX, Invalid, RESULT_BYTES_MAX, at_most, nesting, text},
};

/// The version of the format that nodes speak among themselves. 1 knew submit, claim and move, 2
/// knew no workflows, 3 one change a command, and 4 one command a request.
pub const WIRE_VERSION: u32 = 5;

/// A message between nodes with its format version, so that a mismatch is reported.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Versioned<T> {
    /// [`WIRE_VERSION`] of the sender.
    pub version: u32,
    /// The message.
    pub body: T,
}

impl<T> Versioned<T> {
    /// Wraps with this node's version.
    pub const fn new(body: T) -> Self {
        Self {
            version: WIRE_VERSION,
            body,
        }
    }
}

/// A self-contained change to the queue. It has the same effect on any replica, at any time, and
/// when repeated.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The request it serves.
    pub request: RequestId,
    /// The wall-clock time of the node that received the request. It is only recorded.
    pub at: UnixMillis,
    /// The change to apply.
    pub change: Change,
}

impl Command {
    /// Splits a [`Change::All`] into commands, each with its own request id. Returns any other
    /// command unchanged.
    pub fn parts(&self) -> Vec<Cow<'_, Self>> {
        if !matches!(self.change, Change::All { .. }) {
            return vec![Cow::Borrowed(self)];
        }
        let part = |(place, change): (usize, &Change)| {
            Cow::Owned(Self {
                request: RequestId(format!("{}/{place}", self.request.0)),
                at: self.at,
                change: change.clone(),
            })
        };
        self.change
            .each()
            .into_iter()
            .enumerate()
            .map(part)
            .collect()
    }

    /// Returns the parts that were tried, with their outcomes.
    pub fn outcomes<'a>(&'a self, outcome: &'a Outcome) -> Vec<(Cow<'a, Self>, &'a Outcome)> {
        match outcome {
            Ok(Effect::All { outcomes }) => self.parts().into_iter().zip(outcomes).collect(),
            other => vec![(Cow::Borrowed(self), other)],
        }
    }
}

/// The operation of a [`Command`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Adds a job, unless its idempotency key has one.
    Submit {
        /// The id the job gets.
        job: JobId,
        /// The node that took it.
        submitted_on: u64,
        /// The job's specification.
        spec: Box<JobSpec>,
        /// The tick that it is for, if a schedule submits it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tick: Option<Tick>,
    },
    /// Gives ready jobs to a worker: the highest priority first, then the oldest. A node's own
    /// worker prefers that node's jobs, by up to [`crate::OWN_JOB_HEAD_START`] places.
    Claim {
        /// The worker's node.
        node: u64,
        /// The worker's name.
        worker: String,
        /// The maximum number of jobs.
        slots: u32,
        /// The labels it offers.
        labels: BTreeSet<String>,
        /// The kinds it can do; empty means any.
        kinds: BTreeSet<String>,
        /// Whether the work begins at once, without [`Change::Start`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        start: bool,
        /// The length of the leases. Without it, each leader applies its own setting.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease_ms: Option<u64>,
        /// The jobs that it is trusted with.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        confined_to: Confinement,
    },
    /// Starts the attempt, unless it is a deployment that was cancelled.
    Start {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
    },
    /// Renews a lease.
    Renew {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
    },
    /// Adds to the log of the attempt. A chunk that is there already is left alone.
    Log {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
        /// The chunk's number, from 0 in each attempt.
        number: u32,
        /// The output stream.
        stream: Stream,
        /// The output.
        #[serde(with = "as_base64")]
        bytes: Vec<u8>,
    },
    /// Ends the attempt, by its worker.
    Finish {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
        /// The attempt's outcome.
        report: Report,
    },
    /// Cancels a pending job at once; asks the worker of a held one to stop.
    Cancel {
        /// The job's id.
        job: JobId,
        /// The reason, which is stored as the job's error.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// Gives a failed or dead job all its attempts again. One that was cancelled because a job that
    /// it waited for did not complete waits again, once that one was retried.
    Retry {
        /// The job's id.
        job: JobId,
        /// Truncates a workflow's journal to this number of frames.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keep_frames: Option<NonZeroU64>,
    },
    /// Pauses a pending job, or asks a workflow's worker to release it for a pause. A claimed
    /// deployment cannot start until it is resumed.
    Pause {
        /// The job's id.
        job: JobId,
        /// The reason.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// Resumes a paused job.
    Resume {
        /// The job's id.
        job: JobId,
    },
    /// Ends an attempt, by the leader. If it had started or has output, its log gets a last line
    /// that says that output may be missing.
    Expire {
        /// The job's id.
        job: JobId,
        /// The token of the claim that is to end.
        token: FencingToken,
        /// The reason.
        cause: Expiry,
    },
    /// Ends the pause after a failure, by the leader.
    Ready {
        /// The job's id.
        job: JobId,
        /// The token of the attempt that failed.
        token: FencingToken,
    },
    /// Ends the wait of jobs whose time has come, by the leader.
    Due {
        /// The leader's wall clock.
        now_ms: UnixMillis,
        /// The maximum number of jobs.
        steps: u32,
    },
    /// Propagates finished jobs to their dependents, by the leader.
    Settle {
        /// The maximum number of pairs of jobs.
        steps: u32,
    },
    /// Adds or replaces a schedule.
    SetSchedule {
        /// Its name.
        name: String,
        /// When it fires, in UTC.
        cron: String,
        /// The policy for ticks that passed while no leader could fire them.
        missed: Missed,
        /// The job of each tick.
        spec: Box<JobSpec>,
        /// The first tick.
        next_ms: UnixMillis,
    },
    /// Leaves out a tick, by the leader.
    SkipTick {
        /// The tick.
        tick: Tick,
    },
    /// Removes a schedule; jobs it has submitted stay.
    RemoveSchedule {
        /// Its name.
        name: String,
    },
    /// Removes finished jobs, oldest end first, and abandoned uploads.
    Prune {
        /// The number of finished jobs to keep.
        keep: u64,
        /// Removes jobs that ended before this time.
        before_ms: Option<UnixMillis>,
        /// Removes chunks without a module whose upload ended before this time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        chunks_before_ms: Option<UnixMillis>,
        /// The maximum number of removals.
        steps: u32,
    },
    /// Adds frames to the journal of a workflow, by its worker.
    Append {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
        /// The number of the first frame: how many the journal has.
        first: u64,
        /// The frames.
        #[serde(with = "list_as_base64")]
        frames: Vec<Vec<u8>>,
        /// The numbers of messages which these frames record as received. They leave the inbox.
        consumed: Vec<u64>,
        /// The frame at which the workflow's response begins. The first reported value is kept.
        response: Option<u64>,
    },
    /// Puts a message into the inbox of a workflow.
    Send {
        /// The job's id.
        job: JobId,
        /// The message type.
        #[serde(rename = "type")]
        kind: String,
        /// The message.
        data: Value,
    },
    /// Releases a waiting workflow, by its worker. The attempt is not recorded.
    Park {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
        /// Until this time, by the leader's wall clock.
        until_ms: Option<UnixMillis>,
        /// Until there is a message with a larger number.
        seen: Option<u64>,
        /// The reason for the wait, shown as the job's error until it continues.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// Applies changes in order, in one log entry, until one is refused.
    All {
        /// The changes.
        changes: Vec<Change>,
    },
    /// Uploads a piece of a module. That of a deployed module is left alone.
    PutChunk {
        /// The BLAKE3 hash of the module, in hexadecimal.
        hash: String,
        /// Its number, from 0.
        number: u32,
        /// The piece.
        #[serde(with = "as_base64")]
        bytes: Vec<u8>,
    },
    /// Makes an uploaded module visible, for ever under this name and version.
    Deploy {
        /// Its name.
        name: String,
        /// Its version.
        version: String,
        /// The BLAKE3 hash of its bytes, in hexadecimal.
        hash: String,
        /// The size in bytes.
        bytes: u64,
        /// The number of chunks.
        chunks: u32,
    },
    /// Does what a [`Change::Log`] for each chunk does, as one request.
    LogChunks {
        /// The job's id.
        job: JobId,
        /// The token of the claim.
        token: FencingToken,
        /// The number of the first chunk.
        first: u32,
        /// The output, in the order in which it was written.
        chunks: Vec<OutputChunk>,
    },
    /// Removes a finished job with its attempts, logs, journal and inbox.
    Delete {
        /// The job's id.
        job: JobId,
    },
    /// Writes or removes a record: a small text that all nodes share, and that is never pruned.
    SetRecord {
        /// The set of records, such as [`DRAINED_WORKERS`].
        set: String,
        /// The record's key in that set.
        key: String,
        /// The new value. `None` removes the record.
        value: Option<String>,
    },
}

/// The set of records whose keys name the workers that get no jobs.
pub const DRAINED_WORKERS: &str = "drained_workers";

/// The last chunk of an attempt that the leader ended. A full log gets it too.
pub(crate) const EXPIRY_NOTICE: &str =
    "\n[the log may be incomplete: the worker did not report the end of this attempt]\n";

/// Returns the name under which a node claims jobs for itself.
pub fn node_worker_name(node: u64) -> String {
    format!("node{node}")
}

/// Output for [`Change::LogChunks`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OutputChunk {
    /// The output stream.
    pub stream: Stream,
    /// The output.
    #[serde(with = "as_base64")]
    pub bytes: Vec<u8>,
}

/// One tick of a schedule.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Tick {
    /// The schedule's name.
    pub schedule: String,
    /// The schedule's revision.
    pub revision: i64,
    /// The tick's time, which must be the one that the schedule expects.
    pub tick_ms: UnixMillis,
    /// The tick that it waits for from then on.
    pub next_ms: UnixMillis,
}

/// An output stream.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// The outcome of an attempt, as its worker reports it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "report", rename_all = "snake_case", deny_unknown_fields)]
pub enum Report {
    /// The work is done. The attempt must have been started.
    Succeeded {
        /// The job's result.
        result: Value,
    },
    /// The work failed, or could not start.
    Failed {
        /// The error message.
        error: String,
        /// Whether a further attempt is useless.
        permanent: bool,
    },
    /// The worker ended it after its timeout. The attempt must have been started.
    TimedOut,
    /// The worker gives the job back unfinished; counts as a lost attempt.
    Lost,
    /// The worker stopped it, on request or by its own decision.
    Cancelled,
}

impl Report {
    /// Checks the report against the queue's limits.
    pub fn validate(&self) -> Result<(), Invalid> {
        match self {
            Self::Succeeded { result } => {
                let bytes = result.to_string().len();
                at_most("the result in bytes", bytes, RESULT_BYTES_MAX)?;
                nesting("the depth of the result", result)
            }
            Self::Failed { error, .. } => text("the error", "the error in bytes", error),
            Self::TimedOut | Self::Lost | Self::Cancelled => Ok(()),
        }
    }

    /// A failure that the queue accepts whatever the text: cut to its limit, and without NULs.
    pub fn failed(error: &str, permanent: bool) -> Self {
        let mut error = error.replace('\0', "\u{fffd}");
        if error.len() > ERROR_BYTES_MAX {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        }
        Self::Failed { error, permanent }
    }

    /// Returns the attempt's outcome.
    pub const fn outcome(&self) -> AttemptOutcome {
        match self {
            Self::Succeeded { .. } => AttemptOutcome::Succeeded,
            Self::Failed { .. } => AttemptOutcome::Failed,
            Self::TimedOut => AttemptOutcome::TimedOut,
            Self::Lost => AttemptOutcome::Lost,
            Self::Cancelled => AttemptOutcome::Cancelled,
        }
    }

    pub(crate) const fn permanent(&self) -> bool {
        matches!(
            self,
            Self::Failed {
                permanent: true,
                ..
            }
        )
    }

    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Self::Failed { error, .. } => Some(error),
            Self::TimedOut => Some("the attempt ran into its timeout"),
            Self::Lost => Some("the worker gave the job back"),
            Self::Cancelled => Some("the worker stopped the job"),
            Self::Succeeded { .. } => None,
        }
    }

    pub(crate) const fn result(&self) -> Option<&Value> {
        match self {
            Self::Succeeded { result } => Some(result),
            Self::Failed { .. } | Self::TimedOut | Self::Lost | Self::Cancelled => None,
        }
    }
}

/// The reason why the leader ends an attempt.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "cause", rename_all = "snake_case", deny_unknown_fields)]
pub enum Expiry {
    /// It applied no renewal for the lease time. The attempt is lost.
    Lease {
        /// The renewals that the leader has seen. After another one, the command has no effect.
        renewals: u64,
    },
    /// The attempt was in progress for its timeout and the worker did not end it.
    Timeout,
    /// The worker did not stop within the time for it.
    Cancel,
}

impl Expiry {
    /// Returns the attempt's outcome.
    pub const fn outcome(self) -> AttemptOutcome {
        match self {
            Self::Lease { .. } => AttemptOutcome::Lost,
            Self::Timeout => AttemptOutcome::TimedOut,
            Self::Cancel => AttemptOutcome::Cancelled,
        }
    }

    pub(crate) const fn error(self) -> &'static str {
        match self {
            Self::Lease { .. } => "the worker was not heard from for the time of its lease",
            Self::Timeout => "the attempt ran into its timeout",
            Self::Cancel => "the worker did not stop in time",
        }
    }
}

impl Change {
    /// Returns the parts of a compound change, or the change itself.
    fn each(&self) -> Vec<&Self> {
        match self {
            Self::All { changes } => changes.iter().flat_map(Self::each).collect(),
            other => vec![other],
        }
    }

    /// A digest of what the client asked for, by which a reused request id is noticed.
    ///
    /// It omits the fields that the node adds (the new job's id, the node's number), so a retry on
    /// another node is the same request.
    pub fn digest(&self) -> String {
        let asked = match self {
            Self::Submit { spec, tick, .. } => serde_json::json!(["submit", spec, tick]),
            Self::Claim {
                worker,
                slots,
                labels,
                kinds,
                start,
                confined_to,
                ..
            } => {
                let name = if *start { "claim and start" } else { "claim" };
                let offer = serde_json::json!([name, worker, slots, labels, kinds]);
                match confined_to.is_empty() {
                    true => offer,
                    false => serde_json::json!([offer, confined_to]),
                }
            }
            // The first tick is computed by the node.
            Self::SetSchedule {
                name,
                cron,
                missed,
                spec,
                ..
            } => serde_json::json!(["set_schedule", name, cron, missed, spec]),
            other => serde_json::json!(other),
        };
        blake3::hash(asked.to_string().as_bytes())
            .to_hex()
            .to_string()
    }
}

#[cfg(test)]
mod tests;
