//! Pushes: from a forge's webhook to jobs, and from jobs to commit statuses.
//!
//! ```text
//!  webhook ──▶ Task::Dispatch ──▶ machine jobs, and for each a Task::Report ──▶ status "pending"
//!                    │                                   └──▶ Task::Report, after the job ──▶ final status
//!                    └──▶ cancels the jobs of the push before
//! ```
//!
//! Each task is a job of the queue, which any node with repositories claims. So it has the queue's guarantees: it is stored before the
//! webhook is answered, survives its node, and is retried. All of its steps may be repeated.

mod dispatch;
mod history;
mod http;
mod jobs;
mod refs;
mod report;
mod runner;
mod status;
mod task;
#[cfg(test)]
mod tests;
pub(crate) mod webhook;

pub use self::task::TASK_KIND;
pub(crate) use self::{jobs::Jobs, report::expect_retry, runner::run, task::Task};
