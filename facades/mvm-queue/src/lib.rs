//! The released interface of `mvm-queue`. The implementation is in `mvm-queue-core`.

mod command;
mod convert;
mod keeper;
mod model;
mod requests;
mod responses;
pub mod sql;

pub use mvm_queue_core::{
    APPEND_BYTES_MAX, APPEND_FRAMES_MAX, ATTEMPTS_MAX, Attempt, AttemptOutcome, Backoff,
    CHUNK_BYTES_MAX, COMMAND_BYTES_MAX, CONCURRENCY_MAX, Concurrency, Cursor, DEPENDENCIES_MAX,
    DependencyFailure, ERROR_BYTES_MAX, Execution, Expiry, FETCH_KIND, FLOW_KIND, FRAMES_BYTES_MAX,
    FRAMES_PAGE_MAX, FencingToken, Filter, Frame, Hex, INBOX_BYTES_MAX, INBOX_MESSAGES_MAX,
    Invalid, JOURNAL_BYTES_MAX, JOURNAL_FRAMES_MAX, Job, JobId, JobSpec, JobState, KEY_BYTES_MAX,
    KINDS_MAX, KeeperConfig, LABELS_MAX, LANES_MAX, LOG_BYTES_MAX, LogChunk, MESSAGE_BYTES_MAX,
    MODULE_BYTES_MAX, MODULE_CHUNKS_MAX, MODULES_MAX, Message, Missed, Module, Order,
    PAGE_BYTES_MAX, PAGE_MAX, PAGE_SCAN_MAX, PAUSE_MS_MAX, PAYLOAD_BYTES_MAX, REQUESTS_KEPT,
    RESULT_BYTES_MAX, Report, RequestId, Retention, SCHEDULES_MAX, SLOTS_MAX, STEPS_MAX, Schedule,
    StoredSchedule, Stream, Tick, UnixMillis, Versioned, WIRE_VERSION, WORD_BYTES_MAX, WaitsFor,
    cron_slip, validate_append, validate_chunk, validate_message, validate_module,
    validate_module_chunk, validate_offer, validate_reason, validate_schedule,
};

pub use self::{
    command::Command,
    keeper::Keeper,
    model::Queue,
    requests::{Change, Query},
    responses::{Answer, Claim, Effect, KeeperFact, Outcome, Refusal},
};
