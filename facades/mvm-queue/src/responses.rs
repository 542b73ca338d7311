//! Effects and answers with parsed JSON. The product keeps it as text.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use mvm_queue_core::{
    Attempt, Claim, Cursor, Execution, Frame, Hex, Job, JobId, JobState, KeeperFact, LogChunk,
    Message, Module, Refusal, StoredSchedule, UnixMillis, WaitsFor,
};
use serde::{Deserialize, Serialize};

/// Defines an enum with conversions from and to the product's enum of the same name. `as` names
/// the function that converts a field in both directions.
macro_rules! released_enum {
    ($(#[$meta:meta])* pub enum $name:ident {
        $($variant:ident $({ $($field:ident: $type:ty $(as $convert:ident)?),* })?,)*
    }) => {
        $(#[$meta])*
        pub enum $name {
            $($variant $({ $($field: $type),* })?,)*
        }

        impl From<mvm_queue_core::$name> for $name {
            fn from(source: mvm_queue_core::$name) -> Self {
                match source {
                    $(mvm_queue_core::$name::$variant $({ $($field),* })? =>
                        Self::$variant $({ $($field $(: $convert($field))?),* })?,)*
                }
            }
        }

        impl From<$name> for mvm_queue_core::$name {
            fn from(source: $name) -> Self {
                match source {
                    $($name::$variant $({ $($field),* })? =>
                        Self::$variant $({ $($field $(: $convert($field))?),* })?,)*
                }
            }
        }
    };
}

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
        Keeper { facts: Vec<KeeperFact> },
        Execution { execution: Option<Execution> },
        Frames { frames: Vec<Frame> },
        Inbox { messages: Vec<Message> as convert_list },
        Modules { modules: Vec<Module> },
        Module { module: Option<Module> },
        Chunk { chunk: Option<Hex> },
    }
}

pub(crate) fn convert_list<S, T: From<S>>(list: Vec<S>) -> Vec<T> {
    list.into_iter().map(T::from).collect()
}

fn convert_outcomes<S, T: From<S>>(list: Vec<Result<S, Refusal>>) -> Vec<Result<T, Refusal>> {
    list.into_iter()
        .map(|outcome| outcome.map(T::from))
        .collect()
}

fn convert_job<S, T: From<S>>(job: Option<Box<S>>) -> Option<Box<T>> {
    job.map(|job| Box::new(T::from(*job)))
}
