//! Observes crashes, memory and load, once for every run.
//!
//! `detector` finds incidents in the machines' activity, with the parsers in `console` and
//! `output`, and `log` turns them into evidence. None of these does I/O; `observer` connects them
//! to a run.

mod boot;
mod console;
mod detector;
mod dumps;
mod ends;
mod expected;
mod incident;
mod load;
mod log;
mod observer;
mod output;
mod properties;
mod startup;
#[cfg(test)]
mod tests;

pub use self::{
    ends::ExpectedEnds,
    incident::{Incident, IncidentKind, remarks},
    load::{HostLoad, LoadHistory},
    observer::RunObserver,
    properties::default_properties,
};
