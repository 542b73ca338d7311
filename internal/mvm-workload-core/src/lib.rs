//! Workloads: clients use a cluster of virtual machines while faults happen, and their history is checked.
//!
//! ```text
//!  spec ──▶ run: form or restore ──▶ faults ──▶ heal and recover ──▶ final reads ──▶ check ──▶ verdict, coverage, record
//!            │                         ▲
//!            │                  faults::Planner (one for all episodes of a hunt)
//!            ├── pool: operations of `generator` ══ lines of JSON ══ client processes ── forwarded ports ── machines
//!            └── nemesis: the schedule, on the lab
//! ```
//!
//! The core decides and does no I/O: [`generator`] (operations), `faults` (schedules), [`judge`] and `lost_writes` (what a history shows),
//! `coverage` (what happened), `hunt` (many runs) and [`shrink`] (the smallest schedule that still fails). The rim is in `run`, `pool`,
//! `nemesis` and `process`.
//!
//! No database is known here but in [`clients`]: they are programs like those of users, behind one trait.
//! `docs/workloads.md` has their protocol.

#![forbid(unsafe_code)]

pub mod clients;
pub mod coverage;
pub mod exercised;
pub mod faults;
pub mod generator;
pub mod hunt;
pub mod judge;
pub mod record;
pub mod shrink;
pub mod spec;

mod failed_service;
mod lost_writes;
mod nemesis;
mod pool;
mod preflight;
mod process;
mod protocol;
mod run;
mod scripted;
#[cfg(test)]
mod simulation_tests;

pub use self::{
    run::{run, scenario, try_client},
    scripted::Scripted,
};
