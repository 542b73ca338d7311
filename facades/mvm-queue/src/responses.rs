//! Effects and answers with parsed JSON. The product keeps it as text.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use std::fmt;

use mvm_queue_core::{
    Attempt, Backoff, Cursor, Execution, FencingToken, Frame, Hex, Job, JobId, JobSpec, JobState,
    LogChunk, Message, Module, RawClaim, StoredSchedule, UnixMillis, WaitsFor,
};
use serde::{Deserialize, Serialize};

use crate::convert::{convert_list, released_enum};

/// The result of a command.
pub type Outcome = Result<Effect, Refusal>;

released_enum! {
    /// The effect of an accepted command: see [`mvm_queue_core::Effect`].
    #[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(tag = "effect", rename_all = "snake_case")]
    pub enum Effect {
        Submitted { job: JobId, existing: bool, state: JobState, waits_for: Option<WaitsFor> },
        Claimed { claims: Vec<Claim> as convert_list },
        Started,
        Renewed { renewals: u64, cancel: bool, pause: bool },
        Logged { next: u32, dropped_bytes: u64 },
        Ended { state: JobState, waits_for: Option<WaitsFor>, pause_ms: Option<u64>, dependents: bool },
        Cancelled { state: JobState, dependents: bool },
        Retried,
        Ready,
        Due { count: u32, next_ms: Option<UnixMillis> },
        Settled { count: u32, more: bool, next_ms: Option<UnixMillis> },
        ScheduleSet { revision: i64 },
        TickSkipped,
        ScheduleRemoved,
        Pruned { count: u32 },
        Paused { state: JobState },
        Resumed { waits_for: Option<WaitsFor>, next_ms: Option<UnixMillis> },
        Appended { next: u64 },
        Sent { number: u64, waits_for: Option<WaitsFor> },
        Parked { state: JobState, waits_for: Option<WaitsFor>, dependents: bool },
        All { outcomes: Vec<Outcome> as convert_outcomes },
        ChunkPut,
        Deployed { existing: bool },
    }
}

impl Effect {
    /// Returns whether more jobs may be ready than before.
    pub fn wakes_workers(&self) -> bool {
        mvm_queue_core::Effect::from(self.clone()).wakes_workers()
    }
}

released_enum! {
    /// The reason why a change was refused: see [`mvm_queue_core::Refusal`].
    #[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(tag = "refusal", rename_all = "snake_case")]
    pub enum Refusal {
        UnknownJob { job: JobId },
        IllegalTransition { from: JobState, to: JobState },
        TokenStale { given: FencingToken },
        LeaseEnded { state: JobState },
        KeyReused,
        IdTaken { job: JobId },
        UnknownDependency { job: JobId },
        TooManyLabelSets,
        LogGap { expected: u32 },
        RenewedSince,
        NotDue { state: JobState },
        TickTaken { schedule: String },
        UnknownSchedule { schedule: String },
        TooManySchedules,
        NotAWorkflow { job: JobId },
        JournalGap { next: u64 },
        JournalFull,
        Finished { state: JobState },
        InboxFull,
        CannotPause { state: JobState },
        NotPaused,
        VersionTaken { name: String, version: String },
        ModuleIncomplete { chunks: u32, bytes: u64 },
        TooManyModules,
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        mvm_queue_core::Refusal::from(self.clone()).fmt(formatter)
    }
}

impl std::error::Error for Refusal {}

released_enum! {
    /// The answer to a query: see [`mvm_queue_core::Answer`].
    #[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(tag = "answer", rename_all = "snake_case")]
    pub enum Answer {
        Job { job: Option<Box<Job>> as convert_job },
        Jobs { jobs: Vec<Job> as convert_list, next: Option<Cursor> },
        Stats { counts: Vec<(JobState, u64)> },
        Ready { count: u64 },
        Attempts { attempts: Vec<Attempt> },
        Log { chunks: Vec<LogChunk> },
        Schedules { schedules: Vec<StoredSchedule> as convert_list },
        Keeper { facts: Vec<KeeperFact> as convert_list },
        Execution { execution: Option<Execution> },
        Frames { frames: Vec<Frame> },
        Inbox { messages: Vec<Message> as convert_list },
        Modules { modules: Vec<Module> },
        Module { module: Option<Module> },
        Chunk { chunk: Option<Hex> },
    }
}

released_enum! {
    /// A fact that the leader must track: see [`mvm_queue_core::KeeperFact`].
    #[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(tag = "fact", rename_all = "snake_case")]
    pub enum KeeperFact {
        Lease {
            job: JobId,
            token: FencingToken,
            renewals: u64,
            started: bool,
            timeout_ms: Option<u64>,
            cancel: bool,
        } + lease_ms,
        Backoff { job: JobId, token: FencingToken, failures: u32, backoff: Backoff },
        RunAfter { next_ms: Option<UnixMillis> },
        Settling { more: bool },
        Schedule { schedule: Box<StoredSchedule> },
    }
}

/// A job as its worker gets it: see [`mvm_queue_core::Claim`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Claim {
    pub job: JobId,
    pub token: FencingToken,
    pub submitted_on: u64,
    pub spec: JobSpec,
}

impl From<RawClaim> for Claim {
    fn from(claim: RawClaim) -> Self {
        Self {
            job: claim.job,
            token: claim.token,
            submitted_on: claim.submitted_on,
            spec: claim.spec.into(),
        }
    }
}

impl From<Claim> for RawClaim {
    fn from(claim: Claim) -> Self {
        Self {
            job: claim.job,
            token: claim.token,
            submitted_on: claim.submitted_on,
            spec: claim.spec.into(),
            lease_ms: None,
            is_deployment: false,
        }
    }
}

pub(crate) fn convert_outcome<S, T: From<S>, E, F: From<E>>(outcome: Result<S, E>) -> Result<T, F> {
    outcome.map(T::from).map_err(F::from)
}

fn convert_outcomes<S, T: From<S>, E, F: From<E>>(list: Vec<Result<S, E>>) -> Vec<Result<T, F>> {
    list.into_iter().map(convert_outcome).collect()
}

fn convert_job<S, T: From<S>>(job: Option<Box<S>>) -> Option<Box<T>> {
    job.map(|job| Box::new(T::from(*job)))
}
