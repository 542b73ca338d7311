//! Test commands: programs in the machines that are the workload. `templates` finds them,
//! `schedule` decides when each runs, `runner` follows it, and `execution` runs one.
//! `catalog` finds the assertions in their sources.

mod catalog;
mod execution;
mod runner;
mod schedule;
mod templates;

pub(crate) use self::{catalog::read_catalogs, runner::CommandRunner, templates::Templates};
