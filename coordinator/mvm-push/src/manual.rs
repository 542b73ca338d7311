//! Jobs that wait for a manual start.
//!
//! Such a job, and each that needs it, is stored as a cancelled placeholder, so it holds no turn at
//! a target and no place in the queue. Its start is a [rerun](crate::rerun) by a permitted user,
//! which covers that one run.

use mvm_job_core::STARTER_VARIABLE;
use mvm_queue_core::{Job, JobState, generic};

use crate::NOT_STARTED;

/// Follows [`NOT_STARTED`] in the error of a placeholder. It is stored, and they are recognised by
/// it.
const WAITS: &str = "it waits for a manual start";

/// The user who asks to run a job.
#[derive(Clone, Debug)]
pub struct Starter {
    /// The name of the user's token.
    pub name: String,
    /// Whether no grant is needed.
    pub is_admin: bool,
}

/// Returns the error of a manual job's placeholder, or that of a job whose `need` waits.
pub(crate) fn reason(need: Option<&str>) -> String {
    let need = need.map(|name| format!(" of {name}"));
    format!("{NOT_STARTED}{WAITS}{}", need.unwrap_or_default())
}

/// Returns whether a job waits for its own manual start.
pub fn is_startable<J>(job: &generic::Job<J>) -> bool {
    awaited_start(job) == Some("")
}

/// Returns whether a job waits for a manual start, which may be that of a job that it needs.
pub fn awaits_start<J>(job: &generic::Job<J>) -> bool {
    awaited_start(job).is_some()
}

/// Returns the end of a placeholder's error.
fn awaited_start<J>(job: &generic::Job<J>) -> Option<&str> {
    let error = job.error.as_deref()?.strip_prefix(NOT_STARTED)?;
    error
        .strip_prefix(WAITS)
        .filter(|_| job.state == JobState::Cancelled)
}

/// Returns the name of the manual job for which a placeholder waits.
pub(crate) fn awaited_name(job: &Job) -> Option<&str> {
    let of_need = awaited_start(job)?.strip_prefix(" of ");
    Some(of_need.unwrap_or_else(|| crate::keys::name_of(job)))
}

/// Returns the user who has started a push's job.
pub fn started_by(job: &Job) -> Option<&str> {
    job.spec.payload["environment"][STARTER_VARIABLE].as_str()
}
