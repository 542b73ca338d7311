//! The types of the node's HTTP interface, which node and client share.
//!
//! The OpenAPI document is generated from them ([`Schemas`]), with their comments as descriptions.
//!
//! - Requests refuse unknown fields. Responses ignore them, because a newer node may send more.
//! - A new field of a response must be an `Option` or have `#[serde(default)]`, because an older
//!   node does not send it.
//! - The types that `mvm-client` re-exports are part of its released interface, and cannot get new
//!   fields.

#![forbid(unsafe_code)]

mod ci;
mod common;
mod drain;
pub mod generic;
mod jobs;
pub mod local;
mod members;
mod node;
mod parsed;
mod schedules;
mod schemas;
pub mod shape;
mod short;
mod work;

pub use self::{
    ci::{
        Artifact, ArtifactPiece, ArtifactUpload, Artifacts, ArtifactsReceived, Delivered, Rerun,
        UPLOAD_PIECES_MAX,
    },
    common::{Problem, Read},
    drain::{DrainedWorkers, WorkerDrain},
    jobs::{Attempts, Changed, Chunk, End, Log, Stats, Submitted},
    members::{ChangeMembers, ChangeProgress, MemberReport},
    node::{
        BackupView, BackupsView, Cluster, Drain, Health, HostView, Member, NodeTicket, Ready,
        WorkerView,
    },
    parsed::{Claimed, Claims, Job, JobRead, Jobs, Schedule, Schedules, ShortClaim},
    schedules::{ScheduleSet, SetSchedule},
    schemas::{BodyType, Schemas},
    short::{NewJob, Publish, SetStatus, ShortOffer},
    work::{
        Contact, Finish, FinishAndClaim, FinishedAndClaimed, Held, Leased, Logged, NewChunk,
        NewChunks, Offer, Output, Prospect, RemoteWorker, Renewed, Workers,
    },
};

/// The maximum length of the URL that a job fetches.
pub const URL_BYTES_MAX: usize = 2_048;

/// The maximum size of [`NewChunks`] as JSON. It is half of nginx's default limit.
pub const CHUNKS_BODY_BYTES_MAX: usize = 512 * 1024;

/// The maximum length of a job's kind.
pub const KIND_BYTES_MAX: usize = 64;

/// The maximum length of the header `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
