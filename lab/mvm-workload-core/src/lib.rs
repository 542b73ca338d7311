//! Workloads: clients use a cluster of virtual machines while faults happen, and their history is
//! checked.
//!
//! ```text
//!  spec ─▶ run: form or restore ─▶ faults ─▶ recovery ─▶ final reads ─▶ check ─▶ record
//!           │                        ▲
//!           │                 faults::Planner (one schedule for all episodes of a hunt)
//!           ├── pool: generator ══ JSON lines ══ client processes ── forwarded ports ── machines
//!           └── nemesis: the schedule, on the lab
//! ```
//!
//! [`models`] has a descriptor for each model, and runs those of users.
//!
//! The core decides and does no I/O: [`generator`] (operations), `faults` (schedules), [`checker`]
//! and `lost_writes` (checks of the history), [`coverage`] and [`totals`] (counts), `hunt` (many
//! runs) and [`shrink`] (the smallest schedule that still fails). The rim is in `run`, `pool`,
//! `nemesis` and `process`.
//!
//! Only [`clients`] contains code for particular databases. These clients use the same protocol as
//! users' programs; see `docs/clients.md`.

#![forbid(unsafe_code)]

pub mod branch;
pub mod checker;
pub mod clients;
pub mod coverage;
pub mod faults;
pub mod hunt;
pub mod load;
pub mod models;
pub mod record;
pub mod shrink;
pub mod spec;
pub mod totals;

mod commands;
mod connections;
mod dataset;
mod failed_service;
mod lost_writes;
mod nemesis;
#[cfg(test)]
mod operator_tests;
mod pool;
mod preflight;
mod process;
mod protocol;
#[cfg(test)]
mod role_tests;
mod run;
mod scripted;
#[cfg(test)]
mod simulation_tests;
mod stream;

pub use self::{
    models::generator,
    run::{run, scenario, try_client},
    scripted::ScriptWorkload,
};
