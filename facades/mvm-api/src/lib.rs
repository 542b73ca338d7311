//! The released interface of `mvm-api`. The implementation is in `mvm-api-core`.

pub use mvm_api_core::{
    Artifact, Attempts, BackupView, BackupsView, BodyType, Changed, Chunk, Claimed, Claims,
    Cluster, Contact, Delivered, Drain, End, Finish, Health, Held, HostView,
    IDEMPOTENCY_KEY_BYTES_MAX, Job, JobRead, Jobs, KIND_BYTES_MAX, Log, Logged, Member, NewJob,
    NodeTicket, Offer, Output, Problem, Prospect, Publish, Read, Ready, RemoteWorker, Renewed,
    Schedule, ScheduleSet, Schedules, Schemas, SetSchedule, SetStatus, ShortClaim, ShortOffer,
    Stats, Submitted, URL_BYTES_MAX, WorkerView, Workers,
};

/// The artifacts of an attempt.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema, serde::Serialize)]
pub struct Artifacts {
    /// Sorted by path; empty if there were none, or they have expired.
    pub artifacts: Vec<Artifact>,
}

/// Schemas for values whose Rust type has none, or does not state their bounds.
pub mod shape {
    pub use mvm_api_core::shape::{
        Consistency, Cursor, Document, EventId, IdempotencyKey, JobSpec, Key, NodeNumber, Order,
        PageSize, State, Stream, Text, Time, Token, Unsigned32,
    };
}
