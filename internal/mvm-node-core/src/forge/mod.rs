//! Pushes: from a forge's webhook to jobs, and from jobs to commit statuses.
//!
//! ```text
//!  push ─────────────▶ Task::Dispatch ──┬─▶ cancels the jobs of replaced commits
//!  other event, poll ─▶ Task::Reconcile ─┴─▶ machine jobs, and for each:
//!                                             Task::Report at once and after the job
//!                                             Task::Progress when it starts or has no host
//! ```
//!
//! Each task is a job of the queue, which any node with repositories claims. So it has the queue's
//! guarantees: it is stored before the webhook is answered, survives its node, and is retried. All
//! of its steps may be repeated. Branch heads, rate limits and the labels of hosts are replicated
//! records. Problems are kept by the node that sees them.

mod dispatch;
mod heads;
mod health;
mod history;
mod http;
mod jobs;
mod monitor;
mod poll;
mod progress;
mod push;
mod rate_limit;
mod refs;
mod report;
mod runner;
mod signature;
mod state;
mod status;
mod task;
#[cfg(test)]
mod tests;
pub(crate) mod webhook;

pub use self::task::TASK_KIND;
pub(crate) use self::{
    jobs::Jobs, monitor::monitor, push::Push, report::expect_retry, runner::run, state::Forges,
    task::Task,
};
