//! The two forms of each type that contains a user's JSON: parsed, and with [`RawJson`].
//!
//! Commands are parsed, because they are validated and their digest needs canonical JSON. Effects
//! and answers are raw, because a node only passes them on.

use serde_json::Value;

use crate::{generic, raw_json::RawJson};

/// Names both forms and converts between them. The fields are listed in this order: the one with
/// JSON, the one with optional JSON if there is any, and after the semicolon all others.
macro_rules! forms {
    ($parsed:ident, $raw:ident: $($fields:tt)*) => {
        #[doc = concat!("A [`generic::", stringify!($parsed), "`] with parsed JSON.")]
        pub type $parsed = generic::$parsed<Value>;
        #[doc = concat!("A [`generic::", stringify!($parsed), "`] with unparsed JSON.")]
        pub type $raw = generic::$parsed<RawJson>;
        forms!($parsed => $raw: $($fields)*);
        forms!($raw => $parsed: $($fields)*);
    };
    ($source:ident => $target:ident: $json:ident $(, $optional:ident)?; $($other:ident),*) => {
        impl From<$source> for $target {
            fn from(source: $source) -> Self {
                Self {
                    $json: source.$json.into(),
                    $($optional: source.$optional.map(Into::into),)?
                    $($other: source.$other,)*
                }
            }
        }
    };
}

forms! {
    JobSpec, RawJobSpec: payload;
    kind, labels, priority, run_after_ms, attempts_max, losses_max, backoff, timeout_ms,
    concurrency, dependencies, on_dependency_failure, idempotency_key
}
forms! {
    Job, RawJob: spec, result;
    id, state, waits_for, run_after_ms, created_at_ms, updated_at_ms, finished_at_ms,
    submitted_on, schedule, claimed_by, claimed_on, token, failures, losses, renewals,
    cancel_requested, paused, dependencies_open, error
}
forms! {
    Claim, RawClaim: spec;
    job, token, submitted_on, lease_ms, is_deployment
}
forms! {
    StoredSchedule, RawStoredSchedule: spec;
    name, revision, cron, missed, next_ms
}
forms! {
    Message, RawMessage: data;
    number, kind, sent_at_ms
}
