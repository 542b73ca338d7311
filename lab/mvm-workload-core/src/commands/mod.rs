//! Test commands: programs in the machines that are the workload. `templates` finds them,
//! `schedule` decides when each runs, `runner` follows it, and `execution` runs one.
//! `catalog` finds the assertions in their sources, and `output` the results in their files.

mod catalog;
mod execution;
mod gate;
mod output;
mod runner;
mod schedule;
mod templates;

pub(crate) use self::{
    catalog::read_catalogs,
    gate::CommandGate,
    output::{mark_output_files, read_output_files},
    runner::CommandRunner,
    templates::Templates,
};
