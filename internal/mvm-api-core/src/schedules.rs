//! Requests and responses about schedules.

use mvm_queue_core::{JobSpec, Missed, UnixMillis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::shape;

/// A request to create or replace a schedule.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SetSchedule {
    /// The cron expression, in UTC.
    pub cron: String,
    /// The policy for missed ticks.
    #[serde(default)]
    #[schemars(with = "shape::Missed")]
    pub missed: Missed,
    /// The job to submit.
    #[schemars(with = "shape::JobSpec")]
    pub job: JobSpec,
}

/// A schedule that was created or replaced.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ScheduleSet {
    /// The schedule's name.
    #[schemars(with = "shape::Key")]
    pub name: String,
    /// Grows whenever the schedule is replaced.
    pub revision: i64,
    /// The time of the next tick.
    #[schemars(with = "shape::Time")]
    pub next_ms: UnixMillis,
}

/// All schedules.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Schedules {
    /// Sorted by name.
    pub schedules: Vec<Schedule>,
}

/// A schedule, without the values of its job's secrets.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Schedule {
    /// The schedule's name.
    #[schemars(with = "shape::Key")]
    pub name: String,
    /// Grows whenever the schedule is replaced.
    pub revision: i64,
    /// The cron expression, in UTC.
    pub cron: String,
    /// The policy for missed ticks.
    #[schemars(with = "shape::Missed")]
    pub missed: Missed,
    /// The job to submit.
    #[schemars(with = "shape::JobSpec")]
    pub job: JobSpec,
    /// The time of the next tick.
    #[schemars(with = "shape::Time")]
    pub next_ms: UnixMillis,
    /// A likely mistake in the cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub warning: Option<String>,
}
