//! The node's side of pushes: webhooks, the forges' APIs, and the loops that run the rules of
//! [`mvm_push`].
//!
//! Rate limits and the labels of hosts are replicated records. Problems are kept by the node that
//! sees them.

mod changes;
mod contents;
mod health;
mod http;
mod jobs;
mod monitor;
mod progress;
mod rate_limit;
mod refs;
mod requests;
mod rerun;
mod runner;
mod signature;
mod state;
mod status;
#[cfg(test)]
mod tests;
pub(crate) mod webhook;

pub(crate) use mvm_push::{
    NOT_STARTED, Push, PushJobs, RerunError, TASK_KIND, Task, failed_dependency,
};
pub(crate) use mvm_queue_core::is_reserved_key;

pub(crate) use self::{
    jobs::Jobs,
    monitor::monitor,
    rerun::{rerun, retry},
    runner::run,
    state::Forges,
};

/// The error names the key and not the file, in whose place the secret itself may have been
/// written.
fn secret(key: &str, file: &std::path::Path) -> Result<String, String> {
    mvm_job_core::read_secret(file)
        .map_err(|error| format!("could not read the file that {key} names: {error}"))
}
