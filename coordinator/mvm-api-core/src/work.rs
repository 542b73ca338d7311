//! Requests of workers, and the responses to them.

use std::collections::BTreeSet;

use mvm_queue_core::{FencingToken, JobId, JobState, Report, Stream, generic::JobSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::shape;

const fn one() -> u32 {
    1
}

/// A worker's announcement.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Contact {
    /// The worker's name.
    #[schemars(with = "shape::Key")]
    pub worker: String,
    /// The number of jobs that the worker can run at once.
    #[serde(default = "one")]
    #[schemars(with = "shape::Slots")]
    pub slots: u32,
    /// The number of jobs that it runs now.
    #[serde(default)]
    #[schemars(with = "shape::Unsigned32")]
    pub busy: u32,
    /// The labels that the worker offers.
    #[serde(default)]
    #[schemars(with = "shape::Labels")]
    pub labels: BTreeSet<String>,
    /// The kinds of job that the worker runs; empty means any.
    #[serde(default)]
    #[schemars(with = "shape::Kinds")]
    pub kinds: BTreeSet<String>,
    /// Whether to wait up to 2 s for a job.
    #[serde(default)]
    pub wait: bool,
}

/// The response to a worker's announcement.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Prospect {
    /// Whether a job is ready for the worker. Another one may claim it first.
    pub ready: bool,
    /// The time that a claim lasts without a renewal.
    pub lease_ms: u64,
}

/// The workers that announced themselves to one node.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Workers {
    /// Sorted by name.
    pub workers: Vec<RemoteWorker>,
}

/// A worker that is not a member of the cluster, as one node knows it.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct RemoteWorker {
    /// The worker's name.
    pub worker: String,
    /// The node that responded.
    #[schemars(with = "shape::NodeNumber")]
    pub node: u64,
    /// The number of jobs that the worker can run at once.
    pub slots: u32,
    /// The number of jobs that it ran at its last contact.
    pub busy: u32,
    /// The labels that the worker offers.
    #[schemars(with = "shape::Labels")]
    pub labels: BTreeSet<String>,
    /// The kinds of job that the worker runs; empty means any.
    #[schemars(with = "shape::Kinds")]
    pub kinds: BTreeSet<String>,
    /// The time since its last contact with this node.
    pub silent_ms: u64,
}

/// A request for jobs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Offer {
    /// The worker's name.
    #[schemars(with = "shape::Key")]
    pub worker: String,
    /// The maximum number of jobs to claim.
    #[serde(default = "one")]
    #[schemars(with = "shape::Slots")]
    pub slots: u32,
    /// The labels that the worker offers.
    #[serde(default)]
    #[schemars(with = "shape::Labels")]
    pub labels: BTreeSet<String>,
    /// The kinds of job that the worker runs; empty means any.
    #[serde(default)]
    #[schemars(with = "shape::Kinds")]
    pub kinds: BTreeSet<String>,
    /// Whether the claimed jobs start at once.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub start: bool,
}

/// The response to a request for jobs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Claims<J = Value> {
    /// Empty if no job is ready.
    #[schemars(length(max = mvm_queue_core::SLOTS_MAX))]
    pub claims: Vec<Claimed<J>>,
}

/// A response with claimed jobs, and the length of their leases.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "{T}")]
pub struct Leased<T> {
    /// The response.
    #[serde(flatten)]
    pub response: T,
    /// The time that each claim lasts without a renewal, under any leader. It is missing without
    /// a claim, and until all members are upgraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

/// A job that a worker has claimed, with its secrets.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "Claim")]
pub struct Claimed<J = Value> {
    /// The job's id.
    #[schemars(with = "shape::Id")]
    pub id: JobId,
    /// The claim's token.
    #[schemars(with = "shape::Token")]
    pub token: FencingToken,
    /// The node that accepted the job.
    #[schemars(with = "shape::NodeNumber")]
    pub submitted_on: u64,
    /// The job as it was submitted.
    #[serde(flatten)]
    #[schemars(with = "shape::SpecFields")]
    pub spec: JobSpec<J>,
}

/// A request to start a claimed job, or to renew its lease.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Held {
    /// The claim's token.
    #[schemars(with = "shape::Token")]
    pub token: FencingToken,
}

/// The response to a renewal.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Renewed {
    /// The number of renewals so far.
    pub renewals: u64,
    /// Whether the worker must stop the job.
    pub cancel: bool,
    /// Whether the worker should park the job, which is a workflow.
    #[serde(default)]
    pub pause: bool,
}

/// A chunk of output to add to an attempt's log.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Output {
    /// The claim's token.
    #[schemars(with = "shape::Token")]
    pub token: FencingToken,
    /// The position in the log, from 0, without gaps.
    #[schemars(with = "shape::Unsigned32")]
    pub number: u32,
    /// The output stream.
    #[schemars(with = "shape::Stream")]
    pub stream: Stream,
    /// The output.
    #[schemars(with = "shape::Base64")]
    pub base64: String,
}

/// Consecutive chunks of output to add to an attempt's log.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewChunks {
    /// The claim's token.
    #[schemars(with = "shape::Token")]
    pub token: FencingToken,
    /// The position of the first chunk in the log.
    #[schemars(with = "shape::Unsigned32")]
    pub first: u32,
    /// The chunks, in the order in which they were written.
    #[schemars(length(min = 1))]
    pub chunks: Vec<NewChunk>,
}

/// One of several chunks of output.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewChunk {
    /// The output stream.
    #[schemars(with = "shape::Stream")]
    pub stream: Stream,
    /// From 1 byte to 64 KiB of output.
    #[schemars(with = "shape::Base64")]
    pub base64: String,
}

/// The response to a chunk of output.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Logged {
    /// The number of the next chunk.
    pub next: u32,
    /// Bytes of this log that exceeded its limit.
    pub dropped_bytes: u64,
}

/// A request to finish an attempt.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Finish {
    /// The outcome.
    #[schemars(with = "shape::Report")]
    pub report: Report,
    /// The claim's token.
    #[schemars(with = "shape::Token")]
    pub token: FencingToken,
}

/// A request to finish an attempt and to claim further jobs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FinishAndClaim {
    /// The claim's token.
    #[schemars(with = "shape::Token")]
    pub token: FencingToken,
    /// The outcome.
    #[schemars(with = "shape::Report")]
    pub report: Report,
    /// The request for further jobs.
    pub offer: Offer,
}

/// The job whose attempt has ended, and the worker's next jobs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct FinishedAndClaimed<J = Value> {
    /// The job's id.
    #[schemars(with = "shape::Id")]
    pub id: JobId,
    /// The job's new state.
    #[schemars(with = "shape::State")]
    pub state: JobState,
    /// Empty if no job is ready.
    #[schemars(length(max = mvm_queue_core::SLOTS_MAX))]
    pub claims: Vec<Claimed<J>>,
}
