//! Test commands: programs in the machines that are the workload. `templates` finds them,
//! `schedule` decides when each runs, `runner` follows it, and `execution` runs one.

mod execution;
mod runner;
mod schedule;
mod templates;

pub(crate) use self::{runner::CommandRunner, templates::Templates};
