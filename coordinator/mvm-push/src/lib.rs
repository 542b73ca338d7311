//! The rules of pushes: from a forge's event to jobs, and from jobs to commit statuses.
//!
//! ```text
//!  push ──────────────▶ Task::Dispatch ──┬─▶ holds or cancels the jobs of replaced commits
//!  other event, poll ─▶ Task::Reconcile ─┤    Task::Compare while a force push is in doubt
//!  tag ───────────────▶ Task::Tag ───────┤    Task::Resume for each held deployment
//!  schedule ──────────▶ Task::Schedule ──┤
//!  "run again" ───────▶ Task::Rerun ─────┴─▶ machine jobs, and for each:
//!                                             Task::Report at once and after the job
//!                                             Task::Progress for a change in between
//!                                             Task::Marker for its turn at a target
//! ```
//!
//! Each task is a job of the queue, so it is stored before its webhook is answered, survives its
//! node, and is retried. All of its steps may be repeated.
//!
//! The crate has no I/O, clock or runtime: the queue, the forge and the time are a [`World`]. The
//! node is one, and the simulation in `src/tests` another. An error is a sentence for the task's
//! attempt.

#![forbid(unsafe_code)]

mod accept;
mod cancel;
mod deployed;
mod dispatch;
mod drill;
mod force_push;
mod heads;
mod history;
mod holds;
mod jobs;
mod keys;
mod lookup;
mod manual;
mod overview;
mod perform;
mod plan;
mod poll;
mod refs;
mod report;
pub mod repository;
mod requests;
mod rerun;
mod results;
mod schedules;
mod skips;
mod status;
mod submit;
mod suggestion;
mod tags;
mod task;
#[cfg(test)]
mod tests;
mod turns;
mod world;

pub use self::{
    accept::accept,
    cancel::is_skipped,
    deployed::{Deployed, Deployment, deployed},
    drill::DRILL,
    heads::suspend_tags,
    holds::{RESTORED, outlasts_grace, release, show_restored},
    keys::is_of_push,
    manual::{Starter, awaits_start, is_startable, started_by},
    overview::{PushJobs, push_of, recent_pushes},
    perform::perform,
    poll::poll,
    refs::{Kind, RefValue, Refs},
    report::expect_retry,
    repository::{Push, TASK_KIND},
    requests::catch_up,
    rerun::{Requested, RerunError, rerun, rerun_result, retry},
    results::{failed_dependency, is_unknown},
    schedules::Schedules,
    status::Status,
    suggestion::nearest,
    task::{Check, NOT_STARTED, Task, Turn, no_host_cause},
    turns::awaited_turns,
    world::{ForgeApi, ForgeError, Reply, World},
};
