//! The released changes and queries.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use std::{collections::BTreeSet, num::NonZeroU64};

use mvm_queue_core::{
    Cursor, Expiry, FencingToken, Filter, JobId, JobSpec, Missed, Order, Report, Stream, Tick,
    UnixMillis, as_base64, list_as_base64,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::convert::{convert_list, released_enum};

released_enum! {
    /// The operation of a command: see [`mvm_queue_core::Change`].
    #[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
    pub enum Change {
        Submit {
            job: JobId,
            submitted_on: u64,
            spec: Box<JobSpec>,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            tick: Option<Tick>,
        },
        Claim {
            node: u64,
            worker: String,
            slots: u32,
            labels: BTreeSet<String>,
            kinds: BTreeSet<String>,
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            start: bool,
        } + lease_ms + confined_to,
        Start { job: JobId, token: FencingToken },
        Renew { job: JobId, token: FencingToken },
        Log {
            job: JobId,
            token: FencingToken,
            number: u32,
            stream: Stream,
            #[serde(with = "as_base64")]
            bytes: Vec<u8>,
        },
        Finish { job: JobId, token: FencingToken, report: Report },
        Cancel {
            job: JobId,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            reason: Option<String>,
        },
        Retry {
            job: JobId,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            keep_frames: Option<NonZeroU64>,
        },
        Pause {
            job: JobId,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            reason: Option<String>,
        },
        Resume { job: JobId },
        Expire { job: JobId, token: FencingToken, cause: Expiry },
        Ready { job: JobId, token: FencingToken },
        Due { now_ms: UnixMillis, steps: u32 },
        Settle { steps: u32 },
        SetSchedule {
            name: String,
            cron: String,
            missed: Missed,
            spec: Box<JobSpec>,
            next_ms: UnixMillis,
        },
        SkipTick { tick: Tick },
        RemoveSchedule { name: String },
        Prune {
            keep: u64,
            before_ms: Option<UnixMillis>,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            chunks_before_ms: Option<UnixMillis>,
            steps: u32,
        },
        Append {
            job: JobId,
            token: FencingToken,
            first: u64,
            #[serde(with = "list_as_base64")]
            frames: Vec<Vec<u8>>,
            consumed: Vec<u64>,
            response: Option<u64>,
        },
        Send {
            job: JobId,
            #[serde(rename = "type")]
            kind: String,
            data: Value,
        },
        Park {
            job: JobId,
            token: FencingToken,
            until_ms: Option<UnixMillis>,
            seen: Option<u64>,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            reason: Option<String>,
        },
        All { changes: Vec<Change> as convert_list },
        PutChunk {
            hash: String,
            number: u32,
            #[serde(with = "as_base64")]
            bytes: Vec<u8>,
        },
        Deploy { name: String, version: String, hash: String, bytes: u64, chunks: u32 },
    }
}

impl Change {
    /// Returns a digest of what the client asked for, by which a reused request id is noticed.
    pub fn digest(&self) -> String {
        mvm_queue_core::Change::from(self.clone()).digest()
    }
}

released_enum! {
    /// A read of the queue: see [`mvm_queue_core::Query`].
    #[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(tag = "query", rename_all = "snake_case", deny_unknown_fields)]
    pub enum Query {
        Job { job: JobId },
        JobOfKey { idempotency_key: String },
        List { after: Option<Cursor>, limit: u32, order: Order, filter: Filter },
        Stats,
        Ready { labels: BTreeSet<String>, kinds: BTreeSet<String> } + confined_to,
        Attempts { job: JobId },
        Log { job: JobId, token: FencingToken, from: u32, limit: u32 },
        Schedules,
        Keeper,
        Execution { job: JobId },
        Frames { job: JobId, from: u64, bytes_max: u64 },
        Inbox { job: JobId, beyond: u64, limit: u32 },
        Modules,
        Module { name: String, version: String },
        Chunk { hash: String, number: u32 },
    }
}
